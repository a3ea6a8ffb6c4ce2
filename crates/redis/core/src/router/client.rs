//! One client of a router: its sessions, and the replies that it awaits, in order.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use quorate_contracts::Time;
use quorate_keyspace::Reply;

use super::Actions;
use super::dispatch::{Stop, Transaction};
use super::kinds::Evidence;
use super::migration::Redo;
use super::replies::{self, Merge};
use super::setup::{Setup, SetupVersion};
use super::shards::{SessionOf, ShardSet, Shards};
use super::subscriptions::Subscriptions;
use crate::request::{Limits, Requests};
use crate::{ConnectionId, GatewayAction, Peer, Request, Response};

/// The most requests of one client that wait for their replies.
const PENDING_MAX: usize = 1_024;
/// After this many bytes of replies that the router generated itself, the router waits for the client to read
/// them.
const OUTPUT_BYTES_MAX: usize = 1 << 20;

pub(super) struct Client {
    id: ConnectionId,
    pub(super) peer: Peer,
    pub(super) requests: Requests,
    pub(super) sessions: BTreeMap<usize, Session>,
    pub(super) pending: VecDeque<Pending>,
    /// Whether the next request must wait until all earlier ones are answered.
    pub(super) is_fenced: bool,
    /// Whether a change of subscriptions is unanswered. Only further changes are sent meanwhile.
    pub(super) is_subscribing: bool,
    pub(super) setup: Setup,
    pub(super) subscriptions: Subscriptions,
    pub(super) transaction: Option<Transaction>,
    /// The shard of the watched keys.
    pub(super) watched: Option<usize>,
    pub(super) has_lost_watch: bool,
    /// When its last blocking command was sent.
    pub(super) blocked_at: Time,
    /// The [`SlotMap::switches`](super::SlotMap::switches) of the shards that the client has sessions with,
    /// and whether the client is migrating away from those shards.
    pub(super) switches: u32,
    pub(super) is_leaving: bool,
    /// The requests that those shards have handed back, and since when they have waited for the new map.
    pub(super) returned: VecDeque<Redo>,
    pub(super) returned_at: Option<Time>,
    /// The requests that must run again at the current shards before the client's next request.
    /// `later_transaction` is a transaction that the client began after them.
    pub(super) redo: VecDeque<Redo>,
    pub(super) is_redoing: bool,
    pub(super) later_transaction: Option<Transaction>,
    /// The shards for which the client has sent keys while this node was their primary.
    pub(super) mapped: ShardSet,
    /// Whether the client sends keys that no slot map has assigned to this node. Such a client is never
    /// redirected.
    pub(super) ignores_map: bool,
    pub(super) evidence: Evidence,
    pub(super) output: Vec<u8>,
    /// The size of the router's own replies since the client was last known to read.
    own_bytes: usize,
    awaits_writable: bool,
    /// Whether its next request waits for replies or for a link.
    is_waiting: bool,
    is_throttled: bool,
    pub(super) has_ended: bool,
    pub(super) is_closing: bool,
    pub(super) counted_bytes: usize,
}

/// The client's connection to one shard.
pub(super) struct Session {
    pub(super) id: ConnectionId,
    /// The input for the gateway's next round.
    input: Reply,
    /// Whole replies and pushed messages.
    replies: VecDeque<Bytes>,
    pub(super) setup: SetupVersion,
    /// Whether the session may receive Pub/Sub messages, which in RESP2 look like replies.
    pub(super) is_subscribed: bool,
    is_throttled: bool,
    awaits_writable: bool,
    has_sent_end: bool,
    is_closed: bool,
}

/// A reply that the client awaits. Each of the request's shards contributes one part.
pub(super) struct Pending {
    pub(super) shards: ShardSet,
    pub(super) merge: Merge,
}

