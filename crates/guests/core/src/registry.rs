//! The replicated list of guests. A compare-and-set on a guest's view plays the role of the atomic
//! test-and-set in VM-FT (VM-5).
//!
//! Guests do not need leases. A deposed primary stops receiving acknowledgements, so it cannot
//! release any more output.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io::Read;

use quorate_contracts::{
    BadSnapshot, LogIndex, Malformed, NodeId, Progress, Snapshottable, StateMachine, WireFormat,
    wire_format,
};
use quorate_views::{Epoch, Member, View};
use thiserror::Error;

use crate::Leb128;
use crate::options::Hash;
use crate::record::{Record, Spec};
use crate::supervision::{Observation, Phase};

const GUESTS_MAX: usize = 64;
const SNAPSHOT_VERSION: u8 = 1;

/// A command in the registry's log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Command {
    /// The guest's name.
    pub name: String,
    /// The change to apply to the guest.
    pub action: Action,
}

wire_format!(Leb128: struct Command { name, action });

/// A change to one guest.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Adds the guest, or replaces one that has ended.
    Create(Spec),
    /// Stops the guest and deletes its record.
    Remove,
    /// Asks the primary to move to a node, or withdraws that request.
    Move(Option<NodeId>),
    /// Replaces the guest's replicas, provided that the given epoch is still current.
    Change(Epoch, Vec<Member>),
    /// Records why the guest ended, provided that the given epoch is still current.
    End(Epoch, String),
    /// Makes a replica that has replayed its node's disk the primary, provided that the given epoch
    /// is still current.
    Recover(Epoch, Member),
    /// Records the state of the program.
    Observe(Box<Observation>),
    /// Asks to end a runaway program. The request outlives the primary, which may be stuck.
    Interrupt(Epoch, u64, String),
    /// Asks to replace the program. The random id makes retries idempotent.
    Upgrade(u64, Hash),
}

wire_format!(Leb128: enum Action {
    1 => Create(spec), 2 => Remove, 3 => Move(to), 4 => Change(from, members), 5 => End(from, reason),
    6 => Recover(from, member), 7 => Observe(observation), 8 => Interrupt(from, number, cause), 9 => Upgrade(id, module),
});

/// Why a command had no effect.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Rejection {
    #[error("there is no guest of this name")]
    Unknown,
    #[error("a guest of this name is running")]
    Exists,
    #[error("the guest `{0}` has this port")]
    PortTaken(String),
    #[error("the cluster has {GUESTS_MAX} guests, which is the limit")]
    Full,
    #[error("the guest has ended")]
    Ended,
    #[error("another change of the view came first")]
    Outdated,
    #[error("the cluster cannot accept changes at the moment")]
    Unavailable,
    #[error("another upgrade is in progress")]
    Upgrading,
    #[error(
        "the guest was created by an older version; copy its files out with `quorate guest cp`, and run it again with `--files`"
    )]
    Unsupervised,
}

/// All guests.
#[derive(Debug, Default)]
pub struct Registry {
    records: BTreeMap<String, Record>,
    /// The snapshot in progress.
    snapshot: Vec<u8>,
}

impl Registry {
    /// All guests, by name.
    pub fn records(&self) -> &BTreeMap<String, Record> {
        &self.records
    }

    fn execute(&mut self, at: LogIndex, command: Command) -> Result<(), Rejection> {
        let Command { name, action } = command;
        match action {
            Action::Create(spec) => self.create(at, name, spec)?,
            Action::Remove => _ = self.records.remove(&name).ok_or(Rejection::Unknown)?,
            Action::Move(to) => set_target(self.running(&name)?, to),
            Action::Change(from, members) => change(self.running(&name)?, from, members)?,
            Action::End(from, reason) => match self.running(&name)? {
                record if record.view.epoch == from => record.ended = Some(reason),
                _ => return Err(Rejection::Outdated),
            },
            Action::Recover(from, member) => recover(self.supervised(&name)?, from, member)?,
            Action::Observe(observation) => observe(self.supervised(&name)?, *observation)?,
            Action::Interrupt(from, number, cause) => {
                interrupt(self.supervised(&name)?, from, number, cause)?
            }
            Action::Upgrade(id, module) => self.upgrade(&name, id, module)?,
        }
        Ok(())
    }

    fn running(&mut self, name: &str) -> Result<&mut Record, Rejection> {
        let record = self.records.get_mut(name).ok_or(Rejection::Unknown)?;
        if record.has_replicas() { Ok(record) } else { Err(Rejection::Ended) }
    }

    fn supervised(&mut self, name: &str) -> Result<&mut Record, Rejection> {
        Some(self.running(name)?)
            .filter(|it| it.spec.options.is_some())
            .ok_or(Rejection::Unsupervised)
    }

    fn check_port(&self, name: &str, port: u16) -> Result<(), Rejection> {
        let has_port = |record: &Record| record.ended.is_none() && record.spec.port == port;
        let owner = self.records.iter().find(|(other, record)| *other != name && has_port(record));
        owner.map_or(Ok(()), |(owner, _)| Err(Rejection::PortTaken(owner.clone())))
    }

