//! A Raft group as it runs on one node. It consists of a replica and a [`ClientAdapter`], which connects
//! the replica's service to clients. The replica's outputs are held back until the writes they
//! depend on are durable.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use quorate_contracts::{
    GroupId, Input, LogIndex, Malformed, NodeId, RaftService, Record, SnapshotOutput, Time, When,
    WireFormat, WriteMark,
};
use quorate_raft::{
    Members, Membership, Outage, Replica, ReplicaMessage, ReplicaReply, ReplicaRequest,
    panic_message,
};
use quorate_roster::{
    Convergence, GroupMembers, LeaderAction, Roster, View, convergence, next_action,
};

use crate::gated_process::{GatedProcess, OutputSink};
use crate::proxy::{Delivery, Summary};
use crate::{ClientAdapter, Environment, Event, Hosted, Probe};

/// The capacity that the request buffer keeps between rounds. Keeping it avoids allocating and
/// freeing a large block in every round, which is slow because the allocator then scans all its
/// small blocks.
const KEPT: usize = 1024;

/// A replica, together with its client adapter ([`ClientAdapter`]) and its observer ([`Probe`]).
pub struct Group<S: RaftService, F, P> {
    id: GroupId,
    replica: GatedProcess<Replica<S>>,
    front: F,
    probe: P,
    requests: Vec<S::Request>,
    is_open: bool,
    outage: Option<Outage>,
    is_handing_over: bool,
    is_draining: bool,
    shutdown_steps: u32,
}

impl<S: RaftService, F, P> Group<S, F, P> {
    /// Creates a group whose log is durable up to `durable`.
    pub fn new(id: GroupId, replica: Replica<S>, durable: WriteMark, front: F, probe: P) -> Self {
        Self {
            id,
            replica: GatedProcess::new(replica, durable),
            front,
            probe,
            requests: Vec::new(),
            is_open: false,
            outage: None,
            shutdown_steps: 0,
            is_handing_over: false,
            is_draining: false,
        }
    }

    /// The replica.
    pub fn replica(&self) -> &Replica<S> {
        self.replica.process()
    }

    /// The adapter that connects the group to its clients.
    pub fn front(&self) -> &F {
        &self.front
    }

    /// The group's probe.
    pub fn probe(&self) -> &P {
        &self.probe
    }

    /// Mutable access to the probe.
    pub fn probe_mut(&mut self) -> &mut P {
        &mut self.probe
    }

    /// Lets the client adapter read the replica. If that panics, the replica fails.
    pub fn inspect<T, E: Environment>(
        &mut self,
        now: Time,
        environment: &mut E,
        read: impl FnOnce(&mut F, &Replica<S>) -> T,
    ) -> Option<T>
    where
        F: ClientAdapter<S>,
        P: Probe<S, E>,
    {
        let front = &mut self.front;
        let replica = self.replica.process();
        let fail = match catch_unwind(AssertUnwindSafe(|| read(front, replica))) {
            Ok(value) => return Some(value),
            Err(panic) => ReplicaRequest::Fail(panic_message(&*panic).to_owned()),
        };
        self.input(now, Input::Requested(fail), environment);
        None
    }

    /// Handles an input that a [`Proxy`](crate::Proxy) has posted.
    pub fn deliver<E: Environment>(
        &mut self,
        now: Time,
        delivery: Delivery,
        environment: &mut E,
    ) -> Result<(), (NodeId, Malformed)>
    where
        F: ClientAdapter<S>,
        P: Probe<S, E>,
    {
        match delivery {
            Delivery::Event(event) => self.step(now, event, environment),
            Delivery::Message(from, body) => {
                return self.received(now, from, &body, environment).map_err(|why| (from, why));
            }
            Delivery::Follow(follow) => {
                let seen = &follow.seen;
                if seen.term == self.replica().raft().term() && seen.members == self.group_members()
                {
                    self.follow(now, &follow.wanted, follow.may_remove, environment);
                }
            }
        }
        Ok(())
    }

