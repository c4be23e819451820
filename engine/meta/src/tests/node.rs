//! Tests of a single node's metadata on the simulator: startup, crashes, disk faults, corruption and limits.

use super::*;
use crate::format::{encode_records, recover};
use crate::machine::apply;
use crate::{FeatureLevel, MetaError, MetaHandle, MetaOptions, NodeInfo, Outcome, limits, open};
use millrace_rt as rt;
use millrace_rt::ResourceShortage;
use millrace_rt::sim::{CrashPolicy, FaultOn, Sim, SimConfig};
use millrace_types::LeaderEpoch;
use raft::eraftpb::Entry;
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

const FILE: &str = "/data/meta/metadata";

fn info(id: i32) -> NodeInfo {
    NodeInfo {
        id: NodeId(id),
        host: format!("host{id}"),
        port: 9092,
        peer: None,
        rack: None,
    }
}

async fn open_default() -> Result<MetaHandle, MetaError> {
    open(Path::new("/data"), info(1), MetaOptions::default()).await
}

fn sim(seed: u64) -> Sim {
    let sim = Sim::new(seed, SimConfig::default());
    sim.disk().write_raw(Path::new("/data/lock"), b"");
    sim
}

fn file(sim: &Sim) -> Vec<u8> {
    sim.disk()
        .read_raw(Path::new(FILE))
        .expect("the file exists")
}

/// An image with its version cleared, because recovery appends entries of its own.
fn without_version(image: &Image) -> Image {
    let mut image = image.clone();
    image.version = 0;
    image
}

#[test]
fn fresh_node_bootstraps_a_cluster_immediately() {
    let sim = sim(1);
    let (handle, took) = sim.block_on(async {
        let start = rt::now();
        let handle = open_default().await.expect("a fresh directory");
        (handle, rt::now() - start)
    });
    let image = handle.image();
    assert_eq!(image.cluster_id.len(), 22);
    assert_eq!(
        image.broker(NodeId(1)).map(|b| (b.host.as_str(), b.port)),
        Some(("host1", 9092))
    );
    // In virtual time. An election by timer would take hundreds of times as long.
    assert!(took < Duration::from_millis(20), "{took:?}");
    sim.block_on(async {
        handle.propose(create(1, "a", 3)).await.expect("created");
        handle.close().await.expect("closed");
        assert_eq!(handle.propose(register(1)).await, Err(MetaError::Closed));
        let again = open_default().await.expect("the metadata reopens");
        assert_eq!(again.image().cluster_id, image.cluster_id);
        let topic = again
            .image()
            .topic("a")
            .expect("the topic is recovered")
            .clone();
        assert!(
            topic
                .partitions
                .iter()
                .all(|p| p.leader_epoch == LeaderEpoch(1)),
            "a restart bumps leader epochs"
        );
        again.close().await.expect("closed");
    });
}

#[test]
fn same_seed_gives_the_same_run() {
    let run = |seed| {
        let sim = sim(seed);
        sim.block_on(async {
            let handle = open_default().await.expect("a fresh directory");
            for n in 0..20 {
                handle
                    .propose(create(n, &format!("t{n}"), 1))
                    .await
                    .expect("created");
            }
            handle.close().await.expect("closed");
        });
        (sim.trace(), file(&sim))
    };
    assert!(run(3) == run(3));
    assert!(run(3) != run(4));
}

#[test]
fn subscribers_see_each_change_before_its_proposal_completes() {
    sim(2).block_on(async {
        let handle = open_default().await.expect("a fresh directory");
        let seen: Rc<RefCell<Vec<(u64, usize)>>> = Rc::default();
        let log = seen.clone();
        handle.subscribe(move |image| log.borrow_mut().push((image.version, image.topic_count())));
        assert_eq!(
            seen.borrow().len(),
            1,
            "the current image is delivered immediately"
        );
        for n in 0..5u64 {
            handle
                .propose(create(n, &format!("t{n}"), 1))
                .await
                .expect("created");
            assert_eq!(seen.borrow().last().map(|s| s.1), Some(n as usize + 1));
            assert_eq!(handle.image().topic_count(), n as usize + 1);
        }
        assert!(seen.borrow().windows(2).all(|w| w[0].0 < w[1].0));
        let rejected = handle.propose(create(0, "t0", 1)).await;
        assert!(
            matches!(rejected, Err(MetaError::Refused(_))),
            "{rejected:?}"
        );
    });
}

