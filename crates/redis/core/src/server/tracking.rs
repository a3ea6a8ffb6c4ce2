//! Client-side caching: `CLIENT TRACKING` and its invalidation messages.
//!
//! Every replica applies every write, so each node tells its own clients, and nothing is replicated.
//!
//! Invariant: a key is tracked from the moment at which the reply to its read is written. Any change
//! that the reply does not show is reported after that. A client that could miss a message, because
//! its node misses entries or is cut off, is disconnected like a subscriber.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_keyspace::{Args, ClientId, Command, Reply, Route};

use super::connection::Connection;
use super::executor::Turn;
use super::local::{Handled, SYNTAX, is, number};
use super::{ConnectionId, Port, Server};

/// The channel on which a RESP2 client gets the messages that are redirected to it.
const CHANNEL: &[u8] = b"__redis__:invalidate";
/// The most keys that are tracked. This is Redis' default.
const KEYS_MAX: usize = 1_000_000;
/// The memory for a tracked key or prefix, apart from its name, and for each of its clients.
const KEY_BYTES: usize = 120;
const READER_BYTES: usize = 16;
/// The number of prefixes is limited because each change is compared with every prefix.
const PREFIXES_MAX: usize = 1_024;
const PREFIX_BYTES_MAX: usize = 1_024;

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Mode {
    #[default]
    EveryRead,
    OptIn,
    OptOut,
    Broadcast,
}

/// One connection's options.
#[derive(Default)]
pub(super) struct Tracking {
    mode: Mode,
    redirect: Option<ConnectionId>,
    has_broken_redirect: bool,
    ignores_own_writes: bool,
    prefixes: BTreeSet<Vec<u8>>,
    /// Whether `CLIENT CACHING` applies to the next command or transaction.
    has_caching_override: bool,
    /// The keys of the reads that go through the log, with the numbers of their batches.
    in_flight: VecDeque<(u64, Vec<u8>)>,
}

/// The keys that this node's clients cache. Keys are tracked by name, whatever their database.
#[derive(Default)]
pub(super) struct Trackers {
    clients: BTreeSet<ConnectionId>,
    /// The sorted readers of each key. A client that has disconnected stays listed until the key is removed.
    readers: BTreeMap<Vec<u8>, Vec<ConnectionId>>,
    bytes: usize,
    /// Keys are evicted in rotation, beginning after this one.
    last_evicted: Vec<u8>,
    prefixes: BTreeMap<Vec<u8>, BTreeSet<ConnectionId>>,
    /// The keys that the current entry has changed, for each client in broadcast mode.
    broadcasts: BTreeMap<ConnectionId, BTreeSet<Vec<u8>>>,
}

impl Tracking {
    fn tracks(&self, command: &Command) -> bool {
        let is_wanted = match self.mode {
            Mode::EveryRead => true,
            Mode::OptIn => self.has_caching_override,
            Mode::OptOut => !self.has_caching_override,
            Mode::Broadcast => false,
        };
        is_wanted
            && (matches!(command.route, Route::Read | Route::ReadAny) || command.runs_script())
    }

    /// The number that `CLIENT GETREDIR` shows.
    pub(super) fn redirect_id(tracking: Option<&Self>) -> i64 {
        tracking.map_or(-1, |it| it.redirect.map_or(0, |id| id.0.cast_signed()))
    }

    fn parse(mut options: Args<'_>) -> Result<Self, String> {
        let mut tracking = Self::default();
        let mut modes = Vec::new();
        while let Some(option) = options.split_off_first() {
            let mut value = || options.split_off_first().copied().ok_or(SYNTAX);
            match &option.to_ascii_lowercase()[..] {
                b"bcast" => modes.push(Mode::Broadcast),
                b"optin" => modes.push(Mode::OptIn),
                b"optout" => modes.push(Mode::OptOut),
                b"noloop" => tracking.ignores_own_writes = true,
                b"prefix" => _ = tracking.prefixes.insert(value()?.to_vec()),
                b"redirect" if tracking.redirect.is_some() => {
                    return Err("ERR A client can only redirect to a single other client".into());
                }
                b"redirect" => tracking.redirect = Some(ConnectionId(number(value()?)?)),
                _ => return Err(SYNTAX.into()),
            }
        }
        tracking.mode = modes.first().copied().unwrap_or_default();
        match (modes.contains(&Mode::Broadcast), modes.iter().any(|it| *it != tracking.mode)) {
            (false, _) if !tracking.prefixes.is_empty() => {
                Err("ERR PREFIX option requires BCAST mode to be enabled".into())
            }
            (true, true) => Err("ERR OPTIN and OPTOUT are not compatible with BCAST".into()),
            (false, true) => Err("ERR You can't use both OPTIN and OPTOUT".into()),
            _ => Ok(tracking),
        }
    }

