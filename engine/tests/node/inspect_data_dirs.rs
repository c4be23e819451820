//! Tests of `verify`, `repair`, `adopt` and `check` on a node with two data directories.

use crate::node::{Batch, append, close, config, create_topic, damaged_files, start_with, verify};
use millrace_engine::api::check_data_dirs;
use millrace_engine::offline::adopt::{AdoptError, adopt};
use millrace_engine::offline::inspect::repair::{
    AcceptLoss, Consent, RepairError, Repaired, repair,
};
use millrace_engine::offline::inspect::{self, Directories, Level, Subject};
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, Sim, SimConfig};
use millrace_types::{Offset, PartitionId, TopicId};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Partition 0 is on shard 0, and partition 1 on shard 1 in the second directory.
const TOPIC: TopicId = TopicId([8; 16]);
const SECOND: &str = "/disk2/topics/t-1";

/// A node with one record in each partition, after a clean shutdown or a crash.
fn stopped(is_clean: bool) -> Sim {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async move {
        let mut config = config();
        config.more_data_dirs = vec!["/disk2".into()];
        let brokers = start_with(config, 2).await;
        create_topic(&brokers[0], TOPIC, "t", 2, 1 << 20).await;
        for index in 0..2 {
            let batch = Batch::new(7, 5_000).encode();
            let appended = append(&brokers[0], PartitionId::new(TOPIC, index), batch).await;
            assert_eq!(appended, Ok(0));
        }
        if is_clean {
            close(&brokers).await;
        }
    });
    sim.crash(CrashPolicy::Process);
    sim
}

fn rename(sim: &Sim, from: impl Into<PathBuf>, to: impl Into<PathBuf>) {
    let (from, to): (PathBuf, PathBuf) = (from.into(), to.into());
    sim.block_on(async move { rt::fs::rename(&from, &to).await.unwrap() });
}

/// Creates a directory with the topic's ID and no segments.
fn create_partition_dir(sim: &Sim, path: impl Into<PathBuf>) {
    let path: PathBuf = path.into();
    sim.block_on(async move {
        rt::fs::create_dir_all(&path).await.unwrap();
        let identity = format!("version: 0\ntopic_id: {TOPIC}\n");
        let file = path.join("partition.metadata");
        rt::fs::write_atomic(&file, identity.as_bytes())
            .await
            .unwrap();
    });
}

async fn discard_second_partition() -> Result<Repaired, RepairError> {
    let accept = [AcceptLoss {
        partition: "t-1".into(),
        from: Offset::ZERO,
    }];
    repair(
        &Directories::new("/data".into(), None),
        Consent::Truncate(&accept),
    )
    .await
}

fn files_in(sim: &Sim, dir: &str) -> BTreeMap<PathBuf, Vec<u8>> {
    let disk = sim.disk();
    let files = disk.files().into_iter();
    let files = files.filter(|file| file.starts_with(dir));
    files
        .map(|file| (file.clone(), disk.read_raw(&file).unwrap()))
        .collect()
}

/// Copies both directories to `/backup`.
fn back_up(sim: &Sim) {
    for (file, bytes) in ["/data", "/disk2"]
        .into_iter()
        .flat_map(|dir| files_in(sim, dir))
    {
        let copy = Path::new("/backup").join(file.strip_prefix("/").unwrap());
        sim.disk().write_raw(&copy, &bytes);
    }
}

/// Starts a node on `first` and `second`, appends to the second partition if the node has it, and shuts down.
fn run(sim: &Sim, first: &str, second: &str) {
    let mut config = config();
    config.data_dir = first.into();
    config.more_data_dirs = vec![second.into()];
    sim.block_on(async move {
        let brokers = start_with(config, 2).await;
        if brokers[0].image().topic_by_id(TOPIC).is_some() {
            let batch = Batch::new(7, 5_000).encode();
            append(&brokers[0], PartitionId::new(TOPIC, 1), batch)
                .await
                .unwrap();
        }
        close(&brokers).await;
    });
    sim.crash(CrashPolicy::Process);
}

#[test]
fn every_tool_rejects_directories_that_startup_rejects() {
    for (replaced, replacement, expected) in [
        ("/data", "/backup/data", "older than /disk2"),
        ("/disk2", "/backup/disk2", "is an older copy"),
        ("/disk2", "/other2", "belongs to a node with another"),
    ] {
        let sim = stopped(true);
        back_up(&sim);
        run(&sim, "/data", "/disk2");
        run(&sim, "/other", "/other2");
        rename(&sim, replaced, "/latest");
        rename(&sim, replacement, replaced);
        let files = files_in(&sim, "/");

        let (findings, _) = sim.block_on(verify());
        let damage: Vec<_> = findings
            .iter()
            .filter(|f| f.level == Level::Damage)
            .collect();
        assert_eq!(damage.len(), 1, "{findings:?}");
        assert!(damage[0].what.contains(expected), "{findings:?}");
        let repaired = sim.block_on(async {
            repair(
                &Directories::new("/data".into(), None),
                Consent::Truncate(&[]),
            )
            .await
        });
        assert!(
            matches!(&repaired, Err(RepairError::Refused(why)) if why.contains(expected)),
            "{repaired:?}"
        );
        let adopted = sim.block_on(async { adopt(&crate::adopt::options()).await });
        assert!(
            matches!(&adopted, Err(AdoptError::Refused(why)) if why[0].contains(expected)),
            "{adopted:?}"
        );
        let mut config = config();
        config.more_data_dirs = vec!["/disk2".into()];
        let checked = sim.block_on(async move { check_data_dirs(&config).await });
        let why = checked.unwrap_err().to_string();
        assert!(why.contains(expected), "{why}");
        assert!(files_in(&sim, "/") == files, "files have changed");
    }
}

