//! Takes a replica out of the chain after it has been placed on another node.

use quorate_contracts::{Input, Time};

use super::{ChainDriver, ChainEnvironment, LEAVE_AGAIN, STOP_TIMEOUT, Stopping};
use crate::leased_replica::LeasedRequest;
use crate::{Assignment, ChainRequest, Reason};

impl<E: ChainEnvironment> ChainDriver<E> {
    /// Passes the replica's assignment from the placement table. Call this before the first update. A round
    /// must follow.
    pub fn assign(&mut self, now: Time, assignment: Option<Assignment>) {
        self.set_time(now);
        self.step(Input::Requested(LeasedRequest::Replica(ChainRequest::Assign(assignment))));
        // The node was placed again after the replica had begun to refuse clients. Stop it, so that a new
        // process takes its place.
        if self.is_moving() && self.replica().is_placed() && self.stopping.is_none() {
            self.stop(now);
        }
    }

    /// Whether the replica has begun to leave permanently. It must then take no more client requests.
    pub fn is_moving(&self) -> bool {
        self.moving.is_some()
    }

    /// Leaves the chain once that is safe and the pending requests are answered.
    pub(super) fn move_out(&mut self) {
        let now = self.now;
        if !self.replica().may_leave(now) {
            return;
        }
        let first = Stopping { deadline: now + STOP_TIMEOUT, leave_at: now };
        let Stopping { deadline, leave_at } = *self.moving.get_or_insert(first);
        if leave_at <= now && (deadline <= now || !E::is_busy(self.replica().service())) {
            self.moving = Some(Stopping { deadline, leave_at: now + LEAVE_AGAIN });
            let node = self.config.replica.node;
            self.step(Input::Requested(LeasedRequest::Remove(node, Reason::Moved)));
        }
    }
}
