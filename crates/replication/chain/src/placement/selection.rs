//! Chooses a chain's nodes. The choice depends only on its inputs, and leaves a good row as it is.

use std::collections::BTreeSet;

use quorate_contracts::NodeId;
use quorate_roster::Role;

/// How suitable a node is, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Fitness {
    /// It is placed and has not failed, or it could start a replica at once.
    Good,
    /// It serves, but is draining.
    Draining,
    /// It is placed, but has failed, or is draining and does not serve.
    Failed,
    /// It is not placed, and is down or has failed recently.
    Doubtful,
}

/// A node that could be in the row.
#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate<'a> {
    pub(super) node: NodeId,
    pub(super) fitness: Fitness,
    /// The node's rack. A node with an empty rack name counts as a failure domain of its own.
    pub(super) rack: &'a str,
    pub(super) role: Role,
    pub(super) is_placed: bool,
    pub(super) is_serving: bool,
    /// How full the node is with this replica. Only the order matters.
    pub(super) load: u64,
}

/// Returns the best `length` nodes. For each of them that does not serve yet, one placed replica that does
/// serve also stays in the row.
pub(super) fn select(mut candidates: Vec<Candidate<'_>>, length: usize) -> BTreeSet<NodeId> {
    let mut chosen = Vec::new();
    while chosen.len() < length && take_best(&mut candidates, &mut chosen) {}
    candidates.retain(|it| it.is_placed && it.is_serving);
    let serving = |chosen: &[Candidate<'_>]| chosen.iter().filter(|it| it.is_serving).count();
    while serving(&chosen) < length && take_best(&mut candidates, &mut chosen) {}
    chosen.iter().map(|it| it.node).collect()
}

/// Moves the best candidate to the chosen ones. Returns false if none is left.
fn take_best<'a>(candidates: &mut Vec<Candidate<'a>>, chosen: &mut Vec<Candidate<'a>>) -> bool {
    let rank = |it: &Candidate<'_>| {
        let in_rack = chosen.iter().filter(|other| !it.rack.is_empty() && other.rack == it.rack);
        (it.fitness, in_rack.count(), !it.is_placed, !it.is_serving, it.load, it.role, it.node)
    };
    let best = (0..candidates.len()).min_by_key(|at| rank(&candidates[*at]));
    chosen.extend(best.map(|at| candidates.swap_remove(at)));
    best.is_some()
}
