//! Empty groups without clients, which `quorate bench groups` uses to measure the cost of an idle group (RAFT-23).

use std::convert::Infallible;

use quorate_contracts::{NoState, RaftService, Service, ServiceInput, ServiceOutput, Time};
use quorate_node::ClientAdapter;
use quorate_raft::Replica;

use crate::groups::Inspect;
use crate::status::NodeStatus;

/// The id of the first idle group. It is well above the ids that services use.
pub const FIRST_GROUP: u64 = 1_000;

/// A service without clients.
pub struct Idle;

impl Service for Idle {
    type Machine = NoState;
    type Message = Infallible;
    type Request = ();
    type Reply = ();

    fn deadline(&self) -> Option<(Time, &'static str)> {
        None
    }

    fn step(
        &mut self,
        _: Time,
        _: ServiceInput<'_, Self>,
        _: &NoState,
        _: &mut Vec<ServiceOutput<Self>>,
    ) {
    }
}

impl RaftService for Idle {}

/// A client adapter that never receives requests.
pub struct Closed;

impl ClientAdapter<Idle> for Closed {
    fn requests(&mut self, _: &mut Vec<()>) {}

    fn reply(&mut self, (): ()) {}
}

impl Inspect<Idle> for Closed {
    fn report(&self, replica: &Replica<Idle>, status: &mut NodeStatus) {
        status.idle_groups += 1;
        status.idle_groups_with_leader += usize::from(replica.raft().leader().is_some());
    }
}