    /// Fails if the options of `CLIENT TRACKING ON` contradict those in force.
    fn check_change(&self, new: &Self) -> Handled {
        let what = match (self.mode, new.mode) {
            (old, new) if (old == Mode::Broadcast) != (new == Mode::Broadcast) => {
                "BCAST mode on/off"
            }
            (Mode::OptIn, Mode::OptOut) | (Mode::OptOut, Mode::OptIn) => "OPTIN/OPTOUT mode",
            _ => return Ok(()),
        };
        Err(format!(
            "ERR You can't switch {what} before disabling tracking for this client, and then \
             re-enabling it with a different mode."
        ))
    }
}

impl Trackers {
    /// The numbers of clients, keys and prefixes.
    pub(super) fn counts(&self) -> [usize; 3] {
        [self.clients.len(), self.readers.len(), self.prefixes.len()]
    }

    /// Tracks the keys of a command that has read the local store.
    #[inline]
    pub(super) fn remember_read(
        &mut self,
        connection: &Connection,
        command: &Command,
        args: Args<'_>,
    ) {
        if connection.tracking.as_ref().is_some_and(|it| it.tracks(command)) {
            command.for_each_key(args, |key| self.remember(connection.id, key.to_vec()));
        }
    }

    fn remember(&mut self, id: ConnectionId, key: Vec<u8>) {
        let key_bytes = KEY_BYTES + key.len();
        let readers = self.readers.entry(key).or_default();
        if let Err(at) = readers.binary_search(&id) {
            self.bytes += READER_BYTES + if readers.is_empty() { key_bytes } else { 0 };
            readers.insert(at, id);
        }
    }

    fn forget(&mut self, key: &[u8]) -> Vec<ConnectionId> {
        let Some(readers) = self.readers.remove(key) else { return Vec::new() };
        self.bytes -= KEY_BYTES + key.len() + readers.len() * READER_BYTES;
        readers
    }
}

impl Server {
    /// Tells the clients that cache a key that it has changed.
    pub(super) fn invalidate(&mut self, key: &[u8], writer: Option<ClientId>) {
        let writer =
            writer.filter(|it| it.node == self.config.node.0).map(|it| ConnectionId(it.client));
        let tracking = |id| self.connections.get(&id).and_then(|it| it.tracking.as_deref());
        let silent = writer.filter(|id| tracking(*id).is_some_and(|it| it.ignores_own_writes));
        let Trackers { prefixes, broadcasts, .. } = &mut self.trackers;
        let matching = prefixes.iter().filter(|(prefix, _)| key.starts_with(prefix));
        for id in matching.flat_map(|(_, ids)| ids).filter(|id| Some(**id) != silent) {
            broadcasts.entry(*id).or_default().insert(key.to_vec());
        }
        for id in self.trackers.forget(key) {
            if Some(id) != silent {
                self.send_invalidation(id, |reply| reply.bulks([key]));
            } else {
                // The client may have read the key again after its write, in the same entry.
                self.trackers.remember(id, key.to_vec());
            }
        }
    }

    pub(super) fn send_broadcasts(&mut self) {
        while let Some((id, keys)) = self.trackers.broadcasts.pop_first() {
            self.send_invalidation(id, |reply| reply.bulks(keys));
        }
    }

