//! One replica of a guest. Its role only moves forward, from spare to backup to primary. A replica
//! halts if it loses its place in the view.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_contracts::{Incarnation, Malformed, NodeId, Time};
use quorate_guests::{Action, Condition, Hash, Peer, Record, ReplicaRole, ReplicaStats};
use quorate_machine::{ConnectionId, Origin, Output, Pause, Turn};
use quorate_views::{Epoch, Member};

use crate::backup::Backup;
use crate::context::{Context, Effect, PeerLink, Poll};
use crate::journal::{Checkpoint, Journal, Stored};
use crate::links::{LinkEvent, LinkId, Silence};
use crate::message::{Ack, Body, Down, EdgeId, Message, ReplicaState, Signal};
use crate::primary::{LINGER_TICKS, Primary};
use crate::spare::Spare;
use crate::streams::Streams;

/// Edges outside the cluster are refused once this many links are open.
const LINKS_MAX: usize = 512;
const REASON_BYTES_MAX: usize = 2000;

enum Role {
    Spare,
    Backup(Box<Backup>),
    Primary(Box<Primary>),
    Halted,
}

/// A spare, backup or primary.
pub struct Replica {
    role: Role,
    cx: Context,
    announced: ReplicaState,
    spare: Spare,
    /// This process's random seed, and the wall-clock time of the last update.
    fresh: Origin,
    /// Why the guest has ended, and how many ticks remain to deliver its last output.
    ending: Option<(String, u32)>,
}

impl Replica {
    /// Creates a spare. `incarnation` and `seed` are random.
    pub fn new(node: NodeId, incarnation: Incarnation, seed: [u8; 32]) -> Self {
        let cx = Context {
            now: Time::ZERO,
            own: Member { node, incarnation, role: quorate_views::Role::Serving },
            record: Record::default(),
            nodes: Vec::new(),
            code: None,
            origin: Origin { seed, unix_ns: 0 },
            clock: (Time::ZERO, 0),
            streams: Streams::default(),
            history: Some(Vec::new()),
            links: BTreeMap::new(),
            proposal: None,
            effects: Vec::new(),
            journal: Journal::default(),
            turn: None,
            condition: None,
            prepared: None,
            can_capture: false,
            wants_export: false,
            is_stopping: false,
        };
        let spare = Spare::default();
        let fresh = cx.origin;
        Self { role: Role::Spare, cx, announced: ReplicaState::Spare, spare, fresh, ending: None }
    }

