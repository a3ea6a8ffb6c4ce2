//! A complete search that works for any model (Wing & Gong 1993, with memoization from Lowe 2017).
//!
//! A *configuration* is a set of linearized operations and the resulting state. The search extends
//! it with each eligible operation. An operation is eligible if it was called before any of the
//! remaining operations returned. The search succeeds once all completed operations are linearized.
//! The following rules prune the search without changing the answer:
//!
//! - **Eligible observers go first.** An observer is an operation that never changes the state, so
//!   moving it to the front cannot invalidate an order. Reads therefore never cause branching.
//! - **Equal operations are ordered by return time.** If two eligible operations have the same
//!   input and output, the one that returns first goes first. Unanswered operations are ordered by
//!   call time.
//! - **Unanswered operations are used only where they help.** Such an operation is needed only if
//!   it makes the next operation valid or changes its effect. The search explores all
//!   configurations that need *n* unanswered operations before those that need *n + 1*.
//! - **Dominated configurations are dropped.** One configuration dominates another if it has the
//!   same state and answered operations but uses fewer unanswered ones. If *k* operations timed
//!   out, this refinement of Lowe's memoization reduces 2^k configurations to a few.
//!
//! A set of linearized operations is stored compactly as a *frontier* and a list of *holes*. The
//! set consists of all operations before the frontier, except for the holes. There are never more
//! holes than clients.
//!
//! When two hashes match, the values are also compared in full, so a collision cannot affect the
//! result.

mod candidates;
mod configurations;

use std::cmp::Reverse;

use rustc_hash::FxHashMap;

use super::states::{ClassId, StateId, States};
use super::{Found, Place, Problem};
use crate::history::Moment;
use crate::limits::Limits;
use crate::model::Model;

/// A completed operation. Completed operations are indexed in call order.
#[derive(Clone, Copy, Debug)]
struct Done {
    call: Moment,
    ret: Moment,
    class: ClassId,
    place: Place,
}

/// The unanswered operations of one class, in call order.
#[derive(Debug)]
struct Open {
    class: ClassId,
    instances: Vec<(Moment, Place)>,
}

/// A configuration. Its lists are stored in [`Search::lists`].
#[derive(Clone, Copy, Debug)]
struct Configuration {
    frontier: u32,
    state: StateId,
    /// The offset at which this configuration's lists are stored. The holes come first, followed by
    /// the classes of the unanswered operations that it used.
    lists: u32,
    holes: u32,
    used: u32,
    /// The last step of the path that led here.
    path: u32,
    /// The previous configuration with the same hash.
    earlier: u32,
}

/// A configuration under construction.
#[derive(Clone, Debug)]
struct Draft {
    frontier: u32,
    state: StateId,
    holes: Vec<u32>,
    /// The classes of the unanswered operations used so far, as a sorted multiset.
    used: Vec<u32>,
    path: u32,
}

/// An operation on a path, with a link to the previous step.
#[derive(Clone, Copy, Debug)]
struct Step {
    before: u32,
    place: Place,
}

const NONE: u32 = u32::MAX;

/// A resumable search.
pub(crate) struct Search<'h, M: Model> {
    done: Vec<Done>,
    open: Vec<Open>,
    states: States<'h, M>,
    configurations: Vec<Configuration>,
    lists: Vec<u32>,
    seen: FxHashMap<u64, u32>,
    path: Vec<Step>,
    /// The configurations in the current layer that have not been expanded yet. The most promising
    /// one is at the end.
    now: Vec<u32>,
    /// The configurations of the next layer, which use one more unanswered operation.
    later: Vec<u32>,
    farthest: LongestPath,
    goal: Option<u32>,
    steps: u64,
}

/// The path that reaches farthest into the history. It linearizes every operation that returned
/// before `deadline`.
#[derive(Clone, Copy, Debug)]
struct LongestPath {
    deadline: Moment,
    passed: usize,
    path: u32,
    at: Place,
}

