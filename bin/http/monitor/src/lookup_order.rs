//! Orders the lookups for the lag in seconds, of which a request may complete only the first.
//!
//! Half of them follow the partitions that were furthest behind at the previous request, so that an alert on those keeps firing. The
//! other half sample the rest, and reach every series before they reach any series twice.

use std::cmp::Reverse;
use std::hash::{DefaultHasher, Hash, Hasher};

/// A position whose next record is unknown.
pub(super) struct Candidate<T> {
    /// Identifies the group and the topic.
    pub series: u64,
    /// In records.
    pub lag: i64,
    /// The previous lag in seconds, if that was the largest of the series.
    pub worst_seconds: Option<f64>,
    pub lookup: T,
}

/// Each `round` samples the partitions in another order.
pub(super) fn order<T: Copy + Hash>(mut candidates: Vec<Candidate<T>>, round: i64) -> Vec<T> {
    let shuffled = |candidate: &Candidate<T>| {
        let mut hasher = DefaultHasher::new();
        (round, candidate.series, candidate.lookup).hash(&mut hasher);
        hasher.finish()
    };
    candidates.sort_unstable_by_key(|candidate| candidate.series);
    let (mut followed, mut sampled) = (Vec::new(), Vec::new());
    for series in candidates.chunk_by_mut(|a, b| a.series == b.series) {
        series.sort_by_cached_key(shuffled);
        // The lag in records is the best guess. A series that gets only one lookup must not always use it.
        if shuffled(&series[0]) % 2 == 0 {
            let largest = (0..series.len()).max_by_key(|at| series[*at].lag);
            series.swap(0, largest.expect("a chunk is not empty"));
        }
        let mut rank = 0;
        for candidate in &*series {
            if let Some(seconds) = candidate.worst_seconds {
                followed.push((Reverse(seconds as u64), candidate.lookup));
            } else {
                sampled.push(((rank, shuffled(candidate)), candidate.lookup));
                rank += 1;
            }
        }
    }
    followed.sort_by_key(|(seconds, _)| *seconds);
    sampled.sort_unstable_by_key(|(turn, _)| *turn);
    let mut sampled = sampled.into_iter().map(|(_, lookup)| lookup);
    let mut lookups = Vec::with_capacity(candidates.len());
    for (_, lookup) in followed {
        lookups.push(lookup);
        lookups.extend(sampled.next());
    }
    lookups.extend(sampled);
    lookups
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::{BTreeMap, BTreeSet};

    type Lookup = (u64, i64);

    /// Simulates requests that each complete `budget` lookups. Returns the largest known lag in seconds of each series, by request.
    fn requests(
        (series, partitions): (u64, i64),
        budget: usize,
        seconds: impl Fn(Lookup) -> f64,
    ) -> Vec<BTreeMap<u64, f64>> {
        let mut worst = BTreeMap::<u64, (i64, f64)>::new();
        let request = |round| {
            let all = (0..series).flat_map(|series| (0..partitions).map(move |at| (series, at)));
            let candidate = |(series, partition)| Candidate {
                series,
                lag: 1_000 * series as i64 + partition,
                worst_seconds: worst
                    .get(&series)
                    .filter(|(known, _)| *known == partition)
                    .map(|(_, seconds)| *seconds),
                lookup: (series, partition),
            };
            let lookups = order(all.map(candidate).collect(), round);
            assert_eq!(lookups.len(), series as usize * partitions as usize);
            assert_eq!(BTreeSet::from_iter(&lookups).len(), lookups.len());
            worst.clear();
            for lookup in lookups.into_iter().take(budget) {
                let known = worst.entry(lookup.0).or_insert((0, -1.0));
                if seconds(lookup) > known.1 {
                    *known = (lookup.1, seconds(lookup));
                }
            }
            worst.iter().map(|(series, at)| (*series, at.1)).collect()
        };
        (0..100).map(request).collect()
    }

    #[test]
    fn every_series_has_a_lag_although_most_partitions_are_skipped() {
        for known in requests((40, 30), 80, |_| 3_600.0) {
            assert_eq!(known.len(), 40);
        }
    }

    #[test]
    fn partition_with_few_old_records_is_found_and_then_followed() {
        let seconds = |lookup| if lookup == (0, 0) { 3_600.0 } else { 1.0 };
        let known = requests((10, 30), 100, seconds);
        let fires: Vec<bool> = known.iter().map(|known| known[&0] > 600.0).collect();
        assert!(fires.is_sorted() && fires[30], "{fires:?}");
    }

    #[test]
    fn worst_series_is_found_and_followed_if_series_outnumber_lookups() {
        let seconds = |lookup| if lookup == (0, 0) { 3_600.0 } else { 100.0 };
        let known = requests((60, 2), 30, seconds);
        let fires: Vec<bool> = known
            .iter()
            .map(|known| known.get(&0) > Some(&600.0))
            .collect();
        assert!(fires.is_sorted() && fires[90], "{fires:?}");
    }
}