#[test]
fn concurrent_proposals_are_batched() {
    let sim = sim(5);
    sim.block_on(async {
        let handle = open_default().await.expect("a fresh directory");
        let tasks: Vec<_> = (0..10_000u64)
            .map(|n| {
                let handle = handle.clone();
                rt::spawn_joined(rt::Class::Network, async move {
                    handle.propose(create(n, &format!("t{n}"), 1)).await
                })
            })
            .collect();
        for task in tasks {
            assert!(matches!(task.await, Ok(Outcome::Topic(_))));
        }
        assert_eq!(handle.image().topic_count(), 10_000);
        handle.close().await.expect("closed");
    });
    // With a block for each command it would be 40 MB.
    let len = file(&sim).len();
    assert!(len < 5 << 20, "{len} bytes");
    sim.block_on(async {
        let handle = open_default().await.expect("the metadata reopens");
        assert_eq!(handle.image().topic_count(), 10_000);
    });
}

#[test]
fn the_log_is_replaced_by_a_snapshot() {
    let sim = sim(6);
    let most = Rc::new(Cell::new(0));
    let live = sim.block_on(async {
        let handle = open_default().await.expect("a fresh directory");
        handle.propose(create(1, "a", 3)).await.expect("created");
        for n in 0..6_000u64 {
            handle
                .propose(set(1, "retention.ms", Some(&n.to_string())))
                .await
                .expect("set");
            if n % 50 == 0 {
                let len = file(&Sim::handle()).len();
                most.set(most.get().max(len));
            }
        }
        let live = handle.image();
        handle.close().await.expect("closed");
        live
    });
    // 6,000 blocks would be 24 MB.
    let bound = limits::COMPACT_LOG_BYTES as usize;
    assert!(
        most.get() < bound + (1 << 20) && most.get() > bound / 2,
        "{}",
        most.get()
    );
    let again = sim.block_on(open_default()).expect("the metadata reopens");
    let mut expected = without_version(&live);
    apply(
        &mut expected,
        &Command::BumpLeaderEpochs { node: NodeId(1) },
    )
    .expect("registered");
    assert_eq!(without_version(&again.image()), expected);
}

/// Several tasks propose random commands, and the node repeatedly crashes at random moments. Recovery must find every acknowledged command,
/// in order, and none that was never proposed.
#[test]
fn acknowledged_commands_survive_crashes() {
    for seed in 0..100 {
        let sim = sim(1_000 + seed);
        let mut model = empty_image();
        for round in 0..4 {
            model = run_until_crash(&sim, model, round);
        }
    }
}

