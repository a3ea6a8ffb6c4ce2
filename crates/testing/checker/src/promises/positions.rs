//! Checks that the positions reported by a system, such as zxids or revisions, are consistent with
//! the values that clients observed. The check spans all keys and servers.
//!
//! Responses that carry a [`Position`] must satisfy three rules. First, the positions that a client
//! sees never decrease. Second, no two changes to a key have the same position. Third, a read
//! returns the value that the key had at the reported position. These rules catch inconsistencies
//! across keys and servers that per-key checks miss.
//!
//! Responses without a position are ignored.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use super::Broken;
use crate::check::{HistoryOf, split};
use crate::history::{ClientId, OpId, Operation, Position};
use crate::messages::describe_operation;
use crate::model::{Access, Model};
use crate::value::Value;

/// Finds contradictions between the reported order and client observations. It reports at most one
/// for each key and one for each client.
pub(super) fn broken<M: Model>(model: &M, history: &HistoryOf<M>) -> Vec<Broken> {
    let describer = Describer { model, history };
    let positioned = |id: &OpId| describer.position(*id).is_some();
    if !history.ids().any(|id| positioned(&id)) {
        return Vec::new();
    }
    let mut clients: BTreeMap<ClientId, Vec<OpId>> = BTreeMap::new();
    for id in history.ids().filter(positioned) {
        clients.entry(describer.operation(id).client).or_default().push(id);
    }
    let back = clients.values().filter_map(|ids| describer.find_regression(ids));
    let keys = split(model, history);
    let shows = keys.iter().filter_map(|(key, ids)| {
        describer.find_inconsistent_read(ids).map(|broken| Broken { key: key.clone(), ..broken })
    });
    back.chain(shows).collect()
}

pub(super) struct Describer<'h, M: Model> {
    pub(super) model: &'h M,
    pub(super) history: &'h HistoryOf<M>,
}

impl<'h, M: Model> Describer<'h, M> {
    /// Finds a response that has a lower position than an earlier response to the same client.
    fn find_regression(&self, ids: &[OpId]) -> Option<Broken> {
        let mut underway: BinaryHeap<Reverse<(_, OpId)>> = BinaryHeap::new();
        let mut newest: Option<(Position, OpId)> = None;
        for id in ids {
            let operation = self.operation(*id);
            while underway.peek().is_some_and(|Reverse((ret, _))| *ret < operation.call) {
                let Some(Reverse((_, ended))) = underway.pop() else { break };
                newest = newest.max(self.position(ended).map(|at| (at, ended)));
            }
            let at = self.position(*id)?;
            if let Some((before, known)) = newest.filter(|(before, _)| at < *before) {
                let why = format!(
                    "{} stood at {before}, and after it {} at {at}.",
                    self.describe_operation(known),
                    self.describe_operation(*id)
                );
                return Some(Broken {
                    kind: "back in the order",
                    key: None,
                    operations: vec![known, *id],
                    why,
                });
            }
            underway.push(Reverse((operation.ret, *id)));
        }
        None
    }

    /// Looks for a read that did not return the key's value at the reported position. Also looks
    /// for two changes that have the same position.
    fn find_inconsistent_read(&self, ids: &[OpId]) -> Option<Broken> {
        let initial = self.model.initial_value()?;
        let mut changes: BTreeMap<Position, (OpId, &Value)> = BTreeMap::new();
        // Track unanswered writes separately, because their positions are unknown.
        let mut unplaced = BTreeSet::new();
        for id in ids {
            let (Access::Writes(value) | Access::Swaps(_, value)) = self.access(*id) else {
                continue;
            };
            match self.position(*id) {
                None => drop(unplaced.insert(value)),
                Some(at) => {
                    if let Some((other, _)) = changes.insert(at, (*id, value)) {
                        return Some(self.one_place(other, *id, at));
                    }
                }
            }
        }
        ids.iter().find_map(|id| {
            let Access::Reads(seen) = self.access(*id) else { return None };
            let at = self.position(*id)?;
            let last = changes.range(..=at).next_back().map(|(at, change)| (*at, *change));
            let there = last.map_or(&initial, |(_, (_, value))| value);
            (there != seen && !unplaced.contains(seen)).then(|| self.another_state(*id, at, last))
        })
    }

    fn one_place(&self, one: OpId, other: OpId, at: Position) -> Broken {
        let why = format!(
            "{} and {} both stand at {at}.",
            self.describe_operation(one),
            self.describe_operation(other)
        );
        Broken { kind: "two changes at one place", key: None, operations: vec![one, other], why }
    }

    fn another_state(
        &self,
        read: OpId,
        at: Position,
        last: Option<(Position, (OpId, &Value))>,
    ) -> Broken {
        let write = last.map(|(_, (write, _))| write);
        let what = last.map_or("nothing had been written".to_owned(), |(at, (write, _))| {
            format!("{} of {at} is the last change", self.describe_operation(write))
        });
        let why = format!("{} stands at {at}, where {what}.", self.describe_operation(read));
        let operations = write.into_iter().chain([read]).collect();
        Broken { kind: "another state than it says", key: None, operations, why }
    }

    /// The position of an operation's response, or `None` if it was not answered.
    fn position(&self, id: OpId) -> Option<Position> {
        let operation = self.operation(id);
        if operation.outcome.output().is_some() { operation.position } else { None }
    }

    pub(super) fn operation(&self, id: OpId) -> &'h Operation<M::Input, M::Output> {
        self.history.operation(id)
    }

    pub(super) fn access(&self, id: OpId) -> Access<'h> {
        let operation = self.operation(id);
        self.model.access(&operation.input, operation.outcome.output())
    }

    pub(super) fn describe_operation(&self, id: OpId) -> String {
        let server = self
            .operation(id)
            .server
            .as_ref()
            .map_or(String::new(), |server| format!(" at {server}"));
        format!("{}{server}", describe_operation(self.model, self.history, id))
    }
}
