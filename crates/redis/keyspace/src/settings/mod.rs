//! The CONFIG settings. They are replicated, because they affect the behavior of commands.

mod parameters;

use std::collections::BTreeMap;

use quorate_contracts::{Malformed, WireFormat, WireReader, WireWriter};

use crate::Keyspace;
use crate::eviction::{Order, Policy};
use crate::notify::Notifications;
pub use parameters::POLICIES;
pub(crate) use parameters::Parameter;
use parameters::{POLICY_VERSION, REPLAY_POSITION};

/// A hard limit on string length that applies regardless of `proto-max-bulk-len`, because snapshots
/// store lengths in 32 bits.
const STRING_BYTES_MAX: usize = i32::MAX as usize;

/// The maximum string length, and the sizes up to which collections keep their compact encodings.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) string_bytes: usize,
    pub(crate) hash_entries: usize,
    pub(crate) hash_value: usize,
    pub(crate) intset_entries: usize,
    pub(crate) set_entries: usize,
    pub(crate) set_value: usize,
    pub(crate) zset_entries: usize,
    pub(crate) zset_value: usize,
    pub(crate) hll_sparse_bytes: usize,
    pub(crate) stream_node_entries: usize,
    pub(crate) stream_node_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Values::default().limits()
    }
}

/// The normalized values set by CONFIG SET, keyed by parameter name.
#[derive(Default)]
struct Values(BTreeMap<&'static str, String>);

impl Values {
    fn get(&self, name: &str) -> Option<&str> {
        let parameter = Parameter::named(name.as_bytes())?;
        Some(self.0.get(parameter.name).map_or(parameter.default, String::as_str))
    }

    fn number(&self, name: &str) -> usize {
        self.get(name).and_then(|text| text.parse().ok()).unwrap_or(usize::MAX)
    }

    fn limits(&self) -> Limits {
        Limits {
            string_bytes: self.number("proto-max-bulk-len").min(STRING_BYTES_MAX),
            hash_entries: self.number("hash-max-listpack-entries"),
            hash_value: self.number("hash-max-listpack-value"),
            intset_entries: self.number("set-max-intset-entries"),
            set_entries: self.number("set-max-listpack-entries"),
            set_value: self.number("set-max-listpack-value"),
            zset_entries: self.number("zset-max-listpack-entries"),
            zset_value: self.number("zset-max-listpack-value"),
            hll_sparse_bytes: self.number("hll-sparse-max-bytes"),
            stream_node_entries: self.number("stream-node-max-entries"),
            stream_node_bytes: self.number("stream-node-max-bytes"),
        }
    }

    fn policy(&self) -> Policy {
        let name = self.get("maxmemory-policy").unwrap_or_default();
        Policy {
            bytes_max: self.number("maxmemory"),
            order: Order::of_policy(name),
            volatile_only: name.starts_with("volatile"),
            samples: self.number("maxmemory-samples"),
            log_factor: self.number("lfu-log-factor"),
            decay_minutes: self.number("lfu-decay-time"),
        }
    }
}

pub(crate) struct Settings {
    values: Values,
    version: u64,
    /// False after `DEBUG SET-ACTIVE-EXPIRE 0`.
    pub(crate) expires_actively: bool,

    // The limits, parsed from `values`.
    pub(crate) limits: Limits,
    pub(crate) policy: Policy,
    pub(crate) notifications: Notifications,
    pub(crate) script_steps_max: i64,
}

impl Default for Settings {
    fn default() -> Self {
        Self::new(Values::default(), 0, true)
    }
}

impl Settings {
    fn new(values: Values, version: u64, expires_actively: bool) -> Self {
        let notifications =
            values.get("notify-keyspace-events").and_then(Notifications::parse).unwrap_or_default();
        let limits = values.limits();
        let policy = values.policy();
        let script_steps_max = values.number("script-max-steps") as i64;
        Self { values, version, expires_actively, limits, policy, notifications, script_steps_max }
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.values.get(name)
    }

    /// The stream that `REPLAY` has been given, and how many of its writes it has applied.
    pub(crate) fn replay_position(&self) -> Option<(i64, i64)> {
        let (stream, applied) = self.values.0.get(REPLAY_POSITION.name)?.split_once(' ')?;
        stream.parse().ok().zip(applied.parse().ok())
    }

    pub(crate) fn set_replay_position(&mut self, stream: i64, applied: i64) {
        self.values.0.insert(REPLAY_POSITION.name, format!("{stream} {applied}"));
    }

    /// Applies changes to the settings. The values must come from [`Parameter::normalize`].
    pub(crate) fn update(&mut self, changes: BTreeMap<&'static str, String>) {
        self.values.0.extend(changes);
        *self =
            Self::new(std::mem::take(&mut self.values), self.version + 1, self.expires_actively);
    }
}

impl Keyspace {
    /// The value of a parameter that is in effect. Sizes are in bytes.
    pub fn setting(&self, name: &str) -> Option<String> {
        match self.memory_limit() {
            Some(limit) if name.eq_ignore_ascii_case("maxmemory") => Some(limit.to_string()),
            _ => self.settings.get(name).map(str::to_owned),
        }
    }

    /// The `maxmemory` that a client has set, if any.
    pub fn lowered_memory_limit(&self) -> Option<u64> {
        Some(self.settings.policy.bytes_max as u64).filter(|bytes| *bytes > 0)
    }

    /// A parameter as CONFIG GET shows it. A client that has set 0 expects to read 0, although the
    /// node's ceiling on `maxmemory` still applies.
    pub(crate) fn shown_setting(&self, name: &str) -> Option<String> {
        let zero = self.settings.values.0.get(name).filter(|value| *value == "0");
        zero.cloned().or_else(|| self.setting(name))
    }

    /// The version that [`Self::set_policy`] has last applied, or 0.
    pub fn policy_version(&self) -> u64 {
        let stored = self.settings.values.0.get(POLICY_VERSION.name);
        stored.and_then(|text| text.parse().ok()).unwrap_or(0)
    }

    /// Sets `maxmemory-policy` for an operator. Each version is applied once, so a later CONFIG SET
    /// stays in effect.
    pub fn set_policy(&mut self, version: u32, policy: &str) {
        if u64::from(version) > self.policy_version() && POLICIES.contains(&policy) {
            let version = (POLICY_VERSION.name, version.to_string());
            self.settings.update([version, ("maxmemory-policy", policy.into())].into());
        }
    }

    /// A version number that increases with each CONFIG SET, so that callers can cache parameters.
    pub fn settings_version(&self) -> u64 {
        self.settings.version
    }
}

impl WireFormat for Settings {
    fn encode(&self, out: &mut WireWriter) {
        out.u32(self.values.0.len() as u32);
        for (name, value) in &self.values.0 {
            out.bytes(name.as_bytes());
            out.bytes(value.as_bytes());
        }
        out.u64(self.version);
        out.bool(self.expires_actively);
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let mut values = Values::default();
        for _ in 0..input.count(8)? {
            let name = input.bytes()?;
            let hidden = [&POLICY_VERSION, &REPLAY_POSITION];
            let hidden = hidden.into_iter().find(|it| it.name.as_bytes() == name);
            let parameter =
                Parameter::named(name).or(hidden).ok_or(Malformed("unknown parameter"))?;
            let value = parameter
                .normalize(input.bytes()?)
                .or(Err(Malformed("invalid value of a parameter")))?;
            values.0.insert(parameter.name, value);
        }
        Ok(Self::new(values, input.u64()?, input.bool()?))
    }
}
