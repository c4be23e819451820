//! Executes the steps and the final check of a single-node run with several data directories.

use super::DATA_DIRS;
use super::mover::ReplicaMover;
use super::plan::{DiskStep, Restart};
use crate::sim::invariants::{Check, Violation, data_dirs, liveness};
use crate::sim::world::{NODE, World};
use millrace_meta::FeatureLevel;
use millrace_rt as rt;
use millrace_rt::sim::CrashPolicy;
use std::cell::Cell;
use std::future::Future;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// The files that a journal may have beyond its limit without retaining any.
const EXTRA_JOURNAL_FILES: usize = 3;

pub async fn execute(world: &mut World, mover: &Rc<ReplicaMover>, step: &DiskStep) -> Check {
    match step {
        DiskStep::MoveReplicas => {
            let mover = mover.clone();
            run_client(world, async move { mover.move_some().await }).await
        }
        DiskStep::AddDataDir(restart) => add_data_dir(world, restart).await,
        DiskStep::FailDevice {
            choice,
            lasting_us,
            restart,
        } => fail_device(world, *choice, Duration::from_micros(*lasting_us), restart).await,
        DiskStep::PauseDevice {
            choice,
            lasting_us,
            restart,
        } => {
            let lasting = Duration::from_micros(*lasting_us);
            pause_device(world, *choice, lasting, restart.as_ref()).await
        }
    }
}

/// Requires that moves complete and that the stopped node's files are intact. The clients must have finished.
pub async fn final_check(world: &mut World, mover: &Rc<ReplicaMover>) -> Check {
    // An I/O error may have taken a directory offline until the next startup.
    world.heal();
    world.stop().await?;
    world.start(&[]).await?;
    world.disk_failed = false;
    let (mover, disk) = (mover.clone(), world.disk());
    run_client(world, async move { mover.move_and_wait(&disk).await }).await?;
    world.stop().await?;
    data_dirs::verify_offline(&world.sim, NODE).await?;
    world.start(&[]).await
}

async fn run_client(world: &mut World, client: impl Future<Output = Check> + 'static) -> Check {
    let is_done = Rc::new(Cell::new(false));
    let (shared, done) = (world.shared.clone(), is_done.clone());
    world.shared.start(async move {
        shared.record_check(client.await);
        done.set(true);
    });
    let what = "a move has no response";
    world
        .until(what, liveness::TIMEOUT, |_| is_done.get())
        .await
}

async fn add_data_dir(world: &mut World, restart: &Restart) -> Check {
    let Some(dir) = DATA_DIRS.get(1 + world.more_data_dirs.len()) else {
        return Ok(());
    };
    if world.feature_level_max < FeatureLevel::LATEST {
        upgrade(world).await?;
    }
    shut_down(world, restart).await?;
    world.more_data_dirs.push((*dir).into());
    world.disk_counts.borrow_mut().added_dirs += 1;
    world.start(&restart.again).await
}

async fn upgrade(world: &mut World) -> Check {
    world.heal();
    world.kill(CrashPolicy::Process, "for the new release");
    world.feature_level_max = FeatureLevel::LATEST;
    world.start(&[]).await?;
    let upgrades = world.first_shard().upgrades;
    let raising = upgrades.raise(FeatureLevel::LATEST, &[], false);
    let raised = rt::timeout(liveness::TIMEOUT, raising).await;
    raised
        .ok_or_else(|| liveness::stuck("the upgrade does not finish"))?
        .map_err(|error| Violation::new("a healthy node upgrades", error.to_string()))?;
    world.disk_counts.borrow_mut().upgrades += 1;
    Ok(())
}

async fn fail_device(
    world: &mut World,
    choice: u64,
    lasting: Duration,
    restart: &Restart,
) -> Check {
    let dirs = &world.more_data_dirs;
    let Some(dir) = dirs.get(choice as usize % dirs.len().max(1)).cloned() else {
        return Ok(());
    };
    world.shared.trace(|| format!("{} fails", dir.display()));
    world.disk().fail_device(&dir);
    world.disk_counts.borrow_mut().failed_devices += 1;
    // Not `World::wait`, which would restart a broker that has died.
    rt::sleep(lasting).await;
    if world.has_died() && !world.disk_failed {
        let what = format!("the broker died after {} failed", dir.display());
        return Err(Violation::new("a node outlives a further disk", what));
    }
    // The stop may report the failure, but the next startup has no excuse.
    let had_failed = std::mem::replace(&mut world.disk_failed, true);
    shut_down(world, restart).await?;
    world.disk_failed = had_failed;
    world.disk().repair_device(&dir);
    world.start(&restart.again).await
}

async fn pause_device(
    world: &mut World,
    choice: u64,
    lasting: Duration,
    restart: Option<&Restart>,
) -> Check {
    let dir = DATA_DIRS[choice as usize % (1 + world.more_data_dirs.len())];
    world.shared.trace(|| format!("{dir} pauses"));
    world.has_paused_device = true;
    world.disk().pause_device(Path::new(dir), lasting);
    world.wait(lasting - Duration::from_millis(100)).await?;
    let has_grown = largest_journal_files(world) > world.settings.files_max + EXTRA_JOURNAL_FILES;
    world.disk_counts.borrow_mut().grown_journals += u64::from(has_grown);
    let Some(restart) = restart else {
        return Ok(());
    };
    shut_down(world, restart).await?;
    world.start(&restart.again).await
}

fn largest_journal_files(world: &World) -> usize {
    let mut files = world.disk().files();
    files.retain(|file| file.extension().is_some_and(|e| e == "journal"));
    files.sort();
    let journals = files.chunk_by(|a, b| a.parent() == b.parent());
    journals.map(<[_]>::len).max().unwrap_or(0)
}

async fn shut_down(world: &mut World, restart: &Restart) -> Check {
    match restart.policy {
        Some(policy) => world.kill(policy, "a change of disks"),
        None => world.stop().await?,
    }
    world.shards = restart.shards;
    Ok(())
}
