//! Tests membership, task handover, commits and group conversion of streams groups.

use super::*;

fn pair(bench: &mut Bench) -> (Thread, Thread) {
    let (mut a, mut b) = (thread("a"), thread("b"));
    bench.stabilize(&mut [&mut a, &mut b]);
    (a, b)
}

#[test]
fn task_changes_its_role_in_one_response() {
    let mut bench = bench(2);
    let (mut a, mut b) = (thread("a"), thread("b"));
    bench.stabilize(&mut [&mut a]);
    assert_eq!(a.names(Role::Active), ["0_0", "0_1", "1_0", "1_1"]);
    assert_eq!(
        bench.poll(&mut b).heartbeat_interval_ms,
        500,
        "b waits for a"
    );
    assert_eq!(
        (b.names(Role::Active), b.names(Role::Standby)),
        (vec![], vec!["1_0".to_owned()])
    );
    bench.poll(&mut a);
    assert_eq!(a.names(Role::Active), ["0_0", "1_0"]);
    assert_eq!(a.names(Role::Standby), ["1_1"]);
    bench.poll(&mut b);
    assert!(
        b.names(Role::Active).is_empty(),
        "a has not confirmed the revocation"
    );
    bench.poll(&mut a);
    assert_eq!(bench.poll(&mut b).heartbeat_interval_ms, 5_000);
    assert_eq!(b.names(Role::Active), ["0_1", "1_1"]);

    bench.send(a.leaving(-1)).unwrap();
    bench.poll(&mut b);
    assert_eq!(b.names(Role::Active), ["0_0", "0_1", "1_0", "1_1"]);
    assert!(b.names(Role::Standby).is_empty());
    assert_eq!(bench.streams_group().state, "Stable");
}

#[test]
fn lost_promotion_does_not_fence() {
    let mut bench = bench(2);
    let (a, mut b) = pair(&mut bench);
    bench.send(a.leaving(-1)).unwrap();
    bench.send(b.short()).unwrap();
    bench.poll(&mut b);
    assert_eq!(b.names(Role::Active).len(), 4);
    let future = StreamsHeartbeat {
        epoch: b.epoch + 1,
        ..b.short()
    };
    assert_eq!(
        bench.send(future),
        Err(GroupError::FencedMemberEpoch.into())
    );
}

#[test]
fn stale_epoch_commits_only_for_tasks_held_since() {
    let mut bench = bench(2);
    let (a, mut b) = pair(&mut bench);
    let before = b.epoch;
    bench.send(a.leaving(-1)).unwrap();
    bench.poll(&mut b);
    bench.coordinator = bench.replayed();
    let stale = Err(GroupError::StaleMemberEpoch);
    for (epoch, topic, partition, expected) in [
        (before, "t", 1, Ok(())),
        (before, "words", 1, Ok(())),
        (before, "t", 0, stale),
        (before, "words", 0, stale),
        (before, "other", 1, stale),
        (b.epoch, "words", 0, Ok(())),
        (b.epoch + 1, "t", 1, stale),
    ] {
        let request = commit_of(member("b", epoch), vec![to_commit(topic, partition, 7)]);
        assert_eq!(
            bench.step(|c, ctx| c.commit(&request, ctx)),
            [expected],
            "{epoch} {topic}-{partition}"
        );
    }
    assert_eq!(
        bench.commit(member("a", before), 1),
        Err(GroupError::UnknownMemberId)
    );
    assert_eq!(
        bench.commit(member("", -1), 1),
        Err(GroupError::UnknownMemberId)
    );
}

#[test]
fn endpoints_are_sent_when_they_change_also_by_a_new_coordinator() {
    let mut bench = bench(2);
    let (mut a, b) = pair(&mut bench);
    let partitions = |topics: &[&str], index| {
        Vec::from_iter(topics.iter().map(|name| (name.to_string(), vec![index])))
    };
    assert_eq!(a.endpoints[1].endpoint.host, "b");
    assert_eq!(a.endpoints[1].active, partitions(&["t", "words"], 1));
    assert_eq!(a.endpoints[1].standby, partitions(&["words"], 0));
    bench.coordinator = bench.replayed();
    assert_eq!(bench.poll(&mut a).endpoints, None);
    let endpoint = Some(Endpoint {
        host: "moved".into(),
        port: 80,
    });
    bench
        .send(StreamsHeartbeat {
            endpoint,
            ..b.short()
        })
        .unwrap();
    bench.coordinator = bench.replayed();
    bench.poll(&mut a);
    assert_eq!(a.endpoints[1].endpoint.host, "moved");
}

