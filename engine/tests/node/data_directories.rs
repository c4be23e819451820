//! Tests of the startup of a single node with several data directories.

use crate::node::{self, Batch, close, try_start};
use millrace_engine::api::EngineConfig;
use millrace_meta::FeatureLevel;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_types::{PartitionId, TopicId};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// With two shards, partition 0 is on shard 1 and thus in the second directory.
const TOPIC: TopicId = TopicId([7; 16]);
const SHARDS: usize = 2;
const ONE: &[&str] = &["/data"];
const TWO: &[&str] = &["/data", "/b"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stop {
    Clean,
    PowerCut,
}

fn new_sim(seed: u64) -> Sim {
    let sim = Sim::new(seed, SimConfig::default());
    for dir in ["/b", "/c"] {
        sim.disk().mount(Path::new(dir), None);
    }
    sim
}

fn config(dirs: &[&str]) -> EngineConfig {
    let mut config = node::config();
    config.data_dir = dirs[0].into();
    config.more_data_dirs = dirs[1..].iter().map(PathBuf::from).collect();
    config
}

fn accepting_loss(dirs: &[&str]) -> EngineConfig {
    let mut config = config(dirs);
    config.accepts_lost_data_dirs = true;
    config
}

/// Starts the node and appends a batch to both partitions. Returns the number of batches that each had at startup.
fn run(sim: &Sim, config: EngineConfig, stop: Stop) -> Result<[usize; 2], String> {
    let result: Result<[usize; 2], String> = sim.block_on(async {
        let brokers = try_start(config, SHARDS).await?;
        if brokers[0].image().topic_by_id(TOPIC).is_none() {
            node::create_topic_with(&brokers[0], TOPIC, "t", 2, node::KEEP_ALL).await;
        }
        let mut found = [0; 2];
        for (count, index) in found.iter_mut().zip(0..) {
            let id = PartitionId::new(TOPIC, index);
            *count = node::read(&brokers[0], id, 0).await.len();
            let offset = node::append(&brokers[0], id, Batch::new(1, 100).encode()).await;
            assert_eq!(offset, Ok(*count as i64));
        }
        if stop == Stop::Clean {
            close(&brokers).await;
        }
        Ok(found)
    });
    sim.crash(match stop {
        Stop::Clean => CrashPolicy::Process,
        Stop::PowerCut => CrashPolicy::POWER,
    });
    result
}

#[track_caller]
fn assert_refused(sim: &Sim, config: EngineConfig, expected: &str) {
    let why = run(sim, config, Stop::Clean).expect_err("the startup is refused");
    assert!(why.contains(expected), "{why}");
}

/// The files below a directory, by their relative paths.
fn files_in(sim: &Sim, dir: &str) -> BTreeMap<PathBuf, Vec<u8>> {
    let disk = sim.disk();
    let read = |path: PathBuf| {
        Some((
            path.strip_prefix(dir).ok()?.to_path_buf(),
            disk.read_raw(&path)?,
        ))
    };
    disk.files().into_iter().filter_map(read).collect()
}

fn write_files(sim: &Sim, dir: &str, files: &BTreeMap<PathBuf, Vec<u8>>) {
    for (path, bytes) in files {
        sim.disk().write_raw(&Path::new(dir).join(path), bytes);
    }
}

/// Cuts the power after `steps` disk operations of a startup. Returns whether the startup had finished by then.
fn interrupt_startup(sim: &Sim, config: EngineConfig, steps: u64) -> bool {
    let started = sim.block_on_until(sim.disk_steps() + steps, async {
        try_start(config, SHARDS).await.map(drop)
    });
    sim.crash(CrashPolicy::POWER);
    started.map(Result::unwrap).is_some()
}

#[test]
fn directories_may_be_added_reordered_and_remounted() {
    for stop in [Stop::Clean, Stop::PowerCut] {
        let sim = new_sim(1);
        sim.disk().write_raw(Path::new("/b/lost+found/1"), b"x");
        assert_eq!(run(&sim, config(TWO), stop), Ok([0, 0]));
        assert!(!files_in(&sim, "/b/journal/g1-s1").is_empty());
        assert_eq!(run(&sim, config(&["/data", "/c", "/b"]), stop), Ok([1, 1]));
        // A power cut may undo the removal of the old journal.
        assert!(stop == Stop::PowerCut || files_in(&sim, "/b/journal/g1-s1").is_empty());
        assert!(!files_in(&sim, "/b/journal/g2-s1").is_empty());

        write_files(&sim, "/d", &files_in(&sim, "/c"));
        sim.disk().wipe_device(Path::new("/c"));
        assert_eq!(run(&sim, config(&["/data", "/b", "/d"]), stop), Ok([2, 2]));
        assert_eq!(run(&sim, config(&["/data", "/d", "/b"]), stop), Ok([3, 3]));
        assert!(!files_in(&sim, "/b/journal/g4-s1").is_empty());
        assert!(files_in(&sim, "/d/journal").is_empty());
    }
}

#[test]
fn wrong_directories_are_rejected() {
    let sim = new_sim(1);
    assert_eq!(run(&sim, config(TWO), Stop::Clean), Ok([0, 0]));
    assert_eq!(
        run(&sim, config(&["/other", "/c"]), Stop::Clean),
        Ok([0, 0])
    );
    write_files(&sim, "/copy", &files_in(&sim, "/b"));
    sim.disk()
        .write_raw(Path::new("/unknown/topics/t-0/x"), b"x");
    for (dirs, expected) in [
        (&["/b"][..], "is not the first data directory"),
        (&["/b", "/data"][..], "is not the first data directory"),
        (
            &["/new", "/data"][..],
            "is the first data directory of a node",
        ),
        (
            &["/data", "/b", "/other"][..],
            "is the first data directory of a node",
        ),
        (&["/data", "/b", "/c"][..], "belongs to a node with another"),
        (&["/data", "/b", "/copy"][..], "are the same data directory"),
        (&["/data", "/b", "/unknown"][..], "but no directory.json"),
    ] {
        assert_refused(&sim, config(dirs), expected);
    }
    let mut with_journal_dir = config(TWO);
    with_journal_dir.journal_dir = Some("/journal".into());
    assert_refused(&sim, with_journal_dir, "--journal-dir cannot be combined");
    assert_eq!(run(&sim, config(TWO), Stop::Clean), Ok([1, 1]));
}

#[test]
fn several_directories_need_feature_level_2() {
    let sim = new_sim(1);
    let mut older = config(ONE);
    older.feature_level_max = FeatureLevel::V1;
    assert_eq!(run(&sim, older, Stop::Clean), Ok([0, 0]));
    assert_refused(&sim, config(TWO), "need feature level 2");
    assert!(files_in(&sim, "/b").is_empty());
}

#[test]
fn older_copy_of_either_directory_is_rejected() {
    let sim = new_sim(1);
    let (first, second) = ("/old/data", "/old/b");
    assert_eq!(run(&sim, config(TWO), Stop::Clean), Ok([0, 0]));
    write_files(&sim, first, &files_in(&sim, "/data"));
    write_files(&sim, second, &files_in(&sim, "/b"));
    assert_eq!(run(&sim, config(TWO), Stop::Clean), Ok([1, 1]));
    assert_refused(&sim, config(&["/data", second]), "is an older copy");
    for expected in ["older than /b", "all data directories from one backup"] {
        assert_refused(&sim, config(&[first, "/b"]), expected);
    }
    assert_eq!(run(&sim, config(TWO), Stop::Clean), Ok([2, 2]));
    assert_eq!(run(&sim, config(&[first, second]), Stop::Clean), Ok([1, 1]));
}

#[test]
fn duplicate_partition_is_resolved_by_topic_id_or_rejected() {
    let sim = new_sim(1);
    assert_eq!(run(&sim, config(TWO), Stop::Clean), Ok([0, 0]));
    write_files(&sim, "/data/topics/t-0", &files_in(&sim, "/b/topics/t-0"));
    assert_refused(&sim, config(TWO), "hold the same partition");
    sim.block_on(millrace_rt::fs::rename(
        Path::new("/data/topics/t-0"),
        Path::new("/outdated"),
    ))
    .unwrap();
    assert_eq!(run(&sim, config(TWO), Stop::Clean), Ok([1, 1]));
    write_files(&sim, "/data/topics/t-0", &files_in(&sim, "/outdated"));
    let other_topic = format!("version: 0\ntopic_id: {}\n", TopicId([8; 16]));
    sim.disk().write_raw(
        Path::new("/data/topics/t-0/partition.metadata"),
        other_topic.as_bytes(),
    );
    assert_eq!(run(&sim, config(TWO), Stop::Clean), Ok([2, 2]));
    assert!(!files_in(&sim, "/data/set-aside/t-0").is_empty());
}

#[test]
fn directory_without_partitions_can_be_removed_after_a_clean_stop() {
    let sim = new_sim(1);
    sim.block_on(async { close(&node::start_with(config(TWO), SHARDS).await).await });
    sim.crash(CrashPolicy::POWER);
    assert_eq!(run(&sim, config(ONE), Stop::PowerCut), Ok([0, 0]));
    assert_eq!(run(&sim, config(ONE), Stop::Clean), Ok([1, 1]));
}

#[test]
fn lost_directory_needs_consent_and_is_not_served_when_it_returns() {
    for stop in [Stop::Clean, Stop::PowerCut] {
        let sim = new_sim(1);
        assert_eq!(run(&sim, config(TWO), stop), Ok([0, 0]));
        let records = || {
            ["/data/topics", "/data/journal", "/data/checkpoints", "/b"]
                .map(|dir| files_in(&sim, dir))
        };
        let before = records();
        sim.disk().fail_device(Path::new("/b"));
        assert_refused(&sim, config(TWO), "depends on it: t-0. Mount");
        assert_refused(&sim, config(ONE), "--replace-lost-disk");
        sim.disk().repair_device(Path::new("/b"));
        assert!(records() == before, "a refused startup changed files");
        assert_eq!(run(&sim, config(TWO), stop), Ok([1, 1]));

        sim.disk().fail_device(Path::new("/b"));
        assert_eq!(run(&sim, accepting_loss(TWO), stop), Ok([0, 2]));
        sim.disk().repair_device(Path::new("/b"));
        assert_eq!(run(&sim, config(TWO), stop), Ok([1, 3]));
        assert!(!files_in(&sim, "/b/set-aside").is_empty());
    }
}

#[test]
fn power_cut_while_a_directory_is_added_loses_nothing() {
    for steps in (1..).step_by(7) {
        let sim = new_sim(steps);
        assert_eq!(run(&sim, config(ONE), Stop::PowerCut), Ok([0, 0]));
        let has_started = interrupt_startup(&sim, config(TWO), steps);
        assert_eq!(
            run(&sim, config(TWO), Stop::Clean),
            Ok([1, 1]),
            "after {steps} steps"
        );
        if has_started {
            break;
        }
    }
}

#[test]
fn directory_that_returns_after_an_interrupted_startup_is_complete_or_unused() {
    let mut outcomes = Vec::new();
    for steps in (1..).step_by(7) {
        let sim = new_sim(steps);
        assert_eq!(run(&sim, config(TWO), Stop::Clean), Ok([0, 0]));
        assert_eq!(run(&sim, config(TWO), Stop::PowerCut), Ok([1, 1]));
        let has_started = interrupt_startup(&sim, accepting_loss(ONE), steps);
        outcomes.push(run(&sim, accepting_loss(TWO), Stop::Clean).unwrap());
        if has_started {
            break;
        }
    }
    outcomes.sort_unstable();
    outcomes.dedup();
    assert_eq!(outcomes, [[0, 2], [2, 2]]);
}

#[test]
fn empty_directory_at_a_lost_path_is_used_only_with_consent() {
    let sim = new_sim(1);
    sim.block_on(async { close(&node::start_with(config(TWO), SHARDS).await).await });
    sim.crash(CrashPolicy::POWER);
    sim.disk().wipe_device(Path::new("/b"));
    // An offline repair starts without the directory.
    for (batches, dirs) in [TWO, TWO, ONE, TWO].into_iter().enumerate() {
        assert_eq!(run(&sim, config(dirs), Stop::Clean), Ok([batches; 2]));
        assert!(files_in(&sim, "/b").is_empty(), "run {batches}");
    }
    assert_eq!(run(&sim, accepting_loss(TWO), Stop::Clean), Ok([4, 4]));
    assert!(files_in(&sim, "/b").contains_key(Path::new("directory.json")));
    assert_eq!(run(&sim, config(TWO), Stop::Clean), Ok([5, 5]));
}
