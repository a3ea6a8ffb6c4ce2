//! Checks each group after every step. This module verifies Raft's safety properties and confirms
//! that acknowledged data is really on disk. It also updates the coverage counters.

use quorate_contracts::{EntryId, HardState, LogIndex, NodeId, RaftService, Record, StateMachine};
use quorate_contracts::{Time, When, WriteMark};
use quorate_node::Probe;
use quorate_raft::{Body, ChangeOutcome, Message, Replica, ReplicaMessage, TransferOutcome};

use crate::nodes::coverage::CoverageState;
use crate::nodes::drive::Checked;
use crate::nodes::environment::SimEnvironment;
use crate::nodes::servers::Servers;
use crate::{Coverage, CoveragePoint, NodeRole, NodeState, Safety, TraceEventKind, Violation};

/// The observer's state for one group.
#[derive(Debug, Default)]
pub(crate) struct Watched {
    pub(crate) safety: Safety,
    pub(crate) situations: Coverage,
    /// Each running server's state after its last step.
    seen: Servers<CoverageState>,
    /// The servers with a leadership transfer in progress.
    transferring: Servers<bool>,
}

impl Watched {
    /// Records that a server crashed or was replaced.
    pub(crate) fn gone(&mut self, id: NodeId) {
        self.seen.set(id, CoverageState::default());
        self.transferring.set(id, false);
    }

    /// Records that a leadership transfer was requested.
    pub(crate) fn transfers(&mut self, id: NodeId) {
        self.transferring.set(id, true);
    }

    /// Records that a server answered a read index request.
    pub(crate) fn answers_read(&mut self, from: NodeId) {
        if self.transferring.get(from) == Some(&true) {
            self.situations.reach(CoveragePoint::ReadDuringTransfer);
        }
    }

    pub(crate) fn finished_snapshot(&mut self, at: NodeId) {
        self.situations.reach(CoveragePoint::SnapshotFinished);
        if self.seen.get(at).is_some_and(CoverageState::is_joint) {
            self.situations.reach(CoveragePoint::SnapshotDuringChange);
        }
    }

    /// Checks an outgoing message (RAFT-4, RAFT-15). A server may cast only **one vote per term**,
    /// and its term and vote must be **durable** before the message is sent. Pre-vote requests and
    /// grants are exempt, because they refer to a future term.
    pub(crate) fn sends(
        &mut self,
        from: NodeId,
        to: NodeId,
        message: &Message,
        durable: HardState,
    ) -> Checked {
        let vote = match message.body {
            Body::RequestVote { pre_vote: true, .. }
            | Body::Vote { pre_vote: true, granted: true } => return Ok(()),
            Body::RequestVote { .. } => Some(from),
            Body::Vote { granted: true, .. } => Some(to),
            _ => None,
        };
        let voted = vote.is_none() || durable.voted_for == vote;
        if durable.term > message.term || (durable.term == message.term && voted) {
            return self.safety.leaves(from, to, message);
        }
        let what = format!(
            "{from} speaks of term {} and vote {vote:?}, with term {} and vote {:?} on its disk",
            message.term, durable.term, durable.voted_for
        );
        Err(Violation { property: "Durable before acknowledged", what })
    }

    /// Records a server's state after a step.
    fn observe<S: RaftService>(&mut self, id: NodeId, replica: &Replica<S>) {
        let now = CoverageState::of(replica.raft());
        let before = self.seen.get(id).copied().unwrap_or_default();
        self.seen.set(id, now);
        self.situations.stepped(&before, &now, replica.raft());
        if now.has_become_leader(&before) {
            let others = self.seen.iter().filter(|(other, seen)| *other != id && seen.leads());
            self.situations.elected(id, now.term(), others.map(|(_, seen)| seen.term()));
        }
    }
}

impl SimEnvironment {
    /// Records that a server started a group from its recovered state.
    pub(crate) fn started<S: RaftService>(&mut self, group: usize, replica: &Replica<S>) {
        let watched = &mut self.groups[group].1;
        watched.seen.set(replica.raft().node(), CoverageState::of(replica.raft()));
        let started = watched.safety.started(replica);
        self.checked(started);
        if self.traces(group) {
            self.shown.remove(&replica.raft().node());
            self.note_state(replica);
        }
    }

    /// Checks Raft's properties after a step.
    fn check<S: RaftService>(&mut self, group: usize, replica: &Replica<S>) {
        let raft = replica.raft();
        self.hash.mix(self.now.as_nanos() ^ self.at.0 << 56 ^ (group as u64) << 48);
        self.hash.mix(raft.last().index.0 << 32 ^ raft.commit().0 << 8 ^ raft.term().0);
        let machines = &self.machines;
        let durable = |entry: EntryId| {
            let members = raft.membership();
            let stands = |id| {
                let incarnation = members.incarnation_of(id);
                machines
                    .get(id)
                    .is_some_and(|machine| machine.counts_as_holding(group, incarnation, entry))
            };
            members.is_quorum(stands)
        };
        let stepped = self.groups[group].1.safety.stepped(replica, durable);
        self.checked(stepped);
    }

