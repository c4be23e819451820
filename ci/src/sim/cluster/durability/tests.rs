//! Tests that the checks of a durability run tell a copy from its remains, and an accepted loss from a destroyed record.

use super::copies::Copies;
use super::ledger::{KEEPS_A_COPY, Ledger, STAYS_SERVED, Stage};
use super::workload::batch;
use millrace_rt::sim::{Sim, SimConfig};
use std::collections::BTreeMap;
use std::path::Path;

#[test]
fn only_intact_batches_in_segments_or_set_aside_are_copies() {
    let sim = Sim::new(1, SimConfig::default());
    sim.block_on(async {
        let (disk, segment) = (sim.disk(), "/data/topics/a-0/0.log");
        for (path, topic, ids) in [
            (segment, "a", 1..4),
            ("/data/set-aside/a-0/0.log", "a", 4..5),
            ("/data/set-aside/b-0/0.log", "b", 5..6),
            ("/data/topics/a-0.1-delete/0.log", "a", 6..7),
            ("/data/pool/0.log", "a", 7..8),
            ("/data/journal/g1-s0/0.journal", "a", 8..9),
        ] {
            let bytes: Vec<u8> = ids.flat_map(|id| batch(topic, id, 200)).collect();
            disk.write_raw(Path::new(path), &bytes);
        }
        let second = Copies::scan(&disk, "a").in_segments[&2].1.start;
        disk.flip_bit(Path::new(segment), second as u64 + 150, 0);
        let copies = Copies::scan(&disk, "a");
        let intact: Vec<_> = (1..9).filter(|id| copies.has_intact(*id)).collect();
        assert_eq!((intact, copies.in_journals), (vec![1, 3, 4], [8].into()));
    });
}

#[test]
fn accepted_loss_still_requires_a_copy() {
    let now = Sim::new(1, SimConfig::default()).now();
    let violated = |ledger: &Ledger| -> Vec<String> {
        let results = [
            ledger.check_served(&BTreeMap::new()),
            ledger.check_copies(|_| false),
        ];
        let violations = results.into_iter().filter_map(Result::err);
        violations.map(|violation| violation.invariant).collect()
    };
    let mut ledger = Ledger::default();
    ledger.add(1, 0, Stage::OnLeader, now);
    assert_eq!(violated(&ledger), [STAYS_SERVED]);
    ledger.add(1, 0, Stage::Committed, now);
    assert_eq!(violated(&ledger), [STAYS_SERVED, KEEPS_A_COPY]);
    ledger.accept_loss(|_, _| true);
    assert_eq!(violated(&ledger), [KEEPS_A_COPY]);
    ledger.write_off(|_, _| true);
    assert!(violated(&ledger).is_empty());
}
