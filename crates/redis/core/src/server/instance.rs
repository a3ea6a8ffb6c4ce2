//! The parts of the server that are specific to a named instance: its logins, its policy and its slots.

use quorate_contracts::NodeId;
use quorate_keyspace::{Args, Command, SLOTS, Slots, lookup};

use super::connection::{Access, Connection, DEFAULT_USER, borrow};
use super::executor::{Stop, Turn};
use super::local::{Handled, is, number};
use super::transaction::Transaction;
use super::{Port, Server};
use crate::Store;
use crate::entry::Entry;

/// The name of the instance that every cluster has.
pub const DEFAULT_INSTANCE: &str = "default";
/// The user name with which `quorate import` and `restore` load an instance. No user can have it.
pub const LOADER: &str = "quorate";

/// The instance that a server belongs to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InstanceConfig {
    /// Its name.
    pub name: String,
    /// The slots of this shard, if the instance speaks Redis Cluster's protocol.
    pub slots: Option<Slots>,
    /// The `maxmemory-policy` that an operator has set, and a version that rises each time.
    pub policy: Option<(u32, String)>,
    /// The other instances that Sentinel clients are told of.
    pub other_masters: Vec<Master>,
    /// Whether the cluster has, or has had, named instances. Only the default instance is told.
    pub has_neighbours: bool,
    /// All resharding attempts up to this number are cancelled.
    pub cancelled_attempts: u32,
    /// Whether new shards have replaced this one.
    pub is_retired: bool,
    /// Whether all clients must come through routers. Those that are connected to this process must reconnect.
    pub needs_router: bool,
}

impl Default for InstanceConfig {
    fn default() -> Self {
        Self {
            name: DEFAULT_INSTANCE.into(),
            slots: None,
            policy: None,
            other_masters: Vec::new(),
            has_neighbours: false,
            cancelled_attempts: 0,
            is_retired: false,
            needs_router: false,
        }
    }
}

/// An instance, as Sentinel clients see it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Master {
    /// The master's name.
    pub name: String,
    /// The head, and its address for clients.
    pub primary: (NodeId, String),
    /// The other serving replicas.
    pub replicas: Vec<(NodeId, String)>,
}

/// Splits a login's name, such as `ann.shop`, into the user and the instance.
pub fn split_login(name: &[u8]) -> Option<(&[u8], &[u8])> {
    let dot = name.iter().rposition(|byte| *byte == b'.')?;
    Some((&name[..dot], &name[dot + 1..]))
}

impl Server {
    /// The user that a login's name stands for in this instance.
    pub(super) fn user_of<'a>(&self, name: &'a [u8]) -> &'a [u8] {
        let instance = self.config.instance.name.as_bytes();
        let has_accounts = self.config.accounts.is_some();
        // The ACL users of the default instance may have any name but the loader's.
        let is_loader = split_login(name) == Some((LOADER.as_bytes(), instance));
        if instance == DEFAULT_INSTANCE.as_bytes() && !has_accounts && !is_loader {
            return name;
        }
        match split_login(name).filter(|(_, named)| *named == instance) {
            Some((user, _)) if user == LOADER.as_bytes() => DEFAULT_USER.as_bytes(),
            Some((user, _)) => user,
            None if name == instance && !has_accounts => DEFAULT_USER.as_bytes(),
            None => name,
        }
    }

    /// The operator's policy and its version, while the keyspace lacks it.
    pub(super) fn missing_policy(&self, store: &Store) -> Option<(u32, &str)> {
        let (version, policy) = self.config.instance.policy.as_ref()?;
        (u64::from(*version) > store.keyspace().policy_version()).then_some((*version, policy))
    }

    pub(super) fn propose_policy(&mut self, store: &Store, out: &mut super::Outputs) {
        if let Some((version, policy)) = self.missing_policy(store) {
            let policy = &policy.to_owned();
            self.pipeline.propose_entry(&Entry::SetPolicy { version, policy }, out);
        }
    }

    /// Proposes an entry after `maxmemory` has changed. The head's limits are replicated in its entries, so
    /// this lets `CONFIG GET` show the new value before the next write.
    pub(super) fn propagate_maxmemory(&mut self, old_bytes: usize, out: &mut super::Outputs) {
        let is_named = self.config.instance.name != DEFAULT_INSTANCE;
        let is_head = self.chain.head == Some(self.config.node);
        if is_named && is_head && self.config.limits.memory_bytes != old_bytes {
            self.pipeline.propose_entry(&Entry::Expire, out);
        }
    }

    pub(super) fn set_instance(&mut self, instance: InstanceConfig, store: &Store) {
        self.scripts.engine.slots = instance.slots;
        let old = std::mem::replace(&mut self.config.instance, instance);
        self.announce_other_masters(&old.other_masters, store);
        self.end_direct_clients();
    }

    /// If clients need a router, closes each direct one once its requests have been answered.
    pub(super) fn end_direct_clients(&mut self) {
        if self.config.instance.needs_router {
            for id in self.select(Connection::is_direct_client) {
                self.update(id, |connection| connection.has_ended = true);
            }
        }
    }
}