    /// Adds a server's state to the trace if it has changed.
    fn note_state<S: RaftService>(&mut self, replica: &Replica<S>) {
        let state = state_of(replica);
        if self.shown.insert(state.node, state) != Some(state) {
            self.note(|| TraceEventKind::State(state));
        }
    }
}

fn state_of<S: RaftService>(replica: &Replica<S>) -> NodeState {
    let raft = replica.raft();
    NodeState {
        node: raft.node(),
        role: NodeRole::Raft(raft.role()),
        term: raft.term(),
        voted_for: raft.hard_state().voted_for,
        leader: raft.leader(),
        base: raft.base(),
        last: raft.last(),
        commit: raft.commit(),
        applied: replica.applied().index,
        durable: raft.durable_index(),
        digest: replica.machine().digest(),
    }
}

/// A probe that checks one replica.
pub(crate) struct Checks {
    /// The group's index in the cluster.
    pub(crate) nth: usize,
}

impl<S: RaftService> Probe<S, SimEnvironment> for Checks {
    fn received(
        &mut self,
        replica: &Replica<S>,
        _: NodeId,
        message: &ReplicaMessage<S::Message>,
        env: &mut SimEnvironment,
    ) {
        if env.options.measure {
            env.traffic.arrives(env.at, message);
        }
        env.groups[self.nth].1.situations.arrives::<S>(replica.raft(), message);
    }

    fn persists(
        &mut self,
        replica: &Replica<S>,
        mark: WriteMark,
        record: &Record,
        env: &mut SimEnvironment,
    ) {
        let watched = &mut env.groups[self.nth].1;
        match watched.safety.writes(replica, record) {
            Ok(Some((first, last))) => watched.situations.removed(first, last),
            Ok(None) => {}
            Err(violation) => env.checked(Err(violation)),
        }
        let node = env.at;
        env.note_of(self.nth, || TraceEventKind::Wrote {
            node,
            mark,
            truncated: record.truncate_from,
            entries: record.entries.iter().map(|entry| entry.id).collect(),
        });
    }

    /// **Durable before acknowledged**: the entries that a follower acknowledges are durable by the time the message is
    /// sent (RAFT-15).
    fn made(
        &mut self,
        replica: &Replica<S>,
        when: When,
        message: &ReplicaMessage<S::Message>,
        env: &mut SimEnvironment,
    ) {
        let ReplicaMessage::Raft(raft) = message else { return };
        let (Body::Accepted { matched, .. } | Body::Full { matched, .. }) = raft.body else {
            return;
        };
        if matched == LogIndex::ZERO {
            return;
        }
        let Some(term) = replica.raft().term_at(matched) else { return };
        let entry = EntryId::new(matched, term);
        if env.machine().stores[self.nth].holds_by(entry, when) {
            return;
        }
        let id = env.at;
        let what = format!("{id} acknowledges {entry} {when}, which its disk will not have then");
        env.checked(Err(Violation { property: "Durable before acknowledged", what }));
    }

    fn durable(&mut self, mark: WriteMark, env: &mut SimEnvironment) {
        let node = env.at;
        env.note_of(self.nth, || TraceEventKind::Durable { node, mark });
    }

    fn transferred(&mut self, outcome: TransferOutcome, env: &mut SimEnvironment) {
        let id = env.at;
        let watched = &mut env.groups[self.nth].1;
        watched.transferring.set(id, false);
        match outcome {
            TransferOutcome::SteppedDown { to } => {
                let leads = watched.seen.get(to).is_some_and(CoverageState::leads);
                watched.situations.stepped_down_for(to, leads);
            }
            TransferOutcome::TimedOut { .. } => {
                watched.situations.reach(CoveragePoint::TransferTimedOut);
            }
            _ => {}
        }
        let text = || format!("transfer: {outcome:?}");
        env.note_of(self.nth, || TraceEventKind::Note { node: Some(id), text: text() });
    }

    fn members_changed(&mut self, outcome: &ChangeOutcome, env: &mut SimEnvironment) {
        if let ChangeOutcome::Done { .. } = outcome {
            env.groups[self.nth].1.situations.reach(CoveragePoint::MembersChanged);
        }
        let node = Some(env.at);
        let text = || format!("change of members: {outcome:?}");
        env.note_of(self.nth, || TraceEventKind::Note { node, text: text() });
    }

    fn stepped(&mut self, _: Time, replica: &Replica<S>, env: &mut SimEnvironment) {
        env.events += 1;
        env.check(self.nth, replica);
        let id = env.at;
        env.groups[self.nth].1.observe(id, replica);
        if env.traces(self.nth) {
            env.note_state(replica);
        }
    }
}
