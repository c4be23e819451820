//! An admin client that moves random replicas between the data directories of one node, and watches them arrive.

use super::SharedDiskCounts;
use crate::sim::clients::code;
use crate::sim::invariants::{Check, Violation, data_dirs, liveness};
use crate::sim::wire::Conn;
use millrace_rt as rt;
use millrace_rt::sim::{Sim, SimDisk};
use millrace_wire::alter_replica_log_dirs::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use millrace_wire::describe_log_dirs::{DescribeLogDirsRequest, DescribeLogDirsResult};
use millrace_wire::{Request, Str};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

const VERSION: i16 = 2;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MOVES_PER_REQUEST: usize = 3;

/// Valid responses while a disk fails, the node stops, or the node lacks the replica.
const TRANSIENT_ERRORS: [i16; 5] = [
    code::UNKNOWN_TOPIC_OR_PARTITION,
    code::NOT_LEADER_OR_FOLLOWER,
    code::REPLICA_NOT_AVAILABLE,
    code::KAFKA_STORAGE_ERROR,
    code::LOG_DIR_NOT_FOUND,
];

/// A topic and a partition index.
type Replica = (Str, i32);

/// The online directories of a node, and its replicas.
#[derive(Default)]
struct Layout {
    dirs: Vec<Str>,
    replicas: BTreeMap<Replica, Location>,
    has_future_replicas: bool,
    has_offline_dirs: bool,
}

struct Location {
    dir: Str,
    is_empty: bool,
}

impl Layout {
    fn of(results: Vec<DescribeLogDirsResult>) -> Layout {
        let mut layout = Layout {
            has_offline_dirs: results.iter().any(|result| result.error_code != 0),
            ..Layout::default()
        };
        for result in results.into_iter().filter(|result| result.error_code == 0) {
            for topic in &result.topics {
                for partition in &topic.partitions {
                    if partition.is_future_key {
                        layout.has_future_replicas = true;
                        continue;
                    }
                    let location = Location {
                        dir: result.log_dir.clone(),
                        is_empty: partition.partition_size == 0,
                    };
                    let replica = (topic.name.clone(), partition.partition_index);
                    layout.replicas.insert(replica, location);
                }
            }
            layout.dirs.push(result.log_dir);
        }
        layout
    }
}

pub struct ReplicaMover {
    sim: Sim,
    address: SocketAddr,
    counts: SharedDiskCounts,
    /// The destinations of accepted moves that were not seen to complete. A fault may have ended them.
    pending: RefCell<BTreeMap<Replica, Str>>,
}

impl ReplicaMover {
    pub fn new(sim: &Sim, address: SocketAddr, counts: &SharedDiskCounts) -> ReplicaMover {
        ReplicaMover {
            sim: sim.clone(),
            address,
            counts: counts.clone(),
            pending: RefCell::default(),
        }
    }

    /// Requests a few moves once. The node may be down or have faults.
    pub async fn move_some(&self) -> Check {
        let Some(layout) = self.describe().await else {
            return Ok(());
        };
        self.count_completed(&layout);
        let errors = self.request_moves(&layout).await.unwrap_or_default();
        let mut errors = errors.into_iter();
        let unexpected = errors.find(|(_, code)| !TRANSIENT_ERRORS.contains(code));
        unexpected.map_or(Ok(()), |(replica, code)| Err(rejected(&replica, code)))
    }