impl Client {
    pub(super) fn new(id: ConnectionId, peer: Peer, switches: u32) -> Self {
        Self {
            id,
            peer,
            requests: Requests::default(),
            sessions: BTreeMap::new(),
            pending: VecDeque::new(),
            is_fenced: false,
            is_subscribing: false,
            setup: Setup::default(),
            subscriptions: Subscriptions::default(),
            transaction: None,
            watched: None,
            has_lost_watch: false,
            blocked_at: Time::ZERO,
            switches,
            is_leaving: false,
            returned: VecDeque::new(),
            returned_at: None,
            redo: VecDeque::new(),
            is_redoing: false,
            later_transaction: None,
            mapped: ShardSet::default(),
            ignores_map: false,
            evidence: Evidence::default(),
            output: Vec::new(),
            own_bytes: 0,
            awaits_writable: false,
            is_waiting: false,
            is_throttled: false,
            has_ended: false,
            is_closing: false,
            counted_bytes: 0,
        }
    }

    pub(super) fn is_busy(&self) -> bool {
        let has_redo = !self.returned.is_empty() || !self.redo.is_empty();
        !self.pending.is_empty() || self.requests.has_input() || has_redo
    }

    fn is_blocked(&self) -> bool {
        self.pending.front().is_some_and(|it| matches!(it.merge, Merge::Blocking))
    }

    /// Whether closing the connection now would leave no request half done.
    pub(super) fn is_between_requests(&self) -> bool {
        self.transaction.is_none() && (self.is_blocked() || !self.is_busy())
    }

    /// The memory for queued commands and subscriptions.
    pub(super) fn held_bytes(&self) -> usize {
        self.subscriptions.bytes + self.transaction.as_ref().map_or(0, |it| it.bytes)
    }

    pub(super) fn open_shards(&self) -> ShardSet {
        self.sessions.keys().copied().collect()
    }

    /// Handles a gateway's response for the session with `shard`.
    pub(super) fn receive(&mut self, shard: usize, response: Response) {
        let Some(session) = self.sessions.get_mut(&shard) else { return };
        match response {
            Response::Send(_, bytes) => {
                session.is_closed |= !replies::split(bytes.into(), &mut session.replies);
            }
            Response::Close(_) => session.is_closed = true,
            Response::Throttle(_, is_throttled) => session.is_throttled = is_throttled,
            Response::AwaitWritable(_) => session.awaits_writable = true,
            Response::AwaitRoom | Response::CaughtUp(..) => {}
        }
    }

    /// Resumes each session once the client has read its replies.
    pub(super) fn writable(&mut self, shards: &mut Shards) {
        self.awaits_writable = false;
        self.own_bytes = 0;
        for (shard, session) in &mut self.sessions {
            if session.replies.is_empty() && std::mem::take(&mut session.awaits_writable) {
                shards.push(*shard, Request::Writable(session.id));
            }
        }
    }

    /// Passes on the replies that are ready, and sends the requests that can go. Returns whether the client
    /// waits for a link.
    pub(super) fn run(
        &mut self,
        shards: &mut Shards,
        request_bytes: usize,
        out: &mut Actions,
    ) -> bool {
        self.answer();
        self.drop_closed_sessions(shards);
        let stop = self.send_again(shards).or_else(|| self.read_requests(shards, request_bytes));
        let lacks_shard = !self.is_leaving && self.restore_subscriptions(shards);
        self.flush(shards, stop.is_none(), out);
        lacks_shard || stop == Some(Stop::Link)
    }

