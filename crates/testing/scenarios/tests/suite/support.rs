//! A cluster of ledgers, in which any violation of Raft's properties fails the test.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_scenarios::ledger::{Clerk, Ledger, LedgerReply, LedgerRequest};
use quorate_sim::{World, WorldOptions};

pub(crate) fn ledgers(seed: u64, options: WorldOptions) -> World<Clerk> {
    World::new(seed, options, |node, seed| (Ledger::default(), Clerk::new(node, seed)))
}

pub(crate) fn run(world: &mut World<Clerk>, millis: u64) {
    world.run_for(Duration::from_millis(millis)).expect("no property is violated");
}

pub(crate) fn write(world: &mut World<Clerk>, node: NodeId, value: u64) {
    world.request(node, LedgerRequest::Write(value)).expect("no property is violated");
}

/// The values acknowledged since the last call.
pub(crate) fn take_acknowledged(world: &mut World<Clerk>) -> Vec<u64> {
    let values = world.take_replies().into_iter().filter_map(|(_, reply)| match reply {
        LedgerReply::Written { value, .. } => Some(value),
        _ => None,
    });
    values.collect()
}
