//! The state of one client connection.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::Time;
use quorate_keyspace::{Args, Reply};

use super::blocking::FedKeys;
use super::modes::Replies;
use super::relay::RelayedClient;
use super::remote_waiters::BatchCount;
use super::saving::Download;
use super::tracking::Tracking;
use super::transaction::Transaction;
use super::{ConnectionId, Peer, Port};
use crate::entry::Origin;
use crate::request::Requests;

pub(super) const DEFAULT_USER: &str = "default";

/// An owned copy of a command's arguments, which can outlive the connection's input buffer.
pub(super) type OwnedArgs = Vec<Vec<u8>>;

pub(super) fn own(args: Args<'_>) -> OwnedArgs {
    args.iter().map(|arg| arg.to_vec()).collect()
}

pub(super) fn borrow(args: &OwnedArgs) -> Vec<&[u8]> {
    args.iter().map(Vec::as_slice).collect()
}

/// The event that a connection must wait for before it can run its next command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Wait {
    Nothing,
    /// Waits for a read barrier.
    Barrier,
    /// Waits for the results of in-flight operations.
    Results,
    /// Waits until the pipeline accepts writes.
    Pipeline,
    /// Waits for a blocking command to finish.
    Blocked,
    /// Waits for the client to read its replies.
    Writable,
    /// Waits until other clients have read enough of their replies.
    OutputWindow,
    /// Waits until the changes that the connection has read are committed.
    Commit,
    /// Waits for another connection's script.
    Script,
    /// Waits for the connection's own read-only script.
    OwnScript,
    /// Waits until the client's gateway has confirmed earlier output.
    Gateway,
    /// Waits for the end of `CLIENT PAUSE`.
    Pause,
    /// Waits until another connection has sent its large request.
    Stage,
    /// Waits until other nodes have retried the commands of their blocked clients.
    RemoteWaiters,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Access {
    /// The access level is unknown until a read barrier completes, because a lagging replica may
    /// not have the current passwords.
    Unknown,
    Anonymous,
    Authenticated,
}

/// The connection attributes that `CLIENT` commands set and show.
#[derive(Default)]
pub(super) struct Labels {
    pub(super) name: String,
    pub(super) library: String,
    pub(super) library_version: String,
    pub(super) last_command: Option<&'static str>,
}

pub(super) struct Connection {
    pub(super) id: ConnectionId,
    pub(super) peer: Peer,
    pub(super) relay: Option<Box<RelayedClient>>,
    pub(super) requests: Requests,
    /// Replies that have not been passed to the driver yet.
    pub(super) reply: Reply,
    pub(super) wait: Wait,
    /// The number of operations that are still waiting for a result.
    pub(super) in_flight: usize,
    /// The number of in-flight operations whose replies have been buffered in advance. No output is
    /// sent until these operations have committed.
    pub(super) unconfirmed: usize,
    /// Read requests up to this offset in the input stream are covered by a completed read barrier.
    pub(super) fresh_until: u64,
    /// How many entries this node had executed when that barrier found no uncommitted change.
    pub(super) clean_at: Option<u64>,
    /// No output is sent until this many executed entries have committed. See `uncommitted`.
    pub(super) held_until: Option<u64>,
    /// The connection was admitted while a script blocked the read barrier, so the passwords may have been
    /// stale. It may only kill the script, and is closed if a password turns out to have changed.
    pub(super) is_provisional: bool,
    /// The connection's part of the input of all clients. See `buffers`.
    pub(super) counted_bytes: usize,
    /// The memory for the arguments of the last blocking command.
    pub(super) blocked_bytes: usize,
    /// The part of `reply` that has been counted as output already.
    pub(super) pushed_bytes: usize,
    /// The stream offset of the last `AUTH` or `HELLO` that started a barrier.
    pub(super) login_end: u64,
    /// Reads and writes up to these offsets in the input stream have timed out and will be refused.
    pub(super) reads_refused_until: u64,
    pub(super) writes_refused_until: u64,
    /// Until this batch is applied, reads go through the log. See `results`.
    pub(super) reads_after_batch: Option<u64>,
    /// Bytes sent since the driver last confirmed that the client is reading.
    pub(super) sent_bytes: usize,
    pub(super) access: Access,
    pub(super) user: String,
    pub(super) has_tried_login: bool,
    /// The user's row in the table of `usage`, and the offset of the input that has been counted there.
    pub(super) usage_row: usize,
    pub(super) metered_until: u64,
    pub(super) db: usize,
    pub(super) staleness_max: Duration,
    pub(super) transaction: Option<Transaction>,
    pub(super) is_watching: bool,
    /// The subscribed channels and patterns of each kind, in the order of `SUBSCRIPTIONS`.
    pub(super) subscriptions: [BTreeSet<Vec<u8>>; 3],
    pub(super) tracking: Option<Box<Tracking>>,
    pub(super) replies: Replies,
    /// The keys with blocked clients that unanswered commands may have added to. See `blocking`.
    pub(super) fed_keys: FedKeys,
    /// Whether the last proposed command is a script.
    pub(super) has_proposed_script: bool,
    /// The batch and the time of the last result. See `remote_waiters`.
    pub(super) last_result: (BatchCount, Time),
    /// Whether the next command has waited for the blocked clients of other nodes.
    pub(super) is_delayed: bool,
    /// Whether `CLIENT NO-TOUCH` is on.
    pub(super) leaves_keys_untouched: bool,
    /// Whether a login has failed that may have been meant for another instance. The client must then log in,
    /// although this instance needs no password.
    pub(super) is_locked_out: bool,
    /// Whether the client has said that it wants only an RDB file from `SYNC`.
    pub(super) wants_only_rdb: bool,
    pub(super) export: Option<Box<Download>>,
    pub(super) labels: Labels,
    pub(super) opened_at: Time,
    /// When the connection last started or finished a command.
    pub(super) active_at: Time,
    pub(super) is_runnable: bool,
    pub(super) is_throttled: bool,
    /// The rest of a large request is not read until others have finished. See `backpressure`.
    pub(super) awaits_turn: bool,
    /// The client has closed its sending side.
    pub(super) has_ended: bool,
    pub(super) is_closing: bool,
}

