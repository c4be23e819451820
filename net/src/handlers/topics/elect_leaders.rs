//! ElectLeaders: preferred and unclean elections that an operator requests. Success means that the partition has the elected leader.
//! Elections after a node failure are up to the controller.

use crate::handlers::common::rejection::Rejection;
use crate::handlers::common::response::HasError;
use crate::service::Service;
use millrace_meta::{Image, PartitionChange, Topic};
use millrace_types::PartitionId;
use millrace_types::node_id::NodeId;
use millrace_wire::elect_leaders::{
    ElectLeadersRequest, ElectLeadersResponse, PartitionResult, ReplicaElectionResult,
    TopicPartitions,
};
use millrace_wire::{ErrorCode, Str};

impl HasError for ElectLeadersResponse {
    fn first_error(&self) -> Option<i16> {
        let results = self
            .replica_election_results
            .iter()
            .flat_map(|topic| &topic.partition_result);
        let fine = [ErrorCode::None.code(), ErrorCode::ElectionNotNeeded.code()];
        [self.error_code]
            .into_iter()
            .chain(results.map(|result| result.error_code))
            .find(|code| !fine.contains(code))
    }
}

/// Which replica is to lead.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Election {
    /// The first of the replicas.
    Preferred,
    /// A live ISR member, or else the live replica with the longest log.
    Unclean,
}

/// How a partition gets its leader.
#[derive(PartialEq, Eq, Debug)]
enum ElectionPlan {
    /// An ISR member is elected.
    Clean(PartitionChange),
    /// The logs of the live replicas have to be compared first.
    Unclean(PartitionId),
}

pub(crate) async fn handle(
    service: &Service,
    request: ElectLeadersRequest,
) -> ElectLeadersResponse {
    let election = match request.election_type {
        0 => Election::Preferred,
        1 => Election::Unclean,
        unknown => {
            return invalid_election_type(request.topic_partitions.unwrap_or_default(), unknown);
        }
    };
    let image = service.engine.image();
    let is_for_all = request.topic_partitions.is_none();
    let wanted = request.topic_partitions.unwrap_or_else(|| {
        let all = image.topics().map(|topic| TopicPartitions {
            topic: Str::from(topic.name.clone()),
            partitions: (0..topic.partitions.len() as i32).collect(),
        });
        all.collect()
    });
    let (mut clean, mut unclean) = (Vec::new(), Vec::new());
    let mut plans = Vec::new();
    for requested in wanted {
        let mut plan = |index: i32| {
            let known = image.topic(&requested.topic);
            let verdict = match known.filter(|topic| is_partition(topic, index)) {
                Some(topic) => plan_election(&image, topic, index, election),
                None => Err(unknown(&requested.topic, known.map(|_| index))),
            };
            let planned = verdict.map(|plan| match plan {
                ElectionPlan::Clean(change) => clean.push(change),
                ElectionPlan::Unclean(partition) => unclean.push(partition),
            });
            (index, planned.err())
        };
        let plans_of_topic: Vec<_> = requested
            .partitions
            .iter()
            .map(|index| plan(*index))
            .collect();
        plans.push((requested.topic, plans_of_topic));
    }
    let held = run_elections(service, clean, unclean).await;
    let now = service.engine.image();
    let mut results = Vec::new();
    for (topic, plans) in plans {
        let outcome = |(index, rejection): (i32, Option<Rejection>)| {
            let rejection = rejection.or_else(|| match &held {
                Err(error) => Some(Rejection::new(error.code, error.message.clone())),
                Ok(()) => election_failure(&now, &topic, index, election),
            });
            result(index, rejection)
        };
        let needless = ErrorCode::ElectionNotNeeded.code();
        let all = plans.into_iter().map(outcome);
        // A request for all partitions gets those that needed an election.
        let shown: Vec<_> = all
            .filter(|one| !is_for_all || one.error_code != needless)
            .collect();
        if !is_for_all || !shown.is_empty() {
            results.push(ReplicaElectionResult {
                topic,
                partition_result: shown,
            });
        }
    }
    ElectLeadersResponse {
        replica_election_results: results,
        ..Default::default()
    }
}

/// The texts are Kafka's. `index` is present if the topic exists.
fn unknown(topic: &str, index: Option<i32>) -> Rejection {
    let message = match index {
        Some(index) => format!("No such partition as {topic}-{index}"),
        None => format!("No such topic as {topic}"),
    };
    Rejection::new(ErrorCode::UnknownTopicOrPartition, message)
}

fn is_partition(topic: &Topic, index: i32) -> bool {
    usize::try_from(index).is_ok_and(|index| index < topic.partitions.len())
}

/// Runs these elections.
async fn run_elections(
    service: &Service,
    clean: Vec<PartitionChange>,
    mut unclean: Vec<PartitionId>,
) -> Result<(), Rejection> {
    service.engine.elections.elect_clean(clean).await?;
    unclean.sort_unstable();
    unclean.dedup();
    Ok(service.engine.elections.elect_unclean(&unclean).await?)
}

/// Why a partition did not get the elected leader.
fn election_failure(
    image: &Image,
    topic: &str,
    index: i32,
    election: Election,
) -> Option<Rejection> {
    let topic = image.topic(topic)?;
    match plan_election(image, topic, index, election) {
        Err(rejection) if rejection.code == ErrorCode::ElectionNotNeeded => None,
        Err(rejection) => Some(rejection),
        Ok(ElectionPlan::Unclean(_)) => Some(Rejection::new(
            ErrorCode::EligibleLeadersNotAvailable,
            "The live replicas are still being rebuilt, or one did not report its log end offset. Start the nodes of the offline \
             replicas, and try again. If such a node is gone for good, run `millrace cluster remove NODE --accept-data-loss`.",
        )),
        Ok(ElectionPlan::Clean(_)) => Some(Rejection::new(
            ErrorCode::PreferredLeaderNotAvailable,
            "The preferred leader has not replicated all acknowledged records, the current leader did not respond, \
             or the partition changed during the election. Try again.",
        )),
    }
}

