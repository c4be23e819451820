//! The parameters that select records: partitions, offset ranges and search conditions.

use super::format::{self, Format, Formats};
use crate::caller::Caller;
use crate::position::{self, select_partitions};
use millrace_common::position::Position;
use millrace_http_monitor::filter::{Candidates, Conditions};
use millrace_http_server::error::{ApiError, ApiResult};
use millrace_http_server::input::Params;
use millrace_http_server::position::take_position;
use millrace_meta::Topic;
use millrace_meta::access::Operation;
use millrace_types::PartitionId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

/// Bounds the memory of a merge, and keeps a cursor within the length of a URL.
const PARTITIONS_MAX: usize = 2_000;

pub type Ranges = Vec<(PartitionId, Range<i64>)>;

pub struct Selection {
    pub topic: Arc<Topic>,
    pub partitions: BTreeSet<PartitionId>,
    pub conditions: Conditions,
    pub formats: Formats,
}

impl Selection {
    pub async fn take(
        caller: &mut Caller,
        name: &str,
        params: &mut Params,
    ) -> ApiResult<Selection> {
        let topic = caller.topic(name, Operation::Read).await?;
        let partitions = select_partitions(&topic, params.text("partition").as_deref())?;
        if partitions.len() > PARTITIONS_MAX {
            let last = PARTITIONS_MAX - 1;
            return Err(ApiError::invalid(format!(
                "a request reads at most {PARTITIONS_MAX} partitions; select some, such as 0-{last}"
            )));
        }
        let mut conditions = Conditions {
            key: params.exact("key"),
            header: params.text("header"),
            text: params.text("text"),
            json: params.text("json"),
            aborted: params.flag("aborted")?,
            candidates: None,
        };
        let formats = format::take(params, name)?;
        conditions.key = conditions.key.map(|typed| {
            formats[0]
                .and_then(|format| format.canonical_key(&typed))
                .unwrap_or(typed)
        });
        let reads = [&conditions.key, &conditions.json]
            .map(|own| own.is_some() || conditions.text.is_some());
        let mut searched = formats
            .into_iter()
            .zip(reads)
            .filter(|(format, reads)| *reads && *format != Some(Format::Text));
        conditions.candidates = if searched.clone().any(|(format, _)| format.is_some()) {
            Some(Candidates::All)
        } else {
            (searched.next().is_some() && caller.image.topic(millrace_registry::TOPIC).is_some())
                .then_some(Candidates::WithSchemaId)
        };
        conditions.compile().map_err(ApiError::invalid)?;
        Ok(Selection {
            topic,
            partitions,
            conditions,
            formats,
        })
    }

    /// The readable offsets of each online partition, and the numbers of the others.
    pub async fn logs(&self, caller: &Caller) -> (Ranges, Vec<i32>) {
        let leaders = caller
            .monitor
            .leaders(&caller.image, self.partitions.clone())
            .await;
        let (mut logs, mut offline) = (Vec::new(), Vec::new());
        for id in &self.partitions {
            match leaders.get(id) {
                Some(leader) => logs.push((*id, leader.log_start..leader.high_watermark)),
                None => offline.push(id.index),
            }
        }
        (logs, offline)
    }
}

/// `from` is included, `to` is not.
pub struct Bounds {
    pub from: Option<Position>,
    to: Option<Position>,
}

impl Bounds {
    pub fn take(params: &mut Params) -> ApiResult<Bounds> {
        let (from, to) = (take_position(params, "from")?, take_position(params, "to")?);
        match from.zip(to) {
            Some(
                (Position::Offset(from), Position::Offset(to))
                | (Position::Time(from), Position::Time(to)),
            ) if from > to => Err(ApiError::invalid("from is later than to")),
            _ => Ok(Bounds { from, to }),
        }
    }

    pub async fn narrow(&self, caller: &Caller, logs: Ranges) -> ApiResult<Ranges> {
        position::check_reached(self.from, &logs)?;
        let starts =
            position::resolve(self.from.unwrap_or(Position::Beginning), caller, &logs).await?;
        let ends = position::resolve(self.to.unwrap_or(Position::End), caller, &logs).await?;
        Ok(logs
            .iter()
            .zip(starts)
            .zip(ends)
            .map(|(((id, _), start), end)| (*id, start..end))
            .collect())
    }
}

/// The offsets that a page has left to read, as `PARTITION.START.END` joined by `_`.
pub struct PageCursor(pub BTreeMap<i32, Range<i64>>);

impl PageCursor {
    pub fn parse(text: &str) -> Option<PageCursor> {
        let range = |item: &str| {
            let (partition, offsets) = item.split_once('.')?;
            let (start, end) = offsets.split_once('.')?;
            Some((
                partition.parse().ok()?,
                start.parse().ok()?..end.parse().ok()?,
            ))
        };
        text.split('_')
            .map(range)
            .collect::<Option<_>>()
            .map(PageCursor)
    }

    /// `None` after the last page.
    pub fn text(&self) -> Option<String> {
        let items = Vec::from_iter(
            self.0
                .iter()
                .map(|(partition, range)| format!("{partition}.{}.{}", range.start, range.end)),
        );
        (!items.is_empty()).then(|| items.join("_"))
    }

    pub fn narrow(&self, logs: Ranges) -> Ranges {
        let narrow = |(id, log): (PartitionId, Range<i64>)| {
            self.0
                .get(&id.index)
                .map(|left| (id, left.start.max(log.start)..left.end.min(log.end)))
        };
        logs.into_iter().filter_map(narrow).collect()
    }
}
