//! `millrace log repair`: repairs a data directory, and discards data where the operator accepts the loss.
//!
//! Holds the data directory lock, and exits with a non-zero code if corruption remains.

use super::{DirArgs, verify};
use millrace_common::command::output::{Output, print_as};
use millrace_common::failure::Failure;
use millrace_engine::offline::inspect::repair::{
    AcceptLoss, Consent, RepairError, Repaired, repair,
};
use millrace_engine::offline::inspect::require_data_directory;
use millrace_perf::progress::Progress;
use millrace_rt as rt;
use millrace_types::Offset;
use serde_json::json;
use std::io::{self, Write};
use std::path::PathBuf;

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
    millrace log repair /srv/millrace\n  \
    millrace log repair /srv/millrace --partition orders-3 --drop-corrupt-from 120344\n  \
    millrace log repair /srv/millrace --drop-all-corrupt\n\n\
    Without options, only derived files are rebuilt: block checksums, indexes, checkpoints, the manifest\n\
    and the files with IDs. Dropping corrupt batches keeps all other records, and reuses no offset.\n\
    An offset must not be after the first corrupt one, which `millrace log verify` reports.\n\
    Replaced and truncated data is kept in repair-evidence/ in its data directory.")]
pub struct Args {
    #[command(flatten)]
    place: DirArgs,

    /// Corrupt partition to repair, as TOPIC-N (repeatable, each with an offset)
    #[arg(long, value_name = "TOPIC-N", requires = "offsets")]
    partition: Vec<String>,

    /// Drop only the corrupt batches from this offset on; one for each --partition, in the same order
    #[arg(long, value_name = "OFFSET", requires = "partition", group = "offsets")]
    drop_corrupt_from: Vec<i64>,

    /// Drop the corrupt batches of all partitions that have no other replica
    #[arg(long, conflicts_with_all = ["partition", "offsets"])]
    drop_all_corrupt: bool,

    /// Truncate instead: discard intact records from this offset on too, and reuse their offsets
    #[arg(long, value_name = "OFFSET", requires = "partition", group = "offsets")]
    accept_loss_from: Vec<i64>,
    #[command(flatten)]
    output: Output,
}

pub fn run(args: Args) -> Result<(), Failure> {
    let truncates = args.drop_corrupt_from.is_empty();
    let (flag, offsets) = if truncates {
        ("--accept-loss-from", args.accept_loss_from)
    } else {
        ("--drop-corrupt-from", args.drop_corrupt_from)
    };
    if args.partition.len() != offsets.len() {
        return Err(
            Failure::new(format!("each --partition needs one {flag}")).with_advice(format!(
                "Give each partition its offset: --partition TOPIC-N {flag} OFFSET."
            )),
        );
    }
    if let Some(negative) = offsets.iter().find(|offset| **offset < 0) {
        return Err(Failure::new(format!(
            "{flag}: {negative} is not a valid offset"
        )));
    }
    let accept: Vec<AcceptLoss> = args
        .partition
        .into_iter()
        .zip(offsets)
        .map(|(partition, from)| AcceptLoss {
            partition,
            from: Offset(from),
        })
        .collect();
    let consent = if args.drop_all_corrupt {
        Consent::DropAllCorrupt
    } else if truncates {
        Consent::Truncate(&accept)
    } else {
        Consent::DropCorrupt(&accept)
    };
    let (node, dirs) = args.place.directories()?;
    // Taking the lock creates a file, which must not be left in an unrelated directory.
    rt::run_one(require_data_directory(&dirs.data))
        .map_err(|e| Failure::new(format!("cannot start an executor: {e}")))?
        .map_err(|e| Failure::new(format!("cannot repair {}: {e}", dirs.data.display())))?;
    let _locks = node.lock()?;
    node.print(args.output)?;
    // A repair reads the directory more than once, so it has no share to show.
    let progress = Progress::timed("repairing", None);
    let repaired = rt::run_one(repair(&dirs, consent))
        .map_err(|e| Failure::new(format!("cannot start an executor: {e}")))?
        .map_err(|error| {
            match error {
            RepairError::Refused(why) => Failure::new(format!("nothing was changed: {why}")),
            RepairError::Io(error) => Failure::new(format!("the repair was interrupted: {error}"))
                .with_advice(
                "Replaced data is kept in repair-evidence/. The repair can safely be run again.",
            ),
        }
        })?;
    drop(progress);
    print_as(args.output.json, objects(&repaired), |out| {
        print(&repaired, &node.others, out)
    })?;
    if !repaired.left.is_empty() {
        return Err(
            Failure::new(format!("{} is still corrupt", dirs.data.display()))
                .with_advice("The remaining corruption is listed above, each with its remedy."),
        );
    }
    Ok(())
}

fn objects(repaired: &Repaired) -> Vec<serde_json::Value> {
    let evidence = repaired.evidence.as_ref().map(|dir| dir.to_string_lossy());
    let done = repaired
        .done
        .iter()
        .map(|line| json!({"type": "repaired", "message": line, "evidence": evidence}));
    let left = repaired.left.iter().map(verify::finding_object);
    let summary = verify::summary_object(&repaired.summary);
    done.chain(left).chain([summary]).collect()
}

fn print(repaired: &Repaired, other_data_dirs: &[PathBuf], out: &mut impl Write) -> io::Result<()> {
    for line in &repaired.done {
        writeln!(out, "repaired: {line}")?;
    }
    if let Some(folder) = repaired
        .evidence
        .as_ref()
        .filter(|_| !repaired.done.is_empty())
    {
        writeln!(out, "the replaced data is kept in {}", folder.display())?;
        let name = folder.file_name().unwrap_or_default();
        for data_dir in other_data_dirs {
            let folder = data_dir.join("repair-evidence").join(name);
            if folder.exists() {
                writeln!(out, "and in {}", folder.display())?;
            }
        }
    }
    for finding in &repaired.left {
        verify::print(out, finding)?;
    }
    if repaired.done.is_empty() && repaired.left.is_empty() {
        writeln!(out, "no corruption found")?;
    }
    writeln!(out, "{}", verify::summary_line(&repaired.summary))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wrong_directory_is_rejected_and_left_empty() {
        let dir = std::env::temp_dir().join(format!("millrace-repair-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let result = run(Args {
            output: Output::default(),
            place: DirArgs {
                data_dir: vec![dir.clone()],
                journal_dir: None,
            },
            partition: Vec::new(),
            accept_loss_from: Vec::new(),
            drop_corrupt_from: Vec::new(),
            drop_all_corrupt: false,
        });
        let created = std::fs::read_dir(&dir).unwrap().count();
        std::fs::remove_dir_all(&dir).unwrap();
        let error = result.unwrap_err().to_string();
        assert!(error.contains("not a Millrace data directory"), "{error}");
        assert_eq!(created, 0);
    }
}