#[test]
fn replayed_members_get_the_groups_session_timeout() {
    let mut bench = bench(2);
    bench.topics.streams = Some(StreamsConfig {
        session_timeout_ms: 8_000,
        ..STREAMS_CONFIG
    });
    pair(&mut bench);
    bench.pass(7_000);
    bench.coordinator = bench.replayed();
    bench.pass(7_999);
    assert_eq!(bench.streams_group().members.len(), 2);
    bench.pass(1);
    assert_eq!(bench.streams_group().state, "Empty");
}

#[test]
fn member_that_does_not_revoke_is_removed() {
    let mut bench = bench(2);
    let (mut a, mut b) = (thread("a"), thread("b"));
    bench.stabilize(&mut [&mut a]);
    bench.poll(&mut b);
    for _ in 0..4 {
        assert_eq!(bench.send(a.full()).unwrap().epoch, a.epoch);
        bench.pass(5_000);
    }
    assert_eq!(
        bench.send(a.full()),
        Err(GroupError::UnknownMemberId.into())
    );
    bench.poll(&mut b);
    assert_eq!(b.names(Role::Active).len(), 4);
}

#[test]
fn assignment_waits_for_the_initial_delay_and_the_interval() {
    let mut bench = bench(2);
    bench.topics.streams = Some(StreamsConfig {
        initial_rebalance_delay_ms: 3_000,
        assignment_interval_ms: 1_000,
        ..STREAMS_CONFIG
    });
    let (mut a, mut b) = (thread("a"), thread("b"));
    assert_eq!(codes(&bench.poll(&mut a)), [StatusCode::AssignmentDelayed]);
    bench.pass(2_999);
    bench.poll(&mut b);
    assert_eq!(
        (bench.streams_group().state, b.tasks.len()),
        ("Assigning", 0)
    );
    bench.pass(1);
    assert_eq!(codes(&bench.poll(&mut a)), []);
    assert_eq!(a.names(Role::Active).len(), 2);
    bench.send(b.leaving(-1)).unwrap();
    assert_eq!(codes(&bench.poll(&mut a)), [StatusCode::AssignmentDelayed]);
    bench.pass(1_000);
    bench.poll(&mut a);
    assert_eq!(a.names(Role::Active).len(), 4);
}

#[test]
fn static_member_keeps_its_tasks_across_a_restart_and_a_shutdown() {
    let mut bench = bench(2);
    let of_instance = |id: &str| Thread {
        instance: Some(id[..1].into()),
        ..thread(id)
    };
    let (mut a, mut b, mut again) = (of_instance("a"), of_instance("b"), of_instance("a2"));
    bench.stabilize(&mut [&mut a, &mut b]);
    assert_eq!(
        bench.send(again.full()),
        Err(GroupError::UnreleasedInstanceId.into())
    );
    let renamed = StreamsHeartbeat {
        instance: Some("other".into()),
        ..thread("a").full()
    };
    assert_eq!(
        bench.send(renamed),
        Err(GroupError::FencedInstanceId.into())
    );
    bench
        .send(StreamsHeartbeat {
            shuts_down: true,
            ..a.leaving(-2)
        })
        .unwrap();
    for _ in 0..2 {
        assert_eq!(
            codes(&bench.poll(&mut b)),
            [StatusCode::ShutdownApplication]
        );
    }
    bench.send(b.leaving(-2)).unwrap();
    assert_eq!(codes(&bench.poll(&mut again)), []);
    assert_eq!((&again.tasks, again.epoch), (&a.tasks, a.epoch));
    assert_eq!(
        bench.send(a.full()),
        Err(GroupError::FencedInstanceId.into())
    );
    bench.check_replay();
}

