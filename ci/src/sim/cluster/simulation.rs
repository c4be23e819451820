//! One simulation run of a cluster: continuous client load, faults, and final checks. The seed determines the run.

use super::client::{Client, LARGE_VALUE_BYTES, SMALL_VALUE_BYTES, TOPIC, Tag};
use super::consumer_group::{self, PartitionOwners, Protocol};
use super::dead_letters;
use super::disk_faults::DiskFaults;
use super::faults::FaultInjector;
use super::invariants::{self, Acknowledged, Images};
use super::nodes::{ADDRESSES, CONVERGENCE_TIMEOUT, Cluster, NODES, STALE_MAX, address};
use super::operations::Operator;
use super::permanent_faults::{self, Progress};
use super::recovery;
use super::share_group::ShareMember;
use super::streams_group;
use super::tiering::{self, Tier};
use super::transactions::{self, TxnOutcome};
use crate::sim::disks::DiskCounts;
use crate::sim::invariants::{Violation, liveness};
use crate::sim::security::SecurityContext;
use crate::sim::write_through::{WriteThroughCounts, WriteThroughMode};
use millrace_meta::{FeatureLevel, Image};
use millrace_rt::sim::{Between, CrashPolicy, Sim, SimConfig};
use millrace_rt::{self as rt, Class};
use millrace_types::node_id::NodeId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

const PARTITIONS: i32 = 2;
const PRODUCERS: i64 = 4;
const CREW: usize = 3;
/// Bounds one fault with its recovery, since the load keeps a stuck run going forever.
const FAULT_TIMEOUT: Duration = Duration::from_secs(300);
const ROUNDS: u64 = 6;
const COMMIT_EVERY: Duration = Duration::from_millis(150);
/// One run in this many is secured.
const SECURED_ONE_IN: u64 = 5;
/// One run in this many ends with a permanent fault.
const PERMANENT_FAULT_ONE_IN: u64 = 7;
/// One run in this many has a streams group instead of the consumer group, and a dead letter queue.
const STREAMS_ONE_IN: u64 = 3;
const USERS: usize = 2;
/// With frequent write-through, one batch in this many is large enough for new blocks. These runs delete nothing, so they recycle no file.
const LARGE_ONE_IN: i32 = 16;
/// The request timeout of users and their admin client.
const USER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default)]
pub struct ClusterOutcome {
    pub violation: Option<Violation>,
    pub acknowledged: u64,
    /// Batches that were read back from below the local start.
    pub remote_batches: u64,
    pub crashes: u64,
    /// Responses that were checked against the user's ACLs.
    pub authorization_checks: u64,
    pub write_through: WriteThroughCounts,
    pub disks: DiskCounts,
    pub virtual_ms: u64,
}

#[derive(Default)]
struct Load {
    acknowledged: RefCell<Acknowledged>,
    violation: RefCell<Option<Violation>>,
    stopping: Cell<bool>,
    running: Cell<i64>,
    progress: Progress,
}

/// Executes the simulation run of a seed.
pub fn run(seed: u64) -> ClusterOutcome {
    run_with(seed, Extra::None, None)
}

/// Executes the simulation run of a seed with several data directories on each node.
pub fn run_with_disks(seed: u64) -> ClusterOutcome {
    run_with(seed, Extra::Disks, None)
}

/// Executes the simulation run of a seed in which partitions are reassigned, and nodes come and go.
pub fn run_with_operations(seed: u64) -> ClusterOutcome {
    run_with(seed, Extra::Operations, None)
}

/// What a run has besides load and faults.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extra {
    None,
    Disks,
    Operations,
}

