//! In-place overwrites of durably written blocks, which the sync of another file may make durable.
//!
//! Only a prefix that the program has asked for gets that guarantee, so that a missing sync of any other file still loses data.

use super::{apply, Disk, Ino, Op, PAGE};
use crate::rt::Overwritable;

impl Disk {
    pub(in crate::rt::sim) fn overwritable(
        &mut self,
        ino: Ino,
        shares_flush: bool,
    ) -> Overwritable {
        let inode = &self.inodes[&ino];
        let lengths = inode.pending.iter().filter_map(|p| match p.op {
            Op::SetLen(len) => Some(len / PAGE * PAGE),
            Op::Write { .. } => None,
        });
        let bytes = lengths.fold(inode.durable.written_prefix(), u64::min);
        let shares_flush = shares_flush && bytes > 0;
        if shares_flush {
            self.shared_prefixes.insert(ino, bytes);
        }
        Overwritable {
            bytes,
            shares_flush,
        }
    }

    /// Makes the overwrites durable that completed before `point`. A write that extends beyond its file's prefix is not covered.
    pub(in crate::rt::sim) fn sync_overwrites(&mut self, point: u64) {
        for (ino, prefix) in &self.shared_prefixes {
            let inode = self.inodes.get_mut(ino).expect("a sweep drops the prefix");
            for p in inode.pending.iter_mut().take_while(|p| p.seq < point) {
                let is_inside =
                    matches!(&p.op, Op::Write { off, data } if off + data.len() as u64 <= *prefix);
                if is_inside && !p.certain {
                    apply(&mut inode.durable, &p.op);
                    p.certain = true;
                }
            }
        }
    }
}