impl<'h, M: Model> Search<'h, M> {
    pub(crate) fn new(model: &'h M, problem: &Problem<'h, M>) -> Self {
        let mut states = States::new(model);
        let mut done = Vec::new();
        let mut open: Vec<Open> = Vec::new();
        let mut open_of_class: FxHashMap<ClassId, usize> = FxHashMap::default();
        for place in problem.places() {
            let call = problem.call(place);
            let class = states.class(call.input, call.output);
            if call.is_open() {
                let index = *open_of_class.entry(class).or_insert(open.len());
                if index == open.len() {
                    open.push(Open { class, instances: Vec::new() });
                }
                open[index].instances.push((call.call, place));
            } else {
                done.push(Done { call: call.call, ret: call.ret, class, place });
            }
        }
        open.iter_mut().for_each(|open| open.instances.sort_unstable());
        let farthest = LongestPath { deadline: Moment::BEGIN, passed: 0, path: NONE, at: Place(0) };
        let mut search = Self {
            done,
            open,
            states,
            configurations: Vec::new(),
            lists: Vec::new(),
            seen: FxHashMap::default(),
            path: Vec::new(),
            now: Vec::new(),
            later: Vec::new(),
            farthest,
            goal: None,
            steps: 0,
        };
        search.begin();
        search
    }

    fn begin(&mut self) {
        let draft = Draft {
            frontier: 0,
            state: States::<M>::INITIAL,
            holes: Vec::new(),
            used: Vec::new(),
            path: NONE,
        };
        if let Some(first) = self.enter(draft) {
            self.now.push(first);
        }
    }

    /// Runs for up to `budget` steps. Returns `None` if there is no result yet.
    pub(crate) fn run(&mut self, budget: u64, limits: &Limits<'_>) -> Option<Found> {
        let end = self.steps.saturating_add(budget);
        for round in 1_u64.. {
            if let Some(path) = self.goal {
                return Some(Found::Order(self.order(path)));
            }
            if self.steps >= end {
                return None;
            }
            if round.is_multiple_of(256) {
                if (limits.expired)() {
                    return None;
                }
                if self.bytes() > limits.bytes_max {
                    return Some(Found::OutOfMemory);
                }
            }
            if self.now.is_empty() {
                std::mem::swap(&mut self.now, &mut self.later);
            }
            let Some(next) = self.now.pop() else {
                return Some(Found::Stuck(Some(self.stuck())));
            };
            self.expand(next);
        }
        unreachable!("the loop has no other end")
    }

    /// The number of transitions examined so far.
    pub(crate) fn steps(&self) -> u64 {
        self.steps
    }

    /// The approximate memory use in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.configurations.len() * (size_of::<Configuration>() + 24)
            + self.path.len() * size_of::<Step>()
            + self.lists.len() * 4
            + self.states.bytes()
    }

    /// Adds all successors of a configuration.
    fn expand(&mut self, id: u32) {
        let draft = self.draft(id);
        let mut candidates = self.candidates(&draft);
        for (open, state, used) in self.helpful(&draft, &candidates) {
            let mark = self.path.len();
            let next = self.with_open(&draft, open, state, used);
            match self.enter(next) {
                Some(next) => self.later.push(next),
                None => self.path.truncate(mark),
            }
        }
        // Push the operations in reverse order of return, so that the earliest one is tried first.
        candidates.done.sort_unstable_by_key(|(i, _)| Reverse(self.done[*i as usize].ret));
        for (i, state) in candidates.done {
            let mark = self.path.len();
            let next = self.with_done(&draft, i, state);
            match self.enter(next) {
                Some(next) => self.now.push(next),
                None => self.path.truncate(mark),
            }
        }
    }
}

fn number(index: usize) -> u32 {
    u32::try_from(index).expect("the memory limit is met before 2^32 of anything")
}
