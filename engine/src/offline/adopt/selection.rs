//! Chooses the replica of a partition to adopt.
//!
//! That is the last leader's, with which Kafka would resume, so it includes the `acks=1` records above the high watermark. If it is
//! unknown, missing, corrupt or lacks committed records, all replicas are read, and the log with the highest epoch and end offset wins.

use super::findings::Findings;
use super::kafka_metadata::KafkaPartition;
use super::log_dirs::Replica;
use super::scan::{ScanError, ScannedPartition, scan};
use millrace_types::Offset;
use std::path::PathBuf;

#[derive(Debug)]
pub struct PlannedPartition {
    pub from: PathBuf,
    pub log_start: Offset,
    /// Appended to the partition's log in the data directory, instead of replacing it.
    pub appends: bool,
    pub scanned: ScannedPartition,
}

/// Returns `None`, and reports why, if no replica is intact.
pub async fn select(
    topic: &str,
    index: i32,
    replicas: &[Replica],
    metadata: Option<&KafkaPartition>,
    is_tiered: bool,
    findings: &mut Findings,
) -> Option<PlannedPartition> {
    assert!(!replicas.is_empty(), "{topic}-{index} was found");
    let committed = replicas
        .iter()
        .filter_map(|replica| replica.high_watermark)
        .max();
    let epoch = replicas
        .iter()
        .filter_map(|replica| replica.latest_epoch)
        .max();
    let leader = metadata
        .filter(|partition| epoch <= Some(partition.leader_epoch))
        .and_then(|partition| partition.last_leader);
    let is_leader = |replica: &Replica| leader.is_some() && replica.broker == leader;
    // The report on a tiered topic's settings says that its remote records are left out.
    let missing_start =
        |replica, log: &PlannedPartition| missing_start(replica, log).filter(|_| !is_tiered);
    let mut ordered = Vec::from_iter(replicas);
    ordered.sort_by_key(|replica| !is_leader(replica));
    let (mut intact, mut doubts) = (Vec::new(), Vec::new());
    for replica in ordered {
        match read(replica).await {
            Ok(log)
                if is_leader(replica)
                    && Some(log.scanned.end) >= committed
                    && missing_start(replica, &log).is_none() =>
            {
                return Some(log);
            }
            Ok(log) => {
                if is_leader(replica) && Some(log.scanned.end) < committed {
                    doubts.push(format!(
                        "the log of its last leader ends at offset {}, below the high watermark",
                        log.scanned.end
                    ));
                }
                intact.push((missing_start(replica, &log), log));
            }
            Err(error) => doubts.push(error.to_string()),
        }
    }
    let Some((missing, best)) = intact.into_iter().max_by_key(|(missing, log)| {
        (
            log.scanned.epochs.latest(),
            log.scanned.end,
            missing.is_none(),
        )
    }) else {
        findings.reject(format!(
            "{topic}-{index}: {} (use --skip {topic} to skip the topic)",
            doubts.join("; ")
        ));
        return None;
    };
    if let Some(start) = missing {
        findings.incomplete(
            format!(
                "offsets {start} to {} of {topic}-{index}",
                best.log_start - 1
            ),
            format!(
                "Kafka has not deleted them, but their segments are not in {}",
                best.from.display()
            ),
            "pass complete log directories, or use --partial to adopt the later records",
        );
    }
    let end = best.scanned.end;
    match committed {
        Some(committed) if committed > end => doubts.push(format!(
            "Kafka had committed the records below offset {committed}"
        )),
        Some(committed) if committed < end && metadata.is_none() => {
            doubts.push(format!(
                "the last {} records were never committed, so the leader's replica may be missing",
                end - committed
            ));
        }
        Some(_) | None => {}
    }
    if !doubts.is_empty() {
        findings.incomplete(
            format!("any records of {topic}-{index} from offset {end} on"),
            doubts.join("; "),
            format!(
                "pass intact log directories of all brokers, or use --partial to adopt {}",
                best.from.display()
            ),
        );
    }
    Some(best)
}

/// Where the log should start, if its first segments are missing. Compaction may leave the same gap.
fn missing_start(replica: &Replica, log: &PlannedPartition) -> Option<Offset> {
    let start = replica.log_start.max(replica.first_epoch_start)?;
    (start < log.scanned.first && replica.cleaned.is_none()).then_some(start)
}

async fn read(replica: &Replica) -> Result<PlannedPartition, ScanError> {
    let scanned = scan(&replica.path, replica.cleaned.unwrap_or(Offset::ZERO)).await?;
    let log_start = replica
        .log_start
        .unwrap_or(scanned.first)
        .max(scanned.first);
    if log_start > scanned.end {
        let end = scanned.end;
        let why = format!("log start offset {log_start} is beyond log end offset {end}");
        return Err(ScanError::file(&replica.path, why));
    }
    Ok(PlannedPartition {
        from: replica.path.clone(),
        log_start,
        appends: false,
        scanned,
    })
}
