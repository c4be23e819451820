//! A counter that limits work or size. Steps are counted instead of time, so that every node reaches the same result.

use crate::types::SchemaError;

/// How an error states the limit. Clients see these texts, so each format keeps its own.
#[derive(Clone, Copy)]
pub(crate) enum Wording {
    /// With the subject of the sentence.
    Avro(&'static str),
    Json,
    Protobuf,
}

#[derive(Clone)]
pub(crate) struct Budget {
    spent: usize,
    limit: usize,
    unit: &'static str,
    wording: Wording,
}

impl Budget {
    pub(crate) fn new(wording: Wording, limit: usize, unit: &'static str) -> Self {
        Self {
            spent: 0,
            limit,
            unit,
            wording,
        }
    }

    /// Fails once the total passes the limit.
    pub(crate) fn spend(&mut self, amount: usize) -> Result<(), SchemaError> {
        self.spent = self.spent.saturating_add(amount);
        if self.spent <= self.limit {
            return Ok(());
        }
        let Self { limit, unit, .. } = self;
        Err(SchemaError(match self.wording {
            Wording::Avro(subject) => format!("{subject} exceeds the limit of {limit} {unit}"),
            Wording::Json => format!("exceeded the limit of {limit} {unit}"),
            Wording::Protobuf => format!("the limit of {limit} {unit} is exceeded"),
        }))
    }

    pub(crate) fn refund(&mut self, amount: usize) {
        self.spent -= amount;
    }

    /// A budget with only what was spent after `earlier`.
    pub(crate) fn since(mut self, earlier: &Self) -> Self {
        self.refund(earlier.spent);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_words_its_limits() {
        for (wording, expected) in [
            (
                Wording::Avro("the record"),
                "the record exceeds the limit of 2 bytes",
            ),
            (Wording::Json, "exceeded the limit of 2 bytes"),
            (Wording::Protobuf, "the limit of 2 bytes is exceeded"),
        ] {
            let mut budget = Budget::new(wording, 2, "bytes");
            assert_eq!(budget.spend(2), Ok(()));
            assert_eq!(budget.spend(1), Err(SchemaError(expected.into())));
        }
    }
}