#[test]
fn check_reports_a_lost_directory_unless_its_loss_is_accepted() {
    let sim = stopped(true);
    let files = files_in(&sim, "/");
    let check = |others: &[&str], accepts_loss: bool| {
        let mut config = config();
        config.more_data_dirs = others.iter().map(PathBuf::from).collect();
        config.accepts_lost_data_dirs = accepts_loss;
        let checked = sim.block_on(async move { check_data_dirs(&config).await });
        checked
            .map(|report| report.loss)
            .map_err(|error| error.to_string())
    };
    assert_eq!(check(&["/disk2", "/new"], false), Ok(None));
    for others in [&["/disk22"][..], &[][..]] {
        let why = check(others, false).unwrap_err();
        assert!(
            why.contains("t-1") && why.contains("--replace-lost-disk"),
            "{why}"
        );
        let loss = check(others, true).unwrap().unwrap();
        assert!(loss.ends_with("would lose their records: t-1"), "{loss}");
    }
    assert!(files_in(&sim, "/") == files, "files have changed");
}

#[test]
fn named_directories_are_used_instead_of_the_recorded_ones() {
    let copy = || Directories {
        others: vec!["/backup/disk2".into()],
        ..Directories::new("/backup/data".into(), None)
    };
    let sim = stopped(false);
    back_up(&sim);
    rename(&sim, "/disk2", "/unmounted");
    let verified = sim.block_on(async { inspect::verify(&copy(), &mut |_| {}).await });
    let summary = verified.unwrap();
    assert_eq!((summary.journals, summary.damages), (2, 0));

    let sim = stopped(true);
    back_up(&sim);
    let segment = PathBuf::from(format!("/backup{SECOND}/{:020}.log", 0));
    // Inside the first batch, after its header.
    sim.disk().flip_bit(&segment, 65, 2);
    let original = files_in(&sim, "/disk2");
    let accept = [AcceptLoss {
        partition: "t-1".into(),
        from: Offset::ZERO,
    }];
    let repaired = sim
        .block_on(async { repair(&copy(), Consent::Truncate(&accept)).await })
        .unwrap();
    assert_eq!((repaired.summary.records, repaired.left), (1, Vec::new()));
    assert!(
        files_in(&sim, "/disk2") == original,
        "the original has changed"
    );
}

#[test]
fn verify_covers_segments_and_journals_of_every_directory() {
    let (findings, summary) = stopped(true).block_on(verify());
    assert!(damaged_files(&findings).is_empty(), "{findings:?}");
    assert_eq!((summary.partitions, summary.records), (2, 2));

    let (findings, summary) = stopped(false).block_on(verify());
    assert!(damaged_files(&findings).is_empty(), "{findings:?}");
    assert_eq!(summary.journals, 2);
}

#[test]
fn missing_directory_is_reported_and_its_records_cannot_be_discarded() {
    for is_clean in [true, false] {
        let sim = stopped(is_clean);
        rename(&sim, "/disk2", "/unmounted");
        let files = sim.disk().files();
        let (findings, _) = sim.block_on(verify());
        assert_eq!(damaged_files(&findings), [Path::new("/disk2")]);
        let refused = sim.block_on(discard_second_partition());
        assert!(
            matches!(refused, Err(RepairError::Refused(_))),
            "{refused:?}"
        );
        assert_eq!(sim.disk().files(), files);
    }
}

#[test]
fn copy_of_a_committed_move_is_verified_as_the_partition() {
    let sim = stopped(true);
    let source = PathBuf::from(format!("/data/topics/t-1.{TOPIC}-moved"));
    rename(&sim, SECOND, format!("{SECOND}.{TOPIC}-future"));
    let (findings, _) = sim.block_on(verify());
    assert_eq!(damaged_files(&findings), [Path::new("/data/topics/t-1")]);

    create_partition_dir(&sim, &source);
    let (findings, summary) = sim.block_on(verify());
    assert!(damaged_files(&findings).is_empty(), "{findings:?}");
    assert_eq!(summary.records, 2);
    let of_source = findings.iter().find(|finding| finding.file == source);
    assert_eq!(
        of_source.map(|finding| finding.level),
        Some(Level::Leftover)
    );
}

#[test]
fn partition_in_two_directories_is_not_repaired() {
    let sim = stopped(true);
    create_partition_dir(&sim, "/data/topics/t-1");
    let (findings, _) = sim.block_on(verify());
    let duplicate = findings.iter().find(|f| f.subject == Subject::Layout);
    assert_eq!(duplicate.map(|f| f.file.as_path()), Some(Path::new(SECOND)));
    let refused = sim.block_on(discard_second_partition());
    assert!(
        matches!(refused, Err(RepairError::Refused(_))),
        "{refused:?}"
    );
}
