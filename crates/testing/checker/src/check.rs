//! Partitions a history, runs an engine on each part, and combines the results into a verdict.

use std::borrow::Cow;
use std::collections::BTreeMap;

use rustc_hash::FxHashMap;

use crate::engine::{Decider, Found, Place, Problem, proves};
use crate::explain::explain;
use crate::history::{History, OpId};
use crate::limits::Limits;
use crate::model::Model;
use crate::verdict::{Answer, Part, Verdict};

/// A history of a model's operations.
pub type HistoryOf<M> = History<<M as Model>::Input, <M as Model>::Output>;

/// Checks whether a history is linearizable with respect to a model (LIN-2). If the check reaches a
/// resource limit, the answer is "unknown". Otherwise it is exact.
pub fn check<M: Model>(model: &M, history: &HistoryOf<M>, limits: &Limits<'_>) -> Verdict {
    let mut parts: Vec<_> = split(model, history)
        .into_iter()
        .map(|(key, ids)| Work::new(model, history, key, ids))
        .collect();
    decide(model, &mut parts, limits);
    let steps = parts.iter().map(|part| part.decider.steps()).sum();
    let parts: Vec<_> =
        parts.into_iter().map(|part| part.conclude(model, history, limits)).collect();
    let is = |answer| parts.iter().any(|part: &Part| part.answer == answer);
    let answer = if is(Answer::NotLinearizable) {
        Answer::NotLinearizable
    } else if is(Answer::Unknown) {
        Answer::Unknown
    } else {
        Answer::Linearizable
    };
    Verdict { answer, parts, steps }
}

/// Groups operations by key. If any operation has no key, the whole history is treated as a single
/// part.
pub(crate) fn split<M: Model>(
    model: &M,
    history: &HistoryOf<M>,
) -> BTreeMap<Option<String>, Vec<OpId>> {
    let mut numbers: FxHashMap<Cow<'_, str>, usize> = FxHashMap::default();
    let mut parts: Vec<Vec<OpId>> = Vec::new();
    for id in history.ids() {
        let Some(key) = model.key(&history.operation(id).input) else {
            return BTreeMap::from([(None, history.ids().collect())]);
        };
        let number = *numbers.entry(key).or_insert(parts.len());
        if number == parts.len() {
            parts.push(Vec::new());
        }
        parts[number].push(id);
    }
    let keys = numbers.into_iter().map(|(key, number)| (Some(key.into_owned()), number));
    keys.map(|(key, number)| (key, std::mem::take(&mut parts[number]))).collect()
}

/// The progress of checking one part.
struct Work<'h, M: Model> {
    key: Option<String>,
    operations: Vec<OpId>,
    problem: Problem<'h, M>,
    decider: Decider<'h, M>,
    found: Option<Found>,
}

/// Each part's step budget in the first round. It quadruples with every round.
const FIRST_ROUND: u64 = 1 << 14;

/// Checks the parts in round-robin order, increasing the step budget with each round. This prevents
/// an expensive part from hiding an obvious violation in another part. The loop ends when all parts
/// are decided, a limit is reached, or a round has found a violation.
fn decide<M: Model>(model: &M, parts: &mut [Work<'_, M>], limits: &Limits<'_>) {
    let mut budget = limits.steps_max.clamp(1, FIRST_ROUND);
    // Running totals, because a history may have as many parts as operations.
    let mut steps: u64 = parts.iter().map(|part| part.decider.steps()).sum();
    let mut bytes: usize = parts.iter().map(|part| part.decider.bytes()).sum();
    loop {
        for part in parts.iter_mut() {
            if steps > limits.steps_max || (limits.expired)() {
                return;
            }
            steps -= part.decider.steps();
            bytes -= part.decider.bytes();
            let bytes_max = limits.bytes_max.saturating_sub(bytes);
            part.run(model, budget, &Limits { bytes_max, ..*limits });
            steps += part.decider.steps();
            bytes += part.decider.bytes();
        }
        let is_wrong = |part: &Work<'_, M>| matches!(part.found, Some(Found::Stuck(_)));
        if parts.iter().all(|part| part.found.is_some()) || parts.iter().any(is_wrong) {
            return;
        }
        budget *= 4;
    }
}

impl<'h, M: Model> Work<'h, M> {
    fn new(
        model: &'h M,
        history: &'h HistoryOf<M>,
        key: Option<String>,
        operations: Vec<OpId>,
    ) -> Self {
        let problem = Problem::of(history, operations.iter().copied());
        let decider = Decider::new(model, &problem);
        Self { key, operations, problem, decider, found: None }
    }

    fn run(&mut self, model: &M, budget: u64, limits: &Limits<'_>) {
        if self.found.is_some() {
            return;
        }
        self.found = self.decider.run(budget, limits);
        if let Some(Found::Order(order)) = &self.found {
            assert!(proves(model, &self.problem, order), "an engine found an order that is none");
        }
    }

    fn conclude(self, model: &'h M, history: &HistoryOf<M>, limits: &Limits<'_>) -> Part {
        let key = self.key;
        let operations = self.operations;
        let engine = self.decider.engine();
        drop(self.decider);
        let ids =
            |order: &[Place]| order.iter().map(|place| self.problem.call(*place).id).collect();
        let (answer, order, breach) = match self.found {
            Some(Found::Order(order)) => (Answer::Linearizable, ids(&order), None),
            Some(Found::Stuck(stuck)) => {
                let (order, breach) = explain(model, history, &self.problem, stuck, limits);
                (Answer::NotLinearizable, ids(&order), Some(breach))
            }
            Some(Found::OutOfMemory) | None => (Answer::Unknown, Vec::new(), None),
        };
        Part { key, answer, engine, operations, order, breach }
    }
}
