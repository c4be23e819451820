//! Tests which ACLs follow a mirror, and for how long.

use super::Run;
use super::faults::sleep_ms;
use super::operator::{self, MIRROR};
use super::tests::simulate;
use super::workload::{EVENTS, OUTPUT, TOPICS};
use crate::sim::cluster::client::Client;
use crate::sim::cluster::nodes::NODES;
use millrace_meta::Command;
use millrace_meta::access::{Acl, Operation, Pattern, Resource};
use millrace_meta::mirrors::MirrorSpec;
use millrace_rt::sim::CrashPolicy;
use millrace_types::node_id::NodeId;
use serde_json::json;
use std::collections::BTreeSet;

/// Longer than the interval at which ACLs follow.
const SYNC_MS: u64 = 45_000;

/// Parses `allow|deny USER RESOURCE NAME`, for writing. A name that ends with `+` is a prefix.
fn acl(text: &&str) -> Acl {
    let [permission, user, resource, name] = text.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{text}")
    };
    let (pattern, name) = match name.strip_suffix('+') {
        Some(prefix) => (Pattern::Prefixed, prefix),
        None => (Pattern::Literal, name),
    };
    Acl {
        resource: serde_json::from_value::<Resource>(json!(resource)).unwrap(),
        pattern,
        name: name.into(),
        principal: format!("User:{user}"),
        host: "*".into(),
        operation: Operation::Write,
        allows: permission == "allow",
    }
}

impl Run {
    fn set_source_acls(&self, acls: &[&str]) {
        self.workload.source.state().acls = Some(acls.iter().map(acl).collect());
    }

    async fn add_acls(&self, acls: &[&str]) {
        let (add, remove) = (acls.iter().map(acl).collect(), Vec::new());
        let metadata = self.cluster.broker(NodeId(1)).metadata;
        metadata
            .propose(Command::ChangeAcls { add, remove })
            .await
            .unwrap();
    }

    async fn assert_acls_become(&self, expected: &[&str]) {
        sleep_ms(SYNC_MS).await;
        let found = BTreeSet::from_iter(self.cluster.newest_image().acls.iter().cloned());
        assert_eq!(found, BTreeSet::from_iter(expected.iter().map(acl)));
    }

    async fn mirror_only(&self, topics: &str) {
        let spec = MirrorSpec {
            topics: topics.into(),
            ..operator::spec()
        };
        operator::create(&self.cluster, &spec).await.unwrap();
    }
}

#[test]
fn only_acls_that_the_source_had_are_removed() {
    simulate(async |run| {
        let [both, copied, own] = [
            "allow both topic output",
            "allow copied topic output",
            "allow own topic output",
        ];
        run.add_acls(&[both]).await;
        run.set_source_acls(&[both, copied, "allow other topic __consumer_offsets"]);
        run.mirror().await;
        run.add_acls(&[own]).await;
        // The snapshot has to keep the ownership.
        for node in NODES {
            run.cluster.kill(node, CrashPolicy::Process);
        }
        run.cluster.start_all().await.unwrap();
        run.workload.source.state().acls = None;
        run.assert_acls_become(&[both, copied, own]).await;
        run.set_source_acls(&[]);
        run.assert_acls_become(&[own]).await;
    });
}

const WIDE: [&str; 7] = [
    "allow app topic *",
    "deny app topic ev+",
    "allow app group *",
    "allow app group app-+",
    "allow other topic state",
    "allow other group other",
    "allow admin cluster kafka-cluster",
];

#[test]
fn whole_migration_keeps_wide_acls_when_a_client_creates_a_topic() {
    simulate(async |run| {
        run.set_source_acls(&WIDE);
        run.mirror().await;
        run.assert_acls_become(&WIDE).await;
        Client::of("new").create_with(1, 3, &[]).await;
        run.assert_acls_become(&WIDE).await;
    });
}

#[test]
fn partial_mirror_grants_nothing_beyond_its_topics() {
    simulate(async |run| {
        Client::of("payroll").create_with(1, 3, &[]).await;
        run.set_source_acls(&WIDE);
        run.mirror_only("events|output").await;
        let promoted = ["allow app topic events", "deny app topic events"];
        let following = ["allow app topic output", "allow app group app-+"];
        run.assert_acls_become(&[promoted, following].concat())
            .await;
        operator::promote(&run.cluster, "promote", Some(EVENTS))
            .await
            .unwrap();
        run.set_source_acls(&["allow late topic ev+"]);
        run.assert_acls_become(&promoted).await;
    });
}

#[test]
fn wildcard_does_not_reach_a_topic_that_was_here_before() {
    simulate(async |run| {
        Client::of("payroll").create_with(1, 3, &[]).await;
        run.set_source_acls(&[WIDE[0], WIDE[1], WIDE[6]]);
        run.mirror().await;
        let narrowed = TOPICS.map(|topic| format!("allow app topic {topic}"));
        let expected = Vec::from_iter(narrowed.iter().map(String::as_str).chain([WIDE[1]]));
        run.assert_acls_become(&expected).await;
    });
}

#[test]
fn topics_that_no_longer_follow_keep_their_protection() {
    simulate(async |run| {
        run.set_source_acls(&["allow app topic ev+", "deny app topic output"]);
        run.mirror().await;
        operator::promote(&run.cluster, "promote", Some(EVENTS))
            .await
            .unwrap();
        run.workload.source.state().topics.remove(OUTPUT);
        run.set_source_acls(&[]);
        run.assert_acls_become(&["allow app topic events", "deny app topic output"])
            .await;
    });
}

#[test]
fn only_a_fence_that_is_newer_than_the_copy_is_left_out_and_reported() {
    simulate(async |run| {
        let sealed = "deny * topic events";
        run.set_source_acls(&[sealed]);
        run.mirror().await;
        run.set_source_acls(&[sealed, "deny * topic output"]);
        run.assert_acls_become(&[sealed]).await;
        let cause = "output: the source has begun to deny Write";
        let problems = operator::status(&run.cluster).await.unwrap().problems;
        assert!(problems[0].cause.starts_with(cause), "{problems:?}");
        let report = operator::promote(&run.cluster, "promote", None)
            .await
            .unwrap();
        assert!(report.warnings.iter().any(|line| line.starts_with(cause)));
        run.assert_acls_become(&[sealed]).await;
        assert_eq!(operator::status(&run.cluster).await.unwrap().problems, []);
    });
}

#[test]
fn revocations_follow_after_a_drill() {
    simulate(async |run| {
        let [early, late] = ["allow early topic *", "allow late topic output"];
        run.set_source_acls(&[early, late]);
        run.mirror().await;
        operator::promote(&run.cluster, "failover", None)
            .await
            .unwrap();
        let deletion = json!({"mirror": "delete", "name": MIRROR});
        operator::call(&run.cluster, deletion).await.unwrap();
        for topic in TOPICS {
            run.delete_topic(topic).await;
        }
        run.set_source_acls(&[late]);
        let spec = operator::spec();
        let error = operator::create(&run.cluster, &spec).await.unwrap_err();
        assert!(error.contains("(1 in all):\n  Allow User:early"), "{error}");
        let request =
            json!({"mirror": "create", "spec": spec, "replaces": false, "keeps_local_acls": true});
        operator::call(&run.cluster, request).await.unwrap();
        run.assert_acls_become(&[early, late]).await;
        run.set_source_acls(&[]);
        run.assert_acls_become(&[early]).await;
    });
}
