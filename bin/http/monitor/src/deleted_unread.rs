//! Counts the records that were deleted before a group had committed them.

use super::groups::TopicLag;
use millrace_coord::txn::TXN_TOPIC;
use millrace_meta::Image;
use millrace_types::TopicId;
use std::collections::HashMap;
use std::hash::BuildHasher;

const KEPT_SECONDS: u32 = 3_600;
const ENTRIES_MAX: usize = 4_096;

/// A running consumer skips a gap and commits within seconds, which would hide the loss from the next scrape.
#[derive(Default)]
pub(super) struct RecentLosses {
    /// The largest count and its expiry, by topic and by the hash of the group ID, which may be long.
    entries: HashMap<(TopicId, u64), (i64, u32)>,
}

impl RecentLosses {
    pub fn expire(&mut self, second: u32) {
        self.entries.retain(|_, (_, expiry)| second < *expiry);
    }

    pub fn count(
        &mut self,
        image: &Image,
        group: &str,
        has_members: bool,
        lag: &TopicLag,
        second: u32,
    ) -> i64 {
        // Compaction keeps the latest record of each key, so a consumer misses nothing.
        let Some(topic) = image
            .topic(&lag.topic)
            .filter(|topic| topic.config.cleanup_policy.delete)
        else {
            return 0;
        };
        // A consumer that is caught up often stands before a transaction marker.
        let tolerance = i64::from(image.topic(TXN_TOPIC).is_some());
        let gaps = lag
            .partitions
            .iter()
            .filter_map(|at| Some(at.log?.0 - at.committed));
        let current = gaps
            .filter(|gap| *gap > tolerance)
            .fold(0, i64::saturating_add);
        let key = (topic.id, self.entries.hasher().hash_one(group));
        let count = self
            .entries
            .get(&key)
            .map_or(current, |(earlier, _)| current.max(*earlier));
        if current > 0 && has_members && self.entries.len() < ENTRIES_MAX {
            self.entries.insert(key, (count, second + KEPT_SECONDS));
        }
        count
    }
}
