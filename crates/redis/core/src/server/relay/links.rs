//! The connections from gateways. A replica sends heartbeats on them while it can serve, and closes
//! them when its session ends, so that the gateways resume their clients elsewhere.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{ReadOptions, ServiceOutput, Time, WireFormat};

use super::RelayedClient;
use super::backlog::Backlog;
use crate::Store;
use crate::frames::{Frames, NO_CLIENT, OutputWindow, ToGateway, ToReplica, push_frame};
use crate::server::backpressure::WaitingReply;
use crate::server::connection::{Connection, Wait};
use crate::server::executor::{Turn, USERS};
use crate::server::{ConnectionId, Outputs, Reader, Request, Response, Server};

const HEARTBEAT_EVERY: Duration = Duration::from_millis(250);
/// Heartbeats stop when no read barrier has passed for this long.
const CONFIRMED_FOR: Duration = Duration::from_secs(1);
/// A link is closed after this many heartbeats without input. The timeout counts heartbeats instead of time,
/// so that a stall of this process does not make the gateway look dead.
const SILENT_BEATS_MAX: u32 = 60;
/// The ids of relayed connections begin here, far above those of the driver.
const FIRST_ID: u64 = 1 << 40;

#[derive(Default)]
pub(in crate::server) struct Gateways {
    links: BTreeMap<ConnectionId, GatewayConnection>,
    /// The links that have output.
    unflushed: Vec<ConnectionId>,
    opened: u64,
    beat_at: Time,
    /// When a barrier last passed, and whether one is pending.
    confirmed_at: Option<Time>,
    is_confirming: bool,
    pub(in crate::server) backlog: Backlog,
}

#[derive(Default)]
struct GatewayConnection {
    frames: Frames,
    output: Vec<u8>,
    /// The connections, by the gateway's numbers.
    clients: BTreeMap<u64, ConnectionId>,
    silent_beats: u32,
    is_greeted: bool,
    /// The total size of the frames that have been queued.
    sent_bytes: u64,
    /// The gateway's room for large replies, if it has reported any.
    room: Option<ReplyWindow>,
    /// The replies that wait for that room, oldest first.
    waiting: Vec<WaitingReply>,
}

struct ReplyWindow {
    bytes: usize,
    needed_max: usize,
}

impl Gateways {
    pub(in crate::server) fn is_link(&self, id: ConnectionId) -> bool {
        self.links.contains_key(&id)
    }

    pub(in crate::server) fn deadline(&self) -> Option<Time> {
        (!self.links.is_empty()).then_some(self.beat_at)
    }

    /// Queues a message, unless the link or the client has gone.
    pub(in crate::server) fn send(&mut self, relay: &RelayedClient, message: &ToGateway) {
        if self.links.get(&relay.link).is_some_and(|it| it.clients.contains_key(&relay.client)) {
            self.push(relay.link, relay.client, message);
        }
    }

    fn push(&mut self, id: ConnectionId, client: u64, message: &ToGateway) {
        let Some(link) = self.links.get_mut(&id) else { return };
        self.unflushed.extend(link.output.is_empty().then_some(id));
        let start = link.output.len();
        push_frame(client, message, &mut link.output);
        link.sent_bytes += (link.output.len() - start) as u64;
    }

    /// Takes room at a client's gateway for a large reply. If there is none, returns false, and resumes
    /// the connection once there is.
    pub(in crate::server) fn take_room(
        &mut self,
        relay: &RelayedClient,
        reply: WaitingReply,
    ) -> bool {
        let Some(GatewayConnection { room: Some(room), waiting, .. }) =
            self.links.get_mut(&relay.link)
        else {
            return true;
        };
        if reply.bytes.min(room.needed_max) <= room.bytes {
            room.bytes = room.bytes.saturating_sub(reply.bytes);
            return true;
        }
        waiting.push(reply);
        if waiting.len() == 1 {
            self.push(relay.link, NO_CLIENT, &ToGateway::AwaitRoom);
        }
        false
    }

