//! Scripted tests of a simulated cluster, one per guarantee, and a few random simulation runs. All timeouts are in virtual time.

use super::client::{Client, GROUP, TOPIC};
use super::nodes::{ADDRESSES, CONVERGENCE_TIMEOUT, Cluster, NODES, joining_options, machine};
use super::share_group::ShareMember;
use super::simulation;
use super::transactions::{self, TXN_RECORDS, TxnOutcome};
use crate::sim::injected_bugs::detecting_seed;
use crate::sim::invariants::Check;
use millrace_base::injected_bug::InjectedBug;
use millrace_coord::share::SHARE_TOPIC;
use millrace_coord::txn::TXN_TOPIC;
use millrace_coord::{GROUP_TOPIC, partition_of};
use millrace_engine::api::locate;
use millrace_meta::QuorumRole;
use millrace_rt as rt;
use millrace_rt::sim::{CrashPolicy, MachineId, Sim, SimConfig};
use millrace_types::node_id::NodeId;
use std::path::Path;
use std::time::Duration;

const NOT_ENOUGH_REPLICAS: i16 = 19;

#[test]
fn records_are_on_three_disks_when_they_are_acknowledged() {
    let sim = Sim::new(1, SimConfig::default());
    let cluster = Cluster::new(&sim);
    sim.block_on(async {
        cluster.start_all().await.unwrap();
        let mut client = Client::default();
        client.create(4, 1).await;
        for index in 0..4 {
            assert_eq!(client.produce(index, (7, 0)).await, 0);
        }
    });
    // The machines lose their power in the same moment.
    for node in NODES {
        cluster.kill(node, CrashPolicy::POWER_LOST);
    }
    sim.block_on(async {
        cluster.start_all().await.unwrap();
        let mut client = Client::default();
        for index in 0..4 {
            assert_eq!(client.read(index).await.expect("an answer").len(), 1);
        }
    });
}

#[test]
fn writes_go_on_within_a_second_after_the_leader_was_killed() {
    for seed in 0..5 {
        let sim = Sim::new(seed, SimConfig::default());
        let cluster = Cluster::new(&sim);
        sim.block_on(async {
            cluster.start_all().await.unwrap();
            let mut client = Client::default();
            client.create(1, 2).await;
            client.produce(0, (1, 0)).await;
            let first = cluster.partition(TOPIC, 0).unwrap().leader;
            for sequence in 1..8 {
                let old = cluster.partition(TOPIC, 0).unwrap().leader;
                cluster.kill(old, CrashPolicy::Process);
                let killed = rt::now();
                let offset = i64::from(sequence);
                assert_eq!(client.produce(0, (1, sequence)).await, offset);
                let took = rt::now() - killed;
                let which = format!("kill {sequence} of seed {seed}");
                assert!(took < Duration::from_secs(1), "{which}: {took:?}");
                cluster.start_all().await.unwrap();
                assert!(cluster.wait_for_full_isr(TOPIC).await);
            }
            // The first leader gets its leadership back, too.
            let leads = || cluster.partition(TOPIC, 0).unwrap().leader == first;
            assert!(cluster.until(leads).await);
            assert_eq!(client.produce(0, (1, 8)).await, 8);
        });
    }
}

#[test]
fn committed_offsets_outlive_the_coordinator() {
    for seed in 0..5 {
        let sim = Sim::new(seed, SimConfig::default());
        let cluster = Cluster::new(&sim);
        sim.block_on(async {
            cluster.start_all().await.unwrap();
            let mut client = Client::default();
            client.create(1, 2).await;
            client.commit(5).await;
            for offset in 6..10 {
                let topic = cluster.images()[0].topic(GROUP_TOPIC).cloned().unwrap();
                assert!(topic.partitions.iter().all(|p| p.replicas.len() == 3));
                let index = partition_of(GROUP, topic.partitions.len() as i32);
                let coordinator = cluster.partition(GROUP_TOPIC, index as usize).unwrap();
                cluster.kill(coordinator.leader, CrashPolicy::Process);
                assert_eq!(client.committed().await, offset - 1, "seed {seed}");
                client.commit(offset).await;
                cluster.start_all().await.unwrap();
                assert!(cluster.wait_for_full_isr(GROUP_TOPIC).await, "seed {seed}");
            }
        });
    }
}