    /// Brings a summary up to date, and returns whether it has changed.
    pub fn summarize(&self, summary: &mut Summary) -> bool
    where
        F: ClientAdapter<S>,
    {
        let raft = self.replica().raft();
        let before = std::mem::take(&mut summary.members);
        let Membership { voters, learners, .. } = raft.membership();
        let mut new = Summary {
            members: GroupMembers::default(),
            term: raft.term(),
            waiting: self.awaits_bootstrap().then(|| raft.announcements().clone()),
            is_settled: raft.has_settled_membership(),
            is_caught_up: self.is_caught_up(),
            is_led: raft.leader().is_some(),
            leads: raft.is_leader(),
            is_busy: self.has_unfinished_work(),
            shutdown_steps: self.shutdown_steps,
        };
        let has_same_members = (voters, learners) == (&before.voters, &before.learners);
        let has_changed = new != *summary || !has_same_members;
        new.members = if has_same_members { before } else { self.group_members() };
        *summary = new;
        has_changed
    }

    /// Whether the replica knows the group's newest members. A parked group applies nothing, but must
    /// not keep the cluster from replacing a member.
    fn is_caught_up(&self) -> bool {
        let raft = self.replica().raft();
        let has_all_entries = || {
            raft.leader().is_some()
                && raft.commit() >= raft.leader_commit()
                && raft.term_at(raft.commit()) == Some(raft.term())
        };
        let is_parked = matches!(self.outage, Some(Outage::Parked(_)));
        if is_parked { has_all_entries() } else { self.replica().is_up_to_date() }
    }

    fn awaits_bootstrap(&self) -> bool {
        !self.id.begins_with_cluster() && !self.replica().raft().has_begun()
    }

    fn has_unfinished_work(&self) -> bool
    where
        F: ClientAdapter<S>,
    {
        self.is_handing_over || (self.is_draining && self.front.is_busy(self.replica()))
    }

    /// The current voters and learners.
    fn group_members(&self) -> GroupMembers {
        let membership = self.replica().raft().membership();
        GroupMembers { voters: membership.voters.clone(), learners: membership.learners.clone() }
    }

    /// Passes one input to the replica and executes the resulting outputs.
    pub fn input<E: Environment>(
        &mut self,
        now: Time,
        input: Input<Replica<S>>,
        environment: &mut E,
    ) where
        F: ClientAdapter<S>,
        P: Probe<S, E>,
    {
        self.probe.stepping();
        let (replica, mut router) = self.with_router(environment);
        replica.step(now, input, &mut router);
        self.finish_step(now, environment);
    }

    fn persisted<E: Environment>(&mut self, now: Time, mark: WriteMark, environment: &mut E)
    where
        F: ClientAdapter<S>,
        P: Probe<S, E>,
    {
        self.probe.durable(mark, environment);
        self.probe.stepping();
        let (replica, mut router) = self.with_router(environment);
        replica.persisted(now, mark, &mut router);
        self.finish_step(now, environment);
    }

    fn with_router<'a, E>(
        &'a mut self,
        environment: &'a mut E,
    ) -> (&'a mut GatedProcess<Replica<S>>, OutputRouter<'a, F, P, E>) {
        let Self { id, replica, front, probe, is_handing_over, .. } = self;
        (replica, OutputRouter { id: *id, front, probe, is_handing_over, environment })
    }

    /// Notifies the probe after a step, and starts accepting clients once the replica can serve
    /// them.
    fn finish_step<E: Environment>(&mut self, now: Time, environment: &mut E)
    where
        F: ClientAdapter<S>,
        P: Probe<S, E>,
    {
        let replica = self.replica.process();
        self.probe.stepped(now, replica, environment);
        if !self.is_open && replica.is_serving() {
            self.is_open = true;
            self.front.open();
        }
        let outage = replica.outage();
        if std::mem::replace(&mut self.outage, outage) != outage {
            self.front.set_outage(outage);
        }
        if let Some(outage) = outage {
            let front = &mut self.front;
            self.replica
                .process_mut()
                .screen_withheld(|request| front.reject_during_outage(request, outage));
        }
    }

    /// Passes pending client requests to the replica.
    fn take_requests<E: Environment>(&mut self, now: Time, environment: &mut E)
    where
        F: ClientAdapter<S>,
        P: Probe<S, E>,
    {
        self.probe.requested();
        let mut requests = std::mem::take(&mut self.requests);
        self.front.requests(&mut requests);
        for request in requests.drain(..) {
            self.input(now, Input::Requested(ReplicaRequest::Client(request)), environment);
        }
        requests.shrink_to(KEPT);
        self.requests = requests;
    }

    fn hand_over<E: Environment>(&mut self, now: Time, environment: &mut E)
    where
        F: ClientAdapter<S>,
        P: Probe<S, E>,
    {
        self.shutdown_steps += 1;
        if self.replica().raft().is_leader() {
            self.is_handing_over = true;
            self.input(now, Input::Requested(ReplicaRequest::Transfer(None)), environment);
        }
    }
}