    /// Forgets a client. Returns false if its link has closed.
    pub(super) fn close_client(&mut self, relay: &RelayedClient) -> bool {
        self.links.get_mut(&relay.link).map(|link| link.clients.remove(&relay.client)).is_some()
    }

    pub(in crate::server) fn flush(&mut self, out: &mut Outputs) {
        for id in self.unflushed.drain(..) {
            let output = self.links.get_mut(&id).map(|link| std::mem::take(&mut link.output));
            out.extend(output.map(|bytes| ServiceOutput::Reply(Response::Send(id, bytes))));
        }
    }
}

impl Server {
    pub(in crate::server) fn accept_link(&mut self, id: ConnectionId, out: &mut Outputs) {
        self.gateways.links.insert(id, GatewayConnection::default());
        self.confirm_serving(out);
    }

    pub(in crate::server) fn receive_frames(
        &mut self,
        id: ConnectionId,
        bytes: &[u8],
        store: &Store,
        out: &mut Outputs,
    ) {
        let Some(link) = self.gateways.links.get_mut(&id) else { return };
        link.silent_beats = 0;
        link.frames.push(bytes);
        let bytes_max = self.config.limits.buffer_bytes.saturating_add(1 << 20);
        while let Some(link) = self.gateways.links.get_mut(&id)
            && let Some((client, message)) = link.frames.next(bytes_max)
        {
            let known = link.clients.get(&client).copied();
            match (message.map(|it| ToReplica::from_bytes(&it)), known) {
                (Some(Ok(ToReplica::Open(open))), None) => {
                    self.gateways.opened += 1;
                    let new = ConnectionId(FIRST_ID + self.gateways.opened);
                    link.clients.insert(client, new);
                    self.open_relayed(new, id, client, *open, store, out);
                }
                (Some(Ok(ToReplica::OutputWindow(room))), _) => self.set_gateway_room(id, room),
                (Some(Ok(message)), Some(known)) => self.handle_relayed(known, message, store, out),
                (Some(Ok(_)), None) => {}
                (None, _) => self.gateways.push(id, client, &ToGateway::Close),
                (Some(Err(_)), _) => self.close_link(id, out),
            }
        }
    }

    /// Records the free space that a gateway has reported, and resumes the waiting reads that fit.
    fn set_gateway_room(&mut self, id: ConnectionId, room: OutputWindow) {
        let Some(link) = self.gateways.links.get_mut(&id) else { return };
        let connections = link.clients.values().filter_map(|id| self.connections.get(id));
        let held_bytes: usize = connections.map(|it| it.reply.bytes.len()).sum();
        let mut bytes =
            (room.until.saturating_sub(link.sent_bytes) as usize).saturating_sub(held_bytes);
        let needed_max = room.needed_max as usize;
        link.room = Some(ReplyWindow { bytes, needed_max });
        let mut resumed = Vec::new();
        link.waiting.retain(|reply| {
            let fits = reply.bytes.min(needed_max) <= bytes;
            if fits {
                bytes = bytes.saturating_sub(reply.bytes);
                resumed.push(reply.connection);
            }
            !fits && self.connections.contains_key(&reply.connection)
        });
        if !link.waiting.is_empty() {
            self.gateways.push(id, NO_CLIENT, &ToGateway::AwaitRoom);
        }
        for connection in resumed {
            self.update(connection, |connection| connection.resume(Wait::OutputWindow));
        }
    }

    fn handle_relayed(
        &mut self,
        id: ConnectionId,
        message: ToReplica,
        store: &Store,
        out: &mut Outputs,
    ) {
        let request = match message {
            ToReplica::Input { received, bytes } => {
                self.update(id, |connection| {
                    connection.relay.iter_mut().for_each(|relay| relay.received = received);
                    connection.resume(Wait::Gateway);
                });
                Request::Received(id, bytes)
            }
            ToReplica::Ended => Request::Ended(id),
            ToReplica::Writable => Request::Writable(id),
            ToReplica::Closed | ToReplica::Open(_) => Request::Closed(id),
            ToReplica::Heartbeat | ToReplica::OutputWindow(_) => return,
        };
        self.handle(request, store, out);
    }