fn run_until_crash(sim: &Sim, before: Image, round: u32) -> Image {
    type Log = Rc<RefCell<Vec<Command>>>;
    let submitted: Log = Rc::default();
    let acknowledged = Rc::new(Cell::new(0usize));
    let opened: Rc<RefCell<Option<Result<Image, MetaError>>>> = Rc::default();
    let tasks = 1 + sim.random() % 3;
    let lifetime =
        Duration::from_micros(sim.random() % [800, 8_000, 80_000][(sim.random() % 3) as usize]);
    {
        let (submitted, acknowledged, opened) =
            (submitted.clone(), acknowledged.clone(), opened.clone());
        sim.block_on(async move {
            rt::spawn(rt::Class::Storage, async move {
                let result = open_default().await;
                *opened.borrow_mut() = Some(
                    result
                        .as_ref()
                        .map(|h| without_version(&h.image()))
                        .map_err(MetaError::clone),
                );
                let Ok(handle) = result else { return };
                for _ in 0..tasks {
                    let (handle, submitted, acknowledged) =
                        (handle.clone(), submitted.clone(), acknowledged.clone());
                    rt::spawn(rt::Class::Network, async move {
                        loop {
                            let command = random_command(&mut rt::random_u64);
                            let at = submitted.borrow().len();
                            submitted.borrow_mut().push(command.clone());
                            match handle.propose(command).await {
                                Ok(_) | Err(MetaError::Refused(_)) => {
                                    acknowledged.set(acknowledged.get().max(at + 1));
                                }
                                Err(other) => panic!("a disk without faults: {other}"),
                            }
                        }
                    });
                }
            });
            rt::sleep(lifetime).await;
        });
    }
    sim.crash(CrashPolicy::KINDS[(sim.random() % 4) as usize]);

    // The state that this run started from: the last model, or a new cluster.
    let start = |mut image: Image| {
        apply(&mut image, &register(1)).expect("valid");
        apply(&mut image, &Command::BumpLeaderEpochs { node: NodeId(1) }).expect("registered");
        without_version(&image)
    };
    let opened = opened
        .borrow_mut()
        .take()
        .map(|r| r.unwrap_or_else(|e| panic!("seed {}: {e}", sim.seed())));
    let founded = before.brokers.is_empty();
    let same_cluster = |mut model: Image, as_in: &Image| {
        if founded {
            model.cluster_id = as_in.cluster_id.clone();
            model.feature_level = FeatureLevel::LATEST;
            model.resolve_topic_configs().unwrap();
        }
        model
    };
    let started = opened.is_some();
    let mut model = before;
    if let Some(image) = &opened {
        model = start(same_cluster(model, image));
        assert_eq!(*image, model, "seed {} round {round}", sim.seed());
    }
    let recovered = sim.block_on(async {
        let handle = open_default()
            .await
            .unwrap_or_else(|e| panic!("seed {}: {e}", sim.seed()));
        let image = without_version(&handle.image());
        handle.close().await.expect("a disk without faults");
        image
    });
    let submitted = submitted.borrow();
    model = same_cluster(model, &recovered);
    // A startup that crashed after its write but before completing leaves its registration and epoch bump.
    let matches = |model: &Image| {
        let once = start(model.clone());
        once == recovered || !started && start(once) == recovered
    };
    let mut applied = 0;
    while applied < acknowledged.get() || applied < submitted.len() && !matches(&model) {
        drop(apply(&mut model, &submitted[applied]));
        applied += 1;
    }
    assert!(
        matches(&model),
        "seed {} round {round}: {} submitted, {} acknowledged, none of the states after that is {recovered:?} but {model:?} started {started} founded {founded}",
        sim.seed(),
        submitted.len(),
        acknowledged.get()
    );
    recovered
}

#[test]
fn failed_write_stops_the_log_and_keeps_acknowledged_commands() {
    for seed in 0..40 {
        let sim = sim(2_000 + seed);
        sim.block_on(async {
            let handle = open_default().await.expect("a fresh directory");
            handle.propose(create(1, "kept", 1)).await.expect("created");
            if seed % 2 == 0 {
                Sim::handle().disk().fail_next_writes(1);
            } else {
                Sim::handle().disk().fail_next_syncs(1);
            }
            let failed = handle.propose(create(2, "maybe", 1)).await;
            assert!(matches!(failed, Err(MetaError::Failed(_))), "{failed:?}");
            let rejected = handle.propose(create(3, "never", 1)).await;
            assert!(
                matches!(rejected, Err(MetaError::Failed(_))),
                "{rejected:?}"
            );
            assert!(matches!(handle.failure().await, Some(MetaError::Io { .. })));
            assert!(matches!(handle.close().await, Err(MetaError::Io { .. })));
        });
        sim.crash(CrashPolicy::POWER);
        let image = sim
            .block_on(open_default())
            .expect("recovery succeeds")
            .image();
        assert!(image.topic("kept").is_some());
        assert!(image.topic("never").is_none());
    }
}

/// A brief shortage of space or write access only delays commands. A longer one fails outstanding proposals, and the log resumes
/// automatically afterwards; commands already in the log take effect.
#[test]
fn log_resumes_after_a_resource_shortage() {
    for seed in 0..60 {
        let sim = sim(3_000 + seed);
        let on = [FaultOn::Write, FaultOn::Sync][(seed % 2) as usize];
        let (is_brief, is_read_only) = (seed % 3 == 0, seed % 5 == 0);
        let (errno, shortage) = if is_read_only {
            (libc::EROFS, ResourceShortage::WriteAccess)
        } else {
            (libc::ENOSPC, ResourceShortage::Space)
        };
        sim.block_on(async {
            let handle = open_default().await.expect("a fresh directory");
            handle.propose(create(1, "kept", 1)).await.expect("created");
            let disk = Sim::handle().disk();
            disk.fail_next_with(on, u32::MAX, errno);
            let pending = handle.clone();
            let pending = rt::spawn_joined(rt::Class::Network, async move {
                pending.propose(create(2, "held-up", 300)).await
            });
            if is_brief {
                rt::sleep(limits::SHORTAGE_PATIENCE / 2).await;
                disk.heal();
                pending.await.expect("created when there was room");
            } else {
                let result = pending.await;
                assert!(matches!(result, Err(MetaError::Short(_))), "{result:?}");
                assert_eq!(handle.shortage(), Some(shortage));
                let rejected = handle.propose(create(3, "refused", 1)).await;
                assert!(matches!(rejected, Err(MetaError::Short(_))), "{rejected:?}");
                disk.heal();
                while handle.shortage().is_some() {
                    rt::sleep(Duration::from_millis(10)).await;
                }
            }
            handle
                .propose(create(4, "after", 1))
                .await
                .expect("created");
            assert!(handle.image().topic("held-up").is_some());
        });
        sim.crash(CrashPolicy::KINDS[(seed / 2 % 4) as usize]);
        let image = sim
            .block_on(open_default())
            .expect("an intact file")
            .image();
        for name in ["kept", "held-up", "after"] {
            assert!(image.topic(name).is_some(), "seed {seed}: {name}");
        }
        assert!(image.topic("refused").is_none());
    }
}