/// Routes a replica's outputs to the client adapter, probe and environment.
struct OutputRouter<'a, F, P, E> {
    id: GroupId,
    front: &'a mut F,
    probe: &'a mut P,
    is_handing_over: &'a mut bool,
    environment: &'a mut E,
}

impl<S, F, P, E> OutputSink<Replica<S>> for OutputRouter<'_, F, P, E>
where
    S: RaftService,
    F: ClientAdapter<S>,
    P: Probe<S, E>,
    E: Environment,
{
    const HOLDS_MESSAGES: bool = E::HOLDS_MESSAGES;

    fn persist(&mut self, replica: &Replica<S>, mark: WriteMark, record: Record) {
        self.probe.persists(replica, mark, &record, self.environment);
        self.environment.persist(self.id, mark, record);
    }

    fn made(&mut self, replica: &Replica<S>, when: When, message: &ReplicaMessage<S::Message>) {
        self.probe.made(replica, when, message, self.environment);
    }

    fn send(&mut self, when: When, to: NodeId, message: ReplicaMessage<S::Message>) {
        self.environment.send(self.id, when, to, message);
    }

    fn reply(&mut self, when: When, reply: ReplicaReply<S::Reply>) {
        match reply {
            ReplicaReply::Client(reply) => {
                self.environment.replied(self.id, when);
                self.front.reply(reply);
            }
            ReplicaReply::Transfer(outcome) => {
                *self.is_handing_over = false;
                self.probe.transferred(outcome, self.environment);
            }
            ReplicaReply::Members(outcome) => {
                self.probe.members_changed(&outcome, self.environment);
            }
        }
    }

    fn read_log(&mut self, from: LogIndex, to: LogIndex, bytes_max: usize) {
        self.environment.read_log(self.id, from, to, bytes_max);
    }

    fn snapshot(&mut self, work: SnapshotOutput) {
        self.environment.snapshot(self.id, work);
    }
}

