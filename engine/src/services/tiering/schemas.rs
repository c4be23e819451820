//! Copies the records of `_schemas` to and from the catalog.

use super::Tiering;
use super::saved_metadata::ensure_internal_topic;
use crate::services::forwarding::{ConditionalAppend, ForwardError, ReadRecords, RecordPage};
use crate::services::remote::Blob;
use millrace_meta::internal_topics::SCHEMAS_TOPIC;
use millrace_records::key_values::{self, KeyValue};
use millrace_rt as rt;
use millrace_tier::TierError;
use millrace_tier::store::OBJECT_BYTES_MAX;
use millrace_types::{LeaderEpoch, Offset, PartitionId};
use std::time::Duration;

pub(super) const SECTION: &str = "schemas";
const PAGE_BYTES: usize = 1 << 20;
/// The section has the records in base64.
const BYTES_MAX: usize = OBJECT_BYTES_MAX / 3 * 2;

/// A key and a value.
pub(super) type SchemaRecord = (Blob, Option<Blob>);
/// Changes with the records: the partition, its last unclean election and its end. `None` without the topic.
pub(super) type Version = Option<(PartitionId, LeaderEpoch, Offset)>;

fn partition(tiering: &Tiering) -> Option<PartitionId> {
    Some(PartitionId::new(
        tiering.shard.borrow_image().topic(SCHEMAS_TOPIC)?.id,
        0,
    ))
}

fn failed(error: ForwardError) -> TierError {
    TierError::Cluster(format!("{SCHEMAS_TOPIC}: {error}"))
}

async fn page(
    tiering: &Tiering,
    partition: PartitionId,
    offset: Offset,
) -> Result<RecordPage, TierError> {
    let request = ReadRecords {
        partition,
        offset,
        records_max: usize::MAX,
        bytes_max: PAGE_BYTES,
        wait: Duration::ZERO,
    };
    tiering
        .shard
        .forwarding()
        .read(request)
        .await
        .map_err(failed)
}

pub(super) async fn version(tiering: &Tiering) -> Result<Version, TierError> {
    let Some(id) = partition(tiering) else {
        return Ok(None);
    };
    let end = page(tiering, id, Offset::MAX).await?;
    Ok(Some((id, end.unclean_epoch, end.last_stable)))
}

pub(super) async fn read(tiering: &Tiering) -> Result<Vec<SchemaRecord>, TierError> {
    let (mut records, mut bytes, mut offset) = (Vec::new(), 0, Offset::ZERO);
    let Some(id) = partition(tiering) else {
        return Ok(records);
    };
    loop {
        let page = page(tiering, id, offset).await?;
        for (key, value) in page
            .records
            .into_iter()
            .filter_map(|record| Some((record.key?, record.value)))
        {
            bytes += size_of::<SchemaRecord>()
                + key.0.len()
                + value.as_ref().map_or(0, |value| value.0.len());
            records.push((key, value));
        }
        if bytes > BYTES_MAX {
            return Err(TierError::Cluster(format!(
                "{SCHEMAS_TOPIC} exceeds the catalog's limit of {BYTES_MAX} bytes"
            )));
        }
        if page.next >= page.last_stable {
            return Ok(records);
        }
        offset = page.next;
    }
}

/// Appends the records in their order. A repetition leaves each key with the same value.
pub(super) async fn restore(tiering: &Tiering, records: &[SchemaRecord]) -> Result<(), TierError> {
    let owned = |(key, value): &SchemaRecord| KeyValue {
        key: key.0.clone(),
        value: value.as_ref().map(|value| value.0.clone()),
    };
    let records: Vec<KeyValue> = records.iter().map(owned).collect();
    for part in key_values::parts(&records) {
        ensure_internal_topic(tiering, SCHEMAS_TOPIC).await?;
        let (partition, unclean_epoch, log_end) = version(tiering)
            .await?
            .ok_or_else(|| failed(ForwardError::Conflict))?;
        let batch = Blob(key_values::build(part, rt::wall_ms()));
        let append = ConditionalAppend {
            partition,
            sender: tiering.shard.node_id(),
            log_end,
            unclean_epoch,
            batch,
        };
        tiering
            .shard
            .forwarding()
            .append(append)
            .await
            .map_err(failed)?;
    }
    Ok(())
}
