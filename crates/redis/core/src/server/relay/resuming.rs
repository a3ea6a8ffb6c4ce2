//! Opens a relayed connection from a checkpoint. If an earlier replica may have proposed some of its
//! requests, the connection first takes over its record in the store (see `store/receipts.rs`), and sends the
//! replies that it finds there.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{LogIndex, NodeId};
use quorate_keyspace::{DATABASES, Protocol, lookup};

use super::RelayedClient;
use crate::Store;
use crate::entry::SUBSCRIPTIONS;
use crate::frames::{Guards, Open, Received, State};
use crate::request::Requests;
use crate::server::connection::{Access, Connection, Wait};
use crate::server::executor::Turn;
use crate::server::pipeline::Pending;
use crate::server::pubsub::write_if_subscribed;
use crate::server::sentinel::FAILOVER_CHANNEL;
use crate::server::transaction::Transaction;
use crate::server::{ConnectionId, Outputs, Peer, Port, Server, TOO_MANY_CLIENTS};
use crate::store::{Ending, RelayStep};

/// A connection that has yet to take its record over.
pub(super) struct Resuming {
    subscriptions: Vec<(u8, Bytes)>,
}

impl Server {
    pub(super) fn open_relayed(
        &mut self,
        id: ConnectionId,
        link: ConnectionId,
        client: u64,
        open: Open,
        store: &Store,
        out: &mut Outputs,
    ) {
        let Open { peer, guards, attempt, checkpoint, state, subscriptions, input } = open;
        let relay = RelayedClient {
            link,
            client,
            attempt,
            guards,
            ticket: state.ticket,
            request_end: checkpoint.answered,
            unanswered: Default::default(),
            transaction_from: checkpoint.needed_from,
            is_executing: false,
            has_lost_watch: state.is_watching,
            resuming: Some(Resuming { subscriptions }),
            checkpoint,
            state: state.clone(),
            subscriptions: Vec::new(),
            room_until: 0,
            sent: 0,
            needed: 0,
            asked: 0,
            received: Received { outputs: 0, answered: checkpoint.answered },
            kept_bytes: 0,
        };
        let mut connection = Connection::new(id, peer, self.now);
        connection.relay = Some(Box::new(relay));
        connection.requests = Requests::starting_at(checkpoint.needed_from, &input);
        connection.metered_until = checkpoint.needed_from;
        let refusal = self.refusal(peer, guards);
        self.connections.insert(id, Box::new(connection));
        self.statistics.counters.connections_received += 1;
        Turn::with(self, id, store, out, |turn| match refusal {
            // A resumed client could mistake the error for a reply.
            Some(_) if checkpoint.answered > 0 || !input.is_empty() => turn.connection.close(),
            Some(error) => {
                turn.connection.relay.iter_mut().for_each(|relay| relay.resuming = None);
                turn.connection.fail(error);
            }
            None => turn.restore(state, checkpoint.answered),
        });
        self.update(id, |_| {});
    }

    /// Returns why a client is refused, if it is. It must meet the requirements of both the gateway's node
    /// and this one. The gateway has already checked its own TLS settings.
    fn refusal(&mut self, peer: Peer, gateway: Guards) -> Option<&'static str> {
        if self.connections.len() >= self.clients_max() {
            self.statistics.counters.connections_rejected += 1;
            Some(TOO_MANY_CLIENTS)
        } else if self.config.needs_tls && !gateway.needs_tls {
            Some("DENIED the replicas require TLS, and this node has no `tls` in its [redis] table")
        } else if self.config.needs_certificate && !peer.has_certificate {
            Some("DENIED the replicas require a client certificate")
        } else if gateway.needs_password && self.config.password.is_none() {
            Some(
                "DENIED this node has a `password_file`, and a replica has none; set it on all nodes",
            )
        } else {
            None
        }
    }
}

