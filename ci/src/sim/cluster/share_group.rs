//! A share group member in a simulated cluster, which acquires records and accepts most of them.
//!
//! A record counts as accepted only once the partition leader has confirmed the acknowledgement.

use super::client::{Client, TOPIC};
use super::nodes::{CONVERGENCE_TIMEOUT, Cluster};
use crate::sim::invariants::{Check, Violation, liveness};
use millrace_rt as rt;
use millrace_wire::Str;
use millrace_wire::share_acknowledge::*;
use millrace_wire::share_fetch::*;
use millrace_wire::share_group_heartbeat::*;
use std::collections::BTreeSet;
use std::time::Duration;
use uuid::Uuid;

pub const SHARE_GROUP: &str = "workers";
const MEMBER: &str = "m";
const VERSION: i16 = 1;
const AGAIN: Duration = Duration::from_millis(10);

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;

const OPENS: i32 = 0;
const CLOSES: i32 = -1;

pub struct ShareMember {
    client: Client,
    topic: Uuid,
    /// Partition and offset of what was delivered, and of what was accepted or rejected.
    seen: BTreeSet<(i32, i64)>,
    accepted: BTreeSet<(i32, i64)>,
    pub rejected: BTreeSet<(i32, i64)>,
}

impl ShareMember {
    /// Joins the group. It reads each partition from its first record on.
    #[cfg(test)]
    pub async fn join(cluster: &Cluster) -> ShareMember {
        ShareMember::join_with(cluster, &[]).await
    }

    /// With further settings of the group.
    pub async fn join_with(
        cluster: &Cluster,
        more: &[(&'static str, &'static str)],
    ) -> ShareMember {
        let mut client = Client::default();
        let configs = [
            ("share.auto.offset.reset", "earliest"),
            // Answers that were lost count as deliveries.
            ("share.delivery.count.limit", "10"),
            ("share.record.lock.duration.ms", "15000"),
        ];
        client
            .configure_group(SHARE_GROUP, &[&configs, more].concat())
            .await;
        let join = ShareGroupHeartbeatRequest {
            group_id: SHARE_GROUP.into(),
            member_id: MEMBER.into(),
            subscribed_topic_names: Some(vec![TOPIC.into()]),
            ..Default::default()
        };
        let code = |response: &ShareGroupHeartbeatResponse| response.error_code;
        client
            .call_coordinator(SHARE_GROUP, &join, VERSION, code)
            .await;
        let topic = || {
            let images = cluster.images();
            let known = images.iter().find_map(|image| image.topic(TOPIC));
            known.map(|topic| topic.id)
        };
        // No node may be there at the moment.
        cluster.until(|| topic().is_some()).await;
        ShareMember {
            client,
            topic: Uuid::from_bytes(topic().expect("the topic was created").0),
            seen: BTreeSet::new(),
            accepted: BTreeSet::new(),
            rejected: BTreeSet::new(),
        }
    }

    /// Gets some records of a partition, and accepts them; `releases` gives them back instead.
    pub async fn work(&mut self, index: i32, releases: bool) -> Check {
        self.acknowledge(index, if releases { RELEASE } else { ACCEPT })
            .await
    }

    /// Gets some records of a partition, and rejects them. Returns how many records of all partitions are done.
    pub async fn reject(&mut self, index: i32) -> Result<usize, Violation> {
        self.acknowledge(index, REJECT).await?;
        Ok(self.accepted.len())
    }

    async fn acknowledge(&mut self, index: i32, kind: i8) -> Check {
        let given = self.fetch(index, OPENS).await.unwrap_or_default();
        let mut batches = Vec::new();
        for run in &given {
            for offset in run.first_offset..=run.last_offset {
                if self.accepted.contains(&(index, offset)) {
                    let what = format!("{index}-{offset} was accepted, and is delivered again");
                    let name = "accepted records are not delivered again";
                    return Err(Violation::new(name, what));
                }
                self.seen.insert((index, offset));
            }
            batches.push(AcknowledgementBatch {
                first_offset: run.first_offset,
                last_offset: run.last_offset,
                acknowledge_types: vec![kind],
            });
        }
        if batches.is_empty() {
            rt::sleep(AGAIN).await;
            return Ok(());
        }
        let request = ShareAcknowledgeRequest {
            group_id: Some(SHARE_GROUP.into()),
            member_id: Some(MEMBER.into()),
            share_session_epoch: 1,
            topics: vec![ShareAcknowledgeTopic {
                topic_id: self.topic,
                partitions: vec![ShareAcknowledgePartition {
                    partition_index: index,
                    acknowledgement_batches: batches,
                }],
            }],
            ..Default::default()
        };
        let response = self.client.call_leader(index, &request, VERSION).await;
        let is_taken = response.is_some_and(|response| {
            let mut all = response.responses.iter().flat_map(|t| &t.partitions);
            response.error_code == 0 && all.all(|p| p.error_code == 0)
        });
        if is_taken && kind != RELEASE {
            let offsets = given
                .iter()
                .flat_map(|run| run.first_offset..=run.last_offset);
            let records = offsets.map(|offset| (index, offset));
            self.rejected
                .extend(records.clone().filter(|_| kind == REJECT));
            self.accepted.extend(records);
        }
        // Gives back what it has.
        let _closed = self.fetch(index, CLOSES).await;
        Ok(())
    }

    async fn fetch(&mut self, index: i32, session: i32) -> Option<Vec<AcquiredRecords>> {
        let topic = ShareFetchTopic {
            topic_id: self.topic,
            partitions: vec![ShareFetchPartition {
                partition_index: index,
                ..Default::default()
            }],
        };
        let request = ShareFetchRequest {
            group_id: Some(Str::from(SHARE_GROUP)),
            member_id: Some(Str::from(MEMBER)),
            share_session_epoch: session,
            max_bytes: 1 << 20,
            max_records: 10,
            batch_size: 10,
            topics: if session == OPENS {
                vec![topic]
            } else {
                Vec::new()
            },
            ..Default::default()
        };
        let response = self.client.call_leader(index, &request, VERSION).await?;
        let answer = response.responses.into_iter().next();
        let answer = answer.and_then(|topic| topic.partitions.into_iter().next());
        if response.error_code != 0 || answer.as_ref().is_some_and(|p| p.error_code != 0) {
            self.client.forget_leader(index);
            return None;
        }
        answer.map(|partition| partition.acquired_records)
    }

    /// Works until every record of these partitions was delivered.
    pub async fn finish(&mut self, partitions: i32) -> Check {
        for index in 0..partitions {
            let began = rt::now();
            loop {
                let end = self.client.latest(index).await;
                let lacks = |end| (0..end).find(|at| !self.seen.contains(&(index, *at)));
                match end.map(lacks) {
                    Some(None) => break,
                    Some(Some(missing)) if rt::now() - began > CONVERGENCE_TIMEOUT => {
                        let what = format!("{index}-{missing} is not given to a share group");
                        return Err(liveness::stuck(&what));
                    }
                    Some(Some(_)) | None => self.work(index, false).await?,
                }
            }
        }
        Ok(())
    }
}