#[test]
fn descriptor_shortage_postpones_only_compaction() {
    let sim = sim(13);
    sim.block_on(async {
        let handle = open_default().await.expect("a fresh directory");
        handle.propose(create(1, "a", 1)).await.expect("created");
        let disk = Sim::handle().disk();
        let write = async |from: u64, to: u64| {
            for n in from..to {
                let set = set(1, "retention.ms", Some(&n.to_string()));
                handle.propose(set).await.expect("set");
            }
            file(&Sim::handle()).len() as u64
        };
        disk.use_up_descriptors(true);
        let long = write(0, 3_000).await;
        assert!(long > limits::COMPACT_LOG_BYTES + (1 << 20), "{long} bytes");
        disk.use_up_descriptors(false);
        let compacted = write(3_000, 3_400).await;
        assert!(compacted < 2 << 20, "{compacted} bytes");
    });
    sim.crash(CrashPolicy::POWER_LOST);
    let image = sim
        .block_on(open_default())
        .expect("an intact file")
        .image();
    let topic = image.topic("a").expect("created");
    assert_eq!(topic.overrides["retention.ms"], "3399");
}

/// File descriptors may run out after a new file is renamed into place and before its directory entry is durable.
#[test]
fn intermittent_descriptor_shortage_loses_nothing() {
    for seed in 0..8 {
        let sim = sim(4_000 + seed);
        let last = sim.block_on(async {
            let handle = open_default().await.expect("a fresh directory");
            handle.propose(create(1, "a", 1)).await.expect("created");
            rt::spawn(rt::Class::Background, async {
                let sim = Sim::handle();
                loop {
                    sim.disk()
                        .use_up_descriptors(sim.random().is_multiple_of(2));
                    rt::sleep(Duration::from_micros(sim.random() % 2_000)).await;
                }
            });
            let last = 4_100 + Sim::handle().random() % 300;
            for n in 0..=last {
                let set = set(1, "retention.ms", Some(&n.to_string()));
                handle.propose(set).await.expect("set");
            }
            last
        });
        sim.crash(CrashPolicy::POWER_LOST);
        let image = sim
            .block_on(open_default())
            .expect("an intact file")
            .image();
        let topic = image.topic("a").expect("created");
        assert_eq!(topic.overrides["retention.ms"], last.to_string());
    }
}

#[test]
fn deleted_file_stops_the_log() {
    let sim = sim(14);
    sim.block_on(async {
        let handle = open_default().await.expect("a fresh directory");
        rt::fs::remove_file(Path::new(FILE)).await.expect("removed");
        let failed = handle.propose(create(1, "a", 1)).await;
        assert!(matches!(failed, Err(MetaError::Failed(_))), "{failed:?}");
        let why = handle
            .failure()
            .await
            .expect("the log has failed")
            .to_string();
        assert!(why.contains(FILE), "{why}");
    });
}

