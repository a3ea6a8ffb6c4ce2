//! Verifies an order by running it through the model. The code is deliberately simple, because its
//! purpose is to catch bugs in the engines.

use super::{Place, Problem};
use crate::history::Moment;
use crate::model::{Model, Step};

/// Whether the order is valid: it contains every completed operation, has no duplicates, respects real time, and
/// produces outputs that the model allows.
pub(crate) fn proves<M: Model>(model: &M, problem: &Problem<'_, M>, order: &[Place]) -> bool {
    let mut seen = vec![false; problem.calls.len()];
    let all_new = order.iter().all(|place| !std::mem::replace(&mut seen[place.index()], true));
    let complete = problem.calls.iter().zip(&seen).all(|(call, seen)| *seen || call.is_open());
    all_new
        && complete
        && respects_time(problem, order)
        && states_along(model, problem, order).is_some_and(|states| states.count_is(order.len()))
}

/// Whether the order respects real time: if A returned before B was called, A must come before B.
fn respects_time<M: Model>(problem: &Problem<'_, M>, order: &[Place]) -> bool {
    let mut latest_call = Moment::BEGIN;
    order.iter().all(|place| {
        let call = problem.call(*place);
        latest_call = latest_call.max(call.call);
        call.ret > latest_call
    })
}

/// Returns the state after each operation in `order`, or `None` if the model rejects the order.
pub(crate) fn states_along<M: Model>(
    model: &M,
    problem: &Problem<'_, M>,
    order: &[Place],
) -> Option<States<M::State>> {
    let mut states = States { last: model.initial(), count: 0 };
    for place in order {
        states.advance(model, problem, *place)?;
    }
    Some(states)
}

/// Returns the state after each operation when they run in the order in which `problem` lists them.
pub(crate) fn states_after_each<M: Model>(model: &M, problem: &Problem<'_, M>) -> Vec<M::State> {
    let mut states = States { last: model.initial(), count: 0 };
    let each = problem.places().map_while(|place| {
        states.advance(model, problem, place)?;
        Some(states.last.clone())
    });
    each.collect()
}

/// The progress of a replay.
pub(crate) struct States<S> {
    pub(crate) last: S,
    count: usize,
}

impl<S> States<S> {
    fn count_is(&self, count: usize) -> bool {
        self.count == count
    }

    fn advance<M: Model<State = S>>(
        &mut self,
        model: &M,
        problem: &Problem<'_, M>,
        place: Place,
    ) -> Option<()> {
        let call = problem.call(place);
        match model.step(&self.last, call.input, call.output) {
            Step::Impossible => return None,
            Step::Stays => {}
            Step::Moves(next) => self.last = next,
        }
        self.count += 1;
        Some(())
    }
}
