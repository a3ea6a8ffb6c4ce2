//! Explains a violation. The explanation shows the longest linearizable prefix, the operations that
//! cannot follow that prefix, and the operations that contradict each other.

use crate::check::HistoryOf;
use crate::engine::{Decider, Found, Place, Problem, Stuck, states_along};
use crate::history::Moment;
use crate::limits::Limits;
use crate::model::{Model, Step};
use crate::verdict::Breach;
use crate::{core, messages};

/// Explains why a part is not linearizable. Also returns an order for its longest linearizable
/// prefix.
pub(crate) fn explain<'h, M: Model>(
    model: &'h M,
    history: &HistoryOf<M>,
    problem: &Problem<'h, M>,
    stuck: Option<Stuck>,
    limits: &Limits<'_>,
) -> (Vec<Place>, Breach) {
    let Stuck { order, at } = stuck.unwrap_or_else(|| farthest(model, problem, limits));
    let end = problem.call(at).ret;
    let prefix = problem.before(Moment(end.0 + 1));
    let core = core::smallest(model, &prefix, at, limits);
    let core =
        core.map(|core| core.iter().map(|place| problem.call(*place).id).collect::<Vec<_>>());
    let stuck = problem.call(at).id;
    let breach = Breach {
        stuck,
        why: messages::why(model, history, stuck, core.as_deref()),
        core,
        refused: refused(model, problem, &order, end),
    };
    (order, breach)
}

/// Bisects the history to find the first return that makes it non-linearizable. Bisection works
/// because once a prefix fails, all longer prefixes fail too.
fn farthest<M: Model>(model: &M, problem: &Problem<'_, M>, limits: &Limits<'_>) -> Stuck {
    let mut returns: Vec<_> =
        problem.places().filter(|place| !problem.call(*place).is_open()).collect();
    returns.sort_unstable_by_key(|place| problem.call(*place).ret);
    let order_before = |place: Place| {
        let prefix = problem.before(problem.call(place).ret);
        match Decider::new(model, &prefix).run(STEPS_EACH, limits) {
            Some(Found::Order(order)) => Some(order),
            _ => None,
        }
    };
    let first_bad = returns.partition_point(|place| order_before(*place).is_some());
    // The prefix before the first return is trivially linearizable.
    let at = returns[first_bad.saturating_sub(1)];
    Stuck { order: order_before(at).unwrap_or_default(), at }
}

const STEPS_EACH: u64 = 1 << 20;

/// Lists the operations that could have come next, each with the reason why the model rejects it.
fn refused<M: Model>(
    model: &M,
    problem: &Problem<'_, M>,
    order: &[Place],
    end: Moment,
) -> Vec<(crate::OpId, String)> {
    let prefix = problem.before(end);
    let Some(state) = states_along(model, &prefix, order) else { return Vec::new() };
    let mut placed = vec![false; problem.calls.len()];
    order.iter().for_each(|place| placed[place.index()] = true);
    let left = problem.places().filter(|place| !placed[place.index()]);
    let next =
        left.filter(|place| problem.call(*place).call < end && !problem.call(*place).is_open());
    next.filter_map(|place| {
        let call = problem.call(place);
        let step = model.step(&state, call.input, call.output);
        (step == Step::Impossible)
            .then(|| (call.id, model.refusal(&state, call.input, call.output)))
    })
    .take(REFUSED_MAX)
    .collect()
}

const REFUSED_MAX: usize = 100;
