//! Processes one connection at a time. During its turn, a connection runs its buffered commands
//! until one of them has to wait. The replies are then sent together.

use quorate_contracts::{Object, ReadOptions, ServiceOutput};
use quorate_keyspace::Command;

use super::connection::{Access, Connection, Wait};
use super::{ConnectionId, Outputs, Reader, Response, Server};
use crate::Store;
use crate::frames::ToGateway;
use crate::request::{Limits, Requests};

/// After sending this many bytes, the server waits for the driver to confirm that the client is
/// still reading.
const OUTPUT_BYTES_MAX: usize = 1 << 20;
const PREFETCHED_KEYS: usize = 64;
/// The buffer space that is reserved for the reply to each prefetched key.
const USUAL_REPLY_BYTES: usize = 128;

/// A placeholder object for reads of the ACL users. No key hashes to it, so it becomes dirty only
/// through entries that can modify arbitrary state, such as ACL changes.
pub(super) const USERS: Object = Object(u64::MAX);

pub(super) const NOT_SERVING: &str = "MASTERDOWN this node is not serving: it is joining the chain, or cannot reach a majority of the cluster";
/// A shard sends this instead of `NOT_SERVING`, because cluster clients retry after `CLUSTERDOWN` but not
/// after `MASTERDOWN`.
const SHARD_NOT_SERVING: &str = "CLUSTERDOWN this shard cannot confirm that it is up to date";
const PROTECTED: &str = "DENIED the default user has no password, so only clients on this host may connect. \
    Set `password_file` or `allow_anonymous` in the [redis] table of the configuration";

/// Why a command has not run.
pub(super) enum Stop {
    /// The command has to wait. It stays in the input buffer and runs later.
    Wait(Wait),
    /// The command is answered with this error.
    Error(String),
}

impl<T: Into<String>> From<T> for Stop {
    fn from(error: T) -> Self {
        Self::Error(error.into())
    }
}

/// The context for processing one connection. The connection is taken out of the server's map until
/// its turn ends.
pub(super) struct Turn<'a> {
    pub(super) server: &'a mut Server,
    pub(super) connection: &'a mut Connection,
    pub(super) store: &'a Store,
    pub(super) out: &'a mut Outputs,
    /// The stream offsets of the end of the current request and the end of the received input.
    pub(super) request_end: u64,
    input_end: u64,
    /// The last command that was looked up, and its number of arguments. Pipelines often repeat it.
    pub(super) last_lookup: Option<(&'static Command, usize)>,
    /// The stopwatch at the end of the previous request and of the current one, if they were local reads. A
    /// read is timed from the end of the previous one, which saves a reading of the clock.
    pub(super) read_ends_us: (Option<u64>, Option<u64>),
}

