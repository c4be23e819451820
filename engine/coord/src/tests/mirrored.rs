//! Tests the offsets that a mirror copies.

use super::consumer::{Client, client};
use super::*;

/// A bench whose group has the copied offset 5 for the mirror topic `t`.
fn mirrored() -> Bench {
    let mut bench = Bench::new(CONFIG);
    bench.topics.set("t", 1);
    bench.topics.mirrored_until_ms = Some(i64::MAX);
    assert_eq!(import(&mut bench, 5), ImportOutcome::Copied);
    bench
}

fn import(bench: &mut Bench, offset: i64) -> ImportOutcome {
    let offsets = [OffsetToCommit {
        topic_id: bench.topics.known["t"].id,
        ..to_commit("t", 0, offset)
    }];
    bench.step(|c, ctx| c.import("g", &offsets, ctx)).unwrap()
}

#[test]
fn replay_tells_copied_offsets_from_local_commits() {
    let mut bench = mirrored();
    bench.coordinator = bench.replayed();
    assert_eq!(
        (import(&mut bench, 3), bench.committed()),
        (ImportOutcome::Copied, 3)
    );
    bench.commit(member("", -1), 4).unwrap();
    bench.coordinator = bench.replayed();
    assert_eq!(import(&mut bench, 3), ImportOutcome::Moved);
    assert_eq!(
        (import(&mut bench, 9), bench.committed()),
        (ImportOutcome::MovedAndBehind, 4)
    );
}

#[test]
fn offset_follows_until_a_client_commits_here() {
    let mut bench = mirrored();
    let members = bench.stable(&["a"]);
    assert_eq!(
        (import(&mut bench, 6), bench.committed()),
        (ImportOutcome::Moved, 6)
    );
    bench.leave(&members[0]).unwrap();
    assert_eq!(
        (import(&mut bench, 7), bench.committed()),
        (ImportOutcome::Copied, 7)
    );
}

#[test]
fn copied_offsets_expire_only_a_retention_period_after_the_promotion() {
    let (mut bench, retention_ms) = (mirrored(), CONFIG.offsets_retention_ms as u64);
    bench.pass(2 * retention_ms);
    bench.expire();
    bench.topics.mirrored_until_ms = Some(bench.now_ms as i64);
    bench.pass(retention_ms - 1);
    bench.expire();
    assert_eq!(bench.committed(), 5);
    bench.pass(1);
    bench.expire();
    assert_eq!(bench.committed(), -1);
}

#[test]
fn group_that_the_source_no_longer_lists_expires() {
    let mut bench = mirrored();
    for expected in [5, -1] {
        bench.pass(CONFIG.offsets_retention_ms as u64 / 2);
        bench
            .step(|c, ctx| c.expire_imported(&["g".into()], |_| true, ctx))
            .unwrap();
        assert_eq!(bench.committed(), expected);
    }
}

#[test]
fn member_of_the_source_is_told_to_rejoin() {
    let heartbeat = Client {
        epoch: 7,
        ..client("a", &["t"])
    }
    .short();
    let response = mirrored().step(|c, ctx| c.consumer_heartbeat(&heartbeat, ctx));
    assert_eq!(response.err(), Some(GroupError::UnknownMemberId));
}
