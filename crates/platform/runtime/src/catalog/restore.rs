//! Reads a service's state from a backup.

use std::io::{self, Read};

use quorate_contracts::{NodeId, StateMachine, WireFormat};
use quorate_raft::Membership;
use quorate_storage::SnapshotContent;

/// Reads and verifies a whole snapshot file.
pub fn read_snapshot<S: StateMachine>(file: &mut dyn Read) -> io::Result<S> {
    read_state(&mut SnapshotContent::open(file)?.2)
}

/// Reads a snapshot's content up to its end, which proves that it is complete.
pub fn read_state<S: StateMachine>(content: &mut dyn Read) -> io::Result<S> {
    let state = S::restore(content).map_err(io::Error::other)?;
    io::copy(content, &mut io::sink())?;
    Ok(state)
}

/// The voters in a snapshot's membership, if it has one.
pub fn voters_of(membership: &[u8]) -> io::Result<Vec<NodeId>> {
    if membership.is_empty() {
        return Ok(Vec::new());
    }
    let members = Membership::from_slice(membership).map_err(io::Error::other)?;
    Ok(members.everyone().into_iter().filter(|node| members.is_voter(*node)).collect())
}
