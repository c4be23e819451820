//! `millrace log verify`: prints findings and a summary line. Exits with a non-zero code if it finds corruption.

use super::DirArgs;
use crate::disk_progress;
use crate::group::counted;
use millrace_common::command::output::{Output, json_lines};
use millrace_common::failure::Failure;
use millrace_engine::offline::inspect::{self, Finding, Level, Subject, Summary};
use millrace_plumbing::byte_size::ByteSize;
use millrace_rt as rt;
use serde_json::json;
use std::io::{self, Write};

#[derive(clap::Args)]
#[command(after_help = "Examples:\n  \
                  millrace log verify\n  \
                  millrace log verify /srv/millrace\n  \
                  millrace log verify /backup/disk1 /backup/disk2\n\n\
                  Reads all data and modifies nothing. DAMAGE marks corruption. A torn tail is an unacknowledged\n\
                  write that a crash interrupted. Leftovers are files that startup ignores. Exits with a non-zero\n\
                  code if there is corruption.")]
pub struct Args {
    #[command(flatten)]
    place: DirArgs,

    /// Print only corruption
    #[arg(long)]
    quiet: bool,
    #[command(flatten)]
    output: Output,
}

pub fn run(args: Args) -> Result<(), Failure> {
    let (node, dirs) = args.place.directories()?;
    let data_dirs = node.present();
    for dir in &data_dirs {
        super::ensure_not_locked(dir)?;
    }
    if !args.quiet {
        node.print(args.output)?;
    }
    let mut out = io::stdout().lock();
    let mut written = Ok(());
    let quiet = args.quiet;
    let mut has_wrong_layout = false;
    let progress = disk_progress::checking(&data_dirs);
    let summary = rt::run_one(inspect::verify(&dirs, &mut |finding| {
        has_wrong_layout |= finding.subject == Subject::Layout;
        if written.is_ok() && !(quiet && finding.level != Level::Damage) {
            written = progress.suspend(|| {
                if args.output.json {
                    json_lines(&mut out, [finding_object(finding)])
                } else {
                    print(&mut out, finding)
                }
            });
        }
    }))
    .and_then(|done| done)
    .map_err(|e| Failure::new(format!("cannot verify {}: {e}", dirs.data.display())))?;
    drop(progress);
    written.map_err(Failure::output)?;
    args.output
        .report(summary_object(&summary), &summary_line(&summary))?;
    if has_wrong_layout {
        return Err(Failure::new(format!(
            "the data directories of {} are incomplete or inconsistent",
            dirs.data.display()
        ))
        .with_advice("The findings above say what to do."));
    }
    if summary.damages > 0 {
        return Err(Failure::new(format!(
            "{} is corrupt",
            dirs.data.display()
        ))
        .with_advice("Back up the entire directory first, and add its path to the commands above; `millrace log repair --help` explains what can be repaired."));
    }
    Ok(())
}

/// One finding: where and what, then what it means and what to do.
pub fn print(out: &mut dyn Write, finding: &Finding) -> io::Result<()> {
    let level = match finding.level {
        Level::TornTail => "torn tail",
        Level::Leftover => "leftover",
        Level::Damage => "DAMAGE",
    };
    write!(out, "{level}: {}", finding.file.display())?;
    if let Some(byte) = finding.byte {
        write!(out, ", byte {byte}")?;
    }
    writeln!(out, ": {}", finding.what)?;
    for (label, text) in [("means", &finding.means), ("do", &finding.advice)] {
        if !text.is_empty() {
            writeln!(out, "    {label}: {text}")?;
        }
    }
    Ok(())
}

pub fn finding_object(finding: &Finding) -> serde_json::Value {
    let kind = match finding.level {
        Level::TornTail => "torn_tail",
        Level::Leftover => "leftover",
        Level::Damage => "corruption",
    };
    json!({"type": kind, "file": finding.file.to_string_lossy(), "byte": finding.byte,
        "message": finding.what, "consequence": finding.means, "advice": finding.advice})
}

pub fn summary_object(s: &Summary) -> serde_json::Value {
    json!({"type": "summary", "partitions": s.partitions, "segments": s.segments,
        "size_bytes": s.segment_bytes, "batches": s.batches, "records": s.records,
        "clean_shutdown": s.clean, "journals": s.journals, "commits": s.commits,
        "corruptions": s.damages, "torn_tails": s.torn_tails, "leftovers": s.leftovers})
}

pub fn summary_line(s: &Summary) -> String {
    let count = |n: u64, what: &str| counted(n as usize, what);
    let stopped = if s.clean {
        "stopped cleanly".to_string()
    } else {
        let journals = count(s.journals, "journal");
        format!(
            "not stopped cleanly: {journals} with {} to replay",
            count(s.commits, "commit")
        )
    };
    format!(
        "{}, {} ({}, {} batches, {} records), {stopped}; {}, {}, {}",
        count(s.partitions, "partition"),
        count(s.segments, "segment"),
        ByteSize(s.segment_bytes).human(),
        s.batches,
        s.records,
        count(s.damages, "corruption"),
        count(s.torn_tails, "torn tail"),
        count(s.leftovers, "leftover"),
    )
}