/// Executes the simulation run of a seed, with tiered topics if there is a `tier`.
pub fn run_with(seed: u64, extra: Extra, tier: Option<Tier>) -> ClusterOutcome {
    if extra == Extra::None && recovery::is_recovery_run(seed) {
        return recovery::run(seed, tier);
    }
    let us = Duration::from_micros;
    let write_through = WriteThroughMode::of(seed);
    let config = SimConfig {
        // A slow disk shows who counts on what is not there yet.
        sync: Between(us(20), us(if seed.is_multiple_of(2) { 300 } else { 8_000 })),
        shares_flush: write_through.shares_flush(seed),
        polls_max: 100_000_000,
        ..SimConfig::default()
    };
    let sim = Sim::new(seed, config);
    let founders = if seed % 8 == 7 && extra != Extra::Operations {
        &ADDRESSES[..]
    } else {
        &NODES[..]
    };
    let is_guarded = seed % SECURED_ONE_IN == 3 && extra != Extra::Operations;
    let guard = is_guarded.then(|| SecurityContext::new(&sim, address, USER_TIMEOUT));
    let cluster = Cluster::of(&sim, founders)
        .sized_by(seed)
        .with_write_through(write_through)
        .with_tier(tier)
        .with_security(guard.clone());
    let load = Rc::new(Load::default());
    let crashes = Cell::new(0);
    let disks = (extra == Extra::Disks).then(|| Rc::new(DiskFaults::new(&cluster, PARTITIONS)));
    let operator = (extra == Extra::Operations).then(|| Rc::new(Operator::new(&cluster)));
    let faults = FaultInjector {
        cluster: &cluster,
        crashes: &crashes,
        corrupted: RefCell::default(),
    };
    let ended = sim.block_on(tiering::alongside(
        &cluster,
        &[TOPIC, transactions::TXN_RECORDS],
        async {
            drive(
                &faults,
                &load,
                guard.as_ref(),
                disks.as_ref(),
                operator.as_ref(),
                seed,
            )
            .await?;
            let Some(disks) = &disks else {
                return Ok(());
            };
            let acknowledged = load.acknowledged.borrow().clone();
            disks.final_check(&faults, &acknowledged).await
        },
    ));
    for node in cluster.nodes() {
        cluster.kill(node, CrashPolicy::Process);
    }
    let acknowledged = load.acknowledged.borrow().len() as u64;
    ClusterOutcome {
        remote_batches: *ended.as_ref().unwrap_or(&0),
        violation: ended.err(),
        acknowledged,
        crashes: crashes.get(),
        authorization_checks: guard.map_or(0, |guard| guard.authorization_checks()),
        write_through: cluster.write_through_counts.take(),
        disks: disks.map(|disks| disks.counts.take()).unwrap_or_default(),
        virtual_ms: sim.now().as_nanos() / 1_000_000,
    }
}

fn stuck(what: &str, cluster: &Cluster) -> Violation {
    let partitions = (0..PARTITIONS as usize).map(|index| cluster.partition(TOPIC, index));
    let partitions: Vec<_> = partitions.flatten().collect();
    liveness::stuck(&format!("{what}; {partitions:?}"))
}