    /// Returns why the next request must wait, or `None` if no complete request is left.
    fn read_requests(&mut self, shards: &mut Shards, request_bytes: usize) -> Option<Stop> {
        let mut requests = std::mem::take(&mut self.requests);
        let stop = loop {
            self.is_fenced &= !self.pending.is_empty();
            self.is_subscribing &= !self.pending.is_empty();
            if self.is_fenced || self.is_closing || self.is_full() {
                break Some(Stop::Replies);
            }
            let is_anonymous = !self.setup.is_logged_in();
            match requests.parse(Limits { bulk_bytes: 512 << 20, request_bytes, is_anonymous }) {
                Ok(false) => break None,
                Ok(true) => match requests.with_args(|args| self.dispatch(args, shards)) {
                    Ok(()) => requests.pop(),
                    Err(stop) => break Some(stop),
                },
                Err(error) => {
                    self.reply(|reply| reply.error(&format!("ERR Protocol error: {error}")));
                    self.close_after_replies();
                }
            }
            if self.pending.front().is_some_and(|it| it.shards.is_empty()) {
                self.answer();
            }
        };
        requests.compact();
        self.requests = requests;
        stop
    }

    fn is_full(&self) -> bool {
        self.pending.len() >= PENDING_MAX
            || self.own_bytes > OUTPUT_BYTES_MAX
            || self.sessions.values().any(|it| it.is_throttled || it.is_closed)
    }

    /// Queues a reply that the router generates itself.
    pub(super) fn reply(&mut self, write: impl FnOnce(&mut Reply)) {
        let mut reply = Reply::new(self.setup.protocol());
        write(&mut reply);
        self.own_bytes += reply.bytes.len();
        self.owe(ShardSet::default(), Merge::Own(reply.bytes));
    }

    pub(super) fn close_after_replies(&mut self) {
        self.owe(ShardSet::default(), Merge::Close);
        self.is_fenced = true;
    }

    pub(super) fn owe(&mut self, shards: ShardSet, merge: Merge) {
        self.pending.push_back(Pending { shards, merge });
    }

    /// Sends a request to some shards, and queues a pending reply for their answers.
    pub(super) fn send(&mut self, to: ShardSet, args: &[&[u8]], merge: Merge, shards: &mut Shards) {
        to.iter().for_each(|shard| self.prepare_session(shard, shards));
        to.iter().for_each(|shard| self.write(shard, args));
        self.owe(to, merge);
    }

    pub(super) fn write(
        &mut self,
        shard: usize,
        args: impl IntoIterator<Item: AsRef<[u8]>, IntoIter: ExactSizeIterator>,
    ) {
        if let Some(session) = self.sessions.get_mut(&shard) {
            session.input.bulks(args);
        }
    }

    /// Opens a session if there is none, and gives it the connection's state.
    pub(super) fn prepare_session(&mut self, shard: usize, shards: &mut Shards) {
        let is_new = !self.sessions.contains_key(&shard);
        self.open_session(shard, shards);
        let Some(session) = self.sessions.get_mut(&shard) else { return };
        for args in self.setup.catch_up(&mut session.setup) {
            session.input.bulks(args);
            self.pending.push_back(Pending { shards: ShardSet::of(shard), merge: Merge::Replayed });
        }
        if is_new {
            self.subscribe_again(shard);
        }
    }

    pub(super) fn open_session(&mut self, shard: usize, shards: &mut Shards) -> &mut Session {
        self.sessions.entry(shard).or_insert_with(|| Session {
            id: shards.open_session(SessionOf { client: self.id, shard }, self.peer),
            input: Reply::default(),
            replies: VecDeque::new(),
            setup: SetupVersion::default(),
            is_subscribed: false,
            is_throttled: false,
            awaits_writable: false,
            has_sent_end: false,
            is_closed: false,
        })
    }

    pub(super) fn close_sessions(&mut self, set: ShardSet, shards: &mut Shards) {
        for (shard, session) in self.sessions.extract_if(.., |shard, _| set.contains(*shard)) {
            shards.close_session(shard, session.id);
        }
    }

