//! Kafka's format of the committed offsets in `__consumer_offsets`, and of the keys of classic groups.
//!
//! Keys begin with the record type, values with their schema version. Every version is read. The version written is Kafka's, or an
//! older one with the same content.
//!
//! Malformed input is an error, never a panic. Lengths and counts are checked against the input before anything is allocated.

pub use super::codec::RecordError;

use super::codec::{RecordReader, group_record, put_compact_string, put_string, put_tagged_fields};
use bytes::{BufMut, Bytes, BytesMut};
use millrace_records::key_values::KeyValue;
use millrace_types::{LeaderEpoch, Offset, TopicId};

/// Types of records. The first two mean the same; the first is no longer written.
const OFFSET_V0: i16 = 0;
const OFFSET: i16 = 1;
const GROUP: i16 = 2;

/// The only version of [`OffsetValue`] with an expiry time.
const EXPIRY_VERSION: i16 = 1;
/// The last version of [`OffsetValue`] without tagged fields: everything that reads it since Kafka 2.1 knows it.
const PLAIN_VERSION: i16 = 3;
/// The newest version of [`OffsetValue`], the first with tagged fields.
const FLEXIBLE_VERSION: i16 = 4;

/// The tagged field of [`OffsetValue`] with the id of the topic.
const TAG_TOPIC_ID: u32 = 0;
/// Millrace's empty tagged field for the positions that a mirror has copied, far above Kafka's tags. Other readers skip it.
pub(crate) const TAG_MIRRORED: u32 = 10_000;

/// The key of an offset or classic group record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RecordKey {
    /// A committed offset; the value is an [`OffsetValue`].
    Offset {
        group: String,
        topic: String,
        partition: i32,
    },
    /// A classic group; the value is a [`super::classic::records::GroupValue`].
    Group { group: String },
}

impl RecordKey {
    /// None for other types: records of another protocol, or of a newer Kafka.
    ///
    /// # Errors
    /// The key is malformed.
    pub fn decode(key: &[u8]) -> Result<Option<RecordKey>, RecordError> {
        let mut r = RecordReader::plain(key);
        let key = match r.i16()? {
            OFFSET_V0 | OFFSET => RecordKey::Offset {
                group: r.string()?,
                topic: r.string()?,
                partition: r.i32()?,
            },
            GROUP => RecordKey::Group { group: r.string()? },
            _ => return Ok(None),
        };
        r.end()?;
        Ok(Some(key))
    }
}

/// The record of a committed offset; without a value, its tombstone.
pub fn offset_record(
    group: &str,
    topic: &str,
    partition: i32,
    value: Option<&OffsetValue>,
) -> KeyValue {
    let mut key = BytesMut::new();
    key.put_i16(OFFSET);
    put_string(group, &mut key);
    put_string(topic, &mut key);
    key.put_i32(partition);
    KeyValue {
        key: key.freeze(),
        value: value.map(OffsetValue::encode),
    }
}

/// The record of a classic group. `None` makes it a tombstone.
pub fn classic_group_record(group: &str, value: Option<Bytes>) -> KeyValue {
    group_record(GROUP, group, None, value)
}

/// What was committed for a partition (Kafka's `OffsetCommitValue`).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetValue {
    pub offset: Offset,
    /// -1 if unknown.
    pub leader_epoch: LeaderEpoch,
    pub metadata: String,
    pub commit_ms: i64,
    /// -1 if the broker's retention applies.
    pub expire_ms: i64,
    /// NIL if unknown.
    pub topic_id: TopicId,
    /// A mirror has copied the offset from its source. Requires `topic_id`.
    pub is_mirrored: bool,
}