/// Rejects the request, and each partition in it, for an unknown election type.
fn invalid_election_type(topics: Vec<TopicPartitions>, election_type: i8) -> ElectLeadersResponse {
    let code = ErrorCode::InvalidRequest.code();
    let why = Str::from(format!("Unknown election type {election_type}"));
    let one = |partition_id| PartitionResult {
        partition_id,
        error_code: code,
        error_message: Some(why.clone()),
    };
    let topics = topics.into_iter().map(|requested| ReplicaElectionResult {
        topic: requested.topic,
        partition_result: requested.partitions.into_iter().map(one).collect(),
    });
    ElectLeadersResponse {
        error_code: code,
        replica_election_results: topics.collect(),
        ..Default::default()
    }
}

fn result(index: i32, rejection: Option<Rejection>) -> PartitionResult {
    let code = rejection
        .as_ref()
        .map_or(ErrorCode::None, |rejection| rejection.code);
    PartitionResult {
        partition_id: index,
        error_code: code.code(),
        error_message: rejection.map(|rejection| rejection.message.into()),
    }
}

/// How a partition gets its leader, or why there is no election.
fn plan_election(
    image: &Image,
    topic: &Topic,
    index: i32,
    election: Election,
) -> Result<ElectionPlan, Rejection> {
    let meta = &topic.partitions[index as usize];
    let first = meta.replicas.first().copied();
    let is_led = match election {
        Election::Preferred => first == Some(meta.leader),
        Election::Unclean => meta.leader != NodeId::NONE,
    };
    if is_led {
        return Err(Rejection::new(
            ErrorCode::ElectionNotNeeded,
            "No election is needed: the partition already has a suitable leader.",
        ));
    }
    let is_alive = |node: &NodeId| image.is_alive(*node);
    let in_sync = meta.replicas.iter().filter(|node| meta.isr.contains(node));
    let chosen = match election {
        Election::Preferred => in_sync.copied().find(|node| Some(*node) == first),
        Election::Unclean => in_sync.copied().find(is_alive),
    };
    if election == Election::Unclean && chosen.is_none() && meta.replicas.iter().any(is_alive) {
        return Ok(ElectionPlan::Unclean(PartitionId::new(topic.id, index)));
    }
    let chosen = chosen.filter(is_alive);
    let start =
        chosen.and_then(|node| Some((node, image.broker(node)?.peer.as_ref()?.incarnation)));
    let Some((leader, start)) = start else {
        return Err(match election {
            Election::Preferred => Rejection::new(
                ErrorCode::PreferredLeaderNotAvailable,
                "The preferred leader was not available. It is offline or not in the ISR.",
            ),
            Election::Unclean => Rejection::new(
                ErrorCode::EligibleLeadersNotAvailable,
                "No replica of the partition is available to become leader.",
            ),
        });
    };
    Ok(ElectionPlan::Clean(PartitionChange {
        topic: topic.id,
        index,
        version: meta.version,
        leader,
        isr: meta.isr.clone(),
        replicas: Vec::new(),
        unclean: false,
        judged: vec![(leader, start)],
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::handlers::tests::image;
    use millrace_meta::{Command, PeerInfo, machine};
    use millrace_types::LeaderEpoch;
    use std::sync::Arc;

    #[test]
    fn a_replica_that_is_alive_can_be_elected() {
        let mut image = image(&[("t", 1)]);
        for id in [1, 2] {
            let peer = PeerInfo {
                listeners: Default::default(),
                address: "x:1".into(),
                shards: 1,
                incarnation: 7,
                away: id == 1,
                metadata_version: None,
                has_seeds: None,
                core_ports: Vec::new(),
            };
            let command = Command::RegisterNode {
                id: NodeId(id),
                host: "h".into(),
                port: 1,
                rack: None,
                peer: Some(peer),
            };
            machine::apply(&mut image, &command).unwrap();
        }
        let with = |leader, isr: &[i32], election| {
            let mut topic = image.topic("t").unwrap().clone();
            let meta = &mut Arc::make_mut(&mut topic).partitions[0];
            (meta.leader, meta.replicas, meta.isr) = (
                NodeId(leader),
                vec![NodeId(1), NodeId(2)],
                isr.iter().copied().map(NodeId).collect(),
            );
            meta.leader_epoch = LeaderEpoch::FIRST;
            let elected = plan_election(&image, &topic, 0, election);
            elected
                .map(|plan| match plan {
                    ElectionPlan::Clean(change) => Some(change.leader.0),
                    ElectionPlan::Unclean(_) => None,
                })
                .map_err(|rejection| rejection.code)
        };
        use Election::{Preferred, Unclean};
        assert_eq!(
            with(1, &[1, 2], Preferred),
            Err(ErrorCode::ElectionNotNeeded)
        );
        let away = Err(ErrorCode::PreferredLeaderNotAvailable);
        assert_eq!(with(2, &[1, 2], Preferred), away);
        assert_eq!(with(2, &[2], Unclean), Err(ErrorCode::ElectionNotNeeded));
        assert_eq!(with(-1, &[1, 2], Unclean), Ok(Some(2)));
        assert_eq!(with(-1, &[1], Unclean), Ok(None));
    }
}
