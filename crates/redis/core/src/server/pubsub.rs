//! Subscriptions. `PUBLISH` goes through the log, so subscribers on all nodes see messages in the
//! same order. Each node delivers messages to its own subscribers. Only the subscriber counts are
//! replicated.

use std::collections::{BTreeMap, BTreeSet};

use quorate_keyspace::{Args, Subscription, glob_matches, lookup};

use super::buffers::subscription_bytes;
use super::connection::{Connection, own};
use super::executor::Turn;
use super::local::Handled;
use super::pipeline::Pending;
use super::{ConnectionId, Port, Server};
use crate::Store;
use crate::entry::{Operation, SUBSCRIPTIONS};

/// A connection's output is held until all its changes of subscriptions are confirmed. Once this much is
/// held, further changes wait, so that the output can be sent.
const HELD_BYTES_MAX: usize = 16 << 10;

/// Adds the prefix that a word has for this kind of subscription, as in `psubscribe`.
fn prefixed(kind: Subscription, word: &str) -> String {
    [["", "p", "s"][kind as usize], word].concat()
}

/// This node's subscribers, by kind and name.
pub(super) type Subscribers = [BTreeMap<Vec<u8>, BTreeSet<ConnectionId>>; 3];

impl Server {
    pub(super) fn publish(
        &mut self,
        port: Port,
        message: (&[u8], &[u8]),
        sharded: bool,
        store: &Store,
    ) {
        let (channel, _) = message;
        let kind = if sharded { Subscription::Shard } else { Subscription::Channel };
        self.send_message(port, kind, channel, message, store);
        let patterns = self.subscribers[Subscription::Pattern as usize].keys();
        let matching = patterns.filter(|pattern| !sharded && glob_matches(pattern, channel));
        for pattern in matching.cloned().collect::<Vec<_>>() {
            self.send_message(port, Subscription::Pattern, &pattern, message, store);
        }
    }

    /// Sends a message to the subscribers of `name`.
    fn send_message(
        &mut self,
        port: Port,
        kind: Subscription,
        name: &[u8],
        message: (&[u8], &[u8]),
        store: &Store,
    ) {
        let Some(ids) = self.subscribers[kind as usize].get(name) else { return };
        let write = message_writer(port, kind, name, message, store);
        for id in ids.iter().copied().collect::<Vec<_>>() {
            self.push_message(id, &write);
        }
    }
}

/// Returns a function that writes a message to a subscriber of `name` on `port`. A subscriber that
/// is no longer permitted to receive it is disconnected.
fn message_writer(
    port: Port,
    kind: Subscription,
    name: &[u8],
    (channel, payload): (&[u8], &[u8]),
    store: &Store,
) -> impl Fn(&mut Connection) {
    let word = prefixed(kind, "message");
    let verb = prefixed(kind, "subscribe");
    let command = lookup(&[verb.as_bytes(), name]).expect("subscriptions take one name");
    move |connection| {
        let parts: Args<'_> = match kind {
            Subscription::Pattern => &[word.as_bytes(), name, channel, payload],
            _ => &[word.as_bytes(), channel, payload],
        };
        let subscribe = [verb.as_bytes(), name];
        let is_denied =
            || store.keyspace().users().check(&connection.user, command, &subscribe).is_err();
        if connection.peer.port == Port::Data && is_denied() {
            connection.close();
        } else if connection.peer.port == port {
            connection.reply.push(parts.len());
            parts.iter().for_each(|part| connection.reply.bulk(part));
        }
    }
}

/// Writes a message to one connection, once for each subscription that it matches.
pub(super) fn write_if_subscribed(
    connection: &mut Connection,
    message: (&[u8], &[u8]),
    sharded: bool,
    store: &Store,
) {
    let (channel, _) = message;
    let all = &connection.subscriptions;
    let kind = if sharded { Subscription::Shard } else { Subscription::Channel };
    let exact = all[kind as usize].get(channel).map(|name| (kind, name.clone()));
    let patterns = all[Subscription::Pattern as usize].iter();
    let matching = patterns.filter(|pattern| !sharded && glob_matches(pattern, channel));
    let matching = matching.map(|pattern| (Subscription::Pattern, pattern.clone()));
    for (kind, name) in exact.into_iter().chain(matching).collect::<Vec<_>>() {
        message_writer(connection.peer.port, kind, &name, message, store)(connection);
    }
}