    /// Drains the pending effects.
    pub fn effects(&mut self) -> std::vec::Drain<'_, Effect> {
        self.cx.effects.extend(self.cx.journal.take_write().map(Effect::Store));
        self.cx.effects.drain(..)
    }

    /// Whether this replica is the primary.
    pub fn is_primary(&self) -> bool {
        matches!(self.role, Role::Primary(_))
    }

    /// Sets the current time for subsequent calls.
    pub fn set_time(&mut self, now: Time) {
        self.cx.now = now;
    }

    /// Records that the module has been compiled. `code` is the hash of the machine code.
    pub fn compiled(&mut self, code: u64) {
        self.cx.code = Some(code);
        self.reconcile();
    }

    /// Turns on the durability in the guest's settings. `stored` is the epoch of the checkpoint on
    /// the disk. Call this before [`Self::compiled`], if the guest can be captured.
    pub fn use_disk(&mut self, stored: Result<Option<Epoch>, String>) {
        self.cx.journal.mode = self.cx.record.spec.durability();
        self.spare.stored = stored.clone().ok().flatten();
        self.spare.damage = stored.err();
    }

    /// Handles the result of [`Effect::Load`].
    pub fn recover(&mut self, epoch: Epoch, stored: Result<Stored, String>) {
        let Role::Spare = self.role else { return };
        let cx = &mut self.cx;
        match stored.and_then(|it| Backup::recover(cx, epoch, &it).map_err(|error| error.0.into()))
        {
            Ok(backup) => self.role = Role::Backup(backup),
            Err(damage) => {
                cx.effects.push(Effect::Warn(format!("cannot read the guest from disk: {damage}")));
                self.spare.damage = Some(damage);
            }
        }
        self.reconcile();
    }

    /// After [`Effect::Boot`], makes the primary continue an exported guest instead.
    pub fn import(&mut self, checkpoint: &Checkpoint) -> Result<(), Malformed> {
        self.cx.restore(checkpoint)?;
        self.cx.journal.start_at(checkpoint.turns);
        if let Role::Primary(primary) = &mut self.role {
            primary.resume(&mut self.cx, self.fresh);
        }
        Ok(())
    }

    /// Asks the primary for an [`Effect::Export`] at its next chance.
    pub fn request_export(&mut self) {
        self.cx.wants_export = true;
    }

    /// Records that the first checkpoint or a batch of the log is on disk.
    pub fn synced(&mut self) {
        self.cx.journal.finish_write();
        match &mut self.role {
            Role::Primary(primary) => primary.synced(&mut self.cx),
            Role::Backup(backup) => backup.acknowledge(&mut self.cx),
            Role::Spare | Role::Halted => {}
        }
    }

    /// Records that a later checkpoint is on disk.
    pub fn compacted(&mut self) {
        self.cx.journal.finish_compaction();
    }

    /// Records the hash of the machine code for an upgrade, or why its module cannot run.
    pub fn prepared(&mut self, module: Hash, code: Result<u64, String>) {
        self.cx.prepared = Some((module, code));
    }

    /// Records the condition of a supervised program.
    pub fn observe(&mut self, condition: Condition) {
        // After a checkpoint, a recovery does not need the earlier module.
        if self.cx.condition.as_ref().is_some_and(|(_, old)| old.upgraded != condition.upgraded) {
            self.cx.journal.request_checkpoint();
        }
        self.cx.condition = Some((self.cx.streams.turns, condition));
    }

    /// Logs that the primary ends the running turn at this reading of the clock.
    pub fn preempt(&mut self, call: u64) {
        if let Role::Primary(primary) = &mut self.role {
            primary.preempt(call);
        }
    }

    /// Closes all links, so that the other replica continues. Then syncs the log, writes a checkpoint
    /// and halts. The next process may have other machine code, and then has nothing to replay.
    pub fn stop(&mut self) {
        if !self.cx.journal.is_on() || !self.is_in_view() {
            return self.halt(None);
        }
        let cx = &mut self.cx;
        cx.is_stopping = true;
        cx.proposal = None;
        cx.effects.extend(std::mem::take(&mut cx.links).into_keys().map(Effect::Close));
        cx.journal.request_sync();
    }

    /// Whether the guest could keep running while a capture is postponed.
    pub fn can_postpone_capture(&self) -> bool {
        !self.cx.is_stopping && !self.cx.journal.is_congested()
    }

    /// Handles a new record or member list from the node. `unix_ns` is the wall-clock time, which
    /// is used if the guest starts now.
    pub fn update(&mut self, record: Record, nodes: Vec<NodeId>, unix_ns: u64) {
        let cx = &mut self.cx;
        self.fresh.unix_ns = unix_ns;
        let is_new = record.view.epoch != cx.epoch();
        cx.record = record;
        cx.nodes = nodes;
        cx.proposal.take_if(|_| is_new);
        let is_primary = cx.record.primary() == Some(cx.own);
        match &mut self.role {
            Role::Spare if is_primary => {
                cx.origin.unix_ns = unix_ns;
                cx.clock = (cx.now, 0);
                cx.effects.push(Effect::Boot(cx.origin));
                self.role = Role::Primary(Primary::start(cx));
            }
            Role::Primary(_) if !is_primary => self.halt(None),
            Role::Primary(primary) if is_new => primary.enter_epoch(cx),
            _ => {}
        }
        self.reconcile();
    }

    /// Handles an event on a link.
    pub fn link(&mut self, link: LinkId, event: LinkEvent) {
        match event {
            _ if self.cx.is_stopping => self.cx.effects.push(Effect::Close(link)),
            LinkEvent::Opened(peer) => self.open(link, peer),
            LinkEvent::Received(Message(body)) => self.receive(link, body),
            LinkEvent::Closed => self.cx.close(link),
        }
        self.reconcile();
    }

    /// Sends heartbeats, detects silent links, and retries pending work.
    pub fn tick(&mut self) {
        let is_only_replica = self.is_in_view() && self.cx.record.backup().is_none();
        let cx = &mut self.cx;
        cx.journal.tick();
        if cx.journal.is_stuck() && !is_only_replica {
            return self.halt(Some("the disk has not completed a write for 30 s".into()));
        }
        let silent = cx.links.extract_if(.., |_, link| link.silence.tick());
        cx.effects.extend(silent.map(|(id, _)| Effect::Close(id)));
        cx.effects.extend(cx.proposal.clone().map(Effect::Propose));
        match &mut self.role {
            Role::Primary(primary) => {
                if let Some((reason, ticks)) = &mut self.ending {
                    *ticks = ticks.saturating_sub(1);
                    if *ticks == 0 || primary.is_drained(cx) {
                        cx.propose(Action::End(cx.epoch(), reason.clone()));
                    }
                }
                primary.tick(cx);
            }
            Role::Backup(backup) => backup.tick(cx),
            Role::Spare => self.spare.tick(cx),
            Role::Halted => {}
        }
        self.reconcile();
    }

    /// Takes a paused guest's outputs, and decides how it continues.
    pub fn pause(&mut self, pause: &mut Pause<'_>, turn: &mut Turn) -> Poll {
        if let Some((began, bytes)) = self.cx.turn.take() {
            self.cx.journal.count_turn(bytes, self.cx.now.since(began));
        }
        if !self.cx.is_stopping {
            return self.advance(pause, turn);
        }
        self.cx.journal.request_checkpoint();
        let poll = self.advance(pause, turn);
        self.cx.journal.request_sync();
        if matches!(poll, Poll::Wait(_)) && self.cx.journal.is_idle() {
            self.halt(None);
        }
        poll
    }

    fn advance(&mut self, pause: &mut Pause<'_>, turn: &mut Turn) -> Poll {
        let cx = &mut self.cx;
        turn.events.clear();
        turn.control = None;
        turn.preempted_at = None;
        cx.can_capture |= pause.can_capture;
        cx.history.take_if(|_| pause.can_capture);
        if self.ending.is_some() {
            let ids = cx.streams.connections().keys();
            pause.outputs.extend(ids.map(|id| Output::Close(ConnectionId(*id))));
        }
        if let Role::Backup(backup) = &mut self.role {
            pause.outputs.drain(..).for_each(|output| _ = cx.streams.absorb(output));
            if pause.can_capture && cx.journal.wants_checkpoint() && backup.can_checkpoint(cx) {
                return Poll::Capture;
            }
            match backup.replay(cx, pause, turn) {
                Ok(true) => return Poll::Run,
                Ok(false) if cx.record.primary() == Some(cx.own) => {
                    backup.check_caught_up(cx);
                    let mut primary = Primary::start(cx);
                    if backup.is_recovering() {
                        primary.resume(cx, self.fresh);
                    }
                    self.role = Role::Primary(primary);
                    self.reconcile();
                }
                Ok(false) => {}
                Err(divergence) => self.halt(Some(divergence)),
            }
        }
        match &mut self.role {
            Role::Primary(primary) => primary.pause(&mut self.cx, pause, turn),
            _ => Poll::Wait(None),
        }
    }

    /// Handles the result of [`Poll::Capture`].
    pub fn captured(&mut self, state: Result<Bytes, String>) {
        let cx = &mut self.cx;
        if let Ok(state) = &state {
            let epoch =
                if let Role::Backup(backup) = &self.role { backup.epoch() } else { cx.epoch() };
            cx.store_checkpoint(state, epoch);
            if std::mem::take(&mut cx.wants_export) {
                cx.effects.push(Effect::Export(cx.checkpoint(state.clone())));
            }
        }
        if let Role::Primary(primary) = &mut self.role {
            primary.captured(&mut self.cx, state);
        }
    }

    /// Records that the guest has exited or trapped. The driver must keep calling `pause` on the
    /// guest's behalf, so that the last output is delivered.
    pub fn end(&mut self, reason: String) {
        match &self.role {
            Role::Backup(backup) if !backup.is_running() => self.halt(Some(reason)),
            _ => self.ending = Some((shortened(reason), LINGER_TICKS)),
        }
    }

    /// Ends a runaway program. If the program does not pause, the primary halts once the registry
    /// has the request, and its successor ends the program before that turn.
    pub fn interrupt(&mut self, cause: String) {
        match &mut self.role {
            _ if self.cx.record.spec.options.is_none() => self.abort(cause),
            Role::Primary(primary) if self.cx.pending_interrupt().is_none() => {
                primary.interrupt(cause)
            }
            _ => {
                self.reset_clients();
                self.halt(None);
            }
        }
    }

    /// Edges would otherwise repeat the input of the last turn to the restarted program. A reset is
    /// exempt from the Output Rule, because a connection may break at any time.
    fn reset_clients(&mut self) {
        let cx = &mut self.cx;
        let sockets = cx
            .streams
            .connections()
            .values()
            .filter_map(|it| Some((cx.link_of(it.edge)?, it.socket)));
        for (link, socket) in sockets.collect::<Vec<_>>() {
            cx.send(link, Body::Down(cx.epoch(), vec![Down::Stream(socket, Signal::Reset)]));
        }
    }

    /// Records that the guest cannot run here. A supervised guest that has run continues elsewhere.
    pub fn abort(&mut self, reason: String) {
        match self.cx.record.primary() {
            Some(_) if !self.is_primary() || self.cx.record.condition().is_some() => {
                self.halt(Some(reason))
            }
            _ => self.cx.propose(Action::End(self.cx.epoch(), shortened(reason))),
        }
    }

    /// The current statistics.
    pub fn stats(&self) -> ReplicaStats {
        let (role, stats) = match &self.role {
            Role::Primary(primary) => (ReplicaRole::Primary, primary.stats(&self.cx)),
            Role::Backup(it) if it.is_recovering() => {
                (ReplicaRole::Recovering, ReplicaStats::default())
            }
            Role::Backup(_) if self.is_in_view() => (ReplicaRole::Backup, ReplicaStats::default()),
            Role::Backup(_) => (ReplicaRole::Joining, ReplicaStats::default()),
            _ if self.cx.code.is_none() => (ReplicaRole::Compiling, ReplicaStats::default()),
            _ => (ReplicaRole::Spare, ReplicaStats::default()),
        };
        let connections = self.cx.streams.connections().len() as u64;
        ReplicaStats { role, turns: self.cx.streams.turns, connections, ..stats }
    }

    fn is_in_view(&self) -> bool {
        self.cx.record.view.members.contains(&self.cx.own)
    }

    fn open(&mut self, link: LinkId, peer: Peer) {
        let cx = &mut self.cx;
        cx.links.insert(link, PeerLink { peer, edge: None, silence: Silence::default() });
        match (peer, cx.code) {
            (Peer::Dialled(_), _) if !matches!(self.role, Role::Primary(_)) => {
                cx.send(link, Body::Probe)
            }
            (Peer::Dialled(_), Some(code)) => cx.send(link, Body::Offer(code)),
            (Peer::Remote, _) if cx.links.len() > LINKS_MAX => cx.close(link),
            _ => {}
        }
    }

    fn receive(&mut self, link: LinkId, body: Body) {
        let cx = &mut self.cx;
        let Some(state) = cx.links.get_mut(&link) else { return };
        state.silence = Silence::default();
        match (&mut self.role, state.peer, body) {
            (_, _, Body::Attach(edge)) => self.attach(link, edge),
            (role, Peer::Member(_), Body::Probe) => {
                let is_backup = matches!(role, Role::Backup(it) if !it.is_recovering());
                cx.send(link, Body::Running(is_backup || matches!(role, Role::Primary(_))));
            }
            (_, Peer::Dialled(_), Body::Running(is_running)) => {
                self.spare.probed(cx, is_running);
                cx.close(link);
            }
            (_, _, Body::Accept(_)) if self.ending.is_some() => cx.close(link),
            (Role::Primary(primary), _, Body::Up(epoch, items)) => {
                primary.queue(cx, link, epoch, items)
            }
            (Role::Primary(primary), Peer::Dialled(node), body) => {
                primary.receive(cx, link, node, body)
            }
            (Role::Backup(backup), Peer::Member(_), body) => backup.receive(cx, link, body),
            (Role::Spare, Peer::Member(_), Body::Offer(code)) if cx.code == Some(code) => {
                cx.send(link, Body::Accept(cx.own.incarnation));
            }
            (Role::Spare, Peer::Member(node), Body::Offer(_)) if cx.code.is_some() => {
                cx.effects.push(Effect::Warn(format!(
                    "cannot be the backup of {node}, which has other machine code; both need the same quorate-guest and processor architecture"
                )));
            }
            (Role::Spare, Peer::Member(_), Body::Transfer(transfer))
                if self.spare.accepts_transfer(transfer.epoch) =>
            {
                self.role = Role::Backup(Backup::start(cx, link, transfer));
            }
            // The primary sends heartbeats while it waits for a chance to capture the guest.
            (Role::Spare, Peer::Member(_), Body::Log(_)) => {
                cx.send(link, Body::Ack(Ack::default()))
            }
            _ => cx.close(link),
        }
    }

    fn attach(&mut self, link: LinkId, edge: EdgeId) {
        if let Some(older) = self.cx.link_of(edge).filter(|older| *older != link) {
            self.cx.close(older);
        }
        self.cx.links.entry(link).and_modify(|state| _ = state.edge.get_or_insert(edge));
        self.cx.send(link, Body::State(self.announced));
    }

    /// Updates the replica to match the current view and links.
    fn reconcile(&mut self) {
        match &mut self.role {
            _ if self.cx.is_stopping => {}
            Role::Spare => self.spare.reconcile(&mut self.cx),
            Role::Backup(backup) if backup.is_discarded(&self.cx) => self.halt(None),
            Role::Backup(backup) => backup.reconcile(&mut self.cx),
            Role::Primary(primary) => primary.reconcile(&mut self.cx),
            Role::Halted => {}
        }
        self.announce();
    }

    fn announce(&mut self) {
        let epoch = self.cx.epoch();
        let replica_state = match self.role {
            Role::Primary(_) => ReplicaState::Primary { epoch, run: self.cx.record.run },
            Role::Backup(_) if self.cx.record.backup() == Some(self.cx.own) => {
                ReplicaState::Backup { epoch }
            }
            _ => ReplicaState::Spare,
        };
        if std::mem::replace(&mut self.announced, replica_state) != replica_state {
            let edges = self.cx.links.iter().filter(|(_, link)| link.edge.is_some());
            let send =
                |(id, _): (&LinkId, _)| Effect::Send(*id, Message(Body::State(replica_state)));
            self.cx.effects.extend(edges.map(send));
        }
    }

    fn halt(&mut self, fault: Option<String>) {
        self.role = Role::Halted;
        self.cx.effects.push(Effect::Halt(fault));
    }
}