    pub(super) fn invalidate_all(&mut self) {
        (self.trackers.readers, self.trackers.bytes) = Default::default();
        for id in self.trackers.clients.clone() {
            self.send_invalidation(id, Reply::null);
        }
    }

    /// Sends invalidations, and so stops tracking keys, while too many are tracked.
    pub(super) fn limit_tracked_keys(&mut self) {
        let bytes_max = self.config.limits.buffer_bytes / 2;
        while self.trackers.bytes > bytes_max || self.trackers.readers.len() > KEYS_MAX {
            let Trackers { readers, last_evicted, .. } = &mut self.trackers;
            let later = readers.range(std::mem::take(last_evicted)..);
            let Some((key, _)) = later.chain(&*readers).next() else { return };
            let key = key.clone();
            for id in self.trackers.forget(&key) {
                self.send_invalidation(id, |reply| reply.bulks([&key]));
            }
            self.trackers.last_evicted = key;
        }
    }

    fn send_invalidation(&mut self, id: ConnectionId, write_keys: impl FnOnce(&mut Reply)) {
        let tracking = self.connections.get(&id).and_then(|it| it.tracking.as_deref());
        let Some(redirect) = tracking.map(|it| it.redirect) else { return };
        let target = redirect.unwrap_or(id);
        if !self.connections.contains_key(&target) {
            return self.push_message(id, |connection| {
                connection.tracking.iter_mut().for_each(|it| it.has_broken_redirect = true);
                if connection.reply.is_resp3() {
                    connection.reply.push(2);
                    connection.reply.field("tracking-redir-broken").integer(target.0.cast_signed());
                }
            });
        }
        self.push_message(target, |connection| {
            if connection.export.is_some() {
                return connection.close();
            } else if connection.reply.is_resp3() {
                connection.reply.push(2);
                connection.reply.bulk(b"invalidate");
            } else if redirect.is_some() && connection.is_subscribed() {
                connection.reply.push(3);
                connection.reply.field("message").bulk(CHANNEL);
            } else {
                return;
            }
            write_keys(&mut connection.reply);
        });
    }
}

