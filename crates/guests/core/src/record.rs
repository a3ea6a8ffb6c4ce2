//! A guest's settings and the placement of its replicas.

use quorate_contracts::{NodeId, WireFormat, wire_format};
use quorate_views::{Epoch, Member, View};

use crate::Leb128;

/// The maximum size of a module.
pub const MODULE_BYTES_MAX: usize = 64 << 20;
/// The reason that is recorded when a guest exits successfully.
pub const EXITED_WELL: &str = "it exited with code 0";
pub(crate) const NAME_BYTES_MAX: usize = 64;
const SPEC_BYTES_MAX: usize = 16 << 10;
/// The maximum number of arguments, variables and addresses. In memory, even an empty one is large.
const WORDS_MAX: usize = 1_024;

/// A guest's settings, as specified with `quorate guest run`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Spec {
    /// A random id chosen by the client. It makes retries idempotent.
    pub id: u64,
    /// The SHA-256 of the module.
    pub module: [u8; 32],
    /// The port on which nodes accept the guest's clients.
    pub port: u16,
    /// The guest's memory limit.
    pub memory_mib: u64,
    /// The maximum CPU time that the guest may use without waiting for input.
    pub cpu_seconds: u64,
    /// The guest's arguments, without the program's name.
    pub arguments: Vec<String>,
    /// The guest's environment, as `NAME=value`.
    pub environment: Vec<String>,
    /// The addresses of the only server that the guest may connect to.
    pub upstream: Vec<String>,
    /// Whether replicas write recordings.
    pub is_recorded: bool,
}

wire_format!(Leb128: struct Spec { id, module, port, memory_mib, cpu_seconds, arguments, environment, upstream, is_recorded });

impl Spec {
    pub(crate) fn words(&self) -> usize {
        self.arguments.len() + self.environment.len() + self.upstream.len()
    }

    /// Validates the settings.
    pub fn check(&self) -> Result<(), &'static str> {
        let has_port = |address: &String| {
            address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok())
        };
        let rules = [
            (self.port > 0, "the port must not be 0"),
            ((1..=4096).contains(&self.memory_mib), "the memory limit must be 1 to 4096 MiB"),
            (self.cpu_seconds > 0, "the CPU limit must be at least 1 second"),
            (self.environment.iter().all(|it| it.contains('=')), "a variable must be NAME=VALUE"),
            (self.upstream.iter().all(has_port), "an upstream address must be HOST:PORT"),
            (self.encoded().len() <= SPEC_BYTES_MAX, "the arguments and variables exceed 16 KiB"),
            (self.words() <= WORDS_MAX, "there are more than 1024 arguments and variables"),
        ];
        rules.into_iter().find(|(holds, _)| !holds).map_or(Ok(()), |(_, rule)| Err(rule))
    }
}

/// Checks that a guest's name is safe in paths, URLs and metric labels.
pub fn check_name(name: &str) -> Result<(), &'static str> {
    let is_valid = name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    let rule = "a name has up to 64 letters, digits, `-` or `_`, and starts with a letter or digit";
    is_valid.then_some(()).ok_or(rule)
}

/// The replicated metadata of one guest.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Record {
    /// The guest's settings.
    pub spec: Spec,
    /// The guest's replicas, with the primary first and the backup second. A member's `incarnation`
    /// identifies a single process, because a replica keeps its state only in memory.
    pub view: View,
    /// The epoch in which the guest last started from scratch.
    pub run: Epoch,
    /// The number of times a backup has taken over.
    pub failovers: u64,
    /// The number of times all replicas were lost.
    pub restarts: u64,
    /// The node to which an operator has asked to move the primary.
    pub target: Option<NodeId>,
    /// The reason why the guest ended, or `None` if it has not ended.
    pub ended: Option<String>,
}

wire_format!(Leb128: struct Record { spec, view, run, failovers, restarts, target, ended });

impl Record {
    /// The replica that produces the output for clients.
    pub fn primary(&self) -> Option<Member> {
        self.view.members.first().copied()
    }

    /// The backup replica. It has the log entries needed to reproduce all output that was released
    /// to clients.
    pub fn backup(&self) -> Option<Member> {
        self.view.members.get(1).copied()
    }
}