#[test]
fn unreadable_files_are_reported_and_left_alone() {
    let sim = sim(7);
    sim.block_on(async {
        let handle = open_default().await.expect("a fresh directory");
        for n in 0..5 {
            handle
                .propose(create(n, &format!("t{n}"), 1))
                .await
                .expect("created");
        }
        handle.close().await.expect("closed");
    });
    let good = file(&sim);
    let write = |bytes: &[u8]| sim.disk().write_raw(Path::new(FILE), bytes);
    for at in (0..good.len()).step_by(331) {
        let mut bad = good.clone();
        bad[at] ^= 0x10;
        write(&bad);
        match sim.block_on(open_default()) {
            // The flip hit padding or the commit marker of a clean shutdown, so nothing is lost.
            Ok(handle) => {
                assert_eq!(handle.image().topic_count(), 5, "byte {at}");
                sim.block_on(handle.close()).expect("closed");
            }
            Err(MetaError::Damaged { .. }) => assert_eq!(file(&sim), bad, "nothing was changed"),
            Err(other) => panic!("byte {at}: {other}"),
        }
    }
    write(&good);
    let other = sim.block_on(open(Path::new("/data"), info(2), MetaOptions::default()));
    assert!(matches!(
        other.err(),
        Some(MetaError::WrongNode {
            stored: NodeId(1),
            given: NodeId(2),
            ..
        })
    ));
    sim.disk().fail_next_reads(2);
    assert!(matches!(
        sim.block_on(open_default()).err(),
        Some(MetaError::Io { .. })
    ));
    assert_eq!(
        sim.block_on(open_default())
            .expect("reads succeed again")
            .image()
            .topic_count(),
        5
    );
}

#[test]
fn bad_sectors_at_the_end_are_no_torn_tail() {
    let sim = sim(7);
    sim.block_on(async {
        let handle = open_default().await.expect("a fresh directory");
        let before = file(&sim).len();
        handle.propose(create(1, "t", 1)).await.expect("created");
        handle.close().await.expect("closed");
        let good = file(&sim);
        for position in (before..good.len()).step_by(4096) {
            sim.disk().add_bad_sector(Path::new(FILE), position as u64);
        }
        let offline = crate::offline::read(Path::new("/data")).await;
        for error in [offline.err(), open_default().await.err()] {
            assert!(
                matches!(error, Some(MetaError::Damaged { .. })),
                "{error:?}"
            );
        }
        assert_eq!(file(&sim), good);
    });
}

#[test]
fn commit_marker_exposes_corruption_of_the_last_command() {
    let sim = sim(8);
    let before = sim.block_on(async {
        let handle = open_default().await.expect("a fresh directory");
        let before = file(&Sim::handle()).len();
        handle.propose(create(1, "a", 1)).await.expect("created");
        rt::sleep(limits::WITNESS_DELAY * 2).await;
        before
    });
    sim.crash(CrashPolicy::Process);
    assert_eq!(
        file(&sim).len(),
        before + 2 * 4096,
        "the command and its commit marker"
    );
    sim.disk().flip_bit(Path::new(FILE), before as u64 + 100, 0);
    let error = sim
        .block_on(open_default())
        .err()
        .expect("acknowledged metadata is corrupt");
    assert!(matches!(error, MetaError::Damaged { .. }), "{error}");
}

#[test]
fn commands_of_a_newer_version_are_not_skipped() {
    let sim = sim(9);
    sim.block_on(async {
        let handle = open_default().await.expect("a fresh directory");
        handle.close().await.expect("closed");
    });
    let mut bytes = file(&sim);
    let recovered = recover(&bytes, FILE, NodeId(1)).expect("an intact file");
    let last = recovered.entries.last().expect("the registration");
    let data = br#"{"paint_topic":{"colour":"red"}}"#;
    let entry = Entry {
        index: last.index + 1,
        term: last.term,
        data: data.to_vec().into(),
        ..Entry::default()
    };
    let (batch, _) = recovered.tail.batch(&encode_records(&[entry], None));
    bytes.extend_from_slice(&batch);
    sim.disk().write_raw(Path::new(FILE), &bytes);
    let error = sim
        .block_on(open_default())
        .err()
        .expect("an unknown command");
    assert!(matches!(error, MetaError::UnknownCommand { .. }), "{error}");
    assert!(error.to_string().contains("newer version"), "{error}");
}

