//! Tells cluster clients from plain ones. A cluster client sends a command on all keys to each primary,
//! so it must get only that node's shards. A plain client asks one node, and must get all.
//!
//! A connection is a cluster client's if its [`Program`] has ever asked any node for the slot map. The
//! connection alone shows nothing: cluster clients fetch the map on one connection and open others, and
//! after a failure ioredis sends keys to any node, as a plain client does.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::Time;

use super::SlotMap;
use super::client::Client;
use super::dispatch::{NotSent, Sent, Stop};
use super::shards::{ShardSet, Shards};

/// The most programs that an instance remembers.
pub const PROGRAMS_MAX: usize = 256;
/// A new program gets the map after this long at the latest. ioredis waits for one second.
const ANSWER_WITHIN: Duration = Duration::from_millis(700);
/// The time in which the other nodes learn what this one has.
const SPREAD_WITHIN: Duration = Duration::from_millis(250);
const RECORD_EVERY: Duration = Duration::from_secs(2);

/// The CRC-32C of a login's name, a space, and the name of the client's library. Instances store it.
pub type Program = u32;

/// The programs that have asked this node for the map before the instance knew them.
#[derive(Default)]
pub(super) struct NewPrograms(BTreeMap<Program, NewProgram>);

struct NewProgram {
    answer_at: Time,
    /// When to ask that it be recorded, until it is.
    record_at: Option<Time>,
}

impl NewPrograms {
    pub(super) fn follow(&mut self, now: Time, map: &SlotMap) {
        for (program, new) in &mut self.0 {
            if map.cluster_programs.as_ref().is_some_and(|all| all.contains(program)) {
                new.answer_at = new.answer_at.min(now + SPREAD_WITHIN);
                new.record_at = None;
            }
        }
    }

    pub(super) fn take_due(&mut self, now: Time) -> Vec<Program> {
        let mut due = Vec::new();
        for (program, new) in &mut self.0 {
            if new.record_at.is_some_and(|at| at <= now) {
                new.record_at = Some(now + RECORD_EVERY);
                due.push(*program);
            }
        }
        due
    }
}

impl Client {
    fn program(&self) -> Program {
        crc32c::crc32c(&[self.setup.login_name(), self.setup.library()].join(&b' '))
    }

    /// Succeeds once the client may have the map, because the other nodes know its program.
    pub(super) fn require_known_program(&self, shards: &mut Shards) -> Sent {
        let program = self.program();
        let now = shards.now;
        let recorded = shards.map.cluster_programs.as_ref();
        let is_new = shards.count() > 1 && !recorded.is_some_and(|all| all.contains(&program));
        let answer_at = if recorded.is_some() { now + ANSWER_WITHIN } else { now };
        let NewPrograms(new) = &mut shards.new_programs;
        if is_new && new.len() < PROGRAMS_MAX {
            new.entry(program).or_insert(NewProgram { answer_at, record_at: Some(now) });
        }
        match new.get(&program) {
            Some(new) if now < new.answer_at => Err(NotSent::Wait(Stop::Link)),
            _ => Ok(()),
        }
    }

    /// The shards that the client's commands on all keys cover.
    pub(super) fn own_shards(&self, shards: &Shards) -> ShardSet {
        let program = self.program();
        let is_cluster = shards.new_programs.0.contains_key(&program)
            || shards.map.cluster_programs.as_ref().is_none_or(|all| all.contains(&program));
        if is_cluster && !self.setup.is_loader() { shards.own() } else { shards.all() }
    }
}
