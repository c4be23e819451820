//! Tells a bad sector from a transient read error and from a failed device. btrfs also reports bit rot as EIO.

use crate::rt::{File, ReadBuf};
use crate::types::limits::BLOCK_BYTES;
use std::io;

/// How often a block has to fail on its own.
const ATTEMPTS: usize = 2;

#[derive(thiserror::Error, Debug)]
#[error("{file}: block {block} is unreadable: {cause}")]
struct UnreadableBlock {
    file: String,
    block: u64,
    cause: io::Error,
}

/// The number of the block, if a bad sector caused the error.
pub fn unreadable_block(error: &io::Error) -> Option<u64> {
    Some(error.get_ref()?.downcast_ref::<UnreadableBlock>()?.block)
}

pub(super) fn is_eio(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::EIO)
}

/// Like [`File::read_at`], but the error names the first block that keeps failing, if there is one.
pub(super) async fn read_blocks(
    file: &File,
    position: u64,
    len: usize,
    name: impl FnOnce() -> String,
) -> io::Result<ReadBuf> {
    match file.read_at(position, len).await {
        // Boxed, to keep the future of a fetch small.
        Err(cause) if is_eio(&cause) => match Box::pin(find_block(file, position, len)).await {
            Some(block) => Err(io::Error::other(UnreadableBlock {
                file: name(),
                block,
                cause,
            })),
            None => Err(cause),
        },
        read => read,
    }
}

async fn find_block(file: &File, position: u64, len: usize) -> Option<u64> {
    'blocks: for at in (position..position + len as u64).step_by(BLOCK_BYTES) {
        for _ in 0..ATTEMPTS {
            if !file
                .read_at(at, BLOCK_BYTES)
                .await
                .is_err_and(|error| is_eio(&error))
            {
                continue 'blocks;
            }
        }
        // This fails too if the entire file system has shut down.
        return file.size().await.is_ok().then_some(at / BLOCK_BYTES as u64);
    }
    None
}