/// Truncates a reason, because it may quote arbitrarily long names from the module.
fn shortened(mut reason: String) -> String {
    reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
    reason
}

#[cfg(test)]
mod tests {
    use quorate_views::View;

    use super::*;
    use crate::message::{Socket, Transfer, Up};

    const LINK: LinkId = LinkId(1);

    fn record(epoch: u64, nodes: &[u64]) -> Record {
        let incarnation = Incarnation(7);
        let role = quorate_views::Role::Serving;
        let members =
            nodes.iter().map(|node| Member { node: NodeId(*node), incarnation, role }).collect();
        Record {
            view: View { epoch: Epoch(epoch), members, ..View::default() },
            ..Record::default()
        }
    }

    /// Node n1's replica in epoch 1, after these messages from n2.
    fn replica(nodes: &[u64], bodies: impl IntoIterator<Item = Body>) -> Replica {
        let mut replica = Replica::new(NodeId(1), Incarnation(7), [0; 32]);
        replica.update(record(1, nodes), Vec::new(), 0);
        replica.link(LINK, LinkEvent::Opened(Peer::Member(NodeId(2))));
        bodies.into_iter().for_each(|body| replica.link(LINK, LinkEvent::Received(Message(body))));
        replica
    }

    fn pause(replica: &mut Replica) {
        let outputs = &mut Vec::new();
        let digest = &mut |_| 0;
        let mut pause = Pause {
            call: 0,
            idle_until_ns: u64::MAX,
            can_capture: true,
            outputs,
            digest,
            has_listened: true,
            files: &|_| None,
        };
        replica.pause(&mut pause, &mut Turn::default());
    }

