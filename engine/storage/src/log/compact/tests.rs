//! Tests of the compaction rules, without files. Records are removed, retained and rewritten as in Kafka.

use super::filter::{AbortedTransactions, BatchAction, CompactionFilter, FilterContext, add_keys};
use super::map::OffsetMap;
use super::{SourceSegment, group_segments};
use crate::log::LogState;
use crate::log::producers::LastRecord;
use crate::log::transactions::TxnSpan;
use hashbrown::HashMap;
use millrace_meta::TopicConfig;
use millrace_records::deflate::Deflate;
use millrace_records::reader::Records;
use millrace_records::{BatchHeader, Compression, stamp};
use millrace_records::{build, control};
use millrace_rt::Mono;
use millrace_rt::sim::{Sim, SimConfig};
use millrace_types::{LeaderEpoch, Offset, Producer, ProducerEpoch};

const NOW: i64 = 1_000_000;
const RETENTION: u64 = 500;
const CODECS: [Compression; 5] = [
    Compression::None,
    Compression::Gzip,
    Compression::Snappy,
    Compression::Lz4,
    Compression::Zstd,
];

/// A record in tests: offset delta, timestamp, key, value.
type Rec = (i32, i64, &'static str, Option<&'static str>);

/// Builds a batch at an offset. `of` is the producer ID and first sequence of an idempotent producer.
fn batch(codec: Compression, base: Offset, records: &[Rec], of: Option<(i64, i32)>) -> Vec<u8> {
    let first = records[0].1;
    let mut body = Deflate::new(codec).unwrap();
    for (delta, time, key, value) in records {
        let mut line = Vec::new();
        let value = value.map(str::as_bytes);
        build::put_record(&mut line, time - first, *delta, Some(key.as_bytes()), value);
        body.write(&line).unwrap();
    }
    let count = records.last().unwrap().0 + 1;
    let of = of.map(|(id, sequence)| (id, 0, sequence));
    let mut b = build::batch(count, &body.finish().unwrap(), first, of);
    b = build::with_attributes(b, codec as i16);
    stamp(&mut b, base, LeaderEpoch(3));
    b
}

fn marker(base: Offset, producer: i64, commit: bool) -> Vec<u8> {
    let producer = Producer {
        id: producer,
        epoch: ProducerEpoch::FIRST,
    };
    let mut b = control::marker(producer, 0, commit, 77);
    stamp(&mut b, base, LeaderEpoch(3));
    b
}

#[derive(Default)]
struct Given {
    spans: Vec<TxnSpan>,
    producers: HashMap<i64, LastRecord>,
    now_ms: Option<i64>,
    has_lagging_replica: bool,
    /// Where the map ends, if not at the end of the log.
    map_end: Option<Offset>,
}

/// The records of a batch, with their offsets.
type DecodedRecords = Vec<(i64, i64, String, Option<String>)>;

async fn decode_records(batch: &[u8]) -> DecodedRecords {
    let header = BatchHeader::parse(batch).unwrap();
    assert!(header.crc_matches(batch));
    let mut records = Records::of(&header, batch).unwrap();
    let mut out = Vec::new();
    while let Some(record) = records.next().await.unwrap() {
        let mut value = None;
        if record.has_value {
            // Key and value are one letter each here.
            let at = record.rest.len() - 2;
            value = Some((record.rest[at] as char).to_string());
        }
        out.push((
            header.base_offset.0 + i64::from(record.offset_delta),
            header.base_timestamp + record.timestamp_delta,
            String::from_utf8(record.key.unwrap_or_default().to_vec()).unwrap(),
            value,
        ));
    }
    out
}

