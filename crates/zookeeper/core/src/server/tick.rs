//! The server's periodic work: timeouts, retries and the report to the leader.

use quorate_contracts::{ServiceOutput, Time};

use super::{ConnectionId, PROBE_AGAIN, PROPOSE_AGAIN, Server, Step, TICK};

/// The connections that a tick must act on.
#[derive(Default)]
struct Due {
    timed_out: Vec<ConnectionId>,
    /// Connections with output for which no `NotifyWhenSent` request is pending.
    unconfirmed: Vec<ConnectionId>,
    /// Connections whose oldest proposal has timed out.
    overdue: Vec<ConnectionId>,
}

impl Server {
    pub(super) fn tick(&mut self, step: &mut Step) {
        self.tick_at = step.now + TICK;
        self.expire_waiting_clients(step);
        let due = self.scan_connections(step.now);
        self.report_touched(step);
        due.timed_out.into_iter().for_each(|connection| self.close(connection, step));
        self.check_progress(step);
        self.reclaim_reply_memory(&due.unconfirmed, step);
        if self.leads() {
            self.expire_silent(step);
            self.reap(step);
            self.publish(step);
        }
        if self.leader.is_some() {
            due.overdue.into_iter().for_each(|connection| self.retry_proposals(connection, step));
            self.ask_barriers_again(step);
        }
    }

    /// Makes all checks in one pass, because thousands of idle connections do not fit into the
    /// processor's caches, and every request waits for the tick.
    fn scan_connections(&mut self, now: Time) -> Due {
        let mut due = Due::default();
        let unconfirmed_max = self.unconfirmed_bytes_max();
        for (&connection, known) in &self.connections {
            // Treat paused clients as active, because the server is not reading their pings.
            if known.is_paused_by_server()
                && let Some(session) = known.session()
            {
                self.liveness.touch(session);
            }
            if self.liveness.has_lost_leader(known, now) || self.liveness.is_silent(known) {
                due.timed_out.push(connection);
            }
            if known.unread_bytes > unconfirmed_max && known.asked_about.is_none() {
                due.unconfirmed.push(connection);
            }
            let timeout = if known.is_probing() { PROBE_AGAIN } else { PROPOSE_AGAIN };
            if known.is_overdue(now, timeout) {
                due.overdue.push(connection);
            }
        }
        due
    }

    /// After a refusal, a connection retries only its oldest proposal until that one succeeds.
    fn retry_proposals(&mut self, connection: ConnectionId, step: &mut Step) {
        let Some(known) = self.connections.get_mut(&connection) else { return };
        known.wait_longer();
        if known.is_probing() {
            step.out.extend(known.probe(step.now).cloned().map(ServiceOutput::Propose));
        } else {
            step.out.extend(known.propose_again(step.now).cloned().map(ServiceOutput::Propose));
        }
    }
}
