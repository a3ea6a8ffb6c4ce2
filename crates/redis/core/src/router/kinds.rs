//! Distinguishes cluster clients from plain ones. A cluster client sends a command on all keys to each
//! primary, so it must get only that node's shards. A plain client asks one node, and must get all.
//!
//! A new connection does not reveal its kind, because cluster clients fetch the map on one connection and
//! send commands on others. So the instance records the [`ClientKind`] of each [`Program`] that asks for the
//! map. If a connection contradicts that record, or the record cannot decide, its commands on all keys are
//! refused.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::Time;
use quorate_keyspace::{Args, Reply};
use serde::{Deserialize, Serialize};

use super::SlotMap;
use super::client::Client;
use super::dispatch::{NotSent, Sent, Stop, is};
use super::shards::{ShardSet, Shards};

/// The most programs that an instance remembers.
const PROGRAMS_MAX: usize = 256;
/// A new program gets the map after this long at the latest, because ioredis gives up after one second.
const ANSWER_WITHIN: Duration = Duration::from_millis(700);
const DECLARE_WITHIN: Duration = Duration::from_secs(5);
/// The time allowed for a record to propagate from this node to the others.
const SPREAD_WITHIN: Duration = Duration::from_millis(250);
const RECORD_EVERY: Duration = Duration::from_secs(2);
/// A connection looks plain if at least this many of its keys, and at least a quarter of them, belong to
/// other nodes.
const STRAY_KEYS_MIN: u64 = 8;
/// How long clients get to learn a new map. After a failure, ioredis sends keys to any node until it has that
/// map.
const MAP_KNOWN_AFTER: Duration = Duration::from_secs(10);

const UNDECIDED: &str = "ERR cannot tell whether you mean all shards or this node's: send \
    QUORATE LIBRARY PLAIN for all, or QUORATE LIBRARY CLUSTER if your clients ask each primary. \
    That holds for this login and library; QUORATE CLIENT PLAIN|CLUSTER holds for one connection";
const CONTRADICTED: &str = "ERR this connection sends keys like a plain client, but a cluster client has \
    the same login and library: give it another user or lib-name, or send QUORATE CLIENT PLAIN for all \
    shards, or QUORATE CLIENT CLUSTER for this node's";

/// Identifies a client application: the CRC-32C of its login name, a space, and the name of its client
/// library. Instances store it.
pub type Program = u32;

/// Which shards a client means by a command on all keys. Instances store its name.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientKind {
    /// All shards.
    Plain,
    /// The shards of the node that it asks.
    Cluster,
    /// Either. `redis-cli` and older cluster clients both name no library.
    Undecided,
}

/// What an instance must record about a program.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProgramRecord {
    /// The program.
    pub program: Program,
    /// Its kind.
    pub kind: ClientKind,
    /// Whether a client has declared the kind explicitly. Only then does the record replace an earlier one.
    pub is_declared: bool,
}

impl ProgramRecord {
    /// Adds the record, unless there is no room for it.
    pub fn add_to(self, kinds: &mut BTreeMap<Program, ClientKind>) {
        if !self.is_in(kinds) && has_room(kinds, self.program) {
            kinds.insert(self.program, self.kind);
        }
    }

    fn is_in(self, kinds: &BTreeMap<Program, ClientKind>) -> bool {
        kinds.get(&self.program).is_some_and(|kind| *kind == self.kind || !self.is_declared)
    }
}

fn has_room<T>(programs: &BTreeMap<Program, T>, program: Program) -> bool {
    programs.len() < PROGRAMS_MAX || programs.contains_key(&program)
}

/// The programs whose records this node has requested.
#[derive(Default)]
pub(super) struct NewPrograms(BTreeMap<Program, NewProgram>);

struct NewProgram {
    record: ProgramRecord,
    answer_at: Time,
    /// When to request the record next, until the program is recorded.
    record_at: Option<Time>,
}

impl NewPrograms {
    pub(super) fn follow(&mut self, now: Time, map: &SlotMap) {
        for new in self.0.values_mut() {
            if map.client_kinds.as_ref().is_some_and(|all| new.record.is_in(all)) {
                new.answer_at = new.answer_at.min(now + SPREAD_WITHIN);
                new.record_at = None;
            }
        }
    }

    pub(super) fn take_due(&mut self, now: Time) -> Vec<ProgramRecord> {
        let mut due = Vec::new();
        for new in self.0.values_mut() {
            if new.record_at.is_some_and(|at| at <= now) {
                new.record_at = Some(now + RECORD_EVERY);
                due.push(new.record);
            }
        }
        due
    }

    fn add(&mut self, record: ProgramRecord, now: Time, wait: Duration) {
        let new = NewProgram { record, answer_at: now + wait, record_at: Some(now) };
        self.0.insert(record.program, new);
    }
}

/// The evidence about one connection's kind.
#[derive(Default)]
pub(super) struct Evidence {
    declared: Option<ClientKind>,
    has_map: bool,
    /// The number of keys sent since a primary last changed, and how many of them belong to other nodes.
    keys: u64,
    stray_keys: u64,
    since: Time,
}

impl Evidence {
    pub(super) fn count_key(&mut self, shard: usize, shards: &Shards) {
        if self.since != shards.known_at(MAP_KNOWN_AFTER) {
            (self.keys, self.stray_keys, self.since) = (0, 0, shards.known_at(MAP_KNOWN_AFTER));
        }
        if self.since <= shards.now {
            self.keys += 1;
            self.stray_keys += u64::from(!shards.own().contains(shard));
        }
    }

