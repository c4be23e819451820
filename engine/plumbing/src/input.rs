//! Reads files and streams whole, up to a limit.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// `None` if `source` has more than `bytes_max` bytes.
pub fn read_all(source: impl Read, bytes_max: u64) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    let len = source.take(bytes_max + 1).read_to_end(&mut bytes)?;
    Ok((len as u64 <= bytes_max).then_some(bytes))
}

/// `None` if the file has more than `bytes_max` bytes.
pub fn read_file(path: &Path, bytes_max: u64) -> io::Result<Option<Vec<u8>>> {
    read_all(File::open(path)?, bytes_max)
}

/// Like [`read_file`], but `-` stands for standard input.
pub fn read_file_or_stdin(path: &Path, bytes_max: u64) -> io::Result<Option<Vec<u8>>> {
    if path == Path::new("-") {
        read_all(io::stdin(), bytes_max)
    } else {
        read_file(path, bytes_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_is_inclusive() {
        assert_eq!(read_all(&b"abc"[..], 3).unwrap(), Some(b"abc".to_vec()));
        assert_eq!(read_all(&b"abc"[..], 2).unwrap(), None);
    }
}
