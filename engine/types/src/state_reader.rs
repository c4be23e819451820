//! A bounds-checked decoder for stored state: checkpoints, swap files and journal digests.

use super::Offset;
use bytes::Buf;

/// Decodes little-endian values from the front of a slice; fails if the slice ends early.
pub struct StateReader<'a>(pub &'a [u8]);

impl<'a> StateReader<'a> {
    pub fn bytes<const N: usize>(&mut self) -> Result<[u8; N], &'static str> {
        let (value, rest) = self
            .0
            .split_first_chunk::<N>()
            .ok_or("unexpected end of file")?;
        self.0 = rest;
        Ok(*value)
    }

    pub fn u32(&mut self) -> Result<u32, &'static str> {
        Ok((&self.bytes::<4>()?[..]).get_u32_le())
    }

    pub fn i32(&mut self) -> Result<i32, &'static str> {
        Ok(self.u32()? as i32)
    }

    pub fn u64(&mut self) -> Result<u64, &'static str> {
        Ok((&self.bytes::<8>()?[..]).get_u64_le())
    }

    pub fn i64(&mut self) -> Result<i64, &'static str> {
        Ok(self.u64()? as i64)
    }

    pub fn offset(&mut self) -> Result<Offset, &'static str> {
        Ok(Offset(self.i64()?))
    }

    pub fn u128(&mut self) -> Result<u128, &'static str> {
        Ok((&self.bytes::<16>()?[..]).get_u128_le())
    }

    /// Reads bytes with their length in front.
    pub fn sized(&mut self) -> Result<&'a [u8], &'static str> {
        let bytes = self.u32()? as usize;
        let (value, rest) = self
            .0
            .split_at_checked(bytes)
            .ok_or("unexpected end of file")?;
        self.0 = rest;
        Ok(value)
    }

    /// Reads a list with its length in front, which is limited by `max` and by the remaining bytes.
    pub fn list<T>(
        &mut self,
        max: usize,
        mut item: impl FnMut(&mut Self) -> Result<T, &'static str>,
    ) -> Result<Vec<T>, &'static str> {
        let count = self.u32()? as usize;
        if count > max || count > self.0.len() {
            return Err("entry count is out of range");
        }
        (0..count).map(|_| item(self)).collect()
    }
}
