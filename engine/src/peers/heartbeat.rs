//! The payload of a heartbeat frame. Older releases send none and ignore it.

use crate::meta::controller::NodeStatus;
use bytes::{Buf, BufMut};
use std::io;

/// The wall clock, the flags and the number of lagging nodes.
const FIXED_BYTES: usize = 8 + 1 + 4;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Heartbeat {
    pub wall_ms: i64,
    pub status: NodeStatus,
}

impl Heartbeat {
    /// Ends with a CRC, because a frame's checksum does not cover its payload.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_i64_le(self.wall_ms);
        let NodeStatus {
            is_returning,
            is_stopping,
            wants_fencing,
            ..
        } = self.status;
        out.put_u8(
            u8::from(is_returning) | u8::from(is_stopping) << 1 | u8::from(wants_fencing) << 2,
        );
        out.put_u32_le(self.status.lagging.len() as u32);
        for node in &self.status.lagging {
            out.put_i32_le(*node);
        }
        out.put_u32_le(crc32fast::hash(&out));
        out
    }

    /// Returns `None` for an empty payload. Ignores fields that a later release adds before the CRC.
    ///
    /// # Errors
    /// The payload is corrupt.
    pub fn decode(payload: &[u8]) -> io::Result<Option<Heartbeat>> {
        if payload.is_empty() {
            return Ok(None);
        }
        let corrupt = || io::Error::new(io::ErrorKind::InvalidData, "corrupt heartbeat");
        let (mut body, crc) = payload.split_last_chunk().ok_or_else(corrupt)?;
        if body.len() < FIXED_BYTES || crc32fast::hash(body) != u32::from_le_bytes(*crc) {
            return Err(corrupt());
        }
        let (wall_ms, flags, count) = (body.get_i64_le(), body.get_u8(), body.get_u32_le());
        if body.len() / 4 < count as usize {
            return Err(corrupt());
        }
        let status = NodeStatus {
            is_returning: flags & 1 != 0,
            is_stopping: flags & 2 != 0,
            wants_fencing: flags & 4 != 0,
            lagging: (0..count).map(|_| body.get_i32_le()).collect(),
        };
        Ok(Some(Heartbeat { wall_ms, status }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_heartbeat_round_trips_and_corruption_is_detected() {
        let heartbeat = Heartbeat {
            wall_ms: 1_700_000_000_000,
            status: NodeStatus {
                is_returning: true,
                is_stopping: true,
                wants_fencing: true,
                lagging: [2, 7].into(),
            },
        };
        let bytes = heartbeat.encode();
        assert_eq!(Heartbeat::decode(&bytes).unwrap(), Some(heartbeat));
        assert_eq!(Heartbeat::decode(&[]).unwrap(), None);
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert!(Heartbeat::decode(&flipped).is_err(), "byte {at}");
            assert!(at == 0 || Heartbeat::decode(&bytes[..at]).is_err());
        }
    }
}
