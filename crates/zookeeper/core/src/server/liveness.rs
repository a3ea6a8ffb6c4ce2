//! Session liveness and expiry (ZK-11).
//!
//! Every server reports its active sessions to the leader, which expires sessions that have been
//! inactive for longer than their timeout. A new leader grants every session a full timeout. A
//! server that loses contact with the leader disconnects its clients while they still have time to
//! reconnect elsewhere. So does a follower that cannot apply what is committed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{NodeId, ServiceOutput, Time};

use super::connection::Connection;
use super::{Server, ServerMessage, Step};
use crate::command::{Body, SessionId};
use crate::tree::Tree;

/// The maximum amount by which the session clock advances in one step. If the process was paused,
/// this limit gives the server time to handle queued pings before sessions expire.
const STEP_MAX: Duration = Duration::from_secs(1);

/// How long a lagging follower may go without applying an entry, as during a disk hang. This is
/// the `syncLimit` of ZooKeeper's sample configuration.
const STALL_MAX: Duration = Duration::from_secs(10);

/// The time to propose and replicate one command.
const PROPOSE_NS: u64 = 10_000;

/// A server's session tracking state.
#[derive(Debug, Default)]
pub(super) struct Liveness {
    /// The sessions that have been active on this server since the last report to the leader.
    touched: BTreeSet<SessionId>,
    /// The time at which this server last received an acknowledgement from a leader.
    acknowledged: Time,
    /// When this server last applied an entry or was known to be up to date, on the session clock.
    progressed: Time,
    /// The clock used for session timeouts. Long process pauses are not counted.
    steady: Time,
    last: Time,
    /// The expiry time of each session. Only the leader tracks these times.
    expires: BTreeMap<SessionId, Expiry>,
    /// The queue of expiry checks. When a session is active, only `expires` is updated. Its check
    /// is rescheduled later, when the old deadline is reached.
    due: BTreeSet<(Time, SessionId)>,
}

/// A session's expiry time on the session clock.
#[derive(Clone, Copy, Debug)]
struct Expiry {
    at: Time,
    /// The time of the session's next check in the `due` queue. If this is earlier than `at`, the
    /// check will simply be rescheduled.
    due: Time,
}

impl Liveness {
    /// The current time on the session clock.
    pub(super) fn steady(&self) -> Time {
        self.steady
    }

    pub(super) fn advance(&mut self, now: Time) {
        self.steady += now.since(self.last).min(STEP_MAX);
        self.last = now;
    }

    /// Records that a session was active on this server.
    pub(super) fn touch(&mut self, session: SessionId) {
        self.touched.insert(session);
    }

    pub(super) fn note_progress(&mut self) {
        self.progressed = self.steady;
    }

    /// Whether the leader has been unreachable for half the session timeout of this client.
    pub(super) fn has_lost_leader(&self, connection: &Connection, now: Time) -> bool {
        let silence_max = Duration::from_millis(u64::from(connection.timeout_ms) / 2);
        connection.session().is_some() && now.since(self.acknowledged) > silence_max
    }

    /// Whether a connection is idle, and session expiry has not closed it. Such a connection either
    /// has not completed the handshake or belongs to a session that has moved or ended.
    pub(super) fn is_silent(&self, connection: &Connection) -> bool {
        let is_exempt = connection.is_paused_by_server() && connection.is_established();
        !is_exempt && self.steady > connection.silent_at()
    }

    /// Clears the expiry times, which only the leader tracks.
    fn forget_expiries(&mut self) {
        self.expires.clear();
        self.due.clear();
    }

    /// The expiry time of each session on the session clock. The result is empty unless this server
    /// is the leader.
    pub(super) fn expiries(&self) -> impl Iterator<Item = (SessionId, Time)> {
        self.expires.iter().map(|(session, expiry)| (*session, expiry.at))
    }

    fn remove(&mut self, session: SessionId) {
        self.touched.remove(&session);
        if let Some(expiry) = self.expires.remove(&session) {
            self.due.remove(&(expiry.due, session));
        }
    }

