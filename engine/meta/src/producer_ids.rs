//! Keeps new producer IDs apart from those that the metadata does not know: an adopted Kafka cluster's, or those issued after a backup.
//!
//! Such IDs may have left no trace in any log, and a restore of all nodes looks like a restart. From feature level 5 on, a node therefore
//! skips a random number of IDs before its first allocation after each startup.

use super::{ApplyError, FeatureLevel, Image};
use millrace_types::TopicId;
use std::ops::Range;

/// Where the first skip ends: far above Kafka's IDs, which count from 0, and below 2^53, up to which JSON numbers are exact.
const BASE: Range<i64> = 1 << 44..1 << 52;
/// The length of later skips. It takes over 100,000 of them to reach 2^53.
const SKIP: Range<i64> = 1 << 32..1 << 36;

/// Chooses the highest ID to skip.
pub fn skip_target(image: &Image, random: u64) -> i64 {
    let draw = |range: Range<i64>| range.start + (random >> 1) as i64 % (range.end - range.start);
    if image.next_producer_id < BASE.start {
        draw(BASE)
    } else {
        image.next_producer_id.saturating_add(draw(SKIP))
    }
}

/// Applies [`crate::Command::SkipProducerIds`].
pub(super) fn skip(image: &mut Image, highest: i64) -> Result<(), ApplyError> {
    if image.feature_level < FeatureLevel::V5 {
        // The outcome on a release that never skips.
        return Err(ApplyError::UnknownTopic(TopicId::NIL));
    }
    let next = successor(highest)?;
    image.first_skipped_producer_id = Some(sequential_end(image));
    image.next_producer_id = image.next_producer_id.max(next);
    Ok(())
}

/// Reserves the IDs up to `highest`, which another broker's records use.
pub(super) fn raise(image: &mut Image, highest: i64) -> Result<(), ApplyError> {
    let next = successor(highest)?;
    image.first_skipped_producer_id = image.first_skipped_producer_id.map(|first| first.max(next));
    image.next_producer_id = image.next_producer_id.max(next);
    Ok(())
}

fn successor(id: i64) -> Result<i64, ApplyError> {
    id.checked_add(1).ok_or(ApplyError::ProducerIdsExhausted)
}

/// The end of the used IDs that count from 0, and so may also be in use in a Kafka cluster.
pub fn sequential_end(image: &Image) -> i64 {
    image
        .first_skipped_producer_id
        .unwrap_or(image.next_producer_id)
}
