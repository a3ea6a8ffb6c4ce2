//! A polynomial-time linearizability check for histories in which no value is written twice (based
//! on Gibbons & Korach 1997).
//!
//! If every value is written only once, each read can be matched to the write that it saw. The
//! operations then form *chains*. A chain starts with a write and the reads of its value. It
//! continues with the compare-and-set or append that modifies that value, the reads of the new
//! value, and so on. Chains cannot interleave and the order within each is known, so only whole
//! chains need to be ordered:
//!
//! ```text
//!   chain B must come before chain C    if some operation of B ended before one of C began,
//!                                       that is, if first_return(B) < last_call(C)
//! ```
//!
//! If an order exists, [`in_order`] builds it from front to back. The chain of the initial value
//! comes first. An append that no read observed is treated as a separate chain, because it could be
//! placed after any chain without affecting a read.
//!
//! Histories with deletions, failed compare-and-sets or repeated values are handled by `search`.

use rustc_hash::FxHashMap;

use super::tokens::Tokens;
use super::{Found, Place, Problem};
use crate::history::Moment;
use crate::model::{Access, Model};
use crate::value::Value;

/// Checks the history. Returns `None` if the algorithm does not apply to it.
pub(super) fn decide<M: Model>(model: &M, problem: &Problem<'_, M>) -> Option<Found> {
    let mut accesses: Vec<_> =
        problem.calls.iter().map(|call| model.access(call.input, call.output)).collect();
    let values = Values::of(problem, &accesses, &model.initial_value()?).or_else(|| {
        // Tests often clear the variable first, which repeats the initial value. That write is
        // equivalent to starting with its value and reading it.
        let initial = setup_write(problem, &accesses)?;
        accesses[0] = Access::Reads(initial);
        Values::of(problem, &accesses, initial)
    })?;
    let order = values.and_then(|values| values.chains(problem)).and_then(in_order);
    Some(order.map_or(Found::Stuck(None), Found::Order))
}

/// The value of the first operation, if it is a write that returned before any other operation was called.
fn setup_write<'a, M: Model>(
    problem: &Problem<'_, M>,
    accesses: &[Access<'a>],
) -> Option<&'a Value> {
    let (first, others) = problem.calls.split_first()?;
    let Access::Writes(value) = accesses[0] else { return None };
    others.iter().all(|other| first.ret < other.call).then_some(value)
}

/// The variable's values. Index 0 is the initial value.
struct Values {
    values: Vec<Written>,
}

/// A value with its writer, its predecessor and its readers.
#[derive(Clone, Default)]
struct Written {
    writer: Option<Place>,
    /// The value that must immediately precede this one.
    before: Option<u32>,
    readers: Vec<Place>,
}

const INITIAL: u32 = 0;

/// A result that is `None` if the history is contradictory. If this type is wrapped in another
/// `Option`, an outer `None` means that the algorithm does not apply.
type Contradiction<T> = Option<T>;

impl Values {
    fn of<'a, M: Model>(
        problem: &Problem<'_, M>,
        accesses: &[Access<'a>],
        initial: &'a Value,
    ) -> Option<Contradiction<Self>> {
        if accesses.iter().any(|access| matches!(access, Access::Appends(_))) {
            Self::from_appends(problem, accesses, initial)
        } else {
            Self::from_writes(problem, accesses, initial)
        }
    }