    /// Restarts a session's timeout. If the new timeout is shorter than the old one, the expiry
    /// time can move earlier.
    fn grant(&mut self, session: SessionId, timeout_ms: u32) {
        let at = self.steady + Duration::from_millis(timeout_ms.into());
        match self.expires.get_mut(&session) {
            Some(expiry) if expiry.due <= at => expiry.at = at,
            known => {
                if let Some(expiry) = known {
                    self.due.remove(&(expiry.due, session));
                }
                self.expires.insert(session, Expiry { at, due: at });
                self.due.insert((at, session));
            }
        }
    }

    fn schedule_check(&mut self, session: SessionId, due: Time) {
        if let Some(expiry) = self.expires.get_mut(&session) {
            expiry.due = due;
            self.due.insert((due, session));
        }
    }

    /// Returns the sessions that have timed out. Each of them is scheduled for another check, in case its
    /// expiry proposal is lost. The search stops once the total `work` of the returned sessions reaches
    /// `work_max`.
    fn take_expired(
        &mut self,
        mut work_max: u64,
        work: impl Fn(SessionId) -> u64,
    ) -> Vec<SessionId> {
        let mut silent = Vec::new();
        while let Some((at, session)) = self.due.first().copied() {
            if at > self.steady || work_max == 0 {
                break;
            }
            self.due.remove(&(at, session));
            match self.expires.get(&session).map(|expiry| expiry.at) {
                Some(at) if at > self.steady => self.schedule_check(session, at),
                Some(_) => {
                    self.schedule_check(session, self.steady + STEP_MAX);
                    work_max = work_max.saturating_sub(work(session));
                    silent.push(session);
                }
                None => {}
            }
        }
        silent
    }
}

impl Server {
    pub(super) fn set_leader(&mut self, leader: Option<NodeId>, step: &mut Step) {
        self.leader = leader;
        self.leads_since = self.leads().then(|| self.leads_since.unwrap_or(step.now));
        self.quorum.set_leader_known(step.now, leader.is_some());
        self.watch_over_sessions(step.tree);
        self.reap_at = step.now + self.config.reap_interval;
        if leader.is_none() {
            return;
        }
        self.close_read_only(step);
        self.report_touched(step);
        self.propose_all_again(step);
    }

    /// Restarts the timeout of every session if this server is the leader. Other servers do not
    /// track expiry.
    pub(super) fn watch_over_sessions(&mut self, tree: &Tree) {
        self.liveness.forget_expiries();
        if self.leads() {
            tree.sessions().for_each(|(id, session)| self.liveness.grant(id, session.timeout_ms));
        }
    }

    /// Restarts the leader's timer for a session that was created, attached or active on any server.
    pub(super) fn track_session(&mut self, session: SessionId, tree: &Tree) {
        if let (true, Some(known)) = (self.leads(), tree.session(session)) {
            self.liveness.grant(session, known.timeout_ms);
        }
    }

    pub(super) fn untrack_session(&mut self, session: SessionId) {
        self.liveness.remove(session);
    }

    /// Reports active sessions to the leader. The report is sent even if it is empty, because this
    /// server disconnects its clients if it stops receiving acknowledgements.
    pub(super) fn report_touched(&mut self, step: &mut Step) {
        if let Some(to) = self.leader {
            let sessions = std::mem::take(&mut self.liveness.touched).into_iter().collect();
            step.out.push(ServiceOutput::Send { to, message: ServerMessage::Touched { sessions } });
        }
    }

    /// Disconnects the clients of a follower that has stalled. It would otherwise keep answering their
    /// pings, and they would wait forever. An idle follower applies nothing either, so a read barrier is
    /// used to tell the two apart: it completes only if the follower is up to date.
    pub(super) fn check_progress(&mut self, step: &mut Step) {
        let stall = self.liveness.steady.since(self.liveness.progressed);
        if self.leads() || self.leader.is_none() || self.sessions.is_empty() {
            self.liveness.note_progress();
        } else if stall > STALL_MAX {
            self.close_where(|connection| connection.session().is_some(), step);
        } else if stall > STALL_MAX / 2 {
            step.out.push(ServiceOutput::ReadBarrier { id: self.new_request() });
        }
    }