impl Turn<'_> {
    /// Whether this instance needs no login while other instances do. An unknown password was then meant for
    /// another instance, so the client must not continue in this one.
    pub(super) fn is_open_beside_others(&self) -> bool {
        self.server.config.instance.has_neighbours
            && self.connection.peer.port == Port::Data
            && self.default_access() == Access::Authenticated
    }

    /// Refuses a command that does not belong to this shard. As in Redis, the keys of a transaction
    /// are checked together, by `EXEC`.
    pub(super) fn check_slots(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
    ) -> Result<(), Stop> {
        let Some(slots) = self.server.config.instance.slots else {
            // A command with fewer than three words cannot have two keys.
            if args.len() > 2 {
                self.server.note_crossing(command.name, [(command, args)]);
            }
            return Ok(());
        };
        command.check_in_cluster(args)?;
        if !self.queues(command) {
            slots.check_keys([(command, args)])?;
        }
        Ok(())
    }

    pub(super) fn check_transaction_slots(&mut self, transaction: &Transaction) -> Handled {
        let commands = transaction.commands.iter().map(|(command, args)| (*command, borrow(args)));
        let commands = Vec::from_iter(commands);
        let commands = commands.iter().map(|(command, args)| (*command, &args[..]));
        match self.server.config.instance.slots {
            Some(slots) => slots.check_keys(commands)?,
            None => self.server.note_crossing("exec", commands),
        }
        Ok(())
    }

    /// Answers `CLUSTER COUNTKEYSINSLOT` and `GETKEYSINSLOT`. The router answers the other subcommands.
    pub(super) fn run_slot_query(&mut self, args: Args<'_>) -> Result<(), Stop> {
        self.require_authenticated()?;
        let (slot, count) = match args {
            [_, verb, slot] if is(verb, "countkeysinslot") => (slot, None),
            [_, verb, slot, count] if is(verb, "getkeysinslot") => (slot, Some(number(count)?)),
            _ => {
                return Err(
                    "ERR use CLUSTER COUNTKEYSINSLOT slot or GETKEYSINSLOT slot count".into()
                );
            }
        };
        let slot = number(slot).ok().filter(|slot: &u16| usize::from(*slot) < SLOTS);
        let slot = slot.ok_or("ERR Invalid slot")?;
        self.require_answered()?;
        if self.server.head.has_partial_batch() {
            return Err(self.wait_for_script());
        }
        self.require_fresh(|| None)?;
        if self.store.is_fenced() {
            return Err("TRYAGAIN the instance's shards are being replaced".into());
        }
        let keyspace = self.store.keyspace();
        let exists = lookup(&[b"exists", b""])?;
        let user = &self.connection.user;
        let keys = keyspace.keys_in_slot(slot, self.server.unix_ms(self.server.now));
        let keys =
            keys.filter(|key| keyspace.users().denial(user, exists, &[b"exists", key]).is_none());
        match count {
            Some(count) => self.connection.reply.bulks(Vec::from_iter(keys.take(count))),
            None => self.connection.reply.count(keys.count()),
        }
        Ok(())
    }
}