async fn drive(
    faults: &FaultInjector<'_>,
    load: &Rc<Load>,
    guard: Option<&Rc<SecurityContext>>,
    disks: Option<&Rc<DiskFaults>>,
    operator: Option<&Rc<Operator>>,
    seed: u64,
) -> Result<(), Violation> {
    let cluster = faults.cluster;
    let failed = |why: String| Violation::new("a node starts again", why);
    cluster.start_all().await.map_err(failed)?;
    let mut client = Client::default();
    client.create(PARTITIONS, 1 + seed % 2).await;
    // A cluster that has yet to be upgraded rejects the settings of both features.
    let is_upgraded = |image: &Arc<Image>| image.feature_level == FeatureLevel::LATEST;
    let is_streams_run = seed % STREAMS_ONE_IN == 2 && cluster.images().iter().any(is_upgraded);
    let protocol = if is_streams_run {
        dead_letters::create_queue(3).await;
        let configuring = streams_group::configure(&mut client);
        let configured = rt::timeout(CONVERGENCE_TIMEOUT, configuring).await;
        configured.ok_or_else(|| stuck("a streams group cannot be configured", cluster))?;
        Protocol::Streams
    } else {
        Protocol::Consumer
    };
    load.running.set(PRODUCERS);
    for producer in 1..=PRODUCERS {
        let producing = keep_producing(cluster.clone(), load.clone(), producer);
        rt::spawn(Class::Background, producing);
    }
    rt::spawn(
        Class::Background,
        keep_monitoring(cluster.clone(), load.clone()),
    );
    rt::spawn(Class::Background, keep_committing(load.clone()));
    let fates = rt::spawn_joined(
        Class::Background,
        keep_transacting(cluster.clone(), load.clone()),
    );
    let member = rt::spawn_joined(
        Class::Background,
        keep_sharing(cluster.clone(), load.clone(), is_streams_run),
    );
    let holders = PartitionOwners::default();
    let crew: Vec<_> = (0..CREW)
        .map(|number| {
            let member = consumer_group::GroupMember::new(protocol, number, holders.clone());
            let staying = keep_heartbeating(cluster.clone(), load.clone(), member);
            rt::spawn_joined(Class::Background, staying)
        })
        .collect();
    let users: Vec<_> = guard
        .map(|guard| spawn_users(load, guard))
        .unwrap_or_default();
    let moving = disks
        .map(|disks| rt::spawn_joined(Class::Background, keep_moving(disks.clone(), load.clone())));
    let reassigning = operator.map(|operator| {
        rt::spawn_joined(
            Class::Background,
            keep_reassigning(operator.clone(), load.clone()),
        )
    });
    for round in 0..ROUNDS {
        if let Some(operator) = operator {
            let started = operator.start_one(faults).await;
            started.map_err(|violation| load.violation.take().unwrap_or(violation))?;
        } else if round == 1 && seed.is_multiple_of(4) {
            // Others join while records come in.
            let newcomer = NodeId(cluster.nodes().len() as i32 + 1);
            cluster.add(newcomer, &[NodeId(1), NodeId(2)]);
        }
        if let Some(disks) = disks {
            // A producer that has found a violation stops, which looks like a stuck partition.
            let injected = disks.inject_one(faults).await;
            injected.map_err(|violation| load.violation.take().unwrap_or(violation))?;
            if cluster.sim.random().is_multiple_of(2) {
                continue;
            }
        }
        let injected = rt::timeout(FAULT_TIMEOUT, faults.inject_one()).await;
        injected
            .ok_or_else(|| stuck("a node does not finish starting or stopping", cluster))?
            .map_err(failed)?;
    }
    // A corrupt file, a failed disk or an operation would be a second fault. Users expect current ACLs on every node.
    let is_plain = disks.is_none()
        && operator.is_none()
        && guard.is_none()
        && faults.corrupted.borrow().is_empty();
    if is_plain && seed % PERMANENT_FAULT_ONE_IN == 6 {
        let checked = permanent_faults::check(faults, &load.progress).await;
        checked.map_err(|violation| load.violation.take().unwrap_or(violation))?;
    }
    load.stopping.set(true);
    if let Some(tier) = &cluster.tier {
        tier.end_faults();
    }
    if let Some(moving) = moving {
        moving.await;
    }
    if let Some((operator, reassigning)) = operator.zip(reassigning) {
        reassigning.await;
        operator.finish().await?;
    }
    let is_over = || load.running.get() == 0 || load.violation.borrow().is_some();
    if !cluster.until(is_over).await {
        return Err(stuck("a producer has no answer", cluster));
    }
    let fates = rt::timeout(CONVERGENCE_TIMEOUT, fates).await;
    let fates = fates.ok_or_else(|| stuck("a transaction has no end", cluster))?;
    transactions::check_atomicity(cluster, &fates).await?;
    let member = rt::timeout(CONVERGENCE_TIMEOUT, member).await;
    let mut member = member.ok_or_else(|| stuck("a share group has no answer", cluster))?;
    let crew = rt::timeout(CONVERGENCE_TIMEOUT, rt::join_all(crew.into_iter())).await;
    let mut crew = crew.ok_or_else(|| stuck("a group has no answer", cluster))?;
    if load.violation.borrow().is_none() {
        member.finish(PARTITIONS).await?;
        if is_streams_run {
            dead_letters::check_rejected(&mut member, PARTITIONS).await?;
        }
        consumer_group::await_stable(&mut crew, PARTITIONS as usize).await?;
    }
    let users = rt::timeout(CONVERGENCE_TIMEOUT, rt::join_all(users.into_iter())).await;
    users.ok_or_else(|| stuck("a user or an administrator has no answer", cluster))?;
    if let Some(violation) = guard.and_then(|guard| guard.violation()) {
        return Err(violation);
    }
    let mut first = BTreeMap::new();
    // Two different leaders show what they have.
    for round in 0..2 {
        if let Some(violation) = load.violation.take() {
            return Err(violation);
        }
        cluster.start_all().await.map_err(failed)?;
        if !cluster.wait_for_full_isr(TOPIC).await {
            return Err(stuck("replicas do not come in sync", cluster));
        }
        for index in 0..PARTITIONS {
            let found = client.read(index).await?;
            invariants::survives(&load.acknowledged.borrow(), index, &found)?;
            invariants::once_in_order(index, &found)?;
            invariants::check_leader_epochs(index, &found)?;
            let before = first.entry(index).or_insert_with(|| found.clone());
            invariants::replicas_agree(index, before, &found)?;
        }
        if let Some(partition) = cluster.partition(TOPIC, 0).filter(|_| round == 0) {
            cluster.kill(partition.leader, CrashPolicy::Process);
            let leads = || {
                let now = cluster.partition(TOPIC, 0);
                now.is_some_and(|now| ![NodeId::NONE, partition.leader].contains(&now.leader))
            };
            if !cluster.until(leads).await {
                return Err(stuck("nobody leads after a loss", cluster));
            }
            let found = client.read(0).await?;
            invariants::replicas_agree(0, &first[&0], &found)?;
        }
    }
    let Some(guard) = guard else {
        return Ok(());
    };
    let finished = rt::timeout(2 * CONVERGENCE_TIMEOUT, guard.clone().finish()).await;
    finished.ok_or_else(|| stuck("a user has no answer at the end", cluster))?;
    guard.violation().map_or(Ok(()), Err)
}