#[test]
fn transactions_outlive_their_coordinator() {
    for seed in 0..4 {
        let sim = Sim::new(seed, SimConfig::default());
        let cluster = Cluster::new(&sim);
        sim.block_on(async {
            cluster.start_all().await.unwrap();
            let mut producer = transactions::Producer::new().await;
            for number in 0..12 {
                producer.transaction(2 * number, number % 3 != 0).await;
                let all_there = cluster.wait_for_full_isr(TXN_TOPIC).await;
                assert!(all_there && cluster.wait_for_full_isr(TXN_RECORDS).await);
                // The last one may still lack markers.
                let node = NODES[number as usize % NODES.len()];
                cluster.kill(node, CrashPolicy::POWER_LOST);
                producer.transaction(2 * number + 1, true).await;
                cluster.start_all().await.unwrap();
            }
            let fates = &producer.outcomes;
            assert_eq!(fates.len(), 24);
            let is_sure = |(number, fate): (&u32, &TxnOutcome)| match number % 6 {
                0 => *fate == TxnOutcome::Aborted,
                _ => *fate == TxnOutcome::Committed,
            };
            assert!(fates.iter().all(is_sure), "seed {seed}: {fates:?}");
            transactions::check_atomicity(&cluster, fates)
                .await
                .unwrap();
        });
    }
}

/// A coordinator is deposed when one other node alone knows that a transaction commits. Gives what readers see of it.
fn deposed_while_it_decides(seed: u64) -> Check {
    let sim = Sim::new(seed, SimConfig::default());
    let cluster = Cluster::new(&sim);
    sim.block_on(async {
        cluster.start_all().await.unwrap();
        let mut producer = transactions::Producer::new().await;
        producer.transaction(0, true).await;
        assert!(
            cluster.wait_for_full_isr(TXN_TOPIC).await
                && cluster.wait_for_full_isr(TXN_RECORDS).await
        );
        let controller = cluster.controller().await.unwrap();
        let mut others = NODES.into_iter().filter(|node| *node != controller);
        let (first, second) = (others.next().unwrap(), others.next().unwrap());
        let partitions = cluster.images()[0]
            .topic(TXN_TOPIC)
            .unwrap()
            .partitions
            .len();
        let index = partition_of(transactions::ID, partitions as i32) as usize;
        cluster.lead(TXN_TOPIC, index, first).await;
        cluster.lead(TXN_RECORDS, 0, controller).await;
        cluster.lead(TXN_RECORDS, 1, second).await;
        producer.open(1).await;
        // The coordinator reaches one of the two partitions.
        sim.net().partition(machine(first), machine(second));
        producer.commit_and_disconnect(first).await;
        cluster.lead(TXN_TOPIC, index, second).await;
        sim.net().heal(machine(first), machine(second));
        let mut producer = transactions::Producer::new().await;
        producer.transaction(2, true).await;
        let mut fates = producer.outcomes;
        fates.extend([(0, TxnOutcome::Committed), (1, TxnOutcome::Unknown)]);
        transactions::check_atomicity(&cluster, &fates).await
    })
}

/// Without epoch bumps, a request of a later transaction looks like a retry to a coordinator that has been replaced.
#[test]
fn coordinator_confirms_a_retry_only_while_its_followers_do() {
    for is_open in [true, false] {
        let sim = Sim::new(1, SimConfig::default());
        let cluster = Cluster::new(&sim);
        sim.block_on(async {
            cluster.start_all().await.unwrap();
            let mut producer = transactions::Producer::new().await;
            producer.transaction(0, true).await;
            assert!(cluster.wait_for_full_isr(TXN_TOPIC).await);
            if is_open {
                producer.open(1).await;
            }
            rt::sleep(Duration::from_millis(500)).await;
            let image = cluster.newest_image();
            let partitions = &image.topic(TXN_TOPIC).unwrap().partitions;
            let index = partition_of(transactions::ID, partitions.len() as i32);
            let coordinator = partitions[index as usize].leader;
            let mut retry = async || {
                if is_open {
                    producer.is_added_by(coordinator).await
                } else {
                    producer.is_committed_by(coordinator).await
                }
            };
            assert!(retry().await);
            for node in NODES.into_iter().filter(|node| *node != coordinator) {
                sim.net().partition(machine(coordinator), machine(node));
            }
            assert!(!retry().await, "open: {is_open}");
        });
    }
}

