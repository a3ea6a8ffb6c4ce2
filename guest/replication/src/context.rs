//! State shared by all roles of a replica.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_contracts::{Malformed, NodeId, Time, WireFormat};
use quorate_guests::{Action, Condition, Hash, Peer, Record};
use quorate_machine::Origin;
use quorate_views::{Epoch, Member};

use crate::journal::{Checkpoint, Journal, Write};
use crate::links::{LinkId, Silence};
use crate::message::{Body, EdgeId, Entry, Message};
use crate::streams::Streams;

/// A guest that cannot be captured gets no new backup once its log exceeds this size.
const HISTORY_BYTES_MAX: usize = 256 << 20;

/// An action that the driver must perform for a replica.
#[derive(Debug)]
pub enum Effect {
    /// Send a message.
    Send(LinkId, Message),
    /// Close a link.
    Close(LinkId),
    /// Try to open a link to the replica on a node.
    Dial(NodeId),
    /// Propose a change to the registry. The proposal may be lost.
    Propose(Action),
    /// Start the guest from scratch.
    Boot(Origin),
    /// Start the guest from a captured state.
    Restore(Bytes),
    /// Change the disk.
    Store(Write),
    /// Read and sync the disk, and pass its content and this epoch to `Replica::recover`.
    Load(Epoch),
    /// Answer `Replica::request_export`.
    Export(Checkpoint),
    /// Tell the operator about a problem.
    Warn(String),
    /// End the process. A reason is given if the cause is a fault.
    Halt(Option<String>),
}

/// The next step for a paused guest.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Poll {
    /// Run the turn.
    Run,
    /// Capture the guest's state.
    Capture,
    /// Ask again after the replica's next input, or at this time.
    Wait(Option<Time>),
}

pub(crate) struct PeerLink {
    pub(crate) peer: Peer,
    pub(crate) edge: Option<EdgeId>,
    pub(crate) silence: Silence,
}

pub(crate) struct Context {
    pub(crate) now: Time,
    pub(crate) own: Member,
    pub(crate) record: Record,
    pub(crate) nodes: Vec<NodeId>,
    /// The hash of the machine code, once the module is compiled.
    pub(crate) code: Option<u64>,
    pub(crate) origin: Origin,
    /// A local time and the corresponding guest time.
    pub(crate) clock: (Time, u64),
    pub(crate) streams: Streams,
    /// All log entries since the start. They are kept until the guest is known to support capture.
    pub(crate) history: Option<Vec<u8>>,
    pub(crate) links: BTreeMap<LinkId, PeerLink>,
    /// The pending proposal, which is resent until the epoch changes.
    pub(crate) proposal: Option<Action>,
    pub(crate) effects: Vec<Effect>,
    pub(crate) journal: Journal,
    /// When the running turn began, and the size of its entry.
    pub(crate) turn: Option<(Time, u64)>,
    /// The condition of a supervised program, and the turn in which it arose.
    pub(crate) condition: Option<(u64, Condition)>,
    /// The module of an upgrade, with the hash of its machine code or the reason why it cannot run.
    pub(crate) prepared: Option<(Hash, Result<u64, String>)>,
    /// Whether the guest could be captured in any pause so far.
    pub(crate) can_capture: bool,
    pub(crate) wants_export: bool,
    /// Whether the node is shutting down.
    pub(crate) is_stopping: bool,
}

impl Context {
    pub(crate) fn epoch(&self) -> Epoch {
        self.record.view.epoch
    }

    pub(crate) fn guest_time_ns(&self) -> u64 {
        self.clock.1 + self.now.since(self.clock.0).as_nanos() as u64
    }

    pub(crate) fn is_open(&self, link: LinkId) -> bool {
        self.links.contains_key(&link)
    }

    pub(crate) fn link_of(&self, edge: EdgeId) -> Option<LinkId> {
        self.links.iter().find(|(_, link)| link.edge == Some(edge)).map(|(id, _)| *id)
    }

    pub(crate) fn send(&mut self, link: LinkId, body: Body) {
        if self.is_open(link) {
            self.effects.push(Effect::Send(link, Message(body)));
        }
    }

    pub(crate) fn close(&mut self, link: LinkId) {
        if self.links.remove(&link).is_some() {
            self.effects.push(Effect::Close(link));
        }
    }

    pub(crate) fn propose_view(&mut self, members: &[Member]) {
        if !matches!(self.proposal, Some(Action::End(..))) {
            self.propose(Action::Change(self.epoch(), members.to_vec()));
        }
    }

    pub(crate) fn propose(&mut self, action: Action) {
        if self.proposal.as_ref() != Some(&action) {
            self.proposal = Some(action.clone());
            self.effects.push(Effect::Propose(action));
        }
    }

    /// Counts a turn that the guest is about to run.
    pub(crate) fn begin_turn(&mut self, entry: &Entry) {
        self.streams.turns += 1;
        self.turn = Some((self.now, entry.size()));
    }

    pub(crate) fn pending_interrupt(&self) -> Option<&(u64, String)> {
        let done = self.condition.as_ref()?.1.interrupts;
        self.record.supervision.interrupt.as_ref().filter(|(number, _)| *number > done)
    }

    /// The result of compiling the module of the pending upgrade.
    pub(crate) fn prepared(&self) -> Option<&Result<u64, String>> {
        let ((_, wanted), (module, code)) =
            self.record.supervision.upgrade.zip(self.prepared.as_ref())?;
        (wanted == *module).then_some(code)
    }

    pub(crate) fn checkpoint(&self, state: Bytes) -> Checkpoint {
        Checkpoint {
            epoch: self.epoch(),
            turns: self.streams.turns,
            origin: (self.origin.seed, self.origin.unix_ns),
            time_ns: self.guest_time_ns(),
            streams: self.streams.to_bytes(),
            state,
        }
    }

    pub(crate) fn restore(&mut self, checkpoint: &Checkpoint) -> Result<(), Malformed> {
        self.streams = Streams::from_slice(&checkpoint.streams)?;
        self.history = None;
        self.origin = Origin { seed: checkpoint.origin.0, unix_ns: checkpoint.origin.1 };
        self.clock = (self.now, checkpoint.time_ns);
        Ok(())
    }

    /// Writes a checkpoint if one is due. The epoch is not older than `epoch`.
    pub(crate) fn store_checkpoint(&mut self, state: &Bytes, epoch: Epoch) {
        if self.journal.wants_checkpoint() {
            let checkpoint =
                Checkpoint { epoch: epoch.max(self.epoch()), ..self.checkpoint(state.clone()) };
            self.effects.push(Effect::Store(self.journal.store(checkpoint)));
        }
    }

    /// Keeps an entry for a backup that must replay the guest from the start.
    pub(crate) fn remember(&mut self, entry: &Entry) {
        self.history.iter_mut().for_each(|history| entry.append_to(history));
        self.history.take_if(|history| history.len() > HISTORY_BYTES_MAX);
    }
}