    /// Closes a link. The gateway receives no more output for its clients, and resumes them at another
    /// replica.
    pub(in crate::server) fn close_link(&mut self, id: ConnectionId, out: &mut Outputs) {
        self.gateways.flush(out);
        if let Some(link) = self.gateways.links.remove(&id) {
            link.clients.into_values().for_each(|id| self.update(id, Connection::close));
            out.push(ServiceOutput::Reply(Response::Close(id)));
        }
    }

    pub(in crate::server) fn close_links(&mut self, out: &mut Outputs) {
        self.gateways.confirmed_at = None;
        while let Some(&id) = self.gateways.links.keys().next() {
            self.close_link(id, out);
        }
    }

    pub(in crate::server) fn run_link_timers(&mut self, store: &Store, out: &mut Outputs) {
        if self.gateways.deadline().is_none_or(|at| at > self.now) {
            return;
        }
        self.gateways.beat_at = self.now + HEARTBEAT_EVERY;
        self.gateways.links.values_mut().for_each(|link| link.silent_beats += 1);
        for id in self.select_links(|link| link.silent_beats > SILENT_BEATS_MAX) {
            self.close_link(id, out);
        }
        self.send_heartbeats(|_| true);
        self.confirm_serving(out);
        if self.accepts_writes() {
            let is_due = |it: &Connection| it.relay.as_ref().is_some_and(|it| it.should_release());
            for id in self.select(is_due) {
                Turn::with(self, id, store, out, |turn| turn.release_receipts());
            }
        }
    }

    /// Gives quiet subscribers a new checkpoint before the backlog drops the messages after their last
    /// checkpoint.
    pub(in crate::server) fn refresh_checkpoints(&mut self) {
        if self.gateways.backlog.take_turnover() {
            for id in self.select(|it| it.relay.is_some() && it.is_subscribed()) {
                self.update(id, |_| {});
            }
        }
    }

    fn select_links(&self, matches: impl Fn(&GatewayConnection) -> bool) -> Vec<ConnectionId> {
        self.gateways.links.iter().filter(|(_, it)| matches(it)).map(|(id, _)| *id).collect()
    }

    fn confirm_serving(&mut self, out: &mut Outputs) {
        if !std::mem::replace(&mut self.gateways.is_confirming, true) {
            let options = ReadOptions { object: Some(USERS), ..ReadOptions::default() };
            self.start_barrier(Reader::Gateways, options, out);
        }
    }

    pub(in crate::server) fn finish_confirming(&mut self, has_passed: bool) {
        self.gateways.is_confirming = false;
        self.gateways.confirmed_at = has_passed.then_some(self.now);
        self.send_heartbeats(|link| !link.is_greeted);
    }

    /// Sends heartbeats on the matching links. They continue during a long script, although it can delay
    /// barriers, because a gateway's client must be able to kill the script.
    fn send_heartbeats(&mut self, matches: impl Fn(&GatewayConnection) -> bool) {
        let is_recent = |at| self.now.since(at) < CONFIRMED_FOR;
        let is_confirmed = self.gateways.confirmed_at.is_some_and(is_recent);
        if self.pipeline.session().is_none() || !(is_confirmed || self.scripts.is_any_long()) {
            return;
        }
        let heartbeat = ToGateway::Heartbeat(self.chain.serving.clone());
        for id in self.select_links(matches) {
            self.gateways.links.entry(id).and_modify(|link| link.is_greeted = true);
            self.gateways.push(id, NO_CLIENT, &heartbeat);
        }
    }
}