#[test]
fn markers_are_written_only_after_the_decision_is_committed() {
    for seed in 0..5 {
        deposed_while_it_decides(seed).unwrap();
    }
    let is_violated = |seed| deposed_while_it_decides(seed).is_err();
    let seed = detecting_seed(InjectedBug::MarkersBeforeDecision, 5, is_violated);
    assert!(!is_violated(seed), "seed {seed}");
}

#[test]
fn share_groups_outlive_every_node() {
    for seed in 0..4 {
        let sim = Sim::new(seed, SimConfig::default());
        let cluster = Cluster::new(&sim);
        sim.block_on(async {
            cluster.start_all().await.unwrap();
            let mut client = Client::default();
            client.create(2, 2).await;
            let mut member = ShareMember::join(&cluster).await;
            for sequence in 0..12 {
                for index in 0..2 {
                    client
                        .produce(index, (1 + i64::from(index), sequence))
                        .await;
                }
                let node = NODES[sequence as usize % NODES.len()];
                cluster.kill(node, CrashPolicy::POWER_LOST);
                member.finish(2).await.unwrap();
                cluster.start_all().await.unwrap();
                assert!(
                    cluster.wait_for_full_isr(TOPIC).await
                        && cluster.wait_for_full_isr(SHARE_TOPIC).await
                );
            }
        });
    }
}

#[test]
fn acks_all_is_rejected_below_min_isr() {
    let sim = Sim::new(3, SimConfig::default());
    let cluster = Cluster::new(&sim);
    sim.block_on(async {
        cluster.start_all().await.unwrap();
        let mut client = Client::default();
        client.create(1, 3).await;
        client.produce(0, (1, 0)).await;
        let leader = cluster.partition(TOPIC, 0).unwrap().leader;
        let other = NODES.into_iter().find(|node| *node != leader).unwrap();
        cluster.kill(other, CrashPolicy::Process);
        let is_noticed = || cluster.images().iter().all(|image| !image.is_alive(other));
        assert!(cluster.until(is_noticed).await);
        let refused = client.append(0, (1, 1), -1).await;
        assert_eq!(refused, Some(Err(NOT_ENOUGH_REPLICAS)));
        assert_eq!(client.append(0, (1, 1), 1).await, Some(Ok(1)));
        // Nobody reads what is not committed.
        assert_eq!(client.latest(0).await, Some(1));
        cluster.start_all().await.unwrap();
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        assert_eq!(client.produce(0, (1, 2)).await, 2);
        assert_eq!(client.read(0).await.expect("an answer").len(), 3);
    });
}

#[test]
fn single_node_grows_into_a_cluster() {
    for seed in 0..3 {
        let sim = Sim::new(seed, SimConfig::default());
        let cluster = Cluster::of(&sim, &[]);
        cluster.add(NodeId(1), &[]);
        sim.block_on(async {
            cluster.start_all().await.unwrap();
            let mut client = Client::default();
            client.create_with(1, 1, &[]).await;
            client.produce(0, (1, 0)).await;
            client.commit(7).await;
            cluster.add(NodeId(2), &[NodeId(1)]);
            cluster.add(NodeId(3), &[NodeId(1)]);
            cluster.start_all().await.unwrap();
            let votes = || {
                let image = cluster.images()[0].clone();
                image.members.iter().all(|m| m.seat == QuorumRole::Voter)
            };
            assert!(cluster.until(votes).await);
            assert_eq!(client.produce(0, (1, 1)).await, 1);
            // The node that began is not needed any more for what the others have.
            let replicas = || cluster.partition(GROUP_TOPIC, 0).unwrap().replicas.len();
            assert!(cluster.until(|| replicas() == 3).await);
            assert!(cluster.wait_for_full_isr(GROUP_TOPIC).await);
            cluster.kill(NodeId(1), CrashPolicy::Process);
            assert_eq!(client.committed().await, 7);
            cluster.start_all().await.unwrap();
            assert_eq!(client.read(0).await.expect("an answer").len(), 2);
        });
    }
}

