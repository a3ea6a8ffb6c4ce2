//! Verifies an order by running it through the model. The code is deliberately simple, because its
//! purpose is to catch bugs in the engines.

use super::problem::Call;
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
        && states_along(model, problem, order).is_some()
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

/// Returns the state after all operations in `order`, or `None` if the model rejects the order.
pub(crate) fn states_along<M: Model>(
    model: &M,
    problem: &Problem<'_, M>,
    order: &[Place],
) -> Option<M::State> {
    let mut state = model.initial();
    for place in order {
        advance(model, &mut state, problem.call(*place))?;
    }
    Some(state)
}

/// Returns the state after each operation when they run in the order in which `problem` lists them.
pub(crate) fn states_after_each<M: Model>(model: &M, problem: &Problem<'_, M>) -> Vec<M::State> {
    let mut state = model.initial();
    let each = problem.places().map_while(|place| {
        advance(model, &mut state, problem.call(place))?;
        Some(state.clone())
    });
    each.collect()
}

/// Applies one operation to a state, or returns `None` if the model rejects it.
fn advance<M: Model>(model: &M, state: &mut M::State, call: &Call<'_, M>) -> Option<()> {
    match model.step(state, call.input, call.output) {
        Step::Impossible => return None,
        Step::Stays => {}
        Step::Moves(next) => *state = next,
    }
    Some(())
}