impl Turn<'_> {
    /// Whether subscriptions and watches may change before the earlier changes are confirmed. Clients rely on
    /// that: they subscribe, and then immediately read, on another connection, any data that they might have
    /// missed. It also lets a pipeline of such changes share one sync.
    pub(super) fn may_register_early(&self) -> bool {
        let Connection { in_flight, unconfirmed, held_until, reply, .. } = &*self.connection;
        in_flight == unconfirmed && held_until.is_none() && reply.bytes.len() < HELD_BYTES_MAX
    }

    pub(super) fn subscribe(&mut self, kind: Subscription, names: Args<'_>) -> Handled {
        self.require_room_for_subscriptions(names)?;
        for name in names {
            self.add_subscription(kind, name);
            self.confirm(kind, "subscribe", Some(name));
        }
        Ok(())
    }

    pub(super) fn add_subscription(&mut self, kind: Subscription, name: &[u8]) {
        if self.connection.subscriptions[kind as usize].insert(name.to_vec()) {
            let subscribers = self.server.subscribers[kind as usize].entry(name.to_vec());
            subscribers.or_default().insert(self.connection.id);
            self.server.buffers.subscribed_bytes += subscription_bytes(name);
            self.replicate(Operation::Subscribe, kind, name, Pending::Confirmation);
        }
    }

    /// Unsubscribes from `names`. If `names` is empty, removes all subscriptions of this kind.
    pub(super) fn unsubscribe(&mut self, kind: Subscription, names: Args<'_>) {
        let all = &self.connection.subscriptions[kind as usize];
        let names = if names.is_empty() { all.iter().cloned().collect() } else { own(names) };
        if names.is_empty() {
            self.confirm(kind, "unsubscribe", None);
        }
        for name in names {
            if self.connection.subscriptions[kind as usize].remove(&name) {
                self.forget_subscriber(kind, &name, Pending::Confirmation);
            }
            self.confirm(kind, "unsubscribe", Some(&name));
        }
    }

    pub(super) fn drop_subscriptions(&mut self) {
        for kind in SUBSCRIPTIONS {
            for name in std::mem::take(&mut self.connection.subscriptions[kind as usize]) {
                self.forget_subscriber(kind, &name, Pending::Nothing);
            }
        }
    }

    fn forget_subscriber(&mut self, kind: Subscription, name: &[u8], pending: Pending) {
        self.server.buffers.subscribed_bytes -= subscription_bytes(name);
        let subscribers = &mut self.server.subscribers[kind as usize];
        if let Some(ids) = subscribers.get_mut(name) {
            ids.remove(&self.connection.id);
            if ids.is_empty() {
                subscribers.remove(name);
            }
        }
        self.replicate(Operation::Unsubscribe, kind, name, pending);
    }

    fn replicate(
        &mut self,
        operation: Operation,
        kind: Subscription,
        name: &[u8],
        pending: Pending,
    ) {
        if let Some(relay) = &mut self.connection.relay {
            let is_added = operation == Operation::Subscribe;
            relay.subscriptions.push(((kind as u8, name.to_vec().into()), is_added));
        }
        if self.connection.peer.port == Port::Data {
            let batch = self.server.pipeline.add(self.connection, pending);
            // Mark an object as dirty, so that `PUBSUB` waits for this batch. Any object will do.
            batch.touch_key(name);
            batch.push(operation, &[&[kind as u8], name]);
            self.server.pipeline.count_listeners((operation == Operation::Subscribe).into());
        }
    }

    fn confirm(&mut self, kind: Subscription, word: &str, name: Option<&[u8]>) {
        let Connection { reply, subscriptions: [channels, patterns, shards], .. } = self.connection;
        let count = if kind == Subscription::Shard {
            shards.len()
        } else {
            channels.len() + patterns.len()
        };
        reply.push(3);
        reply.bulk(prefixed(kind, word).as_bytes());
        reply.bulk_or_null(name);
        reply.integer(count as i64);
    }
}