    fn upgrade(&mut self, name: &str, id: u64, module: Hash) -> Result<(), Rejection> {
        let port = self.supervised(name)?.spec.port;
        self.check_port(name, port)?;
        let record = self.supervised(name)?;
        let is_finished = record.condition().is_some_and(|it| it.has_finished(id));
        let is_accepted =
            is_finished || record.supervision.upgrade.get_or_insert((id, module)).0 == id;
        if is_accepted { Ok(()) } else { Err(Rejection::Upgrading) }
    }

    fn create(&mut self, at: LogIndex, name: String, spec: Spec) -> Result<(), Rejection> {
        match self.records.get(&name) {
            Some(record) if record.spec == spec => return Ok(()),
            Some(record) if record.ended.is_none() => return Err(Rejection::Exists),
            None if self.records.len() >= GUESTS_MAX => return Err(Rejection::Full),
            _ => {}
        }
        self.check_port(&name, spec.port)?;
        // Use the log index as the first epoch, because it is greater than any epoch used by an
        // earlier guest with the same name.
        let view = View { epoch: Epoch(at.0), ..View::default() };
        self.records.insert(name, Record { spec, view, ..Record::default() });
        Ok(())
    }
}

fn set_target(record: &mut Record, to: Option<NodeId>) {
    record.target = to.filter(|to| record.primary().is_none_or(|primary| primary.node != *to));
}

fn change(record: &mut Record, from: Epoch, members: Vec<Member>) -> Result<(), Rejection> {
    let primary = record.primary();
    let backup = record.backup();
    record.view = record.view.compare_and_set(from, members).map_err(|_| Rejection::Outdated)?;
    if record.primary() == backup {
        record.failovers += 1;
    } else if record.primary() != primary {
        record.run = record.view.epoch;
        record.restarts += u64::from(primary.is_some());
    }
    set_target(record, record.target);
    Ok(())
}

fn recover(record: &mut Record, from: Epoch, member: Member) -> Result<(), Rejection> {
    let view = record.view.compare_and_set(from, vec![member]);
    record.view = view.map_err(|_| Rejection::Outdated)?;
    record.run = record.view.epoch;
    record.supervision.recoveries += 1;
    set_target(record, record.target);
    Ok(())
}

fn observe(record: &mut Record, new: Observation) -> Result<(), Rejection> {
    let supervision = &mut record.supervision;
    let condition = &new.condition;
    let is_overtaken = supervision.observed.as_ref().is_some_and(|old| old.at >= new.at);
    if new.at.0 != record.view.epoch || is_overtaken {
        return Err(Rejection::Outdated);
    }
    record.spec.module = condition.module;
    record.ended = if condition.phase == Phase::Ended { condition.last_exit.clone() } else { None };
    supervision.upgrade.take_if(|(id, _)| condition.has_finished(*id));
    supervision.interrupt.take_if(|(number, _)| *number <= condition.interrupts);
    supervision.observed = Some(new);
    Ok(())
}

fn interrupt(
    record: &mut Record,
    from: Epoch,
    number: u64,
    cause: String,
) -> Result<(), Rejection> {
    if from != record.view.epoch || record.condition().is_some_and(|it| number <= it.interrupts) {
        return Err(Rejection::Outdated);
    }
    record.supervision.interrupt = Some((number, cause));
    Ok(())
}

impl StateMachine for Registry {
    type Outcome = Result<(), Rejection>;
    type Event = Infallible;

    fn apply(&mut self, at: LogIndex, command: &[u8], _: &mut Vec<Infallible>) -> Self::Outcome {
        match Command::from_slice(command) {
            Ok(command) => self.execute(at, command),
            Err(error) => panic!("entry {at} is not a command for guests: {error}"),
        }
    }

    fn digest(&self) -> u64 {
        crc32c::crc32c(&self.records.encoded()).into()
    }
}

impl Snapshottable for Registry {
    fn begin_snapshot(&mut self) {
        self.snapshot = vec![SNAPSHOT_VERSION];
        self.records.append_to(&mut self.snapshot);
    }

    fn snapshot_slice(&mut self, _: usize, out: &mut Vec<u8>) -> Progress {
        out.append(&mut self.snapshot);
        Progress::Done
    }

    fn restore_slice(&mut self, from: &mut dyn Read, _: usize) -> Result<Progress, BadSnapshot> {
        let mut version = [0];
        let mut bytes = Vec::new();
        from.read_exact(&mut version)?;
        if version != [SNAPSHOT_VERSION] {
            let found = version[0].into();
            let known = SNAPSHOT_VERSION.into();
            return Err(BadSnapshot::Version { found, known });
        }
        from.read_to_end(&mut bytes)?;
        self.records =
            WireFormat::from_slice(&bytes).map_err(|Malformed(it)| BadSnapshot::Malformed(it))?;
        Ok(Progress::Done)
    }

    fn snapshot_bytes_estimate(&self) -> u64 {
        256 * self.records.len() as u64
    }
}
