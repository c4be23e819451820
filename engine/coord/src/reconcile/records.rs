//! The parts of Kafka's record formats that consumer groups and streams groups have in common.

use crate::codec::{
    RecordError, RecordReader, begin_value, fixed, put_compact_i32s, put_no_tagged_fields,
    put_tagged_field,
};
use bytes::{BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;

/// The only tagged field of each part.
const TAG: u32 = 0;

/// Reads a value that has an epoch, with the hash of the topics or the time of the target assignment.
pub fn read_epoch(r: &mut RecordReader) -> Result<(i32, i64), RecordError> {
    let epoch = r.i32()?;
    let mut more = 0;
    r.tagged_fields(|tag, field| {
        if tag == TAG {
            more = i64::from_be_bytes(fixed(field)?);
        }
        Ok(())
    })?;
    Ok((epoch, more))
}

pub fn put_epoch((epoch, more): (i32, i64)) -> Bytes {
    let mut out = begin_value();
    out.put_i32(epoch);
    match more {
        0 => put_no_tagged_fields(&mut out),
        more => put_tagged_field(TAG, &more.to_be_bytes(), &mut out),
    }
    out.freeze()
}

/// Reads partitions and their assignment epochs, which end a struct. Without epochs, all have the epoch `default`.
pub fn read_partitions(
    r: &mut RecordReader,
    default: i32,
) -> Result<BTreeMap<i32, i32>, RecordError> {
    let partitions = r.i32s()?;
    let mut epochs = vec![default; partitions.len()];
    r.tagged_fields(|tag, field| {
        if tag == TAG {
            let mut field = RecordReader::compact(field);
            if let Some(stored) = field.nullable_i32s()? {
                if stored.len() != epochs.len() {
                    return Err(RecordError::Count(stored.len()));
                }
                epochs = stored;
            }
            field.end()?;
        }
        Ok(())
    })?;
    Ok(partitions.into_iter().zip(epochs).collect())
}

pub fn put_partitions(partitions: &BTreeMap<i32, i32>, out: &mut BytesMut) {
    put_compact_i32s(partitions.keys(), out);
    let mut epochs = BytesMut::new();
    put_compact_i32s(partitions.values(), &mut epochs);
    put_tagged_field(TAG, &epochs, out);
}