    /// Passes on the messages and the replies that are next in order.
    pub(super) fn answer(&mut self) {
        let mut parts = Vec::new();
        self.pass_messages(self.open_shards());
        while let Some(from) = self.pending.front().map(|it| it.shards)
            && from.iter().all(|shard| !self.sessions[&shard].replies.is_empty())
            && let Some(Pending { merge, .. }) = self.pending.pop_front()
            && !self.is_closing
        {
            let next = |shard| self.sessions.get_mut(&shard)?.replies.pop_front();
            parts.clear();
            parts.extend(from.iter().filter_map(next));
            if let Some(merge) = self.hold_back(merge, from, &parts) {
                self.merge(merge, from, &parts);
            }
            self.pass_messages(from);
        }
    }

    fn pass_messages(&mut self, from: ShardSet) {
        for shard in from.iter() {
            let Some(Session { replies, is_subscribed, .. }) = self.sessions.get_mut(&shard) else {
                continue;
            };
            while let Some(message) =
                replies.pop_front_if(|it| replies::is_message(it, *is_subscribed))
            {
                self.output.extend_from_slice(&message);
            }
        }
    }

    /// Ends the connection if a session has closed and the client could miss something. Any other
    /// session is opened again when it is needed.
    fn drop_closed_sessions(&mut self, shards: &mut Shards) {
        let is_over = |session: &Session| session.is_closed && session.replies.is_empty();
        let closed = self.sessions.iter().filter(|(_, session)| is_over(session));
        for shard in ShardSet::from_iter(closed.map(|(shard, _)| *shard)).iter() {
            if let Some(at) = self.pending.iter().position(|it| it.shards.contains(shard)) {
                self.is_closing |= at == 0;
                continue;
            }
            // Nothing is published in a shard that is down.
            let misses_messages =
                self.sessions[&shard].is_subscribed && shards.linked().contains(shard);
            let in_transaction = self.transaction.as_ref().and_then(|it| it.shard);
            self.is_closing |= misses_messages
                || self.setup.is_tracking()
                || [self.watched, in_transaction].contains(&Some(shard))
                || self.sessions.len() == 1;
            self.close_sessions(ShardSet::of(shard), shards);
        }
        // Before a replica closes a connection, it may send an error that answers no request.
        let unasked = self.sessions.values().find(|it| it.is_closed && self.pending.is_empty());
        if let Some(session) = unasked {
            session.replies.iter().for_each(|error| self.output.extend_from_slice(error));
            self.is_closing = true;
        }
    }

    fn flush(&mut self, shards: &mut Shards, has_read_all: bool, out: &mut Actions) {
        let mut respond = |response| out.push(GatewayAction::Respond(response));
        // The replica must learn that a blocked client has gone, or the blocked command would consume an
        // element.
        let ends = self.has_ended && (has_read_all || self.is_blocked());
        for (shard, session) in &mut self.sessions {
            if !session.input.bytes.is_empty() {
                let bytes = std::mem::take(&mut session.input.bytes);
                shards.push(*shard, Request::Received(session.id, bytes.into()));
            }
            if ends && !std::mem::replace(&mut session.has_sent_end, true) {
                shards.push(*shard, Request::Ended(session.id));
            }
        }
        self.is_closing |= ends && self.pending.is_empty();
        if !self.output.is_empty() {
            respond(Response::Send(self.id, std::mem::take(&mut self.output)));
        }
        let is_paused =
            self.sessions.values().any(|it| it.awaits_writable && it.replies.is_empty());
        let must_read = is_paused || self.own_bytes > OUTPUT_BYTES_MAX;
        if must_read && !std::mem::replace(&mut self.awaits_writable, true) {
            respond(Response::AwaitWritable(self.id));
        }
        self.is_waiting = !has_read_all;
    }

    /// Stops reading from a client that lacks a turn, or that waits and has used its allowance.
    pub(super) fn control_flow(&mut self, allowance: usize, awaits_turn: bool, out: &mut Actions) {
        let throttles = awaits_turn || (self.is_waiting && self.requests.len() > allowance);
        if std::mem::replace(&mut self.is_throttled, throttles) != throttles {
            out.push(GatewayAction::Respond(Response::Throttle(self.id, throttles)));
        }
    }
}
