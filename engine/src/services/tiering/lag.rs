//! Tracks how long the records of a partition have waited for their upload.

use millrace_types::Offset;
use std::collections::VecDeque;

const MARKS_MAX: usize = 16;

/// Times are milliseconds of the monotonic clock, and negative for records from before its start.
#[derive(Default)]
pub(super) struct UploadLag {
    /// The records from each offset on were not committed before that time. Both rise.
    marks: VecDeque<(Offset, i64)>,
    high_watermark: Offset,
    /// The records below this were committed before the leadership began, so only their timestamps tell their age.
    inherited_end: Option<Offset>,
}

impl UploadLag {
    /// Takes the records up to `high_watermark` as committed now. A backlog spreads the marks, so that they cover all of it.
    pub fn observe(&mut self, uploaded_end: Offset, high_watermark: Offset, now_ms: i64) {
        let is_covered = self
            .marks
            .front()
            .map_or(self.high_watermark, |(offset, _)| *offset)
            <= uploaded_end;
        if !is_covered {
            // A rebuild has dropped extents, whose records are pending again.
            *self = UploadLag::default();
        }
        self.inherited_end.get_or_insert(high_watermark);
        if high_watermark > self.high_watermark {
            if self.marks.len() == MARKS_MAX {
                let span = |at: &usize| self.marks[at + 1].1 - self.marks[at - 1].1;
                let densest = (1..MARKS_MAX - 1)
                    .min_by_key(span)
                    .expect("there are inner marks");
                self.marks.remove(densest);
            }
            self.marks.push_back((self.high_watermark, now_ms));
            self.high_watermark = high_watermark;
        }
        if uploaded_end >= self.high_watermark {
            self.marks = VecDeque::new();
        }
        while self
            .marks
            .get(1)
            .is_some_and(|(offset, _)| *offset <= uploaded_end)
        {
            self.marks.pop_front();
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.marks.capacity() * size_of::<(Offset, i64)>()
    }

    pub fn is_inherited(&self, offset: Offset) -> bool {
        self.inherited_end.is_some_and(|end| offset < end)
    }

    /// Dates the oldest pending record, which is inherited.
    pub fn set_oldest(&mut self, at_ms: i64) {
        if let Some((_, oldest_ms)) = self.marks.front_mut() {
            *oldest_ms = at_ms;
        }
    }

    /// When the newest pending record was committed.
    pub fn newest_ms(&self) -> Option<i64> {
        self.marks.back().map(|(_, at_ms)| *at_ms)
    }

    /// When the oldest pending record was committed, or a little earlier.
    pub fn oldest_ms(&self) -> Option<i64> {
        self.marks.front().map(|(_, at_ms)| *at_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn constant_backlog_has_a_constant_lag() {
        let mut lag = UploadLag::default();
        for now_ms in 1..10_000 {
            lag.observe(Offset((now_ms - 800).max(0)), Offset(now_ms), now_ms);
            let age_ms = now_ms - lag.oldest_ms().unwrap();
            assert!(
                (now_ms.min(800) - 1..1000).contains(&age_ms),
                "{age_ms} at {now_ms}"
            );
        }
        lag.observe(Offset(9_999), Offset(9_999), 10_000);
        assert_eq!(lag.oldest_ms(), None);
    }
}
