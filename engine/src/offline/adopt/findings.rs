//! Collects what prevents an adoption, and what it leaves out.

use std::fmt::Display;

/// Something that is not adopted, and the reason.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Skipped {
    pub what: String,
    pub why: String,
}

#[derive(Debug, Default)]
pub struct Findings {
    pub accepts_partial: bool,
    pub skipped: Vec<Skipped>,
    /// Sentences that each name an obstacle.
    pub problems: Vec<String>,
}

impl Findings {
    pub fn reject(&mut self, problem: String) {
        self.problems.push(problem);
    }

    pub fn skip(&mut self, what: impl Display, why: impl Display) {
        self.skipped.push(Skipped {
            what: what.to_string(),
            why: why.to_string(),
        });
    }

    /// Records that `what` is or may be missing. That prevents the adoption, and with `--partial` is still reported.
    pub fn incomplete(&mut self, what: impl Display, why: impl Display, advice: impl Display) {
        if self.accepts_partial {
            self.skip(what, why);
        } else {
            self.reject(format!("{what}: {why}; {advice}"));
        }
    }
}