impl Connection {
    pub(super) fn new(id: ConnectionId, peer: Peer, now: Time) -> Self {
        Self {
            id,
            peer,
            relay: None,
            requests: Requests::default(),
            reply: Reply::default(),
            wait: Wait::Nothing,
            in_flight: 0,
            unconfirmed: 0,
            fresh_until: 0,
            clean_at: None,
            held_until: None,
            is_provisional: false,
            counted_bytes: 0,
            blocked_bytes: 0,
            pushed_bytes: 0,
            login_end: 0,
            reads_refused_until: 0,
            writes_refused_until: 0,
            reads_after_batch: None,
            sent_bytes: 0,
            // Only nodes can open a mover's connection.
            access: if peer.port == Port::Mover { Access::Authenticated } else { Access::Unknown },
            user: DEFAULT_USER.into(),
            has_tried_login: false,
            usage_row: 0,
            metered_until: 0,
            db: 0,
            staleness_max: Duration::ZERO,
            transaction: None,
            is_watching: false,
            subscriptions: Default::default(),
            tracking: None,
            replies: Replies::On,
            fed_keys: FedKeys::new(),
            has_proposed_script: false,
            last_result: (0, now),
            is_delayed: false,
            leaves_keys_untouched: false,
            is_locked_out: false,
            wants_only_rdb: false,
            export: None,
            labels: Labels::default(),
            opened_at: now,
            active_at: now,
            is_runnable: false,
            is_throttled: false,
            awaits_turn: false,
            has_ended: false,
            is_closing: false,
        }
    }

    pub(super) fn origin(&self) -> Origin<'_> {
        Origin { client: self.id.0, db: self.db, protocol: self.reply.protocol, user: &self.user }
    }

    /// Whether this is a client of the data port that no gateway relays.
    pub(super) fn is_direct_client(&self) -> bool {
        self.relay.is_none() && self.peer.port == Port::Data
    }

    pub(super) fn is_subscribed(&self) -> bool {
        self.subscriptions.iter().any(|names| !names.is_empty())
    }

    pub(super) fn is_idle_for(&self, now: Time, duration: Duration) -> bool {
        let waits = self.wait != Wait::Nothing || self.in_flight > 0 || self.is_subscribed();
        !waits && !self.awaits_turn && now.since(self.active_at) > duration
    }

    /// Whether ending the node's session could make this connection miss a result, a published
    /// message or a change to a key.
    pub(super) fn depends_on_session(&self) -> bool {
        self.in_flight > 0 || self.is_watching || self.is_listening()
    }

    /// Whether the next reply waits for an entry to commit.
    pub(super) fn awaits_commit(&self) -> bool {
        self.in_flight > 0 || self.held_until.is_some()
    }

    /// Whether the connection is waiting for an action by another client.
    pub(super) fn is_listening(&self) -> bool {
        self.is_subscribed() || self.wait == Wait::Blocked || self.tracking.is_some()
    }

    /// Whether the connection has only state that a gateway's checkpoint can hold.
    pub(super) fn can_move(&self) -> bool {
        let has_mode =
            self.replies != Replies::On || self.leaves_keys_untouched || self.is_locked_out;
        !self.is_provisional && !has_mode && self.tracking.is_none() && self.export.is_none()
    }

    pub(super) fn resume(&mut self, from: Wait) {
        if self.wait == from {
            self.wait = Wait::Nothing;
        }
    }

    pub(super) fn finish_barrier(&mut self, until: u64, has_passed: bool, clean_at: Option<u64>) {
        if has_passed {
            self.clean_at = clean_at;
            self.fresh_until = until;
        } else {
            self.clean_at = None;
            self.reads_refused_until = until;
        }
        self.resume(Wait::Barrier);
    }

    pub(super) fn refuse_writes(&mut self) {
        self.writes_refused_until = self.requests.end().max(1);
        self.resume(Wait::Pipeline);
    }

    pub(super) fn close(&mut self) {
        self.is_closing = true;
    }

    /// Closes the connection. The error is sent only if it cannot be mistaken for the reply to a request.
    pub(super) fn fail_or_close(&mut self, error: &str) {
        if self.in_flight == 0 { self.fail(error) } else { self.close() }
    }

    /// Sends an error and closes the connection.
    pub(super) fn fail(&mut self, error: &str) {
        self.reply.error(error);
        self.close();
    }
}