    fn from_writes<'a, M: Model>(
        problem: &Problem<'_, M>,
        accesses: &[Access<'a>],
        initial: &'a Value,
    ) -> Option<Contradiction<Self>> {
        let mut values = Self { values: vec![Written::default()] };
        let mut numbers = FxHashMap::from_iter([(initial, INITIAL)]);
        let mut number = |value: &'a Value, values: &mut Self| {
            *numbers.entry(value).or_insert_with(|| values.add())
        };
        for (place, access) in problem.places().zip(accesses) {
            let (value, before) = match access {
                // Skip reads that never returned, because they do not constrain the order.
                Access::Reads(_) | Access::Nothing if problem.call(place).is_open() => continue,
                Access::Reads(value) => {
                    let value = number(value, &mut values);
                    values.values[value as usize].readers.push(place);
                    continue;
                }
                Access::Writes(value) => (number(value, &mut values), None),
                Access::Swaps(from, to) if from != to => {
                    (number(to, &mut values), Some(number(from, &mut values)))
                }
                _ => return None,
            };
            values.write(value, before, place)?;
        }
        Some(Some(values))
    }

    /// Collects the values of a history that contains appends. Value *i + 1* is the result of the
    /// *i*-th write or append.
    fn from_appends<M: Model>(
        problem: &Problem<'_, M>,
        accesses: &[Access<'_>],
        initial: &Value,
    ) -> Option<Contradiction<Self>> {
        let written = accesses.iter().filter_map(|access| match access {
            Access::Writes(value) | Access::Appends(value) => Some(*value),
            _ => None,
        });
        let tokens = Tokens::of(&written.collect::<Vec<_>>())?;
        let mut values = Self { values: vec![Written::default()] };
        let mut appended = vec![false];
        let mut reads = Vec::new();
        for (place, access) in problem.places().zip(accesses) {
            match access {
                Access::Reads(_) | Access::Nothing if problem.call(place).is_open() => {}
                Access::Reads(value) => reads.push((place, *value)),
                Access::Writes(_) | Access::Appends(_) => {
                    let value = values.add();
                    values.write(value, None, place)?;
                    appended.push(matches!(access, Access::Appends(_)));
                }
                _ => return None,
            }
        }
        if !tokens.split_tokens(initial)?.is_empty() {
            return None;
        }
        let all_seen = reads.iter().try_for_each(|(place, value)| {
            let seen =
                tokens.split_tokens(value).filter(|seen| !seen.is_empty() || *value == initial)?;
            values.see(*place, &seen, &appended)
        });
        Some(all_seen.map(|()| values))
    }

    fn add(&mut self) -> u32 {
        self.values.push(Written::default());
        u32::try_from(self.values.len() - 1).expect("there are fewer values than operations")
    }

    /// Records a write. Returns `None` if the value is a duplicate or the initial value.
    fn write(&mut self, value: u32, before: Option<u32>, writer: Place) -> Option<()> {
        let written = &mut self.values[value as usize];
        if value == INITIAL || written.writer.is_some() {
            return None;
        }
        written.writer = Some(writer);
        written.before = before;
        Some(())
    }

    /// Records that a read saw this token sequence. Returns `None` if that is impossible or contradicts another read.
    fn see(&mut self, reader: Place, tokens: &[u32], appended: &[bool]) -> Contradiction<()> {
        let mut before = INITIAL;
        for (i, token) in tokens.iter().enumerate() {
            let value = token + 1;
            let is_append = appended[value as usize];
            let known = &mut self.values[value as usize].before;
            match (is_append, i, *known) {
                (true, _, None) => *known = Some(before),
                (true, _, Some(known)) if known == before => {}
                (false, 0, _) => {}
                _ => return None,
            }
            before = value;
        }
        self.values[before as usize].readers.push(reader);
        Some(())
    }

    /// Builds the chains, starting with the initial value's chain. Returns `None` if a chain is
    /// inconsistent.
    fn chains<M: Model>(&self, problem: &Problem<'_, M>) -> Contradiction<Vec<Chain>> {
        let happened = self.happened(problem)?;
        let mut after: Vec<Option<u32>> = vec![None; self.values.len()];
        let mut first = Vec::new();
        for value in (0..).take(self.values.len()).filter(|value| happened[*value as usize]) {
            match self.values[value as usize].before {
                None => first.push(value),
                Some(before) if after[before as usize].is_none() => {
                    after[before as usize] = Some(value);
                }
                // A value cannot have two successors.
                Some(_) => return None,
            }
        }
        let mut count = 0;
        let chains: Contradiction<Vec<_>> = first
            .into_iter()
            .map(|first| {
                let mut chain = Chain::new();
                let mut next = Some(first);
                while let Some(value) = next {
                    chain.add(problem, &self.values[value as usize])?;
                    count += 1;
                    next = after[value as usize];
                }
                Some(chain)
            })
            .collect();
        // If any value is not part of a chain by now, the history contains a cycle.
        let all = happened.iter().filter(|happened| **happened).count();
        if count == all { chains } else { None }
    }

    /// Finds the values that the variable must have held at some point. These are the initial
    /// value, the values of acknowledged writes, and any value that another operation read or
    /// modified. Returns `None` if such a value was never written.
    fn happened<M: Model>(&self, problem: &Problem<'_, M>) -> Contradiction<Vec<bool>> {
        let mut happened = vec![false; self.values.len()];
        for (i, written) in self.values.iter().enumerate() {
            let is_certain = i == INITIAL as usize
                || !written.readers.is_empty()
                || written.writer.is_some_and(|writer| !problem.call(writer).is_open());
            let mut next = is_certain.then_some(i);
            while let Some(value) = next.filter(|value| !happened[*value]) {
                happened[value] = true;
                if value != INITIAL as usize {
                    self.values[value].writer?;
                }
                next = self.values[value].before.map(|before| before as usize);
            }
        }
        Some(happened)
    }
}