/// Compacts the batches as one log. Returns what remains of each, and the removed markers.
fn compact(batches: &[Vec<u8>], given: Given) -> (Vec<BatchAction>, Vec<(i64, Offset)>) {
    let sim = Sim::new(1, SimConfig::default());
    let batches = batches.to_vec();
    sim.block_on(async move {
        let aborted = AbortedTransactions::new(&given.spans);
        let mut map = OffsetMap::new(1 << 20, 1_000, [1, 2]);
        let mut end = Offset::ZERO;
        for b in &batches {
            let header = BatchHeader::parse(b).unwrap();
            let below = given.map_end.is_none_or(|end| header.next_offset() <= end);
            if below && !header.is_control() && !aborted.contains(&header) {
                assert!(add_keys(&mut map, &header, b, Offset::ZERO).await.unwrap());
            }
            end = header.next_offset();
        }
        let mut filter = CompactionFilter::new(FilterContext {
            map: &map,
            map_end: given.map_end.unwrap_or(end),
            producers: &given.producers,
            now_ms: given.now_ms.unwrap_or(NOW),
            delete_retention_ms: RETENTION,
            has_lagging_replica: given.has_lagging_replica,
        });
        let mut actions = Vec::new();
        for b in &batches {
            let header = BatchHeader::parse(b).unwrap();
            actions.push(
                filter
                    .next(&header, b, aborted.contains(&header), false)
                    .await
                    .unwrap(),
            );
        }
        (actions, filter.removed_markers)
    })
}

fn remaining(fate: &BatchAction, of: &[u8]) -> Option<Vec<u8>> {
    match fate {
        BatchAction::Keep => Some(of.to_vec()),
        BatchAction::Replace(b) => Some(b.clone()),
        BatchAction::Remove => None,
    }
}

fn records_of(b: &[u8]) -> DecodedRecords {
    let (sim, b) = (Sim::new(1, SimConfig::default()), b.to_vec());
    sim.block_on(async move { decode_records(&b).await })
}

#[test]
fn last_record_of_each_key_keeps_its_offset_with_every_codec() {
    for codec in CODECS {
        let log = [
            batch(
                codec,
                Offset(10),
                &[(0, 5, "a", Some("1")), (1, 6, "b", Some("2"))],
                None,
            ),
            batch(
                codec,
                Offset(12),
                &[
                    (0, 7, "a", Some("3")),
                    (1, 4, "c", Some("4")),
                    (2, 9, "a", Some("5")),
                ],
                Some((9, 40)),
            ),
        ];
        let (actions, _) = compact(&log, Given::default());
        let first = remaining(&actions[0], &log[0]).unwrap();
        let second = remaining(&actions[1], &log[1]).unwrap();
        let text = |s: &str| s.to_string();
        assert_eq!(records_of(&first), [(11, 6, text("b"), Some(text("2")))]);
        assert_eq!(
            records_of(&second),
            [
                (13, 4, text("c"), Some(text("4"))),
                (14, 9, text("a"), Some(text("5")))
            ]
        );
        let before = BatchHeader::parse(&log[1]).unwrap();
        let after = BatchHeader::parse(&second).unwrap();
        let kept = BatchHeader {
            size: before.size,
            crc: before.crc,
            record_count: 3,
            ..after
        };
        assert_eq!(
            kept,
            BatchHeader {
                max_timestamp: 9,
                ..before
            },
            "{codec:?}"
        );
        assert_eq!(after.record_count, 2);
        // A second pass changes nothing.
        assert_eq!(
            compact(&[first, second], Given::default()).0,
            [BatchAction::Keep, BatchAction::Keep]
        );
    }
}