    /// Requires that a healthy node accepts and completes a few moves, and leaves one directory for each replica on `disk`.
    pub async fn move_and_wait(&self, disk: &SimDisk) -> Check {
        let moving = async {
            let errors = loop {
                if let Some(layout) = self.describe().await {
                    self.count_completed(&layout);
                    self.pending.borrow_mut().clear();
                    if let Some(errors) = self.request_moves(&layout).await {
                        break errors;
                    }
                }
                rt::sleep(POLL_INTERVAL).await;
            };
            if let Some((replica, code)) = errors.first() {
                return Err(rejected(replica, *code));
            }
            while !self.is_idle().await || data_dirs::check_leftovers(disk).is_err() {
                rt::sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        // Shorter than the patience of a single-node run, whose message says less.
        if let Some(moved) = rt::timeout(liveness::TIMEOUT / 2, moving).await {
            return moved;
        }
        data_dirs::check_leftovers(disk)?;
        let what = format!("{}: {:?}", self.address, self.pending.borrow());
        Err(Violation::new("accepted moves complete", what))
    }

    async fn is_idle(&self) -> bool {
        let Some(layout) = self.describe().await else {
            return false;
        };
        self.take_completed(&layout);
        // A reassignment may have taken a replica off the node since its move.
        let mut pending = self.pending.borrow_mut();
        pending
            .retain(|replica, _| layout.replicas.contains_key(replica) || layout.has_offline_dirs);
        !layout.has_future_replicas && pending.is_empty()
    }

    fn count_completed(&self, layout: &Layout) {
        let completed = self.take_completed(layout);
        self.counts.borrow_mut().moves += completed;
    }

    /// Forgets the moves whose replica has arrived, and returns their number.
    fn take_completed(&self, layout: &Layout) -> u64 {
        let mut pending = self.pending.borrow_mut();
        let before = pending.len();
        pending.retain(|replica, to| layout.replicas.get(replica).is_none_or(|at| at.dir != *to));
        (before - pending.len()) as u64
    }

    /// Returns the rejected replicas with their error codes; `None` without a response.
    async fn request_moves(&self, layout: &Layout) -> Option<Vec<(Replica, i16)>> {
        let moves = self.choose_moves(layout);
        let dir = |((name, index), path): (&Replica, &Str)| AlterReplicaLogDir {
            path: path.clone(),
            topics: vec![AlterReplicaLogDirTopic {
                name: name.clone(),
                partitions: vec![*index],
            }],
        };
        let request = AlterReplicaLogDirsRequest {
            dirs: moves.iter().map(dir).collect(),
        };
        let response = self.call(&request).await?;
        tracing::info!(address = %self.address, ?moves, "requested moves");
        let mut errors = Vec::new();
        for topic in &response.results {
            for partition in &topic.partitions {
                let replica = (topic.topic_name.clone(), partition.partition_index);
                if partition.error_code == 0 {
                    let to = moves[&replica].clone();
                    self.pending.borrow_mut().insert(replica, to);
                } else {
                    errors.push((replica, partition.error_code));
                }
            }
        }
        Some(errors)
    }

    fn choose_moves(&self, layout: &Layout) -> BTreeMap<Replica, Str> {
        // Most partitions of the internal topics are empty.
        let includes_empty = self.sim.random().is_multiple_of(4);
        let replicas = layout.replicas.iter();
        let candidates: Vec<_> = replicas
            .filter(|(_, at)| includes_empty || !at.is_empty)
            .collect();
        let choose = |_| {
            let (replica, at) = self.pick(&candidates)?;
            let others: Vec<&Str> = layout.dirs.iter().filter(|dir| **dir != at.dir).collect();
            Some((replica.clone(), self.pick(&others)?.clone()))
        };
        (0..MOVES_PER_REQUEST).filter_map(choose).collect()
    }

    fn pick<T: Copy>(&self, from: &[T]) -> Option<T> {
        let index = self.sim.random() as usize % from.len().max(1);
        from.get(index).copied()
    }

    async fn describe(&self) -> Option<Layout> {
        let response = self.call(&DescribeLogDirsRequest { topics: None }).await?;
        Some(Layout::of(response.results))
    }

    async fn call<R: Request>(&self, request: &R) -> Option<R::Response> {
        let calling = async {
            let mut conn = Conn::open_at(self.address).await.ok()?;
            conn.call(request, VERSION).await.ok()
        };
        rt::timeout(REQUEST_TIMEOUT, calling).await.flatten()
    }
}

fn rejected((topic, index): &Replica, code: i16) -> Violation {
    let what = format!("moving {topic}-{index}: code {code}");
    Violation::new("requests are answered as asked", what)
}
