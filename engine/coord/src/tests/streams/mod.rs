//! The fixture of the streams group tests: a word count topology, and members that behave like Kafka Streams.

mod histories;
mod members;
mod topics;

use super::*;
use crate::streams::*;

/// Subtopology 0 reads `t` and writes `words`, from which subtopology 1 counts into `counts`.
fn word_count() -> Topology {
    let internal = |name: &str| BTreeMap::from([(name.to_owned(), InternalTopic::default())]);
    let split = Subtopology {
        source_topics: ["t".to_owned()].into(),
        repartition_sink_topics: ["words".to_owned()].into(),
        ..Subtopology::default()
    };
    let count = Subtopology {
        repartition_source_topics: internal("words"),
        changelog_topics: internal("counts"),
        ..Subtopology::default()
    };
    Topology {
        epoch: 0,
        subtopologies: [("0".into(), split), ("1".into(), count)].into(),
    }
}

/// Has all topics of [`word_count`].
fn bench(partitions: i32) -> Bench {
    let mut bench = Bench::new(CONFIG);
    for name in ["t", "words", "counts"] {
        bench.topics.set(name, partitions);
    }
    bench
}

#[derive(Clone, Default, Debug)]
struct Thread {
    id: String,
    process: String,
    instance: Option<String>,
    epoch: i32,
    tasks: Tasks,
    endpoint_epoch: i32,
    endpoints: Vec<EndpointPartitions>,
}

/// The first letter of the ID names the process.
fn thread(id: &str) -> Thread {
    Thread {
        id: id.to_owned(),
        process: id[..1].to_owned(),
        endpoint_epoch: -1,
        ..Thread::default()
    }
}

impl Thread {
    /// Without the tasks.
    fn short(&self) -> StreamsHeartbeat {
        StreamsHeartbeat {
            group: "g".into(),
            member: self.id.clone(),
            epoch: self.epoch,
            endpoint_epoch: self.endpoint_epoch,
            instance: self.instance.clone(),
            rebalance_timeout_ms: -1,
            ..StreamsHeartbeat::default()
        }
    }

    fn full(&self) -> StreamsHeartbeat {
        let owned = self.tasks.iter();
        let owned =
            owned.map(|(key, partitions)| (key.clone(), partitions.iter().copied().collect()));
        StreamsHeartbeat {
            rebalance_timeout_ms: 20_000,
            topology: (self.epoch == 0).then(word_count),
            owned: Some(owned.collect()),
            process: Some(self.process.clone()),
            endpoint: Some(Endpoint {
                host: self.process.clone(),
                port: 80,
            }),
            ..self.short()
        }
    }

    fn leaving(&self, epoch: i32) -> StreamsHeartbeat {
        StreamsHeartbeat {
            epoch,
            ..self.short()
        }
    }

    fn apply(&mut self, response: &StreamsHeartbeatResponse) {
        (self.epoch, self.endpoint_epoch) = (response.epoch, response.endpoint_epoch);
        if let Some(tasks) = &response.tasks {
            self.tasks = tasks.clone();
        }
        if let Some(endpoints) = &response.endpoints {
            self.endpoints = endpoints.clone();
        }
    }

    /// Task IDs such as `1_0`.
    fn names(&self, role: Role) -> Vec<String> {
        let tasks = self.tasks.iter().filter(|(key, _)| key.role == role);
        let names = tasks.flat_map(|(key, partitions)| {
            partitions
                .iter()
                .map(|p| format!("{}_{p}", key.subtopology))
        });
        names.collect()
    }
}

impl Bench {
    fn send(
        &mut self,
        request: StreamsHeartbeat,
    ) -> Result<StreamsHeartbeatResponse, StreamsError> {
        self.step(|c, ctx| c.streams_heartbeat(request, ctx))
    }

    fn poll(&mut self, thread: &mut Thread) -> StreamsHeartbeatResponse {
        let response = self.send(thread.full()).unwrap();
        thread.apply(&response);
        response
    }

    fn stabilize(&mut self, threads: &mut [&mut Thread]) {
        for _ in 0..5 {
            threads
                .iter_mut()
                .for_each(|thread| drop(self.poll(thread)));
        }
        assert_eq!(self.streams_group().state, "Stable");
        self.check_replay();
    }

    fn streams_group(&mut self) -> DescribedStreamsGroup {
        self.step(|c, ctx| c.describe_streams("g", ctx)).unwrap()
    }
}

fn codes(response: &StreamsHeartbeatResponse) -> Vec<StatusCode> {
    response.statuses.iter().map(|status| status.code).collect()
}
