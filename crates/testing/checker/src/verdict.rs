//! The results of a check.

use std::fmt;

use crate::engine::Engine;
use crate::history::OpId;

/// Whether a history is linearizable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    /// A valid order exists (LIN-1).
    Linearizable,
    /// No valid order exists.
    NotLinearizable,
    /// The check reached a limit before it could decide.
    Unknown,
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Linearizable => "linearizable",
            Self::NotLinearizable => "not linearizable",
            Self::Unknown => "unknown",
        })
    }
}

/// The result of a check, with details for each part.
#[derive(Clone, Debug)]
pub struct Verdict {
    /// The overall answer. A history is linearizable only if all of its parts are.
    pub answer: Answer,
    /// The parts, sorted by key. An unpartitioned history has a single part without a key.
    pub parts: Vec<Part>,
    /// The total number of model steps searched.
    pub steps: u64,
}

impl Verdict {
    /// Whether the history was proved linearizable.
    pub fn is_linearizable(&self) -> bool {
        self.answer == Answer::Linearizable
    }

    /// The parts that are not linearizable.
    pub fn breaches(&self) -> impl Iterator<Item = (&Part, &Breach)> {
        self.parts.iter().filter_map(|part| Some((part, part.breach.as_ref()?)))
    }
}

/// The result for one part.
#[derive(Clone, Debug)]
pub struct Part {
    /// The part's key, if the history is partitioned.
    pub key: Option<String>,
    /// The answer for this part.
    pub answer: Answer,
    /// The engine that checked it.
    pub engine: Engine,
    /// The part's operations, in call order.
    pub operations: Vec<OpId>,
    /// A valid order of the part's operations. If the part is not linearizable, the order covers
    /// only its longest linearizable prefix.
    pub order: Vec<OpId>,
    /// The violation, if any.
    pub breach: Option<Breach>,
}

/// A linearizability violation in one part.
#[derive(Clone, Debug)]
pub struct Breach {
    /// The first operation whose return makes the history non-linearizable.
    pub stuck: OpId,
    /// A minimal set of operations that contradict each other, regardless of whether and when any
    /// others took effect. It is `None` if no such set was found within the limits.
    pub core: Option<Vec<OpId>>,
    /// A human-readable explanation.
    pub why: String,
    /// The candidates for the next operation after [`Part::order`], each with the reason why it was
    /// rejected.
    pub refused: Vec<(OpId, String)>,
}
