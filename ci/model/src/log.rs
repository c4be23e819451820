//! A replica's log on disk.

pub type Offset = u8;
pub type Epoch = u8;

pub const RECORDS_MAX: usize = 3;

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Record {
    /// Stands for the content, and is unique within a run.
    pub id: u8,
    pub epoch: Epoch,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Log {
    /// Those below `start` are deleted, and stay here as the epoch history.
    records: [Record; RECORDS_MAX],
    pub start: Offset,
    /// The epoch history is unknown below this offset.
    pub history_start: Offset,
    pub high_watermark: Offset,
    pub durable_end: Offset,
    pub end: Offset,
    pub corrupt_at: Option<Offset>,
}

impl Log {
    pub fn at(&self, offset: Offset) -> Record {
        assert!(offset < self.end);
        self.records[usize::from(offset)]
    }

    pub fn append(&mut self, record: Record) {
        self.records[usize::from(self.end)] = record;
        self.end += 1;
    }

    pub fn truncate(&mut self, to: Offset) {
        self.records[usize::from(to)..].fill(Record::default());
        for offset in [
            &mut self.start,
            &mut self.history_start,
            &mut self.high_watermark,
            &mut self.durable_end,
            &mut self.end,
        ] {
            *offset = to.min(*offset);
        }
        self.corrupt_at.take_if(|at| *at >= to);
    }

    /// The log of a follower that is reset to this one's start.
    pub fn reset_point(&self) -> Log {
        let mut log = Log {
            history_start: self.start,
            corrupt_at: None,
            ..*self
        };
        log.truncate(self.start);
        log
    }

    /// Whether the record can be read from this disk.
    pub fn has_intact(&self, offset: Offset, record: Record) -> bool {
        (self.start..self.durable_end).contains(&offset)
            && self.corrupt_at != Some(offset)
            && self.at(offset) == record
    }

    pub fn starts_with(&self, prefix: &Log) -> bool {
        prefix.end <= self.end && (0..prefix.end).all(|offset| self.at(offset) == prefix.at(offset))
    }

    /// 0 for an empty log.
    pub fn last_epoch(&self) -> Epoch {
        self.end
            .checked_sub(1)
            .map_or(0, |last| self.at(last).epoch)
    }

    /// Where the logs diverge, judging by epochs alone.
    pub fn common_end(&self, other: &Log) -> Offset {
        let end = self.end.min(other.end);
        (0..end)
            .find(|at| self.at(*at).epoch != other.at(*at).epoch)
            .unwrap_or(end)
    }

    pub fn is_ahead_of(&self, other: &Log) -> bool {
        (self.last_epoch(), self.end) > (other.last_epoch(), other.end)
    }
}
