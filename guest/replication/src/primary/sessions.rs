//! The primary's sessions with edges. They are soft state: an edge resumes its session in each
//! epoch and on each new link.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use quorate_contracts::Time;
use quorate_guests::Peer;
use quorate_machine::{Event, WINDOW_BYTES};

use crate::context::Context;
use crate::links::LinkId;
use crate::message::{BATCH_BYTES, Down, EdgeId, Input, Signal, Socket, Up, take_batch};
use crate::streams::Streams;

/// The backup relays a turn's output if it does not exceed this size. Relaying saves the primary an
/// acknowledgement and a send, and removes one hop from the client's latency. Larger output would
/// burden the log channel.
const RELAY_BYTES_MAX: usize = 8 << 10;
/// How long client connections are kept after their edge disconnects.
const CLIENT_TIMEOUT_TICKS: u32 = 300;
/// Upstream connections are reset sooner, because another edge can open new ones.
const UPSTREAM_TIMEOUT_TICKS: u32 = 5;
const DIAL_INTERVAL: Duration = Duration::from_millis(500);
/// The limit on input queued for the next turn, in addition to the connections' windows.
const QUEUE_BYTES_MAX: usize = 64 << 20;
/// A link is closed if its edge resumes more than this many times in one epoch, because each resume
/// resends output.
const RESUMES_MAX: u32 = 8;

struct Session {
    link: LinkId,
    peer: Peer,
    reaches_backup: bool,
    resumes: u32,
    /// The number of console bytes sent to the edge.
    printed: u64,
    outbox: Vec<Down>,
}

#[derive(Default)]
pub(super) struct Sessions {
    sessions: BTreeMap<EdgeId, Session>,
    queue: VecDeque<(LinkId, Up)>,
    queued_bytes: usize,
    /// The number of ticks for which each connection has had no session.
    orphans: BTreeMap<u64, u32>,
    expired: Vec<u64>,
    dial_at: Time,
}

/// The turn that is being assembled.
struct Draft<'a> {
    inputs: Vec<Input>,
    events: &'a mut Vec<Event>,
}

impl Draft<'_> {
    /// Returns whether the input had an effect.
    fn add(&mut self, streams: &mut Streams, input: Input) -> bool {
        let Some(event) = streams.apply(&input) else { return false };
        self.events.push(event);
        self.inputs.push(input);
        true
    }
}

impl Sessions {
    pub(super) fn clear(&mut self) {
        *self = Self { orphans: std::mem::take(&mut self.orphans), ..Self::default() };
    }

    pub(super) fn queue(&mut self, cx: &mut Context, link: LinkId, items: Vec<Up>) {
        if self.queued_bytes > QUEUE_BYTES_MAX + WINDOW_BYTES * cx.streams.connections().len() {
            return cx.close(link);
        }
        self.queued_bytes += items.iter().map(Up::size).sum::<usize>();
        self.queue.extend(items.into_iter().map(|item| (link, item)));
    }

    /// Converts the edges' messages into the inputs and events of one turn.
    pub(super) fn admit(&mut self, cx: &mut Context, events: &mut Vec<Event>) -> Vec<Input> {
        let mut draft = Draft { inputs: Vec::new(), events };
        for id in self.expired.drain(..) {
            draft.add(&mut cx.streams, Input::Stream(id, Signal::Reset));
        }
        let before = self.queued_bytes;
        while (draft.inputs.is_empty() || before - self.queued_bytes < BATCH_BYTES)
            && let Some((link, item)) = self.queue.pop_front()
        {
            self.queued_bytes -= item.size();
            self.admit_one(cx, link, item, &mut draft);
        }
        draft.inputs
    }

    fn admit_one(
        &mut self,
        cx: &mut Context,
        link: LinkId,
        item: Up,
        draft: &mut Draft<'_>,
    ) -> Option<()> {
        let (edge, peer) = cx.links.get(&link).and_then(|it| Some((it.edge?, it.peer)))?;
        match item {
            Up::Stream(socket, signal) => {
                let input = Input::Stream(cx.streams.id(edge, socket)?, signal);
                draft.add(&mut cx.streams, input);
            }
            Up::Open { is_upstream: true, .. } | Up::OpenFrom(..) if peer == Peer::Remote => {
                cx.close(link)
            }
            Up::Open { socket, is_upstream } if cx.streams.id(edge, socket).is_none() => {
                if !draft.add(&mut cx.streams, Input::Open { edge, socket, is_upstream }) {
                    self.post(edge, Down::Stream(socket, Signal::Reset));
                } else if is_upstream {
                    self.dial_at = Time::ZERO;
                }
            }
            Up::OpenFrom(socket, client) if cx.streams.id(edge, socket).is_none() => {
                let is_open = draft.add(&mut cx.streams, Input::OpenFrom(edge, socket, client));
                if !is_open {
                    self.post(edge, Down::Stream(socket, Signal::Reset));
                }
            }
            Up::Open { .. } | Up::OpenFrom(..) => {}
            Up::Resume { sockets, reaches_backup } => {
                let earlier = self.sessions.get(&edge).filter(|session| session.link == link);
                let resumes = earlier.map_or(0, |session| session.resumes + 1);
                let outbox = resume(&mut cx.streams, edge, sockets, draft);
                // Relayed output would not wait for the disks.
                let may_relay = cx.record.backup().is_some() && !cx.journal.gates_output();
                let reaches_backup = reaches_backup && may_relay;
                self.sessions.insert(
                    edge,
                    Session { link, peer, reaches_backup, resumes, printed: 0, outbox },
                );
                if resumes > RESUMES_MAX {
                    cx.close(link);
                }
            }
        }
        Some(())
    }

