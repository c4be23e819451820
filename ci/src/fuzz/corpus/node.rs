//! Generates storage files by producing to a simulated node and shrinking its files.
//!
//! All files come from one node, so parts of one file are meaningful in another.

use super::{CorpusFile, batches, corpus_file};
use crate::fuzz::{index, segment};
use millrace_engine::api::{Broker, EngineConfig, Mailboxes, SmallParts};
use millrace_meta::{Command, Overrides};
use millrace_records::Compression;
use millrace_rt::sim::{Sim, SimConfig};
use millrace_storage::requests::{Acks, AppendItem};
use millrace_types::limits::BLOCK_BYTES;
use millrace_types::{PartitionId, TopicId};
use std::path::{Path, PathBuf};

const TOPICS: [(TopicId, &str, i32); 2] = [
    (TopicId([9; 16]), "fuzzed", 2),
    (TopicId([8; 16]), "with.settings", 1),
];

/// Journals are cut to so many blocks.
const JOURNAL_BLOCKS: usize = 5;

fn config() -> EngineConfig {
    let mut config = EngineConfig::new("/data".into());
    config.memory_bytes = 1;
    config.small = Some(SmallParts {
        journal_file_bytes: 256 << 10,
        journal_files_max: 3,
        backlog_bytes_max: 128 << 10,
        cache_bytes: 256 << 10,
        file_syncs_max: 32,
    });
    config
}

pub fn make() -> Vec<CorpusFile> {
    let sim = Sim::new(1, SimConfig::default());
    let broker = sim.block_on(filled());
    let mut all = Vec::new();
    for (number, path) in with_extension(&sim, "journal").into_iter().enumerate() {
        journals(number, &read(&sim, &path), &mut all);
    }
    state(&sim, "running", &mut all);
    sim.block_on(broker.close()).expect("a disk without faults");
    state(&sim, "stopped", &mut all);
    for (number, log) in with_extension(&sim, "log").into_iter().enumerate() {
        segments(&sim, number, &log, &mut all);
    }
    all
}

async fn filled() -> Broker {
    let broker = Broker::start(config(), 0, Mailboxes::new(1)).await;
    let broker = broker.unwrap_or_else(|error| panic!("start: {error}"));
    for (id, name, partitions) in TOPICS {
        let mut overrides = Overrides::new();
        overrides.insert("index.interval.bytes".into(), "256".into());
        if partitions == 1 {
            overrides.insert("retention.ms".into(), "-1".into());
            overrides.insert("message.timestamp.type".into(), "LogAppendTime".into());
        }
        let create = Command::CreateTopic {
            id,
            name: name.into(),
            internal: false,
            partitions,
            replication_factor: 1,
            has_automatic_replicas: false,
            assignment: Vec::new(),
            overrides,
        };
        broker.metadata.propose(create).await.expect("a new topic");
    }
    for compression in Compression::ALL {
        let items = TOPICS.iter().flat_map(|(id, _, partitions)| {
            (0..*partitions).map(|index| PartitionId::new(*id, index))
        });
        let items = items.enumerate().map(|(number, partition)| AppendItem {
            partition,
            batch: batches::build(compression, batches::records(4 + 6 * number as i64)).into(),
        });
        for appended in broker.partitions.append(items.collect(), Acks::All).await {
            appended.expect("a batch that may be stored");
        }
    }
    let idempotent = AppendItem {
        partition: PartitionId::new(TOPICS[0].0, 0),
        batch: batches::idempotent(batches::records(3)).into(),
    };
    for appended in broker.partitions.append(vec![idempotent], Acks::All).await {
        appended.expect("a batch that may be stored");
    }
    broker
}

fn with_extension(sim: &Sim, extension: &str) -> Vec<PathBuf> {
    let mut files = sim.disk().files();
    files.retain(|path| path.extension().is_some_and(|e| e == extension));
    files
}

fn read(sim: &Sim, path: &Path) -> Vec<u8> {
    sim.disk().read_raw(path).expect("a file of the node")
}

fn journals(number: usize, bytes: &[u8], all: &mut Vec<CorpusFile>) {
    let used = bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |at| at + 1);
    if used == 0 {
        return;
    }
    let whole = used
        .next_multiple_of(BLOCK_BYTES)
        .min(JOURNAL_BLOCKS * BLOCK_BYTES);
    let bytes = &bytes[..whole];
    all.push(corpus_file("journal", format!("commits-{number}"), bytes));
    all.push(corpus_file(
        "journal",
        format!("one-commit-{number}"),
        &bytes[..BLOCK_BYTES],
    ));
    let mut torn = bytes.to_vec();
    torn[whole - BLOCK_BYTES + 300..].fill(0);
    all.push(corpus_file("journal", format!("torn-{number}"), torn));
    let mut hole = bytes.to_vec();
    hole[BLOCK_BYTES..2 * BLOCK_BYTES].fill(0);
    all.push(corpus_file("journal", format!("hole-{number}"), hole));
    let body = millrace_storage::journal::entry::HEADER_BYTES..BLOCK_BYTES;
    all.push(corpus_file(
        "journal",
        format!("entries-{number}"),
        &bytes[body],
    ));
}

/// Manifest, checkpoints and metadata, as they are at some moment.
fn state(sim: &Sim, moment: &str, all: &mut Vec<CorpusFile>) {
    for path in sim.disk().files() {
        let bytes = read(sim, &path);
        let name = path.file_name().expect("a file").to_string_lossy();
        if path.starts_with("/data/checkpoints") {
            all.push(corpus_file("checkpoint", format!("{moment}-{name}"), bytes));
        } else if path.ends_with("manifest.json") {
            all.push(corpus_file("manifest", moment, bytes));
        } else if path.ends_with("meta/metadata") {
            let cut = bytes.len() - BLOCK_BYTES / 2;
            all.push(corpus_file(
                "metadata",
                format!("{moment}-torn"),
                &bytes[..cut],
            ));
            all.push(corpus_file("metadata", moment, bytes));
        }
    }
}

fn segments(sim: &Sim, number: usize, path: &Path, all: &mut Vec<CorpusFile>) {
    const SEALED_FINISHED_CLEAN: u8 = 7;
    let file = |extension: &str| read(sim, &path.with_extension(extension));
    let [log, sum, offsets, times] = ["log", "sum", "index", "timeindex"].map(file);
    let sum = &sum[..sum.len().min(16 + 4 * log.len().div_ceil(BLOCK_BYTES))];
    let pack = |flags, sum| segment::pack(flags, sum, &offsets, &times, &log);
    all.push(corpus_file(
        "segment",
        format!("whole-{number}"),
        pack(0, sum),
    ));
    all.push(corpus_file(
        "segment",
        format!("finished-{number}"),
        pack(SEALED_FINISHED_CLEAN, &[]),
    ));
    let bare = segment::pack(0, &[], &[], &[], &log);
    all.push(corpus_file("segment", format!("bare-{number}"), bare));
    let cut = &log[..log.len() - 7];
    let cut = segment::pack(SEALED_FINISHED_CLEAN, &[], &offsets, &times, cut);
    all.push(corpus_file("segment", format!("cut-{number}"), cut));
    let input = index::pack(log.len(), &offsets, &times);
    all.push(corpus_file("index", format!("whole-{number}"), input));
    let input = index::pack(log.len(), &offsets, &[]);
    all.push(corpus_file("index", format!("no-times-{number}"), input));
}