    #[test]
    #[should_panic(
        expected = "Output Rule: the backup on n2 needs 0 turns, and has acknowledged None"
    )]
    fn output_that_bypasses_the_backup_of_the_view_panics() {
        // The guest has not asked for an upstream connection, so the primary answers with a reset.
        let items = vec![
            Up::Resume { sockets: Vec::new(), reaches_backup: false },
            Up::Open { socket: Socket(1), is_upstream: true },
        ];
        pause(&mut replica(&[1, 2], [Body::Attach(EdgeId(5)), Body::Up(Epoch(1), items)]));
    }

    #[test]
    #[should_panic(expected = "One primary")]
    fn a_deposed_primary_that_keeps_running_panics() {
        let mut replica = replica(&[1], []);
        replica.cx.record = record(2, &[2]);
        replica.tick();
    }

    #[test]
    #[should_panic(expected = "Whole log: the backup received 3 turns, and executed 0")]
    fn a_backup_that_goes_live_without_its_log_panics() {
        let transfer = Transfer {
            epoch: Epoch(1),
            run: Epoch(0),
            origin: ([0; 32], 0),
            turns: 3,
            time_ns: 0,
            is_history: true,
            bytes: 1,
        };
        let mut replica = replica(&[2], [Body::Transfer(transfer)]);
        pause(&mut replica);
        replica.update(record(3, &[1]), Vec::new(), 0);
        pause(&mut replica);
    }
}