    /// Queues an item for an edge. If the edge has no session, the item is dropped, and is sent
    /// again when the edge resumes.
    pub(super) fn post(&mut self, edge: EdgeId, item: Down) {
        if let Some(session) = self.sessions.get_mut(&edge) {
            session.outbox.push(item);
        }
    }

    /// Passes all pending output to the backup or to the gate.
    pub(super) fn dispatch(
        &mut self,
        relayed: &mut Vec<(EdgeId, Vec<Down>)>,
        mut hold: impl FnMut(LinkId, Vec<Down>),
    ) {
        let mut room = RELAY_BYTES_MAX;
        for (edge, session) in self.sessions.iter_mut().filter(|(_, it)| !it.outbox.is_empty()) {
            let size: usize = session.outbox.iter().map(Down::size).sum();
            // The edge can restore the order of connection data only, so console output always goes
            // through the gate.
            let prints = session.outbox.iter().any(|item| matches!(item, Down::Print(..)));
            if session.reaches_backup && size <= room && !prints {
                room -= size;
                relayed.push((*edge, std::mem::take(&mut session.outbox)));
            }
            while let Some(items) = take_batch(&mut session.outbox, Down::size) {
                hold(session.link, items);
            }
        }
    }

    /// Asks a member's edge for an upstream connection, preferably the edge on this node.
    pub(super) fn request_dial(&mut self, cx: &Context) {
        if cx.streams.dials == 0 || cx.now < self.dial_at {
            return;
        }
        let members = self.sessions.values_mut().filter(|it| it.peer != Peer::Remote);
        if let Some(session) = members.max_by_key(|it| it.peer == Peer::Member(cx.own.node)) {
            session.outbox.push(Down::Dial);
            self.dial_at = cx.now + DIAL_INTERVAL;
        }
    }

    pub(super) fn tick(&mut self, cx: &mut Context) {
        self.sessions.retain(|_, session| cx.is_open(session.link));
        let console = &mut cx.streams.console;
        for session in self.sessions.values_mut().filter(|it| it.peer != Peer::Remote) {
            let unprinted = console.since(std::mem::replace(&mut session.printed, console.end()));
            session.outbox.extend(unprinted.map(|(offset, bytes)| Down::Print(offset, bytes)));
        }
        self.age_orphans(&cx.streams);
    }

    fn age_orphans(&mut self, streams: &Streams) {
        let ages = std::mem::take(&mut self.orphans);
        self.expired.clear();
        for (id, it) in
            streams.connections().iter().filter(|(_, it)| !self.sessions.contains_key(&it.edge))
        {
            let age = ages.get(id).map_or(1, |age| age + 1);
            self.orphans.insert(*id, age);
            if age > if it.is_upstream { UPSTREAM_TIMEOUT_TICKS } else { CLIENT_TIMEOUT_TICKS } {
                self.expired.push(*id);
            }
        }
    }

    /// Whether all console output has been sent to every member's edge.
    pub(super) fn has_printed_all(&self, cx: &Context) -> bool {
        let is_done =
            |it: &&Session| it.peer != Peer::Remote && it.printed == cx.streams.console.end();
        self.sessions.values().filter(is_done).count() >= cx.nodes.len()
    }
}

/// Returns the output that an edge lacks, and resets the connections that it has dropped.
fn resume(
    streams: &mut Streams,
    edge: EdgeId,
    sockets: Vec<(Socket, u64)>,
    draft: &mut Draft<'_>,
) -> Vec<Down> {
    let mut dropped = streams.ids_of(edge);
    let mut outbox = Vec::new();
    for (socket, offset) in sockets {
        if let Some(id) = dropped.remove(&socket) {
            streams.repeat(id, offset, &mut outbox);
        }
    }
    dropped.into_values().for_each(|id| _ = draft.add(streams, Input::Stream(id, Signal::Reset)));
    outbox
}