impl OffsetValue {
    /// # Errors
    /// The value is malformed.
    pub fn decode(value: &[u8]) -> Result<OffsetValue, RecordError> {
        let (version, mut r) = RecordReader::versioned(value, FLEXIBLE_VERSION)?;
        let mut value = OffsetValue {
            offset: Offset(r.i64()?),
            leader_epoch: if version >= PLAIN_VERSION {
                LeaderEpoch(r.i32()?)
            } else {
                LeaderEpoch::NONE
            },
            metadata: r.string()?,
            commit_ms: r.i64()?,
            expire_ms: if version == EXPIRY_VERSION {
                r.i64()?
            } else {
                -1
            },
            topic_id: TopicId::NIL,
            is_mirrored: false,
        };
        r.tagged_fields(|tag, field| {
            value.is_mirrored |= tag == TAG_MIRRORED;
            if tag == TAG_TOPIC_ID {
                let id: Result<[u8; 16], _> = field.try_into();
                let id = id.map_err(|_| RecordError::TopicId(field.len()))?;
                value.topic_id = TopicId(id);
            }
            Ok(())
        })?;
        r.end()?;
        Ok(value)
    }

    /// A value with an expiry time is written without leader epoch and topic id, as Kafka does: no version has all three.
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        if self.expire_ms != -1 {
            out.put_i16(EXPIRY_VERSION);
            out.put_i64(self.offset.0);
            put_string(&self.metadata, &mut out);
            out.put_i64(self.commit_ms);
            out.put_i64(self.expire_ms);
        } else if self.topic_id.is_nil() {
            out.put_i16(PLAIN_VERSION);
            out.put_i64(self.offset.0);
            out.put_i32(self.leader_epoch.0);
            put_string(&self.metadata, &mut out);
            out.put_i64(self.commit_ms);
        } else {
            out.put_i16(FLEXIBLE_VERSION);
            out.put_i64(self.offset.0);
            out.put_i32(self.leader_epoch.0);
            put_compact_string(&self.metadata, &mut out);
            out.put_i64(self.commit_ms);
            let fields = [(TAG_TOPIC_ID, &self.topic_id.0[..]), (TAG_MIRRORED, &[])];
            put_tagged_fields(&fields[..1 + usize::from(self.is_mirrored)], &mut out);
        }
        out.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::STRING_BYTES_MAX;
    use crate::testing::{bit_flips, hex};

    const OFFSET_KEY: &str = "0001 0002 6731 0001 74 00000005";
    const GROUP_KEY: &str = "0002 0002 6731";
    /// Versions 0 to 4 of an offset of 100 with metadata "m", committed at 1234; leader epoch 10 and expiry at 5678
    /// in the versions that have them.
    const OFFSETS: [&str; 5] = [
        "0000 0000000000000064 0001 6d 00000000000004d2",
        "0001 0000000000000064 0001 6d 00000000000004d2 000000000000162e",
        "0002 0000000000000064 0001 6d 00000000000004d2",
        "0003 0000000000000064 0000000a 0001 6d 00000000000004d2",
        "0004 0000000000000064 0000000a 02 6d 00000000000004d2
         01 00 10 0102030405060708090a0b0c0d0e0f10",
    ];

    fn offset_value(leader_epoch: LeaderEpoch, expire_ms: i64, topic_id: TopicId) -> OffsetValue {
        OffsetValue {
            is_mirrored: false,
            offset: Offset(100),
            leader_epoch,
            metadata: "m".to_string(),
            commit_ms: 1_234,
            expire_ms,
            topic_id,
        }
    }

    fn topic_id() -> TopicId {
        TopicId(std::array::from_fn(|i| i as u8 + 1))
    }

    #[test]
    fn keys_are_kafkas() {
        let offset = RecordKey::Offset {
            group: "g1".to_string(),
            topic: "t".to_string(),
            partition: 5,
        };
        let group = RecordKey::Group {
            group: "g1".to_string(),
        };
        assert_eq!(offset_record("g1", "t", 5, None).key, hex(OFFSET_KEY));
        assert_eq!(classic_group_record("g1", None).key, hex(GROUP_KEY));
        for (key, bytes) in [(&offset, hex(OFFSET_KEY)), (&group, hex(GROUP_KEY))] {
            assert_eq!(RecordKey::decode(&bytes), Ok(Some(key.clone())));
        }
        let v0 = [&[0, 0][..], &hex(OFFSET_KEY)[2..]].concat();
        assert_eq!(RecordKey::decode(&v0), Ok(Some(offset)));
        for other in [3i16, 18, i16::MAX, -1] {
            assert_eq!(RecordKey::decode(&other.to_be_bytes()), Ok(None));
        }
    }

