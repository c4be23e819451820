//! Owns what an empty data directory does to get its metadata: it joins the cluster of its seeds, or founds one with them.
//! Does not know what the metadata says.
//! Invariant: a cluster is founded only when every seed answers, all of them are empty, and all were told the same.

use super::{Cluster, Teller};
use crate::meta::voters::{new_raft_id, raft_id};
use crate::meta::{new_cluster_id, Beginning, Seat};
use crate::node::start::StartError;
use crate::peers::frame::{self, Frame, Kind, Pieces};
use crate::peers::hello::{Hello, Joining, Purpose};
use crate::peers::{Caller, Link, LinkError};
use crate::plant::{self, Plant};
use crate::rt;
use std::collections::BTreeSet;
use std::time::Duration;

/// Pause between two rounds of calls to the seeds.
const SEEDS_PAUSE: Duration = Duration::from_millis(50);
/// How long a cluster may take to answer a node that wants to join.
const JOIN_MAX: Duration = Duration::from_secs(20);

impl Cluster {
    /// What this node's metadata begins with.
    pub(super) async fn begin(&self) -> Result<Beginning, StartError> {
        if self.config.seeds.is_empty() {
            return Ok(self.new_cluster(&[]));
        }
        let (us, caller) = (self.us(), self.caller());
        let raft = new_raft_id(us.node, rt::random_u64());
        let mut told = Teller::new();
        loop {
            let seeds = self.config.seeds.iter();
            let calls = seeds.map(|seed| caller.call(seed, Purpose::Greeting));
            let answers = rt::join_all(calls).await;
            let mut missing = Vec::new();
            let mut nodes = Vec::new();
            for (seed, answer) in self.config.seeds.iter().zip(answers) {
                match answer {
                    Ok(link) => nodes.push((seed, link.them)),
                    // Only another start can change that.
                    Err(error @ LinkError::ThisIsPlain) => {
                        return Err(StartError::Refused(format!("{seed}: {error}")))
                    }
                    Err(error) => missing.push(format!("{seed}: {error}")),
                }
            }
            let is_member = |them: &Hello| them.cluster.is_some() && them.directory != us.directory;
            let members = nodes.iter().filter(|(_, them)| is_member(them));
            let members: Vec<&String> = members.map(|(seed, _)| *seed).collect();
            // One that still starts, or is cut off from the others, can let nobody in.
            for seed in &members {
                match self.join(seed, raft).await {
                    Ok(copy) => return Ok(Beginning::Copy(copy)),
                    Err(LinkError::Refused(why)) => {
                        return Err(StartError::Refused(format!("{seed}: {why}")))
                    }
                    Err(error) => missing.push(format!("{seed}: {error}")),
                }
            }
            let all_answered = missing.is_empty() || plant::active(Plant::BootstrapWithoutAllSeeds);
            let is_whole = members.is_empty() && all_answered;
            if is_whole && self.is_new() && agreed(&us, &nodes)? {
                return Ok(self.new_cluster(&nodes));
            }
            told.tell(|| match &missing[..] {
                [] => "waiting for the seeds to found their cluster".to_string(),
                missing => format!(
                    "waiting for the seeds of the cluster: {}",
                    missing.join("; ")
                ),
            });
            rt::sleep(SEEDS_PAUSE).await;
        }
    }

    /// `founders` is empty for a node that bootstraps a cluster alone.
    fn new_cluster(&self, founders: &[(&String, Hello)]) -> Beginning {
        let levels = founders.iter().map(|(_, them)| them.feature_level_max);
        let feature_level = levels.fold(self.us.borrow().feature_level_max, Ord::min);
        let raft = raft_id(self.us.borrow().node);
        let mut member = self.member(raft);
        member.seat = Seat::Voter;
        Beginning::New {
            cluster_id: new_cluster_id(),
            founders: founders.len(),
            feature_level,
            members: vec![member],
        }
    }

    /// Has the cluster of a seed take this node in; returns a copy of its metadata.
    async fn join(&self, seed: &str, raft: u64) -> Result<Vec<u8>, LinkError> {
        let joining = Joining {
            raft,
            address: self.config.address.clone(),
            gives_up: self.config.replaces_lost_disk,
            is_picked: false,
        };
        ask(&self.caller(), seed, joining).await
    }
}

/// Asks a node of a cluster to take in the one that calls; returns a copy of the metadata.
pub(in crate::node) async fn ask(
    caller: &Caller,
    seed: &str,
    joining: Joining,
) -> Result<Vec<u8>, LinkError> {
    let Link {
        mut read,
        write: _write,
        ..
    } = caller.call(seed, Purpose::Join(joining)).await?;
    let mut pieces = Pieces::default();
    let answer = async {
        loop {
            match frame::read(&mut read).await? {
                Some(Frame {
                    kind: Kind::Piece,
                    meta,
                    ..
                }) => pieces.add(&meta)?,
                Some(Frame {
                    kind: Kind::Metadata,
                    meta,
                    ..
                }) => return Ok(pieces.end(meta)),
                Some(Frame {
                    kind: Kind::Refusal,
                    meta,
                    ..
                }) => {
                    let why = String::from_utf8_lossy(&meta).into_owned();
                    return Err(LinkError::Refused(why));
                }
                Some(_) => return Err(frame::unexpected().into()),
                None => return Err(LinkError::Silent),
            }
        }
    };
    let answered = rt::timeout(JOIN_MAX, answer).await;
    answered.unwrap_or(Err(LinkError::Silent))
}

/// Whether this node is the one to found the new cluster. `seeds` are all of them, with their answers.
fn agreed(us: &Hello, seeds: &[(&String, Hello)]) -> Result<bool, StartError> {
    let refuse = |why: String| Err(StartError::Refused(why));
    let is_here = |(_, them): &(&String, Hello)| them.incarnation == us.incarnation;
    if !seeds.iter().any(is_here) {
        // It joins once the others have founded theirs.
        return Ok(false);
    }
    if let Some((seed, them)) = seeds.iter().find(|(_, them)| them.seeds != us.seeds) {
        return refuse(format!(
            "{seed} was started with other --cluster-seeds: {} there, {} here",
            them.seeds.join(","),
            us.seeds.join(",")
        ));
    }
    let ids: BTreeSet<i32> = seeds.iter().map(|(_, them)| them.node).collect();
    if ids.len() < seeds.len() {
        return refuse("two of the seeds have the same --node-id".to_string());
    }
    Ok(ids.first() == Some(&us.node))
}
