//! Pub/Sub across shards. A message is published in one shard, also by a script or a transaction, so
//! a channel or pattern is subscribed to in all of them. A shard channel has one shard. Keyspace
//! notifications come from the shards of `own_shards`, because cluster clients subscribe at each primary.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_keyspace::{Args, Command, Reply, Slots, Subscription, slot_of};

use super::client::Client;
use super::dispatch::Sent;
use super::replies::Merge;
use super::setup::SetupVersion;
use super::shards::{ShardSet, Shards, Unlinked};
use crate::entry::SUBSCRIPTIONS;
use crate::frames::State;
use crate::gateway::Inheritance;

const NOTIFICATIONS: &[u8] = b"__key";
/// The memory for a subscription, apart from its name.
const SUBSCRIPTION_BYTES: usize = 100;
/// A request with more names waits for earlier changes, because each name is compared with them all.
const OVERLAPPING_NAMES_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Subscriptions {
    /// The shards of each name, in the order of `SUBSCRIPTIONS`.
    names: [BTreeMap<Vec<u8>, ShardSet>; 3],
    /// The number of subscriptions in each shard.
    counts: BTreeMap<usize, usize>,
    pub(super) bytes: usize,
}

/// A request to add or to remove one subscription.
pub(super) struct Change {
    kind: Subscription,
    name: Vec<u8>,
    /// The shards of a new subscription, including those that are down.
    added: Option<ShardSet>,
}

pub(super) fn is_command(command: &Command) -> bool {
    command.name.ends_with("subscribe")
}

fn verb(kind: Subscription, is_added: bool) -> String {
    [["", "p", "s"][kind as usize], if is_added { "subscribe" } else { "unsubscribe" }].concat()
}

impl Subscriptions {
    /// The shards in which the client has a subscription.
    pub(super) fn shards(&self) -> ShardSet {
        self.counts.keys().copied().collect()
    }

    fn set(&mut self, kind: Subscription, name: &[u8], shards: Option<ShardSet>) {
        let names = &mut self.names[kind as usize];
        if let Some(old) = names.remove(name) {
            self.bytes -= SUBSCRIPTION_BYTES + name.len();
            old.iter().for_each(|shard| _ = self.counts.entry(shard).and_modify(|it| *it -= 1));
            self.counts.retain(|_, count| *count > 0);
        }
        if let Some(new) = shards {
            self.bytes += SUBSCRIPTION_BYTES + name.len();
            new.iter().for_each(|shard| *self.counts.entry(shard).or_default() += 1);
            names.insert(name.to_vec(), new);
        }
    }

    /// Writes the reply to a change, with the count of all shards.
    fn confirm(&self, kind: Subscription, is_added: bool, name: Option<&[u8]>, reply: &mut Reply) {
        let [channels, patterns, shards] = self.names.each_ref().map(BTreeMap::len);
        reply.push(3);
        reply.bulk(verb(kind, is_added).as_bytes());
        reply.bulk_or_null(name);
        reply.count(if kind == Subscription::Shard { shards } else { channels + patterns });
    }
}

impl Client {
    /// Sends a change, if possible before the earlier ones are confirmed. Clients rely on that: they
    /// subscribe, and then immediately read, on another connection, any data that they might have missed.
    pub(super) fn route_subscription(
        &mut self,
        command: &Command,
        args: Args<'_>,
        shards: &mut Shards,
    ) -> Sent {
        if !self.is_subscribing || !(1..=OVERLAPPING_NAMES_MAX).contains(&args[1..].len()) {
            self.require_answered()?;
        }
        let is_added = !command.name.ends_with("unsubscribe");
        let mut kinds = SUBSCRIPTIONS.into_iter();
        let kind =
            kinds.find(|kind| verb(*kind, is_added) == command.name).ok_or("ERR syntax error")?;
        let known = &self.subscriptions.names[kind as usize];
        let names: Vec<Vec<u8>> = match &args[1..] {
            [] => known.keys().cloned().collect(),
            named => named.iter().map(|name| name.to_vec()).collect(),
        };
        let mut changes = Vec::new();
        for name in names {
            let new = is_added.then(|| self.shards_of(kind, &name, shards)).transpose()?;
            let wanted = self.expected_shards(kind, &name).or(new).unwrap_or_default();
            let to = match is_added {
                true => shards.require_running(wanted).map_err(Unlinked::reason)?,
                false => wanted & self.open_shards(),
            };
            // A new session gets only the confirmed subscriptions.
            if !(to - self.open_shards()).is_empty() {
                self.require_answered()?;
            }
            changes.push((to, Change { kind, name, added: is_added.then_some(wanted) }));
        }
        if changes.is_empty() {
            let mut reply = Reply::new(self.setup.protocol());
            self.subscriptions.confirm(kind, false, None, &mut reply);
            self.owe(ShardSet::default(), Merge::Own(reply.bytes));
        }
        for (to, change) in changes {
            let name = change.name.clone();
            self.send(to, &[args[0], &name], Merge::Subscription(change), shards);
            let sessions = self.sessions.iter_mut().filter(|(shard, _)| to.contains(**shard));
            sessions.for_each(|(_, session)| session.is_subscribed = true);
        }
        self.is_subscribing = true;
        Ok(())
    }

