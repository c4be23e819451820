//! Kafka's format of the records in `__transaction_state`: a transactional ID and its latest transaction.
//!
//! Malformed input is an error, never a panic. Lengths and counts are checked against the input before anything is allocated.

use super::types::{TopicPartitions, TxnState, first_epoch_of};
use crate::codec::{
    RecordError, RecordReader, fixed, put_compact_i32s, put_compact_string, put_compact_structs,
    put_string, put_tagged_fields, put_uvarint,
};
use bytes::{BufMut, Bytes, BytesMut};
use millrace_types::{Producer, ProducerEpoch};

/// The only type of record in this topic.
const TRANSACTION: i16 = 0;

/// The newest version, which is written, and the first with compact lengths and tagged fields.
const FLEXIBLE_VERSION: i16 = 1;

const TAG_PREVIOUS_PRODUCER_ID: u32 = 0;
const TAG_NEXT_PRODUCER_ID: u32 = 1;
const TAG_CLIENT_VERSION: u32 = 2;

/// The fewest bytes that a topic takes, in the version with the shortest form.
const TOPIC_BYTES_MIN: usize = 3;

/// The transactional id of a key; None for unknown types.
///
/// # Errors
/// The key is malformed.
pub fn decode_key(key: &[u8]) -> Result<Option<String>, RecordError> {
    let mut r = RecordReader::plain(key);
    if r.i16()? != TRANSACTION {
        return Ok(None);
    }
    let id = r.string()?;
    r.end()?;
    Ok(Some(id))
}

pub fn encode_key(transactional_id: &str) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(TRANSACTION);
    put_string(transactional_id, &mut out);
    out.freeze()
}

/// The stored state of a transactional id (Kafka's `TransactionLogValue`).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TxnValue {
    pub producer: Producer,
    /// The producer id before the last change; -1 if there was none.
    pub previous_producer_id: i64,
    /// The producer id after this transaction if the current one has no epochs left, otherwise -1.
    pub next_producer_id: i64,
    pub timeout_ms: i32,
    pub state: TxnState,
    pub partitions: TopicPartitions,
    pub updated_ms: i64,
    /// -1 if no transaction was begun yet.
    pub started_ms: i64,
    /// The client's level of `transaction.version`.
    pub client_version: i16,
}

impl TxnValue {
    /// Whether this is the producer id with which the client continues after the transaction, because its old one has no
    /// epochs left. The client knows the new id as soon as the end is decided.
    pub fn is_next(&self, producer: Producer) -> bool {
        self.state.is_prepared() && producer == first_epoch_of(self.next_producer_id)
    }

    /// # Errors
    /// The value is malformed.
    pub fn decode(value: &[u8]) -> Result<TxnValue, RecordError> {
        let (_, mut r) = RecordReader::versioned(value, FLEXIBLE_VERSION)?;
        let mut value = TxnValue {
            producer: Producer {
                id: r.i64()?,
                epoch: ProducerEpoch(r.i16()?),
            },
            previous_producer_id: -1,
            next_producer_id: -1,
            timeout_ms: r.i32()?,
            state: state_of(r.i8()?)?,
            partitions: partitions(&mut r)?,
            updated_ms: r.i64()?,
            started_ms: r.i64()?,
            client_version: 0,
        };
        r.tagged_fields(|tag, field| {
            match tag {
                TAG_PREVIOUS_PRODUCER_ID => {
                    value.previous_producer_id = i64::from_be_bytes(fixed(field)?)
                }
                TAG_NEXT_PRODUCER_ID => value.next_producer_id = i64::from_be_bytes(fixed(field)?),
                TAG_CLIENT_VERSION => value.client_version = i16::from_be_bytes(fixed(field)?),
                // Fields of a newer Kafka.
                3.. => {}
            }
            Ok(())
        })?;
        r.end()?;
        Ok(value)
    }

    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_i16(FLEXIBLE_VERSION);
        out.put_i64(self.producer.id);
        out.put_i16(self.producer.epoch.0);
        out.put_i32(self.timeout_ms);
        out.put_i8(self.state.code());
        self.put_partitions(&mut out);
        out.put_i64(self.updated_ms);
        out.put_i64(self.started_ms);
        let previous = self.previous_producer_id.to_be_bytes();
        let next = self.next_producer_id.to_be_bytes();
        let version = self.client_version.to_be_bytes();
        let fields = [
            (self.previous_producer_id != -1).then_some((TAG_PREVIOUS_PRODUCER_ID, &previous[..])),
            (self.next_producer_id != -1).then_some((TAG_NEXT_PRODUCER_ID, &next[..])),
            (self.client_version != 0).then_some((TAG_CLIENT_VERSION, &version[..])),
        ];
        put_tagged_fields(&Vec::from_iter(fields.into_iter().flatten()), &mut out);
        out.freeze()
    }

    fn put_partitions(&self, out: &mut BytesMut) {
        if self.state == TxnState::Empty {
            // Null, as in Kafka before the first transaction.
            return put_uvarint(0, out);
        }
        put_compact_structs(&self.partitions, out, |(topic, indexes), out| {
            put_compact_string(topic, out);
            put_compact_i32s(indexes.iter(), out);
        });
    }
}

