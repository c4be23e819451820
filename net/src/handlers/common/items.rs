//! Helpers for the items of a request: bounded concurrency that preserves their order, and duplicate detection.

use millrace_rt as rt;
use std::collections::{HashMap, HashSet};
use std::future::Future;
use std::hash::Hash;

/// Items of one request that are served at once.
const CONCURRENT_MAX: usize = 32;

/// Runs one future for each item, some at a time. The results are in the order of the items.
pub(crate) async fn for_each<I, T, F: Future<Output = T>>(
    items: impl IntoIterator<Item = I>,
    mut start: impl FnMut(I) -> F,
) -> Vec<T> {
    let mut items = items.into_iter();
    let mut results = Vec::with_capacity(items.size_hint().0);
    loop {
        let some: Vec<F> = items
            .by_ref()
            .take(CONCURRENT_MAX)
            .map(&mut start)
            .collect();
        if some.is_empty() {
            return results;
        }
        results.append(&mut rt::join_all(some.into_iter()).await);
    }
}

/// Removes duplicates and keeps the order. A response can be thousands of times larger than its request, so repeating a
/// name must not multiply it.
pub(crate) fn deduplicate<I, K: Eq + Hash>(items: Vec<I>, key: impl Fn(&I) -> K) -> Vec<I> {
    let mut seen = HashSet::with_capacity(items.len());
    let first = |one: &I| seen.insert(key(one));
    items.into_iter().filter(first).collect()
}

/// How often each key occurs.
pub(crate) fn occurrences<K: Hash + Eq>(keys: impl IntoIterator<Item = K>) -> HashMap<K, usize> {
    let mut counts = HashMap::new();
    for key in keys {
        *counts.entry(key).or_insert(0) += 1;
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::{block_on, yield_now};
    use millrace_wire::Str;

    #[test]
    fn results_come_in_the_order_of_the_items_however_long_each_takes() {
        let results = block_on(for_each(0..100u32, |i| async move {
            for _ in 0..(i * 7) % 5 {
                yield_now().await;
            }
            i * 2
        }));
        assert_eq!(results, (0..100).map(|i| i * 2).collect::<Vec<_>>());
    }

    #[test]
    fn duplicates_are_removed_and_the_order_stays() {
        let names = ["b", "a", "b", "", "a"].map(Str::from).to_vec();
        assert_eq!(deduplicate(names, Str::clone), ["b", "a", ""]);
    }
}