    /// The shards that a subscription will have once all earlier changes are confirmed.
    fn expected_shards(&self, kind: Subscription, name: &[u8]) -> Option<ShardSet> {
        let latest = self.pending.iter().rev().find_map(|it| match &it.merge {
            Merge::Subscription(it) if it.kind == kind && it.name == name => Some(it.added),
            _ => None,
        });
        latest.unwrap_or_else(|| self.subscriptions.names[kind as usize].get(name).copied())
    }

    fn shards_of(
        &self,
        kind: Subscription,
        name: &[u8],
        shards: &Shards,
    ) -> Result<ShardSet, &'static str> {
        let all = self.all_shards(shards);
        Ok(match kind {
            _ if all != shards.all() => all,
            Subscription::Shard => ShardSet::of(Slots::shard_of(slot_of(name), shards.count())),
            _ if name.starts_with(NOTIFICATIONS) => self.own_shards(shards)?,
            _ => all,
        })
    }

    /// Completes a change that all its shards have confirmed.
    pub(super) fn finish_subscription(&mut self, Change { kind, name, added }: Change) {
        self.subscriptions.set(kind, &name, added);
        let mut reply = Reply::new(self.setup.protocol());
        self.subscriptions.confirm(kind, added.is_some(), Some(&name), &mut reply);
        self.output.append(&mut reply.bytes);
    }

    /// Gives a new session the client's subscriptions in its shard.
    pub(super) fn subscribe_again(&mut self, shard: usize) {
        for kind in SUBSCRIPTIONS {
            let names = self.subscriptions.names[kind as usize].iter();
            let names = names.filter(|(_, shards)| shards.contains(shard));
            for name in Vec::from_iter(names.map(|(name, _)| name.clone())) {
                self.write(shard, [verb(kind, true).into_bytes(), name]);
                self.owe(ShardSet::of(shard), Merge::Replayed);
                self.sessions.entry(shard).and_modify(|session| session.is_subscribed = true);
            }
        }
    }

    /// Opens the client's subscriptions at the new shards, as if they had been there from the start. `state` is that
    /// of a session at an old shard.
    pub(super) fn move_subscriptions(&mut self, state: Option<State>, shards: &mut Shards) {
        let mut by_shard = BTreeMap::<usize, Vec<(u8, Bytes)>>::new();
        let old = std::mem::take(&mut self.subscriptions);
        for (kind, names) in SUBSCRIPTIONS.into_iter().zip(old.names) {
            for name in names.into_keys() {
                let to = self.shards_of(kind, &name, shards).unwrap_or(shards.all());
                self.subscriptions.set(kind, &name, Some(to));
                let name = (kind as u8, Bytes::from(name));
                to.iter().for_each(|shard| by_shard.entry(shard).or_default().push(name.clone()));
            }
        }
        // In RESP3 a subscriber can still send any command. In RESP2 it cannot, so `state` alone must be
        // enough to restore the connection.
        let state = state.filter(|it| it.is_resp3 || !it.is_provisional);
        for (shard, subscriptions) in by_shard {
            let Some(state) = state.clone() else { return self.is_closing = true };
            let setup = if state.is_resp3 { SetupVersion::default() } else { self.setup.version() };
            let session = self.open_session(shard, shards);
            (session.setup, session.is_subscribed) = (setup, true);
            let state = State { is_provisional: false, ..state };
            shards
                .gateway(shard)
                .set_initial_state(session.id, Inheritance { state, subscriptions });
            self.prepare_session(shard, shards);
        }
    }

    /// Opens the sessions that the client must listen to, once their shards have a link. Returns
    /// whether any is still missing.
    pub(super) fn restore_subscriptions(&mut self, shards: &mut Shards) -> bool {
        let mut needed = self.subscriptions.shards();
        if self.pending.is_empty() {
            self.sessions
                .iter_mut()
                .for_each(|(shard, it)| it.is_subscribed = needed.contains(*shard));
        }
        if self.setup.is_broadcasting() {
            needed = needed | self.own_shards(shards).unwrap_or(shards.all());
        }
        if self.pending.is_empty() && self.transaction.is_none() {
            let missing = needed - self.open_shards();
            for shard in missing.iter() {
                if shards.require_all(ShardSet::of(shard)).is_ok() {
                    self.prepare_session(shard, shards);
                }
            }
        }
        !(needed - self.open_shards()).is_empty()
    }
}