#[test]
fn tombstone_is_retained_until_its_delete_horizon() {
    let log = [
        batch(
            Compression::Zstd,
            Offset::ZERO,
            &[(0, 5, "a", Some("1"))],
            None,
        ),
        batch(
            Compression::Zstd,
            Offset(1),
            &[(0, 6, "a", None), (1, 8, "b", Some("2"))],
            None,
        ),
    ];
    let (actions, _) = compact(&log, Given::default());
    assert_eq!(actions[0], BatchAction::Remove);
    let marked = remaining(&actions[1], &log[1]).unwrap();
    let header = BatchHeader::parse(&marked).unwrap();
    assert_eq!(header.delete_horizon(), Some(NOW + RETENTION as i64));
    let times: Vec<i64> = records_of(&marked).iter().map(|r| r.1).collect();
    assert_eq!((times, header.max_timestamp), (vec![6, 8], 8));
    let at = |now_ms| {
        let given = Given {
            now_ms: Some(now_ms),
            ..Given::default()
        };
        compact(std::slice::from_ref(&marked), given).0.remove(0)
    };
    assert_eq!(at(NOW + RETENTION as i64 - 1), BatchAction::Keep);
    let copied = Given {
        now_ms: Some(NOW + RETENTION as i64),
        has_lagging_replica: true,
        ..Given::default()
    };
    let actions = compact(std::slice::from_ref(&marked), copied).0;
    assert_eq!(
        actions,
        [BatchAction::Keep],
        "a replica has yet to replicate the tombstone"
    );
    let after = remaining(&at(NOW + RETENTION as i64), &marked).unwrap();
    let keys: Vec<String> = records_of(&after).into_iter().map(|r| r.2).collect();
    assert_eq!(keys, ["b"]);
    let header = BatchHeader::parse(&after).unwrap();
    assert_eq!(
        (header.base_offset, header.last_offset()),
        (Offset(1), Offset(2))
    );
}

#[test]
fn records_beyond_the_offset_map_are_retained() {
    let log = [
        batch(
            Compression::None,
            Offset::ZERO,
            &[(0, 5, "a", Some("1"))],
            None,
        ),
        batch(
            Compression::None,
            Offset(1),
            &[(0, 5, "a", Some("2"))],
            None,
        ),
        batch(
            Compression::None,
            Offset(2),
            &[(0, 5, "a", Some("3"))],
            None,
        ),
    ];
    let given = Given {
        map_end: Some(Offset(2)),
        ..Given::default()
    };
    let expected = [BatchAction::Remove, BatchAction::Keep, BatchAction::Keep];
    assert_eq!(compact(&log, given).0, expected);
}

#[test]
fn last_batch_of_a_producer_is_retained_empty() {
    let log = [
        batch(
            Compression::Gzip,
            Offset::ZERO,
            &[(0, 5, "a", Some("1"))],
            Some((7, 0)),
        ),
        batch(
            Compression::Gzip,
            Offset(1),
            &[(0, 9, "a", Some("2")), (1, 8, "a", Some("3"))],
            Some((7, 1)),
        ),
        batch(
            Compression::Gzip,
            Offset(3),
            &[(0, 5, "a", Some("4"))],
            None,
        ),
    ];
    let last = LastRecord {
        data_offset: Some(Offset(2)),
        epoch: ProducerEpoch::FIRST,
    };
    let given = || Given {
        producers: [(7, last)].into_iter().collect(),
        ..Given::default()
    };
    let (actions, _) = compact(&log, given());
    assert_eq!(
        (&actions[0], &actions[2]),
        (&BatchAction::Remove, &BatchAction::Keep)
    );
    let empty = remaining(&actions[1], &log[1]).unwrap();
    let header = BatchHeader::parse(&empty).unwrap();
    assert!(header.crc_matches(&empty));
    assert_eq!(
        (header.base_offset, header.last_offset()),
        (Offset(1), Offset(2))
    );
    assert_eq!((header.record_count, header.size), (0, 61));
    assert_eq!(
        (
            header.producer_id,
            header.base_sequence,
            header.last_sequence()
        ),
        (7, 1, 2)
    );
    assert_eq!(
        (header.codec(), header.max_timestamp),
        (Ok(Compression::None), 9)
    );
    assert_eq!(
        compact(std::slice::from_ref(&empty), given()).0,
        [BatchAction::Keep]
    );
    assert_eq!(compact(&[empty], Given::default()).0, [BatchAction::Remove]);
}

