//! What the file system tells the controller before a node stops or leaves.

use std::collections::BTreeSet;

use quorate_contracts::{NodeId, wire_format};

/// A removal of nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Removal {
    /// The nodes that leave.
    pub leaving: BTreeSet<NodeId>,
    /// The running nodes that stay. Any other could be removed at the same time, so its replicas do not count.
    pub staying: BTreeSet<NodeId>,
}

wire_format!(struct Removal { leaving, staying });

/// What a draining node has to give up, as counted by [`Master::holdings`](crate::Master::holdings).
pub const HOLDINGS: &str = "chunks";

const SOME_FILES: &str = "some files (`quorate fs fsck /` lists those without a running replica)";
const UNKNOWN: &str = "some files (the file service does not answer; see `quorate status`)";

/// Names the data that a removal may lose, given an up-to-date master's answer to
/// [`Master::would_lose_data`](crate::Master::would_lose_data). Without an answer, anything may be lost.
pub fn describe_loss(loses: Option<bool>) -> Option<String> {
    match loses {
        Some(false) => None,
        Some(true) => Some(SOME_FILES.into()),
        None => Some(UNKNOWN.into()),
    }
}

/// Names the data that lacks replicas, given the counts of a [`Census`](crate::Census).
pub fn describe_shortfall(missing: u64, under_replicated: u64) -> Option<String> {
    let count = missing + under_replicated;
    (count > 0).then(|| format!("{count} chunks lack replicas"))
}