/// Operations that are contiguous in every valid order.
struct Chain {
    order: Vec<Place>,
    first_return: Moment,
    last_call: Moment,
}

impl Chain {
    fn new() -> Self {
        Self { order: Vec::new(), first_return: Moment::NEVER, last_call: Moment::BEGIN }
    }

    /// Extends the chain with the write of the next value and the reads of that value. Returns
    /// `None` if this violates real-time order.
    fn add<M: Model>(&mut self, problem: &Problem<'_, M>, written: &Written) -> Contradiction<()> {
        if let Some(writer) = written.writer {
            self.add_one(problem, writer, self.last_call)?;
        }
        // Reads of the same value can always be placed in call order.
        let all_before = self.last_call;
        for reader in &written.readers {
            self.add_one(problem, *reader, all_before)?;
        }
        Some(())
    }

    fn add_one<M: Model>(
        &mut self,
        problem: &Problem<'_, M>,
        place: Place,
        last_call_before: Moment,
    ) -> Contradiction<()> {
        let call = problem.call(place);
        if call.ret < last_call_before {
            return None;
        }
        self.order.push(place);
        self.first_return = self.first_return.min(call.ret);
        self.last_call = self.last_call.max(call.call);
        Some(())
    }
}

/// Orders all operations, starting with the first chain. Returns `None` if no order of the chains respects real time.
///
/// A chain can come first unless an operation in another chain returns before this chain's last
/// call. It is enough to try two chains: the one whose last call is earliest, and the one whose
/// first return is earliest.
fn in_order(chains: Vec<Chain>) -> Contradiction<Vec<Place>> {
    let by = |key: fn(&Chain) -> Moment| {
        let mut places: Vec<usize> = (1..chains.len()).collect();
        places.sort_by_key(|i| key(&chains[*i]));
        Left { places, next: 0 }
    };
    let mut by_call = by(|c| c.last_call);
    let mut by_return = by(|c| c.first_return);
    let mut placed = vec![false; chains.len()];
    let mut order = vec![0];
    while order.len() <= chains.len() {
        let last = *order.last()?;
        placed[last] = true;
        let first_returns = by_return.first_two(&placed);
        let comes_first = |chain: usize| {
            let others = first_returns.iter().flatten().find(|other| **other != chain);
            others.is_none_or(|other| chains[chain].last_call <= chains[*other].first_return)
        };
        if order.len() == 1 && !comes_first(last) {
            return None;
        }
        let candidates = [by_call.first_two(&placed)[0], first_returns[0]];
        match candidates.into_iter().flatten().find(|chain| comes_first(*chain)) {
            Some(chain) => order.push(chain),
            None if order.len() == chains.len() => break,
            None => return None,
        }
    }
    Some(order.into_iter().flat_map(|chain| chains[chain].order.iter().copied()).collect())
}

/// A sorted list of chains. Lookups skip the chains that have already been added to the order.
struct Left {
    places: Vec<usize>,
    next: usize,
}

impl Left {
    fn first_two(&mut self, placed: &[bool]) -> [Option<usize>; 2] {
        while self.places.get(self.next).is_some_and(|chain| placed[*chain]) {
            self.next += 1;
        }
        let mut left = self.places[self.next..].iter().copied().filter(|chain| !placed[*chain]);
        [left.next(), left.next()]
    }
}