#[test]
fn restarted_application_gets_the_tasks_whose_state_it_has() {
    let mut bench = bench(2);
    bench.topics.streams = Some(StreamsConfig {
        initial_rebalance_delay_ms: 1,
        ..STREAMS_CONFIG
    });
    let (mut a, mut b) = (thread("a"), thread("b"));
    for (thread, offsets) in [(&mut a, [5, 90]), (&mut b, [80, 7])] {
        let task_offsets = Some(
            (0..)
                .zip(offsets)
                .map(|(p, offset)| (("1".into(), p), offset))
                .collect(),
        );
        thread.apply(
            &bench
                .send(StreamsHeartbeat {
                    task_offsets,
                    ..thread.full()
                })
                .unwrap(),
        );
    }
    bench.pass(1);
    bench.stabilize(&mut [&mut a, &mut b]);
    assert_eq!(
        [&a.names(Role::Active)[1], &b.names(Role::Active)[1]],
        ["1_1", "1_0"]
    );
}

#[test]
fn changed_standby_count_reassigns_and_a_full_group_rejects() {
    let mut bench = bench(2);
    let (mut a, mut b) = pair(&mut bench);
    bench.topics.streams = Some(StreamsConfig {
        standby_replicas: 0,
        members_max: 2,
        rack_aware_tags: vec!["zone".into()],
        ..STREAMS_CONFIG
    });
    bench.stabilize(&mut [&mut a, &mut b]);
    assert!(a.names(Role::Standby).is_empty() && b.names(Role::Standby).is_empty());
    assert_eq!(codes(&bench.poll(&mut a)), [StatusCode::MissingClientTags]);
    assert_eq!(
        bench.send(thread("c").full()),
        Err(GroupError::GroupMaxSizeReached.into())
    );
}

#[test]
fn only_empty_groups_convert_and_keep_their_offsets() {
    let mut bench = bench(1);
    let classic = bench.stable(&["x"]).remove(0);
    bench
        .commit(member(&classic, bench.generation()), 42)
        .unwrap();
    let mut a = thread("a");
    assert_eq!(
        bench.send(a.full()),
        Err(StreamsError::OtherGroupType("classic"))
    );
    bench.leave(&classic).unwrap();
    bench.stabilize(&mut [&mut a]);
    assert_eq!(
        (bench.coordinator.list()[0].kind, bench.committed()),
        ("streams", 42)
    );

    let token = bench.join(plain("x"));
    assert_eq!(
        bench.joined(token).error,
        Some(GroupError::InconsistentGroupProtocol)
    );
    assert_eq!(
        bench.step(|c, ctx| c.delete("g", ctx)),
        Err(GroupError::NonEmptyGroup)
    );
    bench.send(a.leaving(-1)).unwrap();
    bench.stable(&["x"]);
    assert_eq!(
        (bench.coordinator.list()[0].kind, bench.committed()),
        ("classic", 42)
    );
    bench.check_replay();
}

#[test]
fn offsets_expire_with_the_group_once_it_is_empty() {
    let mut bench = bench(1);
    let mut a = thread("a");
    bench.stabilize(&mut [&mut a]);
    bench.commit(member("a", a.epoch), 42).unwrap();
    for _ in 0..5 {
        bench.pass(30_000);
        bench.poll(&mut a);
    }
    bench.expire();
    assert_eq!(bench.committed(), 42);
    bench.send(a.leaving(-1)).unwrap();
    bench.expire();
    assert!(bench.coordinator.list().is_empty() && bench.replayed().list().is_empty());
    assert_eq!(bench.coordinator.bytes(), 0);
}

#[test]
fn members_return_when_the_session_of_a_silent_one_ends() {
    let mut bench = bench(2);
    let (_silent, mut b) = pair(&mut bench);
    bench.pass(40_000);
    assert_eq!(bench.poll(&mut b).heartbeat_interval_ms, 5_000);
    bench.pass(3_000);
    assert_eq!(bench.poll(&mut b).heartbeat_interval_ms, 2_100);
    bench.pass(2_100);
    assert_eq!(bench.poll(&mut b).heartbeat_interval_ms, 5_000);
    assert_eq!(b.names(Role::Active).len(), 4);
}