    #[test]
    fn offsets_are_read_in_every_version_and_written_as_kafka_writes_them() {
        let decoded = OFFSETS.map(|text| OffsetValue::decode(&hex(text)).unwrap());
        let plain = offset_value(LeaderEpoch::NONE, -1, TopicId::NIL);
        let expected = [
            plain.clone(),
            offset_value(LeaderEpoch::NONE, 5_678, TopicId::NIL),
            plain,
            offset_value(LeaderEpoch(10), -1, TopicId::NIL),
            offset_value(LeaderEpoch(10), -1, topic_id()),
        ];
        assert_eq!(decoded, expected);
        for version in [1, 3, 4] {
            assert_eq!(expected[version].encode(), hex(OFFSETS[version]));
        }
        let all_three = offset_value(LeaderEpoch(10), 5_678, topic_id());
        assert_eq!(all_three.encode(), hex(OFFSETS[1]));
    }

    #[test]
    fn unknown_tagged_fields_are_skipped() {
        let none = hex("0004 0000000000000064 0000000a 02 6d 00000000000004d2 00");
        let expected = offset_value(LeaderEpoch(10), -1, TopicId::NIL);
        assert_eq!(OffsetValue::decode(&none).as_ref(), Ok(&expected));
        let other = hex("0004 0000000000000064 0000000a 02 6d 00000000000004d2 01 8101 02 ffff");
        assert_eq!(OffsetValue::decode(&other), Ok(expected));
        let short = hex("0004 0000000000000064 0000000a 02 6d 00000000000004d2 01 00 02 ffff");
        assert_eq!(OffsetValue::decode(&short), Err(RecordError::TopicId(2)));
    }

    #[test]
    fn every_truncation_and_every_extra_byte_is_an_error() {
        fn check<T>(texts: &[&str], decode: fn(&[u8]) -> Result<T, RecordError>) {
            for text in texts {
                let mut bytes = hex(text);
                for cut in 0..bytes.len() {
                    assert!(decode(&bytes[..cut]).is_err(), "{text} cut at {cut}");
                }
                bytes.push(0);
                assert_eq!(decode(&bytes).err(), Some(RecordError::Longer(1)));
            }
        }
        check(&[OFFSET_KEY, GROUP_KEY], RecordKey::decode);
        check(&OFFSETS, OffsetValue::decode);
    }

    #[test]
    fn what_is_read_of_damaged_values_survives_being_written() {
        for bytes in OFFSETS.map(hex) {
            for bad in bit_flips(&bytes) {
                if let Ok(value) = OffsetValue::decode(&bad) {
                    assert_eq!(OffsetValue::decode(&value.encode()), Ok(value), "{bad:?}");
                }
            }
        }
    }

    #[test]
    fn text_that_is_too_long_is_cut_between_characters() {
        let written = |text: String| match RecordKey::decode(&classic_group_record(&text, None).key)
        {
            Ok(Some(RecordKey::Group { group })) => group.len(),
            other => panic!("{other:?}"),
        };
        assert_eq!(written("x".repeat(STRING_BYTES_MAX)), STRING_BYTES_MAX);
        assert_eq!(written("x".repeat(STRING_BYTES_MAX + 1)), STRING_BYTES_MAX);
        assert_eq!(written("é".repeat(STRING_BYTES_MAX)), STRING_BYTES_MAX - 1);
        let mut long = offset_value(LeaderEpoch(10), -1, topic_id());
        long.metadata = "x".repeat(300);
        assert_eq!(OffsetValue::decode(&long.encode()), Ok(long));
    }
}