#[test]
fn aborted_records_are_removed_before_their_marker() {
    let of = |base, key, producer| {
        let b = batch(
            Compression::None,
            base,
            &[(0, 5, key, Some("1"))],
            Some((producer, 0)),
        );
        build::transactional(b)
    };
    let log = [
        of(Offset::ZERO, "a", 7),
        of(Offset(1), "b", 8),
        marker(Offset(2), 7, false),
        of(Offset(3), "a", 7),
        marker(Offset(4), 8, true),
        marker(Offset(5), 7, true),
    ];
    let span = TxnSpan {
        producer_id: 7,
        epoch: ProducerEpoch::FIRST,
        first: Offset::ZERO,
        last: Offset(2),
    };
    let given = |now_ms| Given {
        spans: vec![span],
        now_ms: Some(now_ms),
        ..Given::default()
    };
    let (actions, gone) = compact(&log, given(NOW));
    let as_it_is = BatchAction::Keep;
    assert_eq!(actions[0], BatchAction::Remove, "aborted");
    assert!(
        actions[1..].iter().all(|f| *f == as_it_is) && gone.is_empty(),
        "every marker still ends a transaction with records"
    );
    // In the next pass nothing is left of the first transaction, so its marker gets a horizon and is removed later.
    let (actions, gone) = compact(&log[1..], given(NOW));
    let marked = remaining(&actions[1], &log[2]).unwrap();
    let header = BatchHeader::parse(&marked).unwrap();
    assert_eq!(header.delete_horizon(), Some(NOW + RETENTION as i64));
    assert!(header.is_control() && header.is_transactional() && gone.is_empty());
    assert_eq!(
        (&actions[0], &actions[2], &actions[3]),
        (&as_it_is, &as_it_is, &as_it_is)
    );
    let again = [marked];
    assert_eq!(compact(&again, given(NOW + 1)).0, [BatchAction::Keep]);
    let (actions, gone) = compact(&again, given(NOW + RETENTION as i64));
    assert_eq!(
        (actions, gone),
        (vec![BatchAction::Remove], vec![(7, Offset(2))])
    );
}

#[test]
fn aborted_records_do_not_supersede_earlier_ones() {
    let of = |base, producer| {
        let b = batch(
            Compression::None,
            base,
            &[(0, 5, "a", Some("1"))],
            Some((producer, 0)),
        );
        build::transactional(b)
    };
    let log = [
        of(Offset::ZERO, 8),
        marker(Offset(1), 8, true),
        of(Offset(2), 7),
        marker(Offset(3), 7, false),
    ];
    let spans = vec![TxnSpan {
        producer_id: 7,
        epoch: ProducerEpoch::FIRST,
        first: Offset(2),
        last: Offset(3),
    }];
    let given = Given {
        spans,
        ..Given::default()
    };
    let (actions, _) = compact(&log, given);
    assert_eq!(
        actions,
        [
            BatchAction::Keep,
            BatchAction::Keep,
            BatchAction::Remove,
            BatchAction::Keep
        ]
    );
}

#[test]
fn unparsable_batch_is_retained_unchanged() {
    let mut bad = batch(
        Compression::Zstd,
        Offset::ZERO,
        &[(0, 5, "a", Some("1"))],
        None,
    );
    bad[61..].fill(0xaa);
    let header = BatchHeader::parse(&bad).unwrap();
    let bad = build::with_header(&header, &bad[61..]);
    let log = [
        bad,
        batch(
            Compression::None,
            Offset(1),
            &[(0, 5, "a", Some("2"))],
            None,
        ),
    ];
    assert_eq!(
        compact(&log, Given::default()).0,
        [BatchAction::Keep, BatchAction::Keep]
    );
}