impl Turn<'_> {
    /// Notes the keys of a command that has just been added to the open batch.
    #[inline]
    pub(super) fn track_when_applied(&mut self, command: &Command, args: Args<'_>) {
        if let Some(tracking) = self.connection.tracking.as_mut().filter(|it| it.tracks(command)) {
            let batch = self.server.pipeline.open_number();
            command.for_each_key(args, |key| tracking.in_flight.push_back((batch, key.to_vec())));
        }
    }

    /// Tracks the keys of the logged reads whose replies have just been written.
    pub(super) fn track_applied_reads(&mut self) {
        let Some(tracking) = &mut self.connection.tracking else { return };
        let Server { pipeline, trackers, .. } = self.server;
        while let Some((_, key)) = tracking.in_flight.pop_front_if(|it| pipeline.has_applied(it.0))
        {
            trackers.remember(self.connection.id, key);
        }
    }

    pub(super) fn end_caching_choice(&mut self) {
        if let Connection { tracking: Some(tracking), transaction: None, .. } = self.connection {
            tracking.has_caching_override = false;
        }
    }

    pub(super) fn set_tracking(&mut self, switch: &[u8], options: Args<'_>) -> Handled {
        let mut new = Tracking::parse(options)?;
        // Some clients enable tracking on every connection. The Sentinel port has no keys, and must not
        // reveal any.
        if is(switch, "off") || self.connection.peer.port == Port::Sentinel {
            self.stop_tracking();
            return self.ok();
        }
        if !is(switch, "on") {
            return Err(SYNTAX.into());
        }
        let exists = |id| id == self.connection.id || self.server.connections.contains_key(&id);
        if !new.redirect.is_none_or(exists) {
            return Err("ERR The client ID you want redirect to does not exist".into());
        }
        if new.mode == Mode::Broadcast && new.prefixes.is_empty() {
            new.prefixes.insert(Vec::new());
        }
        if let Some(old) = &self.connection.tracking {
            old.check_change(&new)?;
            new.prefixes.extend(old.prefixes.iter().cloned());
            new.in_flight.clone_from(&old.in_flight);
        }
        self.check_prefixes(&new.prefixes)?;
        let id = self.connection.id;
        let trackers = &mut self.server.trackers;
        for prefix in &new.prefixes {
            trackers.prefixes.entry(prefix.clone()).or_default().insert(id);
        }
        trackers.clients.insert(id);
        self.store.keyspace().report_changes(true);
        self.connection.tracking = Some(Box::new(new));
        self.ok()
    }

    fn check_prefixes(&self, prefixes: &BTreeSet<Vec<u8>>) -> Handled {
        let known = &self.server.trackers.prefixes;
        let added = prefixes.iter().filter(|prefix| !known.contains_key(*prefix)).count();
        if known.len() + added > PREFIXES_MAX
            || prefixes.iter().any(|it| it.len() > PREFIX_BYTES_MAX)
        {
            return Err(format!(
                "OOM a node tracks at most {PREFIXES_MAX} prefixes of up to {PREFIX_BYTES_MAX} bytes"
            ));
        }
        if !prefixes.is_empty()
            && !self.store.keyspace().users().may_read_all_keys(&self.connection.user)
        {
            return Err(
                "NOPERM BCAST shows the names of all keys, so the user must be able to read them"
                    .into(),
            );
        }
        match prefixes.iter().zip(prefixes.iter().skip(1)).find(|(a, b)| b.starts_with(a)) {
            Some((shorter, longer)) => Err(format!(
                "ERR Prefix '{}' overlaps with another provided prefix '{}'. Prefixes for a single \
                 client must not overlap.",
                longer.escape_ascii(),
                shorter.escape_ascii()
            )),
            None => Ok(()),
        }
    }

    pub(super) fn stop_tracking(&mut self) {
        let Some(tracking) = self.connection.tracking.take() else { return };
        let id = self.connection.id;
        let trackers = &mut self.server.trackers;
        for prefix in tracking.prefixes {
            if trackers
                .prefixes
                .get_mut(&prefix)
                .is_some_and(|ids| ids.remove(&id) && ids.is_empty())
            {
                trackers.prefixes.remove(&prefix);
            }
        }
        trackers.clients.remove(&id);
        if trackers.clients.is_empty() {
            *trackers = Trackers::default();
            self.store.keyspace().report_changes(false);
        }
    }

    pub(super) fn choose_caching(&mut self, choice: &[u8]) -> Handled {
        let tracking = self.connection.tracking.as_mut().ok_or(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or \
             OPTOUT mode enabled",
        )?;
        let (word, mode, name) = match &choice.to_ascii_lowercase()[..] {
            b"yes" => ("YES", Mode::OptIn, "OPTIN"),
            b"no" => ("NO", Mode::OptOut, "OPTOUT"),
            _ => return Err(SYNTAX.into()),
        };
        if tracking.mode != mode {
            return Err(format!(
                "ERR CLIENT CACHING {word} is only valid when tracking is enabled in {name} mode."
            ));
        }
        tracking.has_caching_override = true;
        self.ok()
    }

    pub(super) fn describe_tracking(&mut self) {
        let Connection { tracking, reply, .. } = self.connection;
        let flags = tracking.as_ref().map_or(vec!["off"], |it| {
            let flags = [
                ("on", true),
                ("bcast", it.mode == Mode::Broadcast),
                ("optin", it.mode == Mode::OptIn),
                ("caching-yes", it.mode == Mode::OptIn && it.has_caching_override),
                ("optout", it.mode == Mode::OptOut),
                ("caching-no", it.mode == Mode::OptOut && it.has_caching_override),
                ("noloop", it.ignores_own_writes),
                ("broken_redirect", it.has_broken_redirect),
            ];
            flags.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)).collect()
        });
        reply.map(3);
        reply.field("flags").set(flags.len());
        flags.iter().for_each(|flag| reply.bulk(flag.as_bytes()));
        reply.field("redirect").integer(Tracking::redirect_id(tracking.as_deref()));
        reply.field("prefixes").bulks(Vec::from_iter(tracking.iter().flat_map(|it| &it.prefixes)));
    }
}
