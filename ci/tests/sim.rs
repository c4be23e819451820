//! Tests of the simulation itself, with few enough seeds for a debug build.
//!
//! `ci/sim` runs many seeds, and `ci/sim --plants` shows that the invariants detect bugs.

use millrace_ci::sim::cluster::simulation;
use millrace_ci::sim::disks::{self, DiskCounts};
use millrace_ci::sim::run::run;
use millrace_ci::sim::run_plan::RunPlan;
use millrace_ci::sim::write_through::WriteThroughMode;

#[test]
fn seed_determines_the_run_and_no_invariant_is_violated() {
    let mut judged = 0;
    // Users log in with the last one.
    for seed in [0, 1, 2, 3, 6] {
        let plan = RunPlan::generate(seed);
        let all = vec![true; plan.steps.len()];
        let first = run(&plan, &all, false);
        assert_eq!(first.violation, None, "seed {seed}");
        let again = run(&RunPlan::generate(seed), &all, false);
        assert_eq!(first.trace, again.trace, "seed {seed} gave another history");
        judged += first.authorization_checks;
    }
    assert!(judged > 0, "nobody had to log in");
}

#[test]
fn runs_write_through_to_recycled_files_unless_it_is_off() {
    let counts = |mode: WriteThroughMode| {
        let seeds = (0..1_000).filter(move |seed| WriteThroughMode::of(*seed) == mode);
        seeds.map(|seed| {
            let plan = RunPlan::generate(seed);
            let outcome = run(&plan, &vec![true; plan.steps.len()], false);
            assert_eq!(outcome.violation, None, "seed {seed}");
            outcome.counts.write_through
        })
    };
    for shares_flush in [true, false] {
        let mut runs = counts(WriteThroughMode::Frequent { shares_flush }).take(4);
        let is_covered = runs.any(|found| found.bytes > 0 && found.recycled_segments > 0);
        assert!(is_covered, "shares_flush: {shares_flush}");
    }
    assert_eq!(counts(WriteThroughMode::Off).next().unwrap().bytes, 0);
}

/// Sums the counts of seed after seed, until none of those that `wanted` selects is zero.
fn assert_covers<const N: usize>(
    seeds_max: u64,
    run_seed: impl Fn(u64) -> DiskCounts,
    wanted: impl Fn(DiskCounts) -> [u64; N],
) {
    let mut sum = DiskCounts::default();
    let is_covered = (0..seeds_max).any(|seed| {
        sum += run_seed(seed);
        !wanted(sum).contains(&0)
    });
    assert!(is_covered, "{sum}");
}

#[test]
fn node_with_several_disks_survives_moves_failures_and_an_upgrade() {
    let run_seed = |seed| {
        let plan = disks::plan::generate(seed);
        let outcome = run(&plan, &vec![true; plan.steps.len()], false);
        assert_eq!(outcome.violation, None, "--disks --replay {seed}");
        outcome.disks
    };
    assert_covers(40, run_seed, |sum| {
        [
            sum.moves,
            sum.interrupted_moves,
            sum.failed_devices,
            sum.added_dirs,
            sum.upgrades,
        ]
    });
}

#[test]
fn cluster_with_several_disks_survives_moves_and_wiped_devices() {
    let run_seed = |seed| {
        let outcome = simulation::run_with_disks(seed);
        assert_eq!(outcome.violation, None, "--cluster --disks --replay {seed}");
        outcome.disks
    };
    assert_covers(4, run_seed, |sum| {
        [sum.moves, sum.wiped_devices, sum.added_dirs]
    });
}

#[test]
fn seed_determines_a_run_with_several_disks_and_any_subset_of_its_steps_is_valid() {
    let plan = disks::plan::generate(5);
    for every in [1, 2, 3] {
        let keep: Vec<bool> = (0..plan.steps.len()).map(|n| n % every == 0).collect();
        let first = run(&plan, &keep, false);
        assert_eq!(first.violation, None, "every {every}th step");
        let again = run(&disks::plan::generate(5), &keep, false);
        assert_eq!(first.trace, again.trace, "every {every}th step");
    }
}

#[test]
fn any_subset_of_the_steps_is_a_valid_plan() {
    let plan = RunPlan::generate(5);
    for every in [2, 3] {
        let keep: Vec<bool> = (0..plan.steps.len()).map(|n| n % every == 0).collect();
        assert_eq!(
            run(&plan, &keep, false).violation,
            None,
            "every {every}th step"
        );
    }
}