#[test]
fn isolated_seed_does_not_block_joining() {
    let sim = Sim::new(4, SimConfig::default());
    let cluster = Cluster::new(&sim);
    sim.block_on(async {
        cluster.start_all().await.unwrap();
        sim.net().partition(machine(NodeId(1)), machine(NodeId(2)));
        sim.net().partition(machine(NodeId(1)), machine(NodeId(3)));
        // It answers the newcomer, though it can let nobody in.
        cluster.add(NodeId(4), &[NodeId(1), NodeId(2)]);
        let started = rt::timeout(CONVERGENCE_TIMEOUT, cluster.start_all()).await;
        started
            .expect("node 4 joins with the help of node 2")
            .unwrap();
    });
}

#[test]
fn concurrently_joining_nodes_get_distinct_ids() {
    let sim = Sim::new(5, SimConfig::default());
    let cluster = Cluster::new(&sim);
    sim.block_on(async {
        cluster.start_all().await.unwrap();
        let numbers = [4, 5, 6].map(NodeId).map(|node| {
            let options = joining_options(&sim, node);
            let picking = async move {
                let dir = Path::new("/data");
                rt::fs::create_dir_all(dir).await?;
                locate(dir, &options, None).await
            };
            sim.spawn_on(machine(node), picking)
        });
        let mut found = Vec::new();
        for number in numbers {
            let located = number.outcome().await.expect("the machine runs");
            found.push(located.unwrap().node_id.0);
        }
        found.sort();
        assert_eq!(found, [4, 5, 6]);
    });
}

#[test]
fn empty_disk_is_fully_replicated() {
    for seed in 0..5 {
        let sim = Sim::new(seed, SimConfig::default());
        let cluster = Cluster::new(&sim);
        sim.block_on(async {
            cluster.start_all().await.unwrap();
            let mut client = Client::default();
            client.create(2, 2).await;
            client.produce(0, (1, 0)).await;
            client.produce(1, (2, 0)).await;
            for node in NODES {
                assert!(cluster.wait_for_full_isr(TOPIC).await);
                cluster.kill(node, CrashPolicy::POWER_LOST);
                cluster.take_disk(node);
                cluster.start_all().await.unwrap();
                assert!(cluster.wait_for_full_isr(TOPIC).await);
            }
            // None of the first disks is there any more.
            assert_eq!(client.read(0).await.expect("an answer").len(), 1);
            assert_eq!(client.read(1).await.expect("an answer").len(), 1);
            // A replaced disk takes its place again, and so does the one that it has displaced.
            cluster.kill(NodeId(2), CrashPolicy::Process);
            let newest = cluster.take_disk(NodeId(2));
            let oldest = MachineId(newest.0 - 2);
            cluster.exchange_disk(NodeId(2), oldest);
            cluster.start_all().await.unwrap();
            assert!(cluster.wait_for_full_isr(TOPIC).await);
            cluster.kill(NodeId(2), CrashPolicy::Process);
            cluster.exchange_disk(NodeId(2), newest);
            cluster.start_all().await.unwrap();
            assert!(cluster.wait_for_full_isr(TOPIC).await);
        });
    }
}

#[test]
fn a_disk_that_lost_confirmed_metadata_is_named_and_replaced() {
    let rejected = [0, 30, 60, 90, 500, 2_000].map(restart_with_lost_metadata);
    println!("{rejected:?}");
    assert!(rejected.contains(&true), "no restart was rejected");
}

