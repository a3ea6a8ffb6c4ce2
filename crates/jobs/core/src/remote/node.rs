//! The job service of a node without Raft state. It sets no timer and sends nothing while there are
//! no jobs.

use std::collections::BTreeSet;

use quorate_contracts::{NodeId, Time};

use super::excerpt::Excerpt;
use super::{Body, LinkInput, Update, WorkerMessage};
use crate::driver::{Action, Event};
use crate::heartbeat;
use crate::ids::{AttemptId, WorkerId};
use crate::server::Config;
use crate::worker::Worker;

/// An output for the driver of a [`RemoteWorker`].
#[derive(Debug)]
pub enum RemoteOutput {
    /// Send a message to a voter.
    Send(NodeId, WorkerMessage),
    /// Work for this node.
    Action(Action),
}

/// Runs the attempts of a node without Raft state. The driver passes on a batch of inputs, and then
/// calls [`poll`](Self::poll).
pub struct RemoteWorker {
    worker: Worker,
    excerpt: Excerpt,
    /// The voters that are connected.
    voters: BTreeSet<NodeId>,
    /// The voter whose updates continue the excerpt.
    leader: Option<NodeId>,
    /// The newest term that the node has followed.
    term: u64,
    heartbeat_at: Option<Time>,
    has_changes: bool,
    outputs: Vec<RemoteOutput>,
}

impl RemoteWorker {
    /// Creates the service for a node that has just started.
    pub fn new(Config { node, session, slots, .. }: Config) -> Self {
        let worker = Worker::new(WorkerId { node, session }, slots);
        let (excerpt, voters, leader, term, heartbeat_at, has_changes, outputs) =
            Default::default();
        Self { worker, excerpt, voters, leader, term, heartbeat_at, has_changes, outputs }
    }

    /// The number of map and reduce tasks running on this node.
    pub fn busy_slots(&self) -> u32 {
        self.worker.busy_slots()
    }

    /// Handles an event on the link to a voter.
    pub fn link(&mut self, voter: NodeId, input: LinkInput<Update>) {
        self.has_changes = true;
        match input {
            LinkInput::Connected => {
                self.voters.insert(voter);
                self.heartbeat_at = None;
            }
            LinkInput::Message(update) => self.follow(voter, update),
            LinkInput::Lost => {
                self.voters.remove(&voter);
                self.leader.take_if(|leader| *leader == voter);
            }
        }
    }

    /// Handles an event from an attempt on this node.
    pub fn handle(&mut self, now: Time, id: AttemptId, event: Event) {
        self.has_changes |= !matches!(event, Event::Progress(_));
        self.worker.handle(now, id, event);
    }

    /// When [`poll`](Self::poll) must be called next.
    pub fn deadline(&self) -> Option<Time> {
        self.has_changes.then_some(Time::ZERO).or(self.heartbeat_at)
    }

    /// Does the work that is due.
    pub fn poll(&mut self, now: Time) -> Vec<RemoteOutput> {
        self.has_changes = false;
        self.worker.reconcile(now, &self.excerpt);
        self.outputs.extend(self.worker.actions.drain(..).map(RemoteOutput::Action));
        for command in std::mem::take(&mut self.worker.commands) {
            if let Some(voter) = self.leader.or(self.voters.first().copied()) {
                self.send(voter, Body::Propose(command));
            }
        }
        self.send_heartbeat(now);
        std::mem::take(&mut self.outputs)
    }

    fn follow(&mut self, voter: NodeId, update: Update) {
        match update.first_of_term {
            Some(term) if term >= self.term => {
                self.term = term;
                self.leader = Some(voter);
                self.excerpt = Excerpt::default();
                self.worker.report_again();
            }
            None if self.leader == Some(voter) => {}
            _ => return,
        }
        self.excerpt.apply(update);
        self.send(voter, Body::Received);
    }

    fn send_heartbeat(&mut self, now: Time) {
        if !self.excerpt.has_jobs() {
            self.heartbeat_at = None;
        } else if self.heartbeat_at.is_none_or(|at| at <= now) {
            self.heartbeat_at = Some(now + heartbeat::INTERVAL);
            // Claim to have applied everything. Unlike a replica, the excerpt cannot be stuck, because a link
            // either delivers its messages or breaks.
            let beat = self.worker.heartbeat(now, u64::MAX);
            for voter in self.voters.clone() {
                self.send(voter, Body::Heartbeat(beat.clone()));
            }
        }
    }

    fn send(&mut self, voter: NodeId, body: Body) {
        self.outputs.push(RemoteOutput::Send(voter, WorkerMessage(body)));
    }
}