impl Turn<'_> {
    /// Calls `work` for a connection, if it still exists.
    pub(super) fn with(
        server: &mut Server,
        id: ConnectionId,
        store: &Store,
        out: &mut Outputs,
        work: impl FnOnce(&mut Turn<'_>),
    ) {
        let Some(mut taken) = server.connections.remove(&id) else { return };
        server.statistics.usage.current = taken.usage_row;
        let mut turn = Turn {
            server,
            connection: &mut taken,
            store,
            out,
            request_end: 0,
            input_end: 0,
            last_lookup: None,
            read_ends_us: (None, None),
        };
        work(&mut turn);
        turn.server.buffers.count_input(turn.connection);
        turn.server.statistics.usage.count_input(turn.connection);
        if turn.connection.is_closing {
            turn.send_replies();
            turn.reset();
            match turn.connection.relay {
                Some(_) => turn.close_relayed(),
                None => turn.respond(Response::Close(id)),
            }
        } else {
            server.connections.insert(id, taken);
        }
    }

    pub(super) fn run(server: &mut Server, id: ConnectionId, store: &Store, out: &mut Outputs) {
        Self::with(server, id, store, out, |turn| {
            turn.connection.is_runnable = false;
            if turn.connection.relay.is_some() {
                turn.begin_relayed_turn();
            }
            let mut requests = std::mem::take(&mut turn.connection.requests);
            turn.run_commands(&mut requests);
            turn.connection.requests = requests;
            if turn.connection.held_until.is_some() && turn.connection.wait == Wait::Nothing {
                turn.connection.wait = Wait::Commit;
            }
            turn.pace_input();
            turn.send_replies();
            turn.control_flow();
        });
    }

    fn run_commands(&mut self, requests: &mut Requests) {
        self.input_end = requests.end();
        self.prefetch(requests);
        while self.may_continue() && (requests.has_input() || self.connection.export.is_some()) {
            if self.continue_export() {
                continue;
            }
            self.connection.active_at = self.server.now;
            match self.run_next(requests) {
                Ok(true) => requests.pop(),
                Ok(false) => return,
                Err(Stop::Wait(wait)) => self.connection.wait = wait,
                Err(Stop::Error(error)) => match self.require_answered() {
                    Err(Stop::Wait(wait)) => self.connection.wait = wait,
                    _ => self.connection.fail(&error),
                },
            }
        }
    }

    /// Lets the cache misses of pipelined reads overlap, once their barrier has passed.
    fn prefetch(&mut self, requests: &Requests) {
        if self.connection.fresh_until == self.input_end && requests.keys_of_gets().nth(1).is_some()
        {
            let mut keys = Vec::with_capacity(PREFETCHED_KEYS);
            keys.extend(requests.keys_of_gets().take(PREFETCHED_KEYS));
            self.store.keyspace().prefetch(self.connection.db, &keys);
            self.connection.reply.bytes.reserve(keys.len() * USUAL_REPLY_BYTES);
        }
    }

    fn may_continue(&self) -> bool {
        self.connection.wait == Wait::Nothing
            && !self.connection.is_closing
            && !self.server.is_draining
            && !self.is_output_full()
    }

    /// Whether the client must stop sending.
    pub(super) fn is_input_full(&self) -> bool {
        let Connection { wait, requests, awaits_turn, .. } = &*self.connection;
        let bytes_max = self.server.input_bytes_max(self.connection);
        *awaits_turn || (*wait != Wait::Nothing && requests.len() > bytes_max)
    }

    fn is_output_full(&self) -> bool {
        self.connection.sent_bytes + self.connection.reply.bytes.len() > OUTPUT_BYTES_MAX
    }

    /// Runs the next request, or returns `false` if it has not fully arrived. A `Stop::Error` from
    /// this function closes the connection.
    fn run_next(&mut self, requests: &mut Requests) -> Result<bool, Stop> {
        if self.connection.access == Access::Unknown {
            self.admit()?;
        }
        let is_anonymous = self.connection.access == Access::Anonymous;
        if is_anonymous {
            self.check_protected_mode()?;
        }
        let bulk_bytes = self.server.settings.bulk_bytes_max;
        let request_bytes = self.server.request_bytes_max();
        let limits = Limits { bulk_bytes, request_bytes, is_anonymous };
        if !requests.parse(limits).map_err(|error| format!("ERR Protocol error: {error}"))? {
            return Ok(false);
        }
        self.request_end = requests.end_of_first();
        self.read_ends_us = (self.read_ends_us.1, None);
        let reply = &mut self.connection.reply;
        reply.limit = reply.bytes.len().saturating_add(self.server.config.limits.reply_bytes);
        let logged = |it: &Connection| it.in_flight - it.unconfirmed;
        let before = logged(self.connection);
        self.connection.relay.iter_mut().for_each(|relay| relay.request_end = self.request_end);
        requests.with_args(|args| self.dispatch(args)).map_err(Stop::Wait)?;
        if self.connection.relay.is_some() {
            self.note_relayed(requests.consumed(), logged(self.connection) > before);
        }
        Ok(true)
    }

    /// Decides whether a new connection needs a password. The read barrier for this check covers
    /// only the first byte of input, so later reads need their own barrier.
    fn admit(&mut self) -> Result<(), Stop> {
        self.request_end = 1;
        self.pass_barrier_for_users(1)?;
        self.connection.access = self.default_access();
        self.check_protected_mode()
    }

    fn check_protected_mode(&self) -> Result<(), Stop> {
        let is_local = self.connection.peer.remote.ip().to_canonical().is_loopback();
        let is_open = self.default_access() == Access::Authenticated;
        let gateway_allows =
            self.connection.relay.as_ref().is_none_or(|it| it.guards.allows_anonymous);
        if is_open && !is_local && !(self.server.config.allows_anonymous && gateway_allows) {
            return Err(PROTECTED.into());
        }
        Ok(())
    }

    /// Succeeds once the local state is up to date for the current request. A single request waits
    /// only for the object that it reads. Pipelined requests share one barrier that covers all
    /// objects.
    pub(super) fn require_fresh(
        &mut self,
        object: impl FnOnce() -> Option<Object>,
    ) -> Result<(), Stop> {
        if self.request_end <= self.connection.fresh_until {
            self.hold_if_uncommitted();
            return Ok(());
        }
        let object = if self.request_end == self.input_end { object() } else { None };
        let staleness_max = self.connection.staleness_max;
        self.pass_barrier(self.input_end, ReadOptions { object, staleness_max })
    }

    /// Succeeds once the local copy of the passwords is up to date. Earlier barriers are not
    /// reused, because they may have allowed stale reads.
    pub(super) fn require_fresh_users(&mut self) -> Result<(), Stop> {
        let end = self.request_end;
        if std::mem::replace(&mut self.connection.login_end, end) != end {
            self.connection.fresh_until = 0;
        }
        self.pass_barrier_for_users(end)
    }

    /// Passes a read barrier for the users, or admits the connection provisionally during a long read-only
    /// script. The barrier would wait for that script, which the client may want to kill.
    fn pass_barrier_for_users(&mut self, until: u64) -> Result<(), Stop> {
        if self.server.is_stuck_reading() {
            self.connection.is_provisional = true;
            return Ok(());
        }
        self.pass_barrier(until, ReadOptions { object: Some(USERS), ..ReadOptions::default() })
    }

    fn pass_barrier(&mut self, until: u64, options: ReadOptions) -> Result<(), Stop> {
        if self.request_end <= self.connection.fresh_until {
            self.hold_if_uncommitted();
            return Ok(());
        }
        if self.request_end <= self.connection.reads_refused_until {
            let is_shard = self.server.config.instance.slots.is_some();
            return Err(if is_shard { SHARD_NOT_SERVING } else { NOT_SERVING }.into());
        }
        self.server.start_barrier(Reader::Connection(self.connection.id, until), options, self.out);
        Err(Stop::Wait(Wait::Barrier))
    }

    /// Succeeds if a request can be logged.
    pub(super) fn require_writable(&mut self) -> Result<(), Stop> {
        self.require_pipeline()?;
        self.require_resumable()
    }

    /// Succeeds if the pipeline can accept a write.
    pub(super) fn require_pipeline(&mut self) -> Result<(), Stop> {
        if self.request_end <= self.connection.writes_refused_until {
            return Err("NOREPLICAS Not enough good replicas to write.".into());
        }
        if self.server.scripts.blocks_writes() {
            return Err(self.wait_for_script());
        }
        if self.server.accepts_writes() {
            return Ok(());
        }
        self.server.held_writers.insert(self.connection.id);
        Err(Stop::Wait(Wait::Pipeline))
    }

    /// Succeeds if all earlier commands have been answered.
    pub(super) fn require_answered(&self) -> Result<(), Stop> {
        match *self.connection {
            Connection { in_flight: 1.., .. } => Err(Stop::Wait(Wait::Results)),
            Connection { held_until: Some(_), .. } => Err(Stop::Wait(Wait::Commit)),
            _ => Ok(()),
        }
    }

    fn send_replies(&mut self) {
        let counted = std::mem::replace(&mut self.connection.pushed_bytes, 0);
        let is_held = self.connection.unconfirmed > 0 || self.connection.held_until.is_some();
        self.server.count_output(self.connection.reply.bytes.len().saturating_sub(counted));
        if is_held {
            self.connection.pushed_bytes = self.connection.reply.bytes.len();
        } else if !self.connection.reply.bytes.is_empty() || self.connection.relay.is_some() {
            let bytes = std::mem::take(&mut self.connection.reply.bytes);
            self.connection.sent_bytes += bytes.len();
            self.server.statistics.counters.output_bytes += bytes.len() as u64;
            self.server.statistics.usage.of_current().sent_bytes += bytes.len() as u64;
            match self.connection.relay {
                Some(_) => self.send_checkpoint(bytes),
                None => self.respond(Response::Send(self.connection.id, bytes)),
            }
        }
    }

    /// Applies backpressure to input and output. Also closes a half-closed connection once all its
    /// replies have been sent.
    fn control_flow(&mut self) {
        let id = self.connection.id;
        if self.connection.wait == Wait::Nothing && self.is_output_full() {
            if self.connection.unconfirmed > 0 {
                self.connection.wait = Wait::Results;
            } else {
                self.connection.wait = Wait::Writable;
                self.connection.sent_bytes = 0;
                self.respond(Response::AwaitWritable(id));
            }
        }
        let Connection { wait, in_flight, has_ended, .. } = *self.connection;
        let throttles = self.is_input_full();
        if std::mem::replace(&mut self.connection.is_throttled, throttles) != throttles {
            self.respond(Response::Throttle(id, throttles));
        }
        if has_ended && in_flight == 0 && matches!(wait, Wait::Nothing | Wait::Blocked) {
            self.connection.close();
        }
    }

    /// A gateway is throttled by the checkpoints, which say how much it may send.
    fn respond(&mut self, response: Response) {
        match (&self.connection.relay, response) {
            (None, response) => self.out.push(ServiceOutput::Reply(response)),
            (Some(relay), Response::AwaitWritable(_)) => {
                self.server.gateways.send(relay, &ToGateway::AwaitWritable);
            }
            (Some(_), _) => {}
        }
    }
}
