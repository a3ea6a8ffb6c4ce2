//! Checks one part of a history, using [`chains`] if written values are unique and [`search`] otherwise.
//!
//! | module | what it is |
//! | --- | --- |
//! | `problem` | the operations of one part, as both engines see them; its prefixes and relaxations |
//! | `chains` | a polynomial-time algorithm for unique values |
//! | `search` | a complete search for any model: Wing & Gong's, with Lowe's memoization and further pruning |
//! | `states` | states and transitions, each computed once |
//! | `replay` | verifies each order found by running it through the model |
//! | `tokens` | splits the result of a read into the values that were appended |

mod chains;
mod problem;
mod replay;
mod search;
mod states;
mod tokens;

pub(crate) use problem::{Place, Problem};
pub(crate) use replay::{proves, states_after_each, states_along};

use crate::limits::Limits;
use crate::model::Model;
use search::Search;

/// The algorithm that checked a part of the history.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Engine {
    /// The order was derived from the unique written values.
    Chains,
    /// The part was decided by a complete search.
    Search,
}

/// An engine's result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Found {
    /// A valid linearization of the operations.
    Order(Vec<Place>),
    /// No valid order exists. Includes the point of failure, if the engine knows it.
    Stuck(Option<Stuck>),
    /// The check would exceed the memory limit.
    OutOfMemory,
}

/// The point at which every order fails.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Stuck {
    /// An order for the longest linearizable prefix of the history.
    pub(crate) order: Vec<Place>,
    /// The operation whose return makes the history non-linearizable.
    pub(crate) at: Place,
}

/// A resumable check of one part. Each check runs for a limited number of steps at a time, so that
/// one part cannot starve the others.
pub(crate) enum Decider<'h, M: Model> {
    Chained(Option<Found>),
    Searching(Box<Search<'h, M>>),
}

impl<'h, M: Model> Decider<'h, M> {
    pub(crate) fn new(model: &'h M, problem: &Problem<'h, M>) -> Self {
        match chains::decide(model, problem) {
            Some(found) => Self::Chained(Some(found)),
            None => Self::Searching(Box::new(Search::new(model, problem))),
        }
    }

    pub(crate) fn engine(&self) -> Engine {
        match self {
            Self::Chained(_) => Engine::Chains,
            Self::Searching(_) => Engine::Search,
        }
    }

    /// Runs for up to `steps` steps. Returns `None` if there is no result yet.
    pub(crate) fn run(&mut self, steps: u64, limits: &Limits<'_>) -> Option<Found> {
        match self {
            Self::Chained(found) => found.take(),
            Self::Searching(search) => search.run(steps, limits),
        }
    }

    /// The number of transitions examined so far.
    pub(crate) fn steps(&self) -> u64 {
        match self {
            Self::Chained(_) => 0,
            Self::Searching(search) => search.steps(),
        }
    }

    /// The approximate memory use in bytes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Chained(_) => 0,
            Self::Searching(search) => search.bytes(),
        }
    }
}