/// Returns whether the node was rejected. A heartbeat reveals the loss, unless the controller has sent the entries again before it.
fn restart_with_lost_metadata(downtime_ms: u64) -> bool {
    let sim = Sim::new(6, SimConfig::default());
    let cluster = Cluster::new(&sim);
    let file = Path::new("/data/meta/metadata");
    sim.block_on(async {
        // Only a controller that keeps running knows what a member has acknowledged.
        let [controller, other, node] = super::rules::scenario::start(&cluster).await;
        let disk = sim.disk_of(machine(node));
        let mut client = Client::default();
        client.create(2, 2).await;
        client.produce(0, (1, 0)).await;
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        let before = disk.read_raw(file).expect("the metadata");
        // What the others decide then.
        cluster.kill(other, CrashPolicy::Process);
        cluster.start_all().await.unwrap();
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        rt::sleep(Duration::from_millis(200)).await;
        cluster.kill(node, CrashPolicy::Process);
        disk.write_raw(file, &before);
        rt::sleep(Duration::from_millis(downtime_ms)).await;
        let started = cluster.start_all().await;
        if let Err(refused) = &started {
            assert!(refused.contains("Move the file away"), "{refused}");
            let moving = rt::fs::rename(file, Path::new("/data/meta/old"));
            let moved = sim.spawn_on(machine(node), moving).outcome().await;
            moved.expect("the machine runs").unwrap();
            cluster.start_all().await.unwrap();
        }
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        cluster.kill(controller, CrashPolicy::Process);
        assert_eq!(client.produce(0, (1, 1)).await, 1);
        started.is_err()
    })
}

#[test]
fn stopping_node_transfers_leadership_first() {
    for seed in 0..5 {
        let sim = Sim::new(seed, SimConfig::default());
        let cluster = Cluster::new(&sim);
        sim.block_on(async {
            cluster.start_all().await.unwrap();
            let mut client = Client::default();
            client.create(1, 2).await;
            client.produce(0, (1, 0)).await;
            assert!(cluster.wait_for_full_isr(TOPIC).await);
            let old = cluster.partition(TOPIC, 0).unwrap().leader;
            cluster.stop(old).await.unwrap();
            let now = cluster.partition(TOPIC, 0).unwrap().leader;
            assert!(now != NodeId::NONE && now != old, "seed {seed}: {now}");
            let stopped = rt::now();
            assert_eq!(client.produce(0, (1, 1)).await, 1);
            let took = rt::now() - stopped;
            assert!(took < Duration::from_millis(300), "seed {seed}: {took:?}");
        });
    }
}

/// Records of a leader that nobody copied go when it comes back, also from segments that a checkpoint names.
#[test]
fn truncation_survives_a_crash() {
    for seed in 0..6 {
        let sim = Sim::new(seed, SimConfig::default());
        let cluster = Cluster::new(&sim);
        sim.block_on(async {
            cluster.start_all().await.unwrap();
            let mut client = Client::default();
            // With one, each batch has a segment of its own.
            let segment_ms = ("segment.ms", [1, 1_000_000][seed as usize % 2]);
            client.create_with(1, 3, &[segment_ms]).await;
            client.produce(0, (1, 0)).await;
            assert!(cluster.wait_for_full_isr(TOPIC).await);
            let old = cluster.partition(TOPIC, 0).unwrap().leader;
            let leads = || cluster.partition(TOPIC, 0).unwrap().leader == old;
            let others = NODES.into_iter().filter(|node| *node != old);
            let others: Vec<NodeId> = others.collect();
            for other in &others {
                sim.net().partition(machine(old), machine(*other));
            }
            for sequence in 0..20 {
                assert!(matches!(
                    client.append(0, (9, sequence), 1).await,
                    Some(Ok(_))
                ));
            }
            // Everything goes to segments, and a checkpoint names them.
            cluster.stop(old).await.unwrap();
            assert_eq!(client.produce(0, (1, 1)).await, 1);
            for other in &others {
                sim.net().heal(machine(old), machine(*other));
            }
            cluster.start_all().await.unwrap();
            assert!(cluster.wait_for_full_isr(TOPIC).await);
            cluster.kill(old, CrashPolicy::POWER_LOST);
            cluster.start_all().await.unwrap();
            assert!(cluster.until(leads).await);
            let found = client.read(0).await.expect("an answer");
            let tags: Vec<_> = found.values().map(|batch| batch.tag).collect();
            assert_eq!(tags, [(1, 0), (1, 1)], "seed {seed}");
        });
    }
}

