//! A run-length encoded map from offsets to values. Runs do not overlap, and adjacent runs have different values.

use millrace_types::Offset;
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetRuns<T> {
    /// By first offset: last offset and value.
    runs: BTreeMap<Offset, (Offset, T)>,
}

impl<T> Default for OffsetRuns<T> {
    fn default() -> OffsetRuns<T> {
        OffsetRuns {
            runs: BTreeMap::new(),
        }
    }
}

impl<T: Clone + PartialEq> OffsetRuns<T> {
    pub fn count(&self) -> usize {
        self.runs.len()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (Offset, Offset, &T)> + '_ {
        self.runs
            .iter()
            .map(|(first, (last, v))| (*first, *last, v))
    }

    /// The runs within a range of offsets, cut at its ends.
    pub fn within(&self, first: Offset, last: Offset) -> Vec<(Offset, Offset, T)> {
        if first > last {
            return Vec::new();
        }
        let before = self.runs.range(..first).next_back();
        let before = before.filter(|(_, (end, _))| *end >= first);
        let all = before.into_iter().chain(self.runs.range(first..=last));
        all.map(|(f, (l, v))| ((*f).max(first), (*l).min(last), v.clone()))
            .collect()
    }

    /// Sets the value of all offsets in a range.
    pub fn set(&mut self, first: Offset, last: Offset, value: T) {
        assert!(first <= last, "a range has at least one offset");
        self.clear(first, last);
        let (mut first, mut last) = (first, last);
        if let Some((f, (l, v))) = self.runs.range(..first).next_back()
            && *l + 1 == first
            && *v == value
        {
            first = *f;
            self.runs.remove(&first);
        }
        if let Some((l, v)) = self.runs.get(&(last + 1))
            && *v == value
        {
            let key = last + 1;
            last = *l;
            self.runs.remove(&key);
        }
        self.runs.insert(first, (last, value));
    }

    /// Removes a range.
    pub fn clear(&mut self, first: Offset, last: Offset) {
        self.split(first);
        self.split(last + 1);
        self.runs
            .extract_if(first..=last, |_, _| true)
            .for_each(drop);
    }

    /// Removes all offsets before this one.
    pub fn trim(&mut self, before: Offset) {
        self.split(before);
        self.runs = self.runs.split_off(&before);
    }

    /// Splits the run that contains both `at` and the offset before it.
    fn split(&mut self, at: Offset) {
        let crossing = self.runs.range(..at).next_back();
        let Some((first, (last, value))) = crossing.filter(|(_, (last, _))| *last >= at) else {
            return;
        };
        let (first, last, value) = (*first, *last, value.clone());
        self.runs.insert(first, (at - 1, value.clone()));
        self.runs.insert(at, (last, value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::random_of;

    fn text(runs: &OffsetRuns<char>) -> String {
        let one = |(first, last, v): (Offset, Offset, &char)| format!("{first}-{last}{v}");
        runs.iter().map(one).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn ranges_are_split_and_joined() {
        let mut runs = OffsetRuns::default();
        runs.set(Offset::ZERO, Offset(9), 'a');
        runs.set(Offset(3), Offset(5), 'b');
        assert_eq!(text(&runs), "0-2a 3-5b 6-9a");
        runs.set(Offset(4), Offset(4), 'a');
        assert_eq!(text(&runs), "0-2a 3-3b 4-4a 5-5b 6-9a");
        runs.set(Offset(3), Offset(5), 'a');
        assert_eq!(text(&runs), "0-9a");
        runs.set(Offset(10), Offset(12), 'b');
        runs.set(Offset(9), Offset(10), 'b');
        assert_eq!(text(&runs), "0-8a 9-12b");
        let within = runs.within(Offset(7), Offset(9));
        assert_eq!(
            within,
            [(Offset(7), Offset(8), 'a'), (Offset(9), Offset(9), 'b')]
        );
        assert_eq!(runs.within(Offset(13), Offset(20)), []);
        runs.trim(Offset(2));
        assert_eq!(text(&runs), "2-8a 9-12b");
        runs.clear(Offset(8), Offset(10));
        assert_eq!(text(&runs), "2-7a 11-12b");
    }

    /// Compares the runs with an array of single offsets.
    #[test]
    fn runs_behave_like_single_offsets() {
        for seed in 0..200u64 {
            let mut random = random_of(seed);
            let mut next = |below: u64| (random() % below) as i64;
            let mut runs = OffsetRuns::default();
            let mut plain = [None; 40];
            for _ in 0..60 {
                let first = next(40);
                let last = (first + next(8)).min(39);
                let value = b"abc"[next(3) as usize] as char;
                match next(6) {
                    0 => {
                        runs.clear(Offset(first), Offset(last));
                        plain[first as usize..=last as usize].fill(None);
                    }
                    1 if first < 5 => {
                        runs.trim(Offset(first));
                        plain[..first as usize].fill(None);
                    }
                    _ => {
                        runs.set(Offset(first), Offset(last), value);
                        plain[first as usize..=last as usize].fill(Some(value));
                    }
                }
                let mut back = [None; 40];
                for (first, last, v) in runs.iter() {
                    back[first.0 as usize..=last.0 as usize].fill(Some(*v));
                }
                assert_eq!(back, plain, "seed {seed}");
                let all: Vec<_> = runs.iter().collect();
                let differ =
                    |p: &[(Offset, Offset, &char)]| p[0].1 + 1 < p[1].0 || p[0].2 != p[1].2;
                assert!(all.windows(2).all(differ), "seed {seed}");
            }
        }
    }
}
