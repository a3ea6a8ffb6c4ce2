//! Finds a minimal failing sub-history (QuickXplain, Junker 2004).
//!
//! Operations cannot simply be deleted, because deleting a write would make every read of its value
//! invalid. Instead, the operations outside the sub-history are *relaxed*. A relaxed operation may
//! return any result, and may take effect at any time (even before its call) or not at all. If the
//! history still fails, the kept operations must contradict each other. Relaxing an operation never
//! rules out a valid order, so bisection can find a minimal set.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use crate::engine::{Decider, Found, Place, Problem};
use crate::limits::Limits;
use crate::model::{Access, Model};
use crate::value::Value;

/// The step budget for a single query.
const STEPS_EACH: u64 = 1 << 17;
/// The total step budget for all queries.
const STEPS_ALL: u64 = 1 << 19;

/// Returns a minimal failing sub-history in call order, or `None` if finding one would take too long.
pub(crate) fn smallest<'h, M: Model>(
    model: &'h M,
    prefix: &Problem<'h, M>,
    stuck: Place,
    limits: &Limits<'_>,
) -> Option<Vec<Place>> {
    let mut question = Question { model, prefix, limits, steps_left: STEPS_ALL };
    // Prefer operations near the failure, because they are the most informative.
    let end = prefix.call(stuck).call;
    let mut candidates: Vec<_> = prefix.places().collect();
    candidates.sort_by_key(|place| {
        let call = prefix.call(*place);
        (*place != stuck, call.is_open(), Reverse(call.ret.min(end)), Reverse(call.call))
    });
    if let Some(core) = question.find_small_core(stuck, &candidates) {
        return Some(core);
    }
    if !question.fails(&candidates) {
        return None;
    }
    let mut core = question.needed(&mut Vec::new(), false, &candidates);
    core.sort_unstable();
    question.fails(&core).then_some(core)
}

/// The maximum number of nearby operations to pair with the operation at which the check failed.
/// Pairs are worth trying because most contradictions involve only two or three operations.
const NEAR_MAX: usize = 300;

struct Question<'q, 'h, M: Model> {
    model: &'h M,
    prefix: &'q Problem<'h, M>,
    limits: &'q Limits<'q>,
    steps_left: u64,
}

impl<'h, M: Model> Question<'_, 'h, M> {
    /// Whether these operations can be proved contradictory within the remaining budget.
    fn fails(&mut self, kept: &[Place]) -> bool {
        let mut keep = vec![false; self.prefix.calls.len()];
        kept.iter().for_each(|place| keep[place.index()] = true);
        let relaxed = self.prefix.relaxed(&keep, self.helpful(&keep).as_deref());
        let mut decider = Decider::new(self.model, &relaxed);
        let found = decider.run(STEPS_EACH.min(self.steps_left), self.limits);
        self.steps_left = self.steps_left.saturating_sub(decider.steps());
        matches!(found, Some(Found::Stuck(_)))
    }

    /// Looks for a contradiction among at most three operations. It first tries `stuck` alone, and
    /// then pairs it with each nearby operation. Finally, it extends each pair with a write of the
    /// value that `stuck` observed.
    fn find_small_core(&mut self, stuck: Place, candidates: &[Place]) -> Option<Vec<Place>> {
        let seen = match self.access(stuck, true) {
            Access::Reads(value) | Access::Swaps(value, _) => value,
            _ => return None,
        };
        let writes_it = |access| matches!(access, Access::Writes(value) | Access::Swaps(_, value) if value == seen);
        let writer = candidates.iter().copied().find(|place| writes_it(self.access(*place, true)));
        let others = candidates.iter().skip(1).take(NEAR_MAX).copied();
        let pairs = others.clone().map(|other| vec![stuck, other]);
        let triples =
            others.filter_map(|other| Some(vec![stuck, other, writer.filter(|w| *w != other)?]));
        let mut core = std::iter::once(vec![stuck])
            .chain(pairs)
            .chain(triples)
            .find(|some| self.fails(some))?;
        core.sort_unstable();
        Some(core)
    }

    /// Returns how an operation accesses its variable. The result of a relaxed operation is
    /// ignored.
    fn access(&self, place: Place, kept: bool) -> Access<'h> {
        let call = self.prefix.call(place);
        self.model.access(call.input, if kept { call.output } else { None })
    }

    /// Finds the relaxed operations that may be needed to linearize the kept ones. A relaxed
    /// operation is needed only if it writes a value that the next operation in the order observes.
    /// Returns `None` if this cannot be determined from the variable accesses.
    fn helpful(&self, keep: &[bool]) -> Option<Vec<bool>> {
        let mut wanted: BTreeSet<&Value> = BTreeSet::new();
        let mut relaxed = Vec::new();
        for place in self.prefix.places() {
            let kept = keep[place.index()];
            match self.access(place, kept) {
                Access::Reads(value) | Access::Swaps(value, _) if kept => {
                    wanted.insert(value);
                }
                Access::Writes(value) if !kept => relaxed.push((place, value, None)),
                Access::Swaps(from, to) => relaxed.push((place, to, Some(from))),
                Access::Writes(_) | Access::Nothing => {}
                Access::Reads(_) | Access::Appends(_) | Access::Other => return None,
            }
        }
        let mut helps = keep.to_vec();
        loop {
            let before = wanted.len();
            for (place, to, from) in &relaxed {
                if wanted.contains(to) {
                    helps[place.index()] = true;
                    wanted.extend(from);
                }
            }
            if wanted.len() == before {
                return Some(helps);
            }
        }
    }

    /// Returns the candidates that must be added to `given` to get a contradiction. `has_grown` is true if `given` has grown
    /// since it was last found consistent.
    fn needed(
        &mut self,
        given: &mut Vec<Place>,
        has_grown: bool,
        candidates: &[Place],
    ) -> Vec<Place> {
        if has_grown && self.fails(given) {
            return Vec::new();
        }
        if candidates.len() <= 1 {
            return candidates.to_vec();
        }
        let (liked, others) = candidates.split_at(candidates.len().div_ceil(2));
        let before = given.len();
        given.extend(liked);
        let mut needed = self.needed(given, !liked.is_empty(), others);
        given.truncate(before);
        given.extend(&needed);
        let more = self.needed(given, !needed.is_empty(), liked);
        given.truncate(before);
        needed.extend(more);
        needed
    }
}
