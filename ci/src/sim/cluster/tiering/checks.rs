//! What must hold for tiered topics once all faults have ended.

use super::requests::{
    EARLIEST, EARLIEST_LOCAL, LATEST, eventually, list_offset, read_log, verify,
};
use super::{Tier, bucket};
use crate::sim::cluster::client::Client;
use crate::sim::cluster::nodes::{Cluster, machine};
use crate::sim::invariants::{Check, Violation};
use millrace_tier::Depth;
use millrace_tier::status::TierStatus;

/// The cluster's status, from any running node.
pub async fn status(cluster: &Cluster) -> TierStatus {
    let node = cluster.images()[0].node_id;
    let broker = cluster.broker(node);
    cluster
        .sim
        .spawn_on(
            machine(node),
            async move { broker.tiering().status().await },
        )
        .await
}

/// Uploads catch up, consumers read what the bucket has, and neither an orphan nor a problem remains. Returns how many batches only the
/// bucket had.
pub async fn after_healing(
    cluster: &Cluster,
    tier: &Tier,
    topics: &[&'static str],
) -> Result<u64, Violation> {
    let checked = async {
        let mut remote_batches = 0;
        for topic in topics {
            let directories = eventually(async || {
                let directories =
                    Some(bucket::directories(cluster, topic)).filter(|all| !all.is_empty());
                directories.ok_or_else(|| format!("{topic} does not become tiered"))
            });
            for (index, directory) in (0..).zip(directories.await?) {
                remote_batches +=
                    check_partition(tier, &mut Client::of(topic), index, &directory).await?;
            }
        }
        eventually(async || {
            verify(cluster, Depth::Indexes)
                .await?
                .problems
                .pop()
                .map_or(Ok(()), Err)
        })
        .await?;
        no_orphan_remains(tier).await?;
        eventually(async || status(cluster).await.problems.pop().map_or(Ok(()), Err)).await?;
        Ok(remote_batches)
    };
    let mut checked: Result<u64, Violation> = checked.await;
    if let Err(violation) = &mut checked {
        violation.message += &format!("; {:?}", status(cluster).await.problems);
    }
    checked
}

async fn check_partition(
    tier: &Tier,
    client: &mut Client,
    index: i32,
    directory: &str,
) -> Result<u64, Violation> {
    let (topic, end) = (client.topic, list_offset(client, index, LATEST).await?);
    eventually(async || match tier.ledger().offsets(directory).end {
        uploaded if uploaded >= end => Ok(()),
        uploaded => Err(format!(
            "uploads of {topic}-{index} stop at {uploaded} of {end}"
        )),
    })
    .await?;
    let local_start = list_offset(client, index, EARLIEST_LOCAL).await?;
    let confirmed = tier.ledger().batches(directory);
    let log = read_log(client, index).await?;
    let start = list_offset(client, index, EARLIEST).await?;
    tier.ledger().check_reclaimed(directory, start)?;
    if let Some((offset, _)) = confirmed
        .range(start..)
        .find(|(offset, batch)| log.get(offset) != Some(batch))
    {
        let what = format!("{topic}-{index} has {start}..{end}, and differs at {offset}");
        return Err(Violation::new(super::ledger::SERVED_UNCHANGED, what));
    }
    Ok(log.range(..local_start).count() as u64)
}

pub async fn no_orphan_remains(tier: &Tier) -> Check {
    eventually(async || {
        let objects = tier.store.objects();
        let (ledger, mut keys) = (tier.ledger(), objects.keys());
        match keys.find(|key| ledger.is_orphan(&objects, key)) {
            Some(key) => Err(format!("the orphan {key} remains")),
            None if tier.store.is_writing() => Err("a write is still in flight".into()),
            None => Ok(()),
        }
    })
    .await
}
