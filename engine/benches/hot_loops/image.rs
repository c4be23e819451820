//! Benchmarks topic lookups in the metadata image, which every Produce, Fetch and Metadata request performs.
//!
//! The image is built by applying commands, as on a broker.

use crate::Numbers;
use criterion::{BatchSize, Criterion};
use millrace_meta::{Command, Image, Overrides, machine};
use millrace_types::TopicId;
use millrace_types::node_id::NodeId;
use std::hint::black_box;
use std::sync::Arc;

const TOPICS: usize = 1000;

pub fn lookup(c: &mut Criterion) {
    let image = image();
    // As in a request, the names and IDs are allocated separately from the image.
    let names: Vec<String> = (0..TOPICS).map(name).collect();
    let ids: Vec<TopicId> = (0..TOPICS).map(id).collect();
    let unknown: Vec<String> = names.iter().map(|name| format!("{name}x")).collect();
    assert!(names.iter().all(|name| image.topic(name).is_some()));
    assert!(ids.iter().all(|id| image.topic_by_id(*id).is_some()));
    assert!(unknown.iter().all(|name| image.topic(name).is_none()));

    let mut group = c.benchmark_group(format!("image of {TOPICS} topics"));
    let mut numbers = Numbers(1);
    group.bench_function("by name", |b| {
        b.iter_batched(
            || names[numbers.below(TOPICS)].as_str(),
            |name| black_box(&image).topic(name),
            BatchSize::SmallInput,
        );
    });
    group.bench_function("by id", |b| {
        b.iter_batched(
            || ids[numbers.below(TOPICS)],
            |id| black_box(&image).topic_by_id(id),
            BatchSize::SmallInput,
        );
    });
    group.bench_function("by name, unknown", |b| {
        b.iter_batched(
            || unknown[numbers.below(TOPICS)].as_str(),
            |name| black_box(&image).topic(name),
            BatchSize::SmallInput,
        );
    });
    group.finish();
}

fn image() -> Image {
    let cluster_id = TopicId::from_random(1, 1).to_string();
    let mut image =
        Image::new(cluster_id, NodeId(1), Arc::default()).expect("no settings of its own");
    let node = Command::RegisterNode {
        id: NodeId(1),
        host: "localhost".into(),
        port: 9092,
        rack: None,
        peer: None,
    };
    let topics = (0..TOPICS).map(|n| Command::CreateTopic {
        id: id(n),
        name: name(n),
        internal: false,
        partitions: 4,
        replication_factor: 1,
        has_automatic_replicas: false,
        assignment: Vec::new(),
        overrides: Overrides::new(),
    });
    for command in std::iter::once(node).chain(topics) {
        machine::apply(&mut image, &command).expect("a new name and id");
    }
    image
}

/// A topic name of a length typical of large clusters.
fn name(n: usize) -> String {
    format!("orders.eu-west.events-{n:04}")
}

fn id(n: usize) -> TopicId {
    let n = n as u64 + 1;
    TopicId::from_random(n.wrapping_mul(0x9e37_79b9_7f4a_7c15), n)
}