/// Sends one batch after the other.
async fn keep_producing(cluster: Cluster, load: Rc<Load>, producer: i64) {
    let index = (producer % i64::from(PARTITIONS)) as i32;
    let mut client = Client::default();
    for sequence in 0.. {
        if load.stopping.get() {
            break;
        }
        load.progress.record("producer", producer);
        let tag: Tag = (producer, sequence);
        let is_large = cluster.write_through.is_frequent() && tag.1 % LARGE_ONE_IN == 1;
        client.value_bytes = if is_large {
            LARGE_VALUE_BYTES
        } else {
            SMALL_VALUE_BYTES
        };
        let offset = client.produce(index, tag).await;
        if let Some(node) = cluster.isr_member_missing(TOPIC, index as usize, offset) {
            let what = format!("{index}-{offset}: {tag:?} was acknowledged, node {node} lacks it");
            let name = "replicas in sync have what is acknowledged";
            *load.violation.borrow_mut() = Some(Violation::new(name, what));
            break;
        }
        let before = load.acknowledged.borrow_mut().insert((index, offset), tag);
        if let Some(before) = before {
            let what = format!("{index}-{offset}: {before:?} and {tag:?}");
            let name = "one record is acknowledged at an offset";
            *load.violation.borrow_mut() = Some(Violation::new(name, what));
            break;
        }
        // Now and then many at once, so that a crash finds some under way.
        let most = [1_000, 60_000][usize::from(sequence % 3 != 0)];
        rt::sleep(Duration::from_micros(cluster.sim.random() % most)).await;
    }
    load.running.set(load.running.get() - 1);
}

/// Moves replicas between data directories.
async fn keep_moving(disks: Rc<DiskFaults>, load: Rc<Load>) {
    while !load.stopping.get() {
        if let Err(violation) = disks.move_some().await {
            *load.violation.borrow_mut() = Some(violation);
            return;
        }
    }
}

async fn keep_reassigning(operator: Rc<Operator>, load: Rc<Load>) {
    while !load.stopping.get() {
        operator.reassign_one().await;
    }
}