#[test]
fn adjacent_segments_are_grouped_within_limits() {
    let config = |bytes, index_bytes| TopicConfig {
        segment_bytes: bytes,
        segment_index_bytes: index_bytes,
        ..TopicConfig::clone(&TopicConfig::defaults())
    };
    let sources = |of: &[(i64, u64)]| -> Vec<SourceSegment> {
        let ends = of
            .iter()
            .skip(1)
            .map(|s| s.0)
            .chain([of[of.len() - 1].0 + 10]);
        let all = of.iter().zip(ends);
        all.map(|((base, bytes), next_offset)| SourceSegment {
            base: Offset(*base),
            bytes: *bytes,
            next_offset: Offset(next_offset),
        })
        .collect()
    };
    let sizes = |of: &[(i64, u64)], config: &TopicConfig| -> Vec<usize> {
        group_segments(&sources(of), config)
            .iter()
            .map(Vec::len)
            .collect()
    };
    let small = [(0, 400), (10, 400), (20, 300), (30, 1_200), (40, 1)];
    assert_eq!(sizes(&small, &config(1_000, 1 << 20)), [2, 1, 1, 1]);
    assert_eq!(sizes(&small, &config(1 << 20, 1 << 20)), [5]);
    // Each entry of the index stands for 4096 bytes.
    let large = [(0, 4_000), (10, 4_000), (20, 4_000)];
    assert_eq!(sizes(&large, &config(1 << 20, 16)), [2, 1]);
    let far = [(0, 1), (10, 1), (i64::from(i32::MAX) - 5, 1)];
    assert_eq!(sizes(&far, &config(1 << 20, 1 << 20)), [2, 1]);
}

#[test]
fn cleanable_range_follows_dirty_ratio_lag_and_last_stable_offset() {
    let mut log = LogState::at(Offset::ZERO);
    let segment = |n: i64| crate::log::Segment {
        bytes: 100,
        next_offset: Offset(10 * (n + 1)),
        max_timestamp_ms: NOW + n * 1_000,
        closed: true,
        ..crate::log::Segment::new(Offset(10 * n), Mono(0))
    };
    log.segments = (0..5).map(segment).collect();
    log.next_offset = Offset(50);
    let defaults = TopicConfig::defaults();
    let due = |log: &LogState, config: &TopicConfig, wall_ms, oldest| {
        log.cleanable_range(config, wall_ms, oldest)
    };
    assert_eq!(due(&log, &defaults, NOW, None), None, "nothing is durable");
    log.durable_end = Offset(50);
    log.advance_high_watermark(Offset(50));
    let found = due(&log, &defaults, NOW, None).unwrap();
    assert_eq!(
        (found.from, found.end, found.dirty_ratio),
        (Offset::ZERO, Offset(40), 1.0),
        "the active segment is not compacted"
    );
    assert!(found.is_due(&defaults) && !found.overdue);
    log.compaction.below = Offset(30);
    let found = due(&log, &defaults, NOW, None).unwrap();
    assert_eq!(
        (found.from, found.end, found.dirty_ratio),
        (Offset(30), Offset(40), 0.25)
    );
    assert!(!found.is_due(&defaults));
    let lag = TopicConfig {
        min_compaction_lag_ms: 500,
        max_compaction_lag_ms: 5_000,
        ..TopicConfig::clone(&defaults)
    };
    assert!(
        due(&log, &lag, NOW + 5_001, Some(NOW))
            .unwrap()
            .is_due(&lag)
    );
    assert!(
        !due(&log, &lag, NOW + 5_000, Some(NOW))
            .unwrap()
            .is_due(&lag)
    );
    assert_eq!(due(&log, &lag, NOW + 3_400, None), None, "too young");
    assert!(due(&log, &lag, NOW + 3_500, None).is_some());
    log.compaction.below = Offset::ZERO;
    assert_eq!(due(&log, &lag, NOW + 1_600, None).unwrap().end, Offset(20));
    // A transaction that may still abort.
    let open = build::transactional(build::batch(1, b"", 1, Some((9, 0, 0))));
    let mut header = BatchHeader::parse(&open).unwrap();
    header.base_offset = Offset(25);
    log.transactions.on_batch(&header);
    assert_eq!(due(&log, &defaults, NOW, None).unwrap().end, Offset(20));
}