impl<S, F, P, E> Hosted<E> for Group<S, F, P>
where
    S: RaftService,
    F: ClientAdapter<S>,
    P: Probe<S, E>,
    E: Environment,
{
    fn id(&self) -> GroupId {
        self.id
    }

    fn deadline(&self) -> Option<Time> {
        use quorate_contracts::Process;
        self.replica().deadline().map(|(at, _)| at)
    }

    fn step(&mut self, now: Time, event: Event, environment: &mut E) {
        let input = match event {
            Event::Wake => Input::Wake,
            Event::Requests => return self.take_requests(now, environment),
            Event::Persisted(mark) => return self.persisted(now, mark, environment),
            Event::Second { unix_ms, uptime } => {
                self.input(now, Input::WallClock { unix_ms }, environment);
                self.front.observe(self.replica.process());
                if self.outage.is_some() {
                    return;
                }
                let facts = self.inspect(now, environment, |front, it| front.facts(it, uptime));
                let Some(facts) = facts.flatten() else { return };
                Input::Requested(ReplicaRequest::Client(facts))
            }
            Event::MemberLost(member) => Input::MemberLost { member },
            Event::Read { from, entries } => Input::Read { from, entries },
            Event::Snapshot(result) => {
                self.probe.snapshot(&result);
                Input::Snapshot(result)
            }
            Event::TakeSnapshot => Input::Requested(ReplicaRequest::TakeSnapshot),
            Event::DiskSpace(room) => Input::DiskSpace(room),
            Event::CompactionRequest { through, urgent_below } => {
                let machine = self.outage.is_none().then(|| self.replica().machine());
                let state_bytes =
                    machine.map_or(0, quorate_contracts::Snapshottable::snapshot_bytes_estimate);
                Input::CompactionRequest { through, is_urgent: state_bytes < urgent_below }
            }
            Event::DiskFailed(reason) => Input::DiskFailed { reason },
            Event::Transfer(to) => Input::Requested(ReplicaRequest::Transfer(to)),
            Event::ChangeMembers(members) => {
                Input::Requested(ReplicaRequest::ChangeMembers(members))
            }
            // The group may have been bootstrapped while this event was queued for the group's thread.
            Event::Announce(_) if !self.awaits_bootstrap() => return,
            Event::Announce(to) => Input::Requested(ReplicaRequest::Announce(to)),
            Event::Bootstrap(members) => Input::Requested(ReplicaRequest::Bootstrap(members)),
            Event::CompareDigests(every) => Input::Requested(ReplicaRequest::CompareDigests(every)),
            Event::Skip(skips) => Input::Requested(ReplicaRequest::Skip(skips)),
            Event::HandOver => return self.hand_over(now, environment),
            Event::Members(roster) => return self.front.members(&roster),
            Event::Drain => {
                self.is_draining = true;
                self.shutdown_steps += 1;
                return self.front.drain(self.replica.process());
            }
        };
        self.input(now, input, environment);
    }

    fn received(
        &mut self,
        now: Time,
        from: NodeId,
        body: &Bytes,
        environment: &mut E,
    ) -> Result<(), Malformed> {
        let message = ReplicaMessage::from_bytes(body)?;
        self.probe.received(self.replica.process(), from, &message, environment);
        self.input(now, Input::Received { from, message }, environment);
        Ok(())
    }

    fn flush(&mut self) {
        self.front.flush();
        if self.is_draining {
            self.front.drain(self.replica.process());
        }
        self.front.observe(self.replica.process());
        self.probe.flushed();
    }

    fn convergence(&self, wanted: &Roster) -> Convergence {
        if self.awaits_bootstrap() {
            return Convergence::Complete;
        }
        // Count a membership only once it is committed, because until then it can be rolled back.
        let settled = self.replica().raft().has_settled_membership();
        if settled { convergence(&self.group_members(), wanted) } else { Convergence::Unsettled }
    }

    fn has_converged(&self, wanted: &Roster) -> bool {
        let settled = || Hosted::<E>::convergence(self, wanted) > Convergence::Unsettled;
        self.awaits_bootstrap() || (self.is_caught_up() && settled())
    }

    fn is_waiting(&self) -> bool {
        self.awaits_bootstrap()
    }

    fn is_known_by(&self, now: Time, others: &[NodeId]) -> bool {
        self.replica().raft().announcements().include(now, others)
    }

    fn leads_all_of(&self, roster: &Roster) -> Option<Membership> {
        let raft = self.replica().raft();
        let members = raft.membership();
        let is_complete = || Hosted::<E>::convergence(self, roster) == Convergence::Complete;
        let everyone = members.everyone();
        let are_alone = || raft.followers().iter().all(|other| everyone.contains(&other.node));
        (raft.is_leader() && is_complete() && are_alone()).then(|| members.clone())
    }

    fn is_led(&self) -> bool {
        self.replica().raft().leader().is_some()
    }

    fn follow(&mut self, now: Time, wanted: &Roster, may_remove: bool, environment: &mut E) {
        let raft = self.replica().raft();
        if !raft.is_leader() || !raft.has_settled_membership() {
            return;
        }
        let group_members = self.group_members();
        let leader = raft.node();
        let view = View { leader, now: &group_members, wanted, may_remove };
        let request = match next_action(view, |node| raft.has_caught_up(now, node)) {
            None => return,
            Some(LeaderAction::HandOver(to)) => ReplicaRequest::Transfer(Some(to)),
            Some(LeaderAction::Change(GroupMembers { voters, learners })) => {
                ReplicaRequest::ChangeMembers(Members { voters, learners })
            }
        };
        self.input(now, Input::Requested(request), environment);
    }

    fn is_busy(&self) -> bool {
        self.has_unfinished_work()
    }
}
