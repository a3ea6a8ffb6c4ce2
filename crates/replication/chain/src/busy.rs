//! Distinguishes a busy replica from a dead one. A slow command or a large message can keep a replica from
//! answering for seconds. Each report that it is busy restarts all timeouts that wait for it.

use quorate_contracts::{ChainService, LogIndex, NodeId, Time};

use crate::Replica;

impl<S: ChainService> Replica<S> {
    /// Restarts the timeouts that a busy member would cause. The member may be this replica itself, because
    /// its inputs were queued while it was busy.
    pub(crate) fn member_is_busy(&mut self, now: Time, member: NodeId) {
        let is_own = member == self.config.node;
        if is_own {
            self.log.restart_timers(now);
        } else if self.leased_view.view.members.iter().all(|it| it.node != member) {
            return;
        }
        let links = self.successor.iter_mut().filter(|link| is_own || link.to == member);
        links.for_each(|link| link.heard(now));
        self.reads.restart_timers(now);
        self.service.postpone_timeouts(now);
    }

    /// Applies backpressure. The replica stops reporting progress while a long read keeps too many entries
    /// waiting in memory, or while a snapshot needs time to catch up. The chain then commits nothing, and the
    /// head refuses writes once it reaches `in_flight_bytes_max`.
    pub(crate) fn limit_backlog(&mut self) {
        let is_full =
            self.in_flight_bytes > self.config.in_flight_bytes_max && self.service.is_reading();
        let is_held = self.pacing.holds_until.is_some() && !self.executes_first();
        self.reported_max = match is_full || is_held {
            true => self.reported_max.min(self.log.durable()),
            false => LogIndex(u64::MAX),
        };
    }
}
