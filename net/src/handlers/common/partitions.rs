//! Helpers for requests that list partitions by topic: lookup, counting cross-shard requests, and results in request order.

use super::authorized_topics::AuthorizedTopics;
use super::items::for_each;
use crate::service::Service;
use millrace_meta::{Image, Topic};
use millrace_types::PartitionId;
use millrace_wire::{ApiKey, ErrorCode, Str};
use std::future::Future;

/// Whether the topic has a partition with this index.
pub(crate) fn has_partition(topic: &Topic, index: i32) -> bool {
    usize::try_from(index).is_ok_and(|index| index < topic.partitions.len())
}

/// Counts a request if any of its partitions lives on another shard.
fn count_cross_shard<'a>(
    service: &Service,
    key: ApiKey,
    image: &Image,
    partitions: impl Iterator<Item = (&'a str, i32)>,
) {
    if service.shards == 1 {
        return;
    }
    let owner = |(topic, index): (&str, i32)| {
        let id = image.topic(topic)?.id;
        Some(service.engine.owner(PartitionId::new(id, index)))
    };
    service.record_owners(key, partitions.filter_map(owner));
}

/// Serves a request that the owners of its partitions answer: as [`for_each_partition`], and counts it if any of them lives on
/// another shard. `index` returns the index of a partition.
pub(crate) async fn for_each_owned_partition<'a, Q, A, T, F: Future<Output = A>>(
    service: &Service,
    key: ApiKey,
    known: AuthorizedTopics<'a>,
    topics: Vec<(Str, Vec<Q>)>,
    index: impl Fn(&Q) -> i32,
    one: impl Fn(Result<&'a Topic, ErrorCode>, Q) -> F,
    answer: impl Fn(Str, Vec<A>) -> T,
) -> Vec<T> {
    let partitions = topics.iter().flat_map(|(name, partitions)| {
        let indexes = partitions.iter().map(&index);
        indexes.map(move |index| (&**name, index))
    });
    count_cross_shard(service, key, known.image, partitions);
    for_each_partition(known, topics.into_iter(), one, answer).await
}

/// Calls `one` for every partition of a request, for some at a time whatever their topics, and `answer` with the results of
/// each topic. `one` gets the topic, or why its partitions are rejected: the client is not authorized, or it does not exist.
pub(crate) async fn for_each_partition<'a, Q, A, T, F: Future<Output = A>>(
    known: AuthorizedTopics<'a>,
    topics: impl ExactSizeIterator<Item = (Str, Vec<Q>)>,
    one: impl Fn(Result<&'a Topic, ErrorCode>, Q) -> F,
    answer: impl Fn(Str, Vec<A>) -> T,
) -> Vec<T> {
    let mut counts = Vec::with_capacity(topics.len());
    let mut items = topics.flat_map(|(name, partitions)| {
        let topic = known.by_name(&name).map(|topic| &**topic);
        counts.push((name, partitions.len()));
        partitions
            .into_iter()
            .map(move |partition| (topic, partition))
    });
    let results = for_each(&mut items, |(topic, partition)| one(topic, partition)).await;
    drop(items);
    let mut results = results.into_iter();
    let of_topic = |(name, count)| answer(name, results.by_ref().take(count).collect());
    counts.into_iter().map(of_topic).collect()
}