impl Turn<'_> {
    fn restore(&mut self, state: State, answered: u64) {
        let connection = &mut *self.connection;
        let is_gone = state.user.as_ref().is_some_and(|user| !self.server.knows(user, self.store));
        if is_gone || state.is_provisional || usize::from(state.db) >= DATABASES {
            return connection.close();
        }
        if let Some(user) = state.user {
            connection.access = Access::Authenticated;
            connection.user = user;
            connection.has_tried_login = true;
            self.meter_user();
        }
        let connection = &mut *self.connection;
        connection.db = state.db.into();
        connection.reply.protocol = if state.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
        let labels = &mut connection.labels;
        (labels.name, (labels.library, labels.library_version)) = state.labels;
        connection.staleness_max = match state.staleness_ms {
            u64::MAX => Duration::MAX,
            bound_ms => Duration::from_millis(bound_ms),
        };
        self.server.monitors.extend(state.is_monitor.then_some(connection.id));
        connection.transaction = state.transaction.map(Transaction::new);
        self.queue_again(answered);
    }

    /// Rebuilds the transaction from its requests, which were checked when they were answered.
    fn queue_again(&mut self, answered: u64) {
        let mut requests = std::mem::take(&mut self.connection.requests);
        requests.skip_until(answered, |args| {
            if let Some(command) = lookup(args).ok().filter(|command| self.queues(command))
                && let Some(transaction) = &mut self.connection.transaction
            {
                transaction.push(self.server.sizes(), command, args);
            }
        });
        self.connection.requests = requests;
    }

    /// Proposes to take the record over, or completes a connection that has none.
    pub(super) fn continue_resuming(&mut self) {
        let Connection { relay: Some(relay), wait: Wait::Nothing, is_closing: false, .. } =
            &*self.connection
        else {
            return;
        };
        if relay.resuming.is_none() {
        } else if relay.ticket.is_none() {
            self.resume_listening();
        } else if self.connection.writes_refused_until > 0 {
            self.connection.close();
        } else if self.server.accepts_writes() {
            self.propose_step(RelayStep::Resume, Pending::Resumption);
            self.connection.wait = Wait::Results;
        } else {
            self.server.held_writers.insert(self.connection.id);
            self.connection.wait = Wait::Pipeline;
        }
    }

    /// Sends the replies to the requests that ran for earlier replicas, and drops those requests.
    pub(in crate::server) fn finish_resuming(&mut self, replies: &[u8], ending: Ending) {
        let Ending::Resumed { until, last } = ending else { return self.connection.close() };
        if !self.resume_listening() {
            return;
        }
        let Connection { requests, relay, transaction, .. } = self.connection;
        let has_run = until > requests.consumed();
        requests.skip_until(until, |_| {});
        // In a transaction, only `EXEC` is logged.
        let executed = transaction.take_if(|_| has_run);
        if let Some(relay) = relay {
            relay.transaction_from = if has_run { until } else { relay.transaction_from };
            relay.has_lost_watch &= executed.is_none();
        }
        let commands = executed.map(|it| it.commands).unwrap_or_default();
        self.finish_transaction(&commands, replies, *last);
    }

    /// Subscribes again, and sends the missed messages. Returns false if that is impossible.
    fn resume_listening(&mut self) -> bool {
        let Some(relay) = &mut self.connection.relay else { return false };
        let Some(Resuming { subscriptions }) = relay.resuming.take() else { return true };
        let published = relay.checkpoint.published;
        let master = relay.state.master;
        relay.need_receipt();
        let is_whole = subscriptions.iter().all(|(kind, name)| {
            let kind = SUBSCRIPTIONS.get(usize::from(*kind));
            let has_room = self.require_room_for_subscriptions(&[name]).is_ok();
            if has_room && let Some(kind) = kind {
                self.add_subscription(*kind, name);
                true
            } else {
                false
            }
        }) && match self.connection.peer.port {
            _ if subscriptions.is_empty() => true,
            Port::Data | Port::Mover => self.send_missed_messages(published),
            Port::Sentinel => {
                self.send_missed_failover(master);
                true
            }
        };
        self.connection.is_closing |= !is_whole;
        self.connection.relay.iter_mut().for_each(|relay| relay.subscriptions.clear());
        is_whole
    }

    fn send_missed_messages(&mut self, published: LogIndex) -> bool {
        let Some(missed) = self.server.gateways.backlog.after(published) else { return false };
        if !self.server.has_room_for_messages() {
            return false;
        }
        for it in missed {
            write_if_subscribed(
                self.connection,
                (&it.channel, &it.payload),
                it.is_sharded,
                self.store,
            );
        }
        self.connection.pushed_bytes = self.connection.reply.bytes.len();
        self.server.count_output(self.connection.pushed_bytes);
        !self.connection.is_closing
    }

    fn send_missed_failover(&mut self, old: Option<NodeId>) {
        let heads = old.zip(self.server.chain.announced_head).filter(|(old, new)| old != new);
        if let Some((old, new)) = heads {
            let message = self.server.failover_message(old, new, self.store);
            let message = (FAILOVER_CHANNEL, message.as_bytes());
            write_if_subscribed(self.connection, message, false, self.store);
        }
    }
}
