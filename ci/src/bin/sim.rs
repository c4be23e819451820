//! The `ci/sim` command: runs many seeds, replays one, or checks that every injected bug is detected.
//!
//! Prints a summary line at the end, and exits with a failure if any run failed.

use clap::Parser;
use millrace_ci::sim::cluster::{costs, log, scale, year};
use millrace_ci::sim::options::Options;
use millrace_ci::sim::run::run;
use millrace_ci::sim::workers::{self, RunReport, RunRequest, Worker};
use millrace_ci::sim::{injected_bugs, shrink};
use std::io;
use std::process::ExitCode;
use std::sync::Mutex;
use std::time::Instant;
use tracing_subscriber::filter::LevelFilter;
use tracing_subscriber::util::SubscriberInitExt;

/// Runs take a tenth less CPU time than with glibc's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// From this many runs on, `--disks` must have moved a replica and failed a device, and `--tiered` must have read from the bucket.
const COVERAGE_RUNS_MIN: u64 = 10;

fn main() -> ExitCode {
    let options = Options::parse();
    if !cfg!(feature = "plants") && !options.worker {
        eprintln!("warning: without the feature `plants`, a seed gives another run than in ci/sim");
    }
    let result = if let Some(Err(why)) = options.bug.as_deref().map(injected_bugs::find) {
        Err(io::Error::other(why))
    } else if options.worker {
        workers::serve().map(|()| true)
    } else if let Some(&[nodes, partitions]) = options.scale.as_deref() {
        scale::measure(nodes, partitions, &mut |line| println!("{line}"))
            .map(|_| true)
            .map_err(io::Error::other)
    } else if options.costs {
        println!("{}", costs::header());
        let series = costs::SERIES.iter();
        let faults = series.map(|(dimension, sizes)| {
            costs::compare(*dimension, sizes, &mut |row| println!("{row}"))
        });
        report_faults(
            faults
                .collect::<Result<Vec<_>, _>>()
                .map(|all| all.concat()),
        )
    } else if let Some(days) = options.churn {
        report_faults(year::run(days, &mut |line| println!("{line}")))
    } else if let Some(seed) = options.replay.filter(|_| options.cluster) {
        replay_cluster(seed, &options)
    } else if let Some(seed) = options.replay {
        replay(seed, &options)
    } else if options.known_seeds {
        injected_bugs::replay_known_seeds(&options)
    } else if options.renew_seeds {
        injected_bugs::renew_seeds(&options, jobs(&options))
    } else if options.injected_bugs {
        let jobs = jobs(&options);
        let escaped = injected_bugs::detect_all(&options, jobs);
        escaped.map(|escaped| escaped == 0)
    } else {
        run_many(&options)
    };
    match result {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("ci/sim: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Prints the summary line of a measurement.
fn report_faults(faults: Result<Vec<String>, String>) -> io::Result<bool> {
    let faults = faults.map_err(io::Error::other)?;
    faults.iter().for_each(|fault| println!("{fault}"));
    println!("1 histories, {} violations", faults.len());
    Ok(faults.is_empty())
}

fn jobs(options: &Options) -> usize {
    let cores = || std::thread::available_parallelism().map_or(1, |n| n.get());
    options.jobs.unwrap_or_else(cores)
}

fn run_many(options: &Options) -> io::Result<bool> {
    let began = Instant::now();
    let total = Mutex::new((0u64, 0u64, RunReport::default()));
    let bug = options.bug.as_deref();
    workers::run_seeds(
        options.from,
        options.seeds,
        jobs(options),
        options.kind(),
        bug,
        |report| {
            let mut total = total.lock().expect("nothing panics with it");
            total.0 += 1;
            if let Some(violation) = &report.violation {
                total.1 += 1;
                println!("seed {}: {violation}", report.seed);
            }
            let sum = &mut total.2;
            sum.starts += report.starts;
            sum.crashes += report.crashes;
            sum.deaths += report.deaths;
            sum.laps += report.laps;
            sum.acked += report.acked;
            sum.looked_up += report.looked_up;
            sum.refusals += report.refusals;
            sum.judged += report.judged;
            sum.reads_disk += report.reads_disk;
            sum.remote_batches += report.remote_batches;
            sum.write_through_bytes += report.write_through_bytes;
            sum.recycled_segments += report.recycled_segments;
            sum.disks += report.disks;
            sum.virtual_ms += report.virtual_ms;
            !options.is_time_up(total.0, began.elapsed())
        },
    )?;
    let (histories, violations, sum) = total.into_inner().expect("nothing panics with it");
    let took = began.elapsed().as_secs_f64();
    println!(
        "{} batches acknowledged, {} starts, {} crashes, the broker gave up {} times, {} rounds of journal rings, \
         {} reads from disk, {} lookups by time, {} refusals of damage, {} answers checked against rights, {} s of virtual time",
        sum.acked,
        sum.starts,
        sum.crashes,
        sum.deaths,
        sum.laps,
        sum.reads_disk,
        sum.looked_up,
        sum.refusals,
        sum.judged,
        sum.virtual_ms / 1000
    );
    println!(
        "{} KiB written through, {} segments recycled",
        sum.write_through_bytes >> 10,
        sum.recycled_segments
    );
    let mut is_covered = true;
    if options.disks {
        println!("{}", sum.disks);
        is_covered =
            histories < COVERAGE_RUNS_MIN || (sum.disks.moves > 0 && sum.disks.failed_devices > 0);
    }
    if !is_covered {
        println!("no coverage: the runs must move replicas and fail devices");
    }
    if options.tiered {
        println!(
            "{} batches read back that only the bucket had",
            sum.remote_batches
        );
        if histories >= COVERAGE_RUNS_MIN && sum.remote_batches == 0 {
            println!("no coverage: the runs must read from the bucket");
            is_covered = false;
        }
    }
    let hourly = histories as f64 / took * 3600.0;
    println!("{took:.0} s, {hourly:.0} histories an hour");
    println!("{histories} histories, {violations} violations");
    Ok(violations == 0 && is_covered)
}

/// Replays a cluster run, and prints its nodes' logs.
fn replay_cluster(seed: u64, options: &Options) -> io::Result<bool> {
    injected_bugs::choose(options.bug.as_deref()).map_err(io::Error::other)?;
    log::subscriber().init();
    let outcome = options.kind().run_cluster(seed);
    match &outcome.violation {
        Some(violation) => println!("{violation}"),
        None => println!("nothing is violated"),
    }
    Ok(outcome.violation.is_none())
}

fn replay(seed: u64, options: &Options) -> io::Result<bool> {
    let plan = options.kind().plan(seed);
    let bug = options.bug.as_deref();
    let mut worker = Worker::default();
    let order = RunRequest {
        seed,
        kind: options.kind(),
        bug: bug.map(str::to_string),
        keep: None,
        limit: None,
    };
    let began = Instant::now();
    let report = worker.execute(&order)?;
    let took = began.elapsed();
    let all = vec![true; plan.steps.len()];
    let keep = match &report.violation {
        Some(_) if !options.whole => shrink::shrink(&mut worker, &plan, bug, &report, took)?,
        Some(_) | None => all,
    };
    drop(worker);
    injected_bugs::choose(bug).map_err(io::Error::other)?;
    tracing_subscriber::fmt()
        .without_time()
        .with_target(false)
        .with_max_level(LevelFilter::WARN)
        .with_writer(io::stdout)
        .init();
    println!("seed {seed}: {:?}", plan.settings);
    for (n, step) in plan.steps.iter().enumerate().filter(|(n, _)| keep[*n]) {
        println!("[{n}] {step}");
    }
    if let Some(violation) = &report.violation {
        let kept = keep.iter().filter(|k| **k).count();
        println!("fails with {kept} of {} steps: {violation}", keep.len());
    }
    println!();
    let outcome = run(&plan, &keep, true);
    match outcome.violation {
        Some(violation) => {
            println!("VIOLATION at step {}: {violation}", outcome.step);
            Ok(false)
        }
        None => {
            println!("no violation; {:?}", outcome.counts);
            Ok(true)
        }
    }
}