    fn looks_plain(&self, shards: &Shards) -> bool {
        self.since == shards.known_at(MAP_KNOWN_AFTER)
            && self.stray_keys >= STRAY_KEYS_MIN.max(self.keys / 4)
    }
}

impl Client {
    fn program(&self, library: &[u8]) -> Program {
        crc32c::crc32c(&[self.setup.login_name(), library].join(&b' '))
    }

    /// Notes an interactive `redis-cli`, which sends `COMMAND DOCS` before it shows its prompt.
    pub(super) fn note_interactive_cli(&mut self) {
        if self.setup.library().is_empty() {
            self.evidence.declared.get_or_insert(ClientKind::Plain);
        }
    }

    /// Succeeds once the client may have the map, because the other nodes know its program.
    pub(super) fn require_known_program(&mut self, shards: &mut Shards) -> Sent {
        if self.evidence.declared.is_some() || shards.count() == 1 {
            return Ok(());
        }
        self.evidence.has_map = true;
        let library = self.setup.library();
        let program = self.program(library);
        let kind = if library.is_empty() { ClientKind::Undecided } else { ClientKind::Cluster };
        let recorded = shards.map.client_kinds.as_ref();
        let is_new =
            recorded.is_none_or(|all| !all.contains_key(&program) && has_room(all, program));
        let new = &mut shards.new_programs;
        if is_new && !new.0.contains_key(&program) && has_room(&new.0, program) {
            let wait = if recorded.is_some() { ANSWER_WITHIN } else { Duration::ZERO };
            new.add(ProgramRecord { program, kind, is_declared: false }, shards.now, wait);
        }
        match new.0.get(&program) {
            Some(new) if shards.now < new.answer_at => Err(NotSent::Wait(Stop::Link)),
            _ => Ok(()),
        }
    }

    /// `QUORATE CLIENT kind` and `QUORATE LIBRARY kind [name]`, without the first word.
    pub(super) fn declare_kind(&mut self, args: Args<'_>, shards: &mut Shards) -> Sent {
        let kinds = [("plain", ClientKind::Plain), ("cluster", ClientKind::Cluster)];
        let named = kinds.into_iter().find(|(name, _)| args.get(1).is_some_and(|it| is(it, name)));
        match (named, is(args[0], "client"), args.len()) {
            (Some((_, kind)), true, 2) => self.evidence.declared = Some(kind),
            (Some((_, kind)), false, 2 | 3) => {
                let program = self.program(args.get(2).map_or(self.setup.library(), |name| name));
                require_recorded(ProgramRecord { program, kind, is_declared: true }, shards)?;
            }
            _ => {
                return Err(
                    "ERR use QUORATE CLIENT PLAIN|CLUSTER or QUORATE LIBRARY PLAIN|CLUSTER [name]"
                        .into(),
                );
            }
        }
        self.reply(Reply::ok);
        Ok(())
    }

    /// Whether the client is known to follow a redirection.
    pub(super) fn is_cluster_client(&self, shards: &Shards) -> bool {
        let recorded = || kind_of(self.program(self.setup.library()), shards);
        self.evidence.declared.unwrap_or_else(recorded) == ClientKind::Cluster
    }

    /// The shards that the client's commands on all keys cover.
    pub(super) fn own_shards(&self, shards: &Shards) -> Result<ShardSet, &'static str> {
        if shards.own() == shards.all() || self.setup.is_loader() {
            return Ok(shards.all());
        }
        let Evidence { declared, has_map, .. } = self.evidence;
        match declared.unwrap_or_else(|| kind_of(self.program(self.setup.library()), shards)) {
            ClientKind::Plain => Ok(shards.all()),
            ClientKind::Undecided if !has_map => Err(UNDECIDED),
            _ if declared.is_none() && self.evidence.looks_plain(shards) => Err(CONTRADICTED),
            _ => Ok(shards.own()),
        }
    }
}

fn kind_of(program: Program, shards: &Shards) -> ClientKind {
    let Some(recorded) = &shards.map.client_kinds else { return ClientKind::Cluster };
    let new = shards.new_programs.0.get(&program).map(|new| new.record.kind);
    let other = if has_room(recorded, program) { ClientKind::Plain } else { ClientKind::Undecided };
    recorded.get(&program).copied().or(new).unwrap_or(other)
}

/// Succeeds once a declared kind has reached all nodes.
fn require_recorded(record: ProgramRecord, shards: &mut Shards) -> Sent {
    let recorded = shards.map.client_kinds.as_ref().ok_or(
        "ERR QUORATE LIBRARY needs cluster level 15, which starts when all nodes are upgraded",
    )?;
    let new = &mut shards.new_programs;
    if new.0.get(&record.program).is_some_and(|it| shards.now < it.answer_at) {
        return Err(NotSent::Wait(Stop::Link));
    }
    let asked = new.0.remove(&record.program);
    if record.is_in(recorded) {
        return Ok(());
    }
    if asked.is_some_and(|it| it.record == record && it.record_at.is_some()) {
        return Err("TRYAGAIN the cluster has not confirmed the change".into());
    }
    if !has_room(recorded, record.program) || !has_room(&new.0, record.program) {
        return Err(format!(
            "ERR an instance remembers {PROGRAMS_MAX} libraries; use QUORATE CLIENT"
        )
        .into());
    }
    new.add(record, shards.now, DECLARE_WITHIN);
    Err(NotSent::Wait(Stop::Link))
}