/// A leader with records of its own is deposed, and its successor, too, before it can say what to cut.
/// Gives what a replica in sync lacks in the end of what was acknowledged.
fn cut_late(seed: u64) -> Option<String> {
    let sim = Sim::new(seed, SimConfig::default());
    let cluster = Cluster::new(&sim);
    sim.block_on(async {
        cluster.start_all().await.unwrap();
        let mut client = Client::default();
        // With as many, the stream between the two remains for others of them.
        client.create(24, 2).await;
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        let last = cluster.controller().await.unwrap();
        let leader = |index: usize| cluster.partition(TOPIC, index).unwrap().leader;
        let index = (0..24).find(|index| leader(*index) != last).unwrap();
        let first = leader(index);
        let second = NODES.into_iter().find(|node| ![first, last].contains(node));
        let second = second.unwrap();
        assert_eq!(client.produce(index as i32, (1, 0)).await, 0);
        let (slow, slower) = (Duration::from_millis(50), Duration::from_secs(1));
        sim.net().slow(machine(first), machine(last), slow);
        sim.net().slow(machine(first), machine(second), slower);
        for sequence in 0..5 {
            let own = client.append(index as i32, (9, sequence), 1).await;
            assert!(matches!(own, Some(Ok(_))), "{own:?}");
        }
        cluster.lead(TOPIC, index, second).await;
        // Now it is asked. It is deposed when its answer is on the way.
        let asked = rt::now();
        rt::sleep(slower * 3 / 2).await;
        cluster.lead(TOPIC, index, last).await;
        // The answer comes while the next record is copied, and not known to be committed.
        rt::sleep((2 * slower - 2 * slow).saturating_sub(rt::now() - asked)).await;
        let offset = client.produce(index as i32, (1, 1)).await;
        let began = rt::now();
        while rt::now() - began < slower {
            if let Some(lacks) = cluster.isr_member_missing(TOPIC, index, offset) {
                return Some(lacks);
            }
            rt::sleep(Duration::from_millis(1)).await;
        }
        None
    })
}

#[test]
fn stale_leader_response_does_not_truncate_log() {
    for seed in 0..5 {
        assert_eq!(cut_late(seed), None, "seed {seed}");
    }
    let is_violated = |seed| cut_late(seed).is_some();
    let seed = detecting_seed(InjectedBug::LateAnswerCuts, 30, is_violated);
    assert_eq!(cut_late(seed), None, "seed {seed}");
}

#[test]
fn operator_can_accept_data_loss() {
    let sim = Sim::new(4, SimConfig::default());
    let cluster = Cluster::of(&sim, &ADDRESSES);
    sim.block_on(async {
        cluster.start_all().await.unwrap();
        let mut client = Client::default();
        client.create(1, 1).await;
        client.produce(0, (1, 0)).await;
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        let partition = || cluster.partition(TOPIC, 0).unwrap();
        let last = partition().leader;
        let others = partition()
            .replicas
            .into_iter()
            .filter(|node| *node != last);
        for node in others {
            cluster.kill(node, CrashPolicy::Process);
            assert!(cluster.until(|| !partition().isr.contains(&node)).await);
        }
        // One node alone has the second record, and is lost.
        client.produce(0, (1, 1)).await;
        cluster.remove(last);
        cluster.start_all().await.unwrap();
        assert!(cluster.until(|| partition().leader == NodeId::NONE).await);
        let asked = cluster.nodes()[0];
        assert_eq!(client.elect_unclean(asked, 0).await, 0);
        assert_eq!(client.produce(0, (2, 0)).await, 1);
        // It comes back, and follows those who went on without it.
        cluster.add(last, &ADDRESSES);
        cluster.start_all().await.unwrap();
        assert!(cluster.wait_for_full_isr(TOPIC).await);
        let leads = || partition().leader == last;
        assert!(cluster.until(leads).await);
        let found = client.read(0).await.expect("an answer");
        let tags: Vec<_> = found.values().map(|batch| batch.tag).collect();
        assert_eq!(tags, [(1, 0), (2, 0)]);
    });
}

#[test]
fn a_few_simulation_runs_pass() {
    let mut judged = 0;
    for seed in 0..4 {
        let outcome = simulation::run(seed);
        assert_eq!(outcome.violation, None, "seed {seed}");
        assert!(outcome.acknowledged > 10);
        judged += outcome.authorization_checks;
    }
    assert!(judged > 100, "users had {judged} answers");
}