    pub(super) fn handle_message(&mut self, from: NodeId, message: ServerMessage, step: &mut Step) {
        match message {
            ServerMessage::Touched { sessions } if self.leads() => {
                sessions.into_iter().for_each(|id| self.track_session(id, step.tree));
                let message = ServerMessage::Acknowledged;
                step.out.push(ServiceOutput::Send { to: from, message });
            }
            ServerMessage::Touched { .. } => {}
            ServerMessage::Acknowledged => self.liveness.acknowledged = step.now,
        }
    }

    /// Proposes the expiry of sessions that have timed out. If expiring all of them would exceed the work
    /// budget, the rest wait for a later tick.
    pub(super) fn expire_silent(&mut self, step: &mut Step) {
        let work = |session| PROPOSE_NS + step.tree.end_of_session_ns(session, 0);
        for id in self.liveness.take_expired(self.spare_ns() / 2, work) {
            if let Some(session) = step.tree.session(id) {
                let attachment = session.attachment;
                let proposal = self.new_proposal(|_| Body::Expire { session: id, attachment });
                step.out.push(ServiceOutput::Propose(proposal));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_contracts::{
        LogIndex, RequestId, Service, ServiceInput, StateMachine, Term, WireWriter,
    };

    use super::*;
    use crate::command::{Command, Event};
    use crate::server::ServerConfig;

    /// Creates a session on another server and notifies the service.
    fn created(server: &mut Server, tree: &mut Tree, index: u64) -> SessionId {
        let body = Body::CreateSession {
            server: NodeId(2),
            nonce: RequestId(index),
            password: [0; 16],
            timeout_ms: 4_000,
        };
        let mut command = WireWriter::default();
        Command { unix_ms: 0, body }.encode(&mut command);
        let outcome = tree.apply(LogIndex(index), &command.finish(), &mut Vec::new());
        let at = quorate_contracts::EntryId::new(LogIndex(index), Term(1));
        let applied = ServiceInput::Applied { at, id: None, outcome, events: &[] };
        server.step(Time::ZERO, applied, tree, &mut Vec::new());
        tree.sessions().last().map(|(id, _)| id).expect("it was created")
    }

    /// ZK-11: only the leader tracks expiry times, and only for live sessions.
    #[test]
    fn only_the_leader_remembers_when_sessions_expire() {
        let mut tree = Tree::new();
        let mut server = Server::new(ServerConfig::new(NodeId(1), RequestId(0)));
        let known = |server: &Server| (server.liveness.expires.len(), server.liveness.due.len());
        let mut out = Vec::new();
        for (term, (leader, expected)) in (1..).zip([(2, (0, 0)), (1, (2, 2)), (2, (0, 0))]) {
            let leader = Some(NodeId(leader));
            let input = ServiceInput::Leader { leader, term: Term(term) };
            server.step(Time::ZERO, input, &tree, &mut out);
            let session = created(&mut server, &mut tree, term);
            assert_eq!(known(&server), expected, "term {term}");
            let ended = Event::SessionEnded { session, expired: true };
            server.dispatch_events(
                &[ended],
                &mut Step { now: Time::ZERO, tree: &tree, out: &mut out },
            );
            let left = expected.0.min(1);
            assert_eq!(known(&server), (left, left), "term {term}");
        }
    }

    /// The expiry check of an active session is rescheduled, and a shorter timeout takes effect
    /// immediately.
    #[test]
    fn a_silent_session_expires_after_its_latest_timeout() {
        let mut liveness = Liveness::default();
        let session = SessionId(1);
        let pass = |liveness: &mut Liveness, ms| liveness.steady += Duration::from_millis(ms);
        liveness.grant(session, 40_000);
        pass(&mut liveness, 10_000);
        liveness.grant(session, 4_000);
        pass(&mut liveness, 3_000);
        liveness.grant(session, 4_000);
        pass(&mut liveness, 3_000);
        assert_eq!(liveness.take_expired(1, |_| 0), []);
        pass(&mut liveness, 1_000);
        assert_eq!(liveness.take_expired(1, |_| 0), [session]);
        assert_eq!(liveness.take_expired(1, |_| 0), [], "it is proposed again only after a while");
        pass(&mut liveness, 1_000);
        assert_eq!(liveness.take_expired(1, |_| 0), [session]);
        liveness.remove(session);
        assert_eq!((liveness.expires.len(), liveness.due.len()), (0, 0));
    }
}
