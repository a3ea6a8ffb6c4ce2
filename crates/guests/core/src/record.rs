//! A guest's settings and the placement of its replicas.

use quorate_contracts::{Malformed, NodeId, WireFormat, WireReader, WireWriter, hex};
use quorate_views::{Epoch, Member, View};

use crate::Leb128;
use crate::options::{Abi, Durability, Hash, Options};
use crate::supervision::{Condition, Supervision};

/// The maximum size of a module.
pub const MODULE_BYTES_MAX: usize = 64 << 20;
/// The reason that is recorded when a guest exits successfully.
pub const EXITED_WELL: &str = "it exited with code 0";
pub(crate) const NAME_BYTES_MAX: usize = 64;
const SPEC_BYTES_MAX: usize = 16 << 10;
/// The maximum number of arguments, variables and addresses. In memory, even an empty one is large.
const WORDS_MAX: usize = 1_024;
/// Marks the options of format 2. In its place, format 1 has a boolean.
const HAS_OPTIONS: u8 = 2;

fn put(out: &mut WireWriter, value: &impl WireFormat<Leb128>) {
    value.encode(out);
}

fn get<T: WireFormat<Leb128>>(input: &mut WireReader<'_>) -> Result<T, Malformed> {
    T::decode(input)
}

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
    /// `None` for a guest in format 1, which is neither durable nor supervised.
    pub options: Option<Box<Options>>,
}

impl WireFormat<Leb128> for Spec {
    fn encode(&self, out: &mut WireWriter) {
        put(out, &self.id);
        put(out, &self.module);
        put(out, &self.port);
        put(out, &self.memory_mib);
        put(out, &self.cpu_seconds);
        put(out, &self.arguments);
        put(out, &self.environment);
        put(out, &self.upstream);
        if let Some(options) = &self.options {
            out.u8(HAS_OPTIONS);
            put(out, options);
        }
        put(out, &self.is_recorded);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            id: get(input)?,
            module: get(input)?,
            port: get(input)?,
            memory_mib: get(input)?,
            cpu_seconds: get(input)?,
            arguments: get(input)?,
            environment: get(input)?,
            upstream: get(input)?,
            options: input.skip_if(HAS_OPTIONS).then(|| get(input)).transpose()?,
            is_recorded: get(input)?,
        })
    }
}

impl Spec {
    /// The behaviour of the guest's kernel.
    pub fn abi(&self) -> Abi {
        self.options.as_ref().map_or(Abi::V1, |it| it.abi)
    }

    /// The durability that was asked for.
    pub fn durability(&self) -> Durability {
        self.options.as_ref().map_or(Durability::Memory, |it| it.durability)
    }

    /// The hash and the size of the image from which the guest starts.
    pub fn image(&self) -> Option<(Hash, u64)> {
        self.options.as_ref()?.image
    }

    /// The name of a module or of the image in the guest's directory.
    pub fn file_name(&self, hash: Hash) -> String {
        match &self.options {
            None => "module.wasm".into(),
            Some(_) if self.image().is_some_and(|it| it.0 == hash) => "image".into(),
            Some(_) => hex(&hash) + ".wasm",
        }
    }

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
    if is_valid { Ok(()) } else { Err(rule) }
}

/// The replicated metadata of one guest.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Record {
    /// The guest's settings.
    pub spec: Spec,
    /// The guest's replicas, with the primary first and the backup second. A member's `incarnation`
    /// identifies a single process. A durable guest is also on the disk of each member's node.
    pub view: View,
    /// The epoch in which the guest last started from scratch or from a disk.
    pub run: Epoch,
    /// The number of times a backup has taken over.
    pub failovers: u64,
    /// The number of times all replicas were lost.
    pub restarts: u64,
    /// The node to which an operator has asked to move the primary.
    pub target: Option<NodeId>,
    /// The reason why the guest ended, or `None` if it has not ended.
    pub ended: Option<String>,
    /// Restarts, upgrades and recoveries. It is stored only if the settings have options.
    pub supervision: Supervision,
}

impl WireFormat<Leb128> for Record {
    fn encode(&self, out: &mut WireWriter) {
        put(out, &self.spec);
        put(out, &self.view);
        put(out, &self.run);
        put(out, &self.failovers);
        put(out, &self.restarts);
        put(out, &self.target);
        put(out, &self.ended);
        if self.spec.options.is_some() {
            put(out, &self.supervision);
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let spec: Spec = get(input)?;
        Ok(Self {
            view: get(input)?,
            run: get(input)?,
            failovers: get(input)?,
            restarts: get(input)?,
            target: get(input)?,
            ended: get(input)?,
            supervision: if spec.options.is_some() { get(input)? } else { Supervision::default() },
            spec,
        })
    }
}

impl Record {
    /// The last known state of a supervised guest's program.
    pub fn condition(&self) -> Option<&Condition> {
        self.supervision.observed.as_ref().map(|it| &it.condition)
    }

    /// Whether the guest is known to be on disk. It then never starts from scratch again.
    pub fn is_durable(&self) -> bool {
        self.supervision.observed.as_ref().is_some_and(|it| it.is_durable)
    }

    /// Whether replicas must run. Those of a supervised guest keep its files after it has ended.
    pub fn has_replicas(&self) -> bool {
        self.ended.is_none() || self.condition().is_some()
    }

    /// The module and the image that a replica needs before it starts.
    pub fn needed_files(&self) -> impl Iterator<Item = Hash> + use<> {
        let image = if self.is_durable() { None } else { self.spec.image() };
        [self.spec.module].into_iter().chain(image.map(|it| it.0))
    }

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