/// Runs authenticated users, and an admin client that changes their permissions.
fn spawn_users(load: &Rc<Load>, guard: &Rc<SecurityContext>) -> Vec<rt::Joined<()>> {
    let one = |number: usize| {
        let (load, guard) = (load.clone(), guard.clone());
        let staying = async move {
            while !load.stopping.get() && guard.violation().is_none() {
                match number {
                    0 => guard.clone().administer(1).await,
                    _ => guard.clone().run_user(30).await,
                }
            }
        };
        rt::spawn_joined(Class::Background, staying)
    };
    (0..=USERS).map(one).collect()
}

/// Commits offsets of a group, and reads them back.
async fn keep_committing(load: Rc<Load>) {
    let mut client = Client::default();
    for offset in 1.. {
        if load.stopping.get() {
            return;
        }
        load.progress.record("offset commits", 0);
        client.commit(offset).await;
        let (mut found, since) = (client.committed().await, rt::now());
        // A coordinator that was paused says what it knew, as in Kafka, until it hears that it was replaced.
        while found < offset && rt::now() - since < STALE_MAX {
            rt::sleep(COMMIT_EVERY).await;
            found = client.committed().await;
        }
        if found != offset {
            let what = format!("{offset} was committed, then there is {found}");
            let name = "committed offsets never go back";
            *load.violation.borrow_mut() = Some(Violation::new(name, what));
            return;
        }
        rt::sleep(COMMIT_EVERY).await;
    }
}

/// Commits and aborts transactions.
async fn keep_transacting(cluster: Cluster, load: Rc<Load>) -> BTreeMap<u32, TxnOutcome> {
    let mut producer = transactions::Producer::new().await;
    for number in 0.. {
        if load.stopping.get() {
            break;
        }
        let commit = !cluster.sim.random().is_multiple_of(3);
        producer.transaction(number, commit).await;
        if number == 0 || producer.outcomes[&number] == TxnOutcome::Committed {
            load.progress.record("transactions", 0);
        }
        rt::sleep(Duration::from_micros(cluster.sim.random() % 40_000)).await;
    }
    producer.outcomes
}

/// Gets records as a member of a share group.
async fn keep_sharing(cluster: Cluster, load: Rc<Load>, rejects: bool) -> ShareMember {
    let settings: &[_] = if rejects {
        &dead_letters::SETTINGS
    } else {
        &[]
    };
    let mut member = ShareMember::join_with(&cluster, settings).await;
    while !load.stopping.get() {
        let index = (cluster.sim.random() % PARTITIONS as u64) as i32;
        let releases = cluster.sim.random().is_multiple_of(8);
        let worked = if rejects && cluster.sim.random().is_multiple_of(4) {
            member.reject(index).await.map(drop)
        } else {
            member.work(index, releases).await
        };
        if let Err(violation) = worked {
            *load.violation.borrow_mut() = Some(violation);
            break;
        }
        rt::sleep(Duration::from_micros(cluster.sim.random() % 100_000)).await;
    }
    member
}

/// Runs a group member that leaves and rejoins from time to time.
async fn keep_heartbeating(
    cluster: Cluster,
    load: Rc<Load>,
    mut member: consumer_group::GroupMember,
) -> consumer_group::GroupMember {
    while !load.stopping.get() {
        if let Err(violation) = member.heartbeat().await {
            *load.violation.borrow_mut() = Some(violation);
            break;
        }
        if cluster.sim.random().is_multiple_of(20) {
            member.leave().await;
        }
        rt::sleep(Duration::from_micros(cluster.sim.random() % 200_000)).await;
    }
    member
}

/// Checks the values that must never decrease.
async fn keep_monitoring(cluster: Cluster, load: Rc<Load>) {
    let mut client = Client::default();
    let mut known = BTreeMap::new();
    let mut images = Images::default();
    while !load.stopping.get() {
        for index in 0..PARTITIONS {
            let Some(latest) = client.latest(index).await else {
                continue;
            };
            let checked = invariants::check_high_watermark(&mut known, index, latest)
                .and_then(|()| images.on_images(&cluster.images()));
            if let Err(violation) = checked {
                *load.violation.borrow_mut() = Some(violation);
                return;
            }
        }
        rt::sleep(Duration::from_millis(20)).await;
    }
}