#[test]
fn options_are_checked() {
    let sim = sim(10);
    let with = |name: &str, value: &str| MetaOptions {
        fixed_config: [(name.to_string(), value.to_string())].into(),
        ..MetaOptions::default()
    };
    let attempt = |node: NodeInfo, options: MetaOptions| {
        let opened = sim.block_on(open(Path::new("/data"), node, options));
        opened.map(|handle| {
            let image = handle.image();
            sim.block_on(handle.close()).expect("closed");
            image
        })
    };
    let missing = MetaOptions {
        must_exist: true,
        ..MetaOptions::default()
    };
    assert!(matches!(
        attempt(info(1), missing.clone()),
        Err(MetaError::Missing { .. })
    ));
    assert!(matches!(
        attempt(info(1), with("num.partitions", "no")),
        Err(MetaError::Config(_))
    ));
    assert!(matches!(
        attempt(info(1), with("num.partitions", "0")),
        Err(MetaError::Config(_))
    ));
    assert!(matches!(
        attempt(info(-1), MetaOptions::default()),
        Err(MetaError::Refused(_))
    ));
    assert!(
        sim.disk().read_raw(Path::new(FILE)).is_none(),
        "no cluster was bootstrapped"
    );

    let image = attempt(info(1), with("log.retention.hours", "1")).expect("valid");
    assert_eq!(image.default_topic_config.retention_ms, Some(3_600_000));
    let image = attempt(info(1), missing).expect("the file exists now");
    assert_eq!(
        image.default_topic_config.retention_ms,
        Some(604_800_000),
        "not stored"
    );
}

#[test]
fn filling_disk_rejects_growing_commands_first() {
    let sim = sim(11);
    sim.block_on(async {
        let handle = open_default().await.expect("a fresh directory");
        handle.propose(create(1, "a", 1)).await.expect("created");
        handle.propose(create(3, "c", 1)).await.expect("created");
        let disk = Sim::handle().disk();
        disk.set_capacity(disk.used() + limits::DISK_RESERVE_BYTES - 4096);
        let rejected = handle.propose(create(2, "b", 1)).await;
        assert!(
            matches!(rejected, Err(MetaError::DiskFull { .. })),
            "{rejected:?}"
        );
        handle
            .propose(set(1, "retention.ms", Some("1")))
            .await
            .expect("this frees space");
        handle
            .propose(Command::DeleteTopic { id: topic_id(1) })
            .await
            .expect("so does this");
        disk.set_capacity(disk.used() + limits::DISK_FLOOR_BYTES - 4096);
        let rejected = handle.propose(register(1)).await;
        assert!(
            matches!(rejected, Err(MetaError::DiskFull { .. })),
            "{rejected:?}"
        );
        disk.set_capacity(disk.used());
        // The topic does not exist. The full disk must not be the reason given.
        let rejected = handle.propose(set(2, "retention.ms", Some("1"))).await;
        assert!(
            matches!(rejected, Err(MetaError::Refused(_))),
            "{rejected:?}"
        );
        handle
            .propose(Command::DeleteTopic { id: topic_id(3) })
            .await
            .expect("a topic can be deleted on a full disk");
        disk.set_capacity(1 << 34);
        handle
            .propose(create(2, "b", 1))
            .await
            .expect("there is room again");
    });
}

#[test]
fn oversized_commands_never_reach_the_log() {
    let sim = sim(12);
    sim.block_on(async {
        let handle = open_default().await.expect("a fresh directory");
        let len = file(&Sim::handle()).len();
        let mut huge = create(1, "a", -1);
        if let Command::CreateTopic { assignment, .. } = &mut huge {
            *assignment = vec![vec![NodeId(i32::MAX); 16]; limits::COMMAND_BYTES_MAX / 100];
        }
        let rejected = handle.propose(huge).await;
        assert!(
            matches!(rejected, Err(MetaError::TooLarge { .. })),
            "{rejected:?}"
        );
        assert_eq!(file(&Sim::handle()).len(), len);
    });
}

/// Runs the same code on the real runtime.
#[test]
fn metadata_survives_a_restart_on_the_real_runtime() {
    let dir = std::env::temp_dir().join(format!("millrace-meta-{}", std::process::id()));
    let path = dir.clone();
    let topics = rt::run_one(async move {
        let open = || open(&path, info(1), MetaOptions::default());
        let handle = open().await.expect("a fresh directory");
        handle
            .propose(create(1, "a", 10_000))
            .await
            .expect("created");
        handle.close().await.expect("closed");
        let again = open().await.expect("the metadata reopens");
        let topic = again
            .image()
            .topic("a")
            .expect("the topic is recovered")
            .clone();
        again.close().await.expect("closed");
        topic.partitions.len()
    });
    std::fs::remove_dir_all(&dir).expect("the test directory is removed");
    assert_eq!(topics.expect("a runtime"), 10_000);
}