fn partitions(r: &mut RecordReader) -> Result<TopicPartitions, RecordError> {
    let mut partitions = TopicPartitions::new();
    for _ in 0..r.nullable_count(TOPIC_BYTES_MIN)?.unwrap_or(0) {
        let topic = r.string()?;
        let indexes = r.i32s()?;
        partitions.entry(topic).or_default().extend(indexes);
        r.skip_tagged_fields()?;
    }
    Ok(partitions)
}

fn state_of(code: i8) -> Result<TxnState, RecordError> {
    let kept = |state: &TxnState| match state {
        TxnState::Empty
        | TxnState::Ongoing
        | TxnState::PrepareCommit
        | TxnState::PrepareAbort
        | TxnState::CompleteCommit
        | TxnState::CompleteAbort => state.code() == code,
        TxnState::Dead | TxnState::PrepareEpochFence => false,
    };
    let found = TxnState::ALL.into_iter().find(kept);
    found.ok_or(RecordError::State(code))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{bit_flips, hex};
    use std::collections::BTreeSet;

    /// An ongoing transaction with t-0, t-2 and u-1: in version 0, and in version 1 with all tagged fields.
    const VALUES: [&str; 2] = [
        "0000 0000000000000007 0003 0000ea60 01 00000002 0001 74 00000002 00000000 00000002
         0001 75 00000001 00000001 00000000000004d2 00000000000004d1",
        "0001 0000000000000007 0003 0000ea60 01 03 02 74 03 00000000 00000002 00
         02 75 02 00000001 00 00000000000004d2 00000000000004d1
         03 00 08 0000000000000006 01 08 0000000000000008 02 02 0002",
    ];

    fn value() -> TxnValue {
        TxnValue {
            producer: Producer {
                id: 7,
                epoch: ProducerEpoch(3),
            },
            previous_producer_id: 6,
            next_producer_id: 8,
            timeout_ms: 60_000,
            state: TxnState::Ongoing,
            partitions: [
                ("t".to_string(), BTreeSet::from([0, 2])),
                ("u".to_string(), BTreeSet::from([1])),
            ]
            .into(),
            updated_ms: 1_234,
            started_ms: 1_233,
            client_version: 2,
        }
    }

    #[test]
    fn both_versions_are_read_and_the_newer_is_written() {
        let old = TxnValue {
            previous_producer_id: -1,
            next_producer_id: -1,
            client_version: 0,
            ..value()
        };
        assert_eq!(TxnValue::decode(&hex(VALUES[0])), Ok(old.clone()));
        assert_eq!(TxnValue::decode(&hex(VALUES[1])), Ok(value()));
        assert_eq!(value().encode(), hex(VALUES[1]));
        assert_eq!(TxnValue::decode(&old.encode()), Ok(old));
    }

    #[test]
    fn an_id_without_transactions_has_null_partitions() {
        let empty = TxnValue {
            state: TxnState::Empty,
            partitions: TopicPartitions::new(),
            ..value()
        };
        assert_eq!(empty.encode()[17..18], [0]);
        assert_eq!(TxnValue::decode(&empty.encode()), Ok(empty));
    }

    #[test]
    fn keys_are_kafkas() {
        assert_eq!(encode_key("id"), hex("0000 0002 6964"));
        assert_eq!(decode_key(&hex("0000 0002 6964")), Ok(Some("id".into())));
        assert_eq!(decode_key(&hex("0001 0002 6964")), Ok(None));
        assert_eq!(decode_key(&hex("0000 0003 6964")), Err(RecordError::Short));
        assert_eq!(decode_key(&hex("00")), Err(RecordError::Short));
    }

    #[test]
    fn malformed_values_are_errors() {
        let error = |text: &str| TxnValue::decode(&hex(text)).unwrap_err();
        assert_eq!(error("0002"), RecordError::Version(2));
        let begin = "0000 0000000000000007 0003 0000ea60";
        assert_eq!(error(&format!("{begin} 06")), RecordError::State(6));
        assert_eq!(error(&format!("{begin} 08")), RecordError::State(8));
        let huge = format!("{begin} 01 7fffffff");
        assert_eq!(error(&huge), RecordError::Count(0x7fff_ffff));
        let tags = |text: &str| VALUES[1].replace("02 02 0002", text);
        assert_eq!(error(&tags("02 01 02")), RecordError::Field(1));
        assert!(TxnValue::decode(&hex(&tags("09 01 02"))).is_ok());
    }

    #[test]
    fn what_is_read_of_damaged_values_survives_being_written() {
        for text in VALUES {
            let good = hex(text);
            for cut in 0..good.len() {
                assert!(TxnValue::decode(&good[..cut]).is_err(), "cut at {cut}");
            }
            for bad in bit_flips(&good) {
                let Ok(read) = TxnValue::decode(&bad) else {
                    continue;
                };
                let again = TxnValue::decode(&read.encode()).unwrap();
                if read.state != TxnState::Empty {
                    assert_eq!(again, read, "{bad:?}");
                }
            }
        }
    }
}
