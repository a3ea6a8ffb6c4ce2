//! Takes a replica out of the chain after it has been placed on another node.

use quorate_contracts::{Input, Time};

use super::{ChainDriver, ChainEnvironment, LEAVE_AGAIN, STOP_TIMEOUT, Stopping};
use crate::leased_replica::LeasedRequest;
use crate::{Assignment, ChainRequest, Reason};

impl<E: ChainEnvironment> ChainDriver<E> {
    /// Tells the replica what the placement table says. Call this before the first update. A round
    /// must follow.
    pub fn assign(&mut self, now: Time, assignment: Option<Assignment>) {
        self.set_time(now);
        self.step(Input::Requested(LeasedRequest::Replica(ChainRequest::Assign(assignment))));
        // The replica has turned its clients away, so a new one must take its place.
        if self.is_moving() && self.replica().is_placed() && self.stopping.is_none() {
            self.stop(now);
        }
    }

    /// Whether the replica has begun to leave for good. It must then take no more client requests.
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
