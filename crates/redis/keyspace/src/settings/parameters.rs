//! The parameters of CONFIG: names, defaults and valid values.

use crate::args::is;
use crate::notify::Notifications;
use crate::number::parse_integer;

pub(crate) struct Parameter {
    pub(crate) name: &'static str,
    pub(super) default: &'static str,
    kind: Kind,
}

#[derive(Clone, Copy)]
enum Kind {
    Integer(i64, i64),
    /// A size in bytes with an optional unit. The field is the minimum.
    Bytes(i64),
    Choice(&'static [&'static str]),
    Events,
    Text,
    Immutable,
}

const INT_MAX: i64 = i32::MAX as i64;
const COUNT: Kind = Kind::Integer(0, i64::MAX);
const SMALL_COUNT: Kind = Kind::Integer(0, INT_MAX);
const BYTES: Kind = Kind::Bytes(0);
const SWITCH: Kind = Kind::Choice(&["yes", "no"]);
/// The values of `maxmemory-policy`.
pub const POLICIES: &[&str] = &[
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "noeviction",
];
/// The version of the policy that an operator has last set. It is stored, but hidden from all commands.
pub(super) const POLICY_VERSION: Parameter = row("policy-version", "0", COUNT);
/// The stream that `REPLAY` has been given, and how many of its writes it has applied. It is hidden too.
pub(super) const REPLAY_POSITION: Parameter = row("replay-position", "", Kind::Text);

const fn row(name: &'static str, default: &'static str, kind: Kind) -> Parameter {
    Parameter { name, default, kind }
}

const PARAMETERS: &[Parameter] = &[
    // Parameters that the keyspace uses.
    row("maxmemory", "0", BYTES),
    row("maxmemory-policy", "noeviction", Kind::Choice(POLICIES)),
    row("maxmemory-samples", "5", Kind::Integer(1, 64)),
    row("lfu-log-factor", "10", SMALL_COUNT),
    row("lfu-decay-time", "1", SMALL_COUNT),
    row("notify-keyspace-events", "", Kind::Events),
    row("proto-max-bulk-len", "536870912", Kind::Bytes(1 << 20)),
    row("hash-max-listpack-entries", "512", COUNT),
    row("hash-max-listpack-value", "64", BYTES),
    row("set-max-intset-entries", "512", COUNT),
    row("set-max-listpack-entries", "128", COUNT),
    row("set-max-listpack-value", "64", BYTES),
    row("zset-max-listpack-entries", "128", COUNT),
    row("zset-max-listpack-value", "64", BYTES),
    row("hll-sparse-max-bytes", "3000", BYTES),
    row("stream-node-max-entries", "100", COUNT),
    row("stream-node-max-bytes", "4096", BYTES),
    row("requirepass", "", Kind::Text),
    // Only the deterministic executor has a step budget.
    row("script-max-steps", "50000000", Kind::Integer(10_000, INT_MAX)),
    // Parameters that the connection layer uses.
    row("busy-reply-threshold", "5000", COUNT),
    row("script-timeout", "60000", Kind::Integer(1, INT_MAX)),
    row("slowlog-log-slower-than", "10000", Kind::Integer(-1, i64::MAX)),
    row("slowlog-max-len", "128", COUNT),
    row("timeout", "0", SMALL_COUNT),
    row("maxclients", "10000", Kind::Integer(1, INT_MAX)),
    // Parameters that exist because clients query them.
    row("databases", "16", Kind::Immutable),
    row("cluster-enabled", "no", Kind::Immutable),
    // These parameters tune Redis features that Quorate does not have. They have no effect, but are
    // accepted and stored because tools set them.
    row("activedefrag", "no", SWITCH),
    row("activerehashing", "yes", SWITCH),
    row("aof-use-rdb-preamble", "yes", SWITCH),
    row("appendonly", "no", SWITCH),
    row("client-query-buffer-limit", "1073741824", Kind::Bytes(1 << 20)),
    row("hz", "10", SMALL_COUNT),
    row("latency-monitor-threshold", "0", COUNT),
    row("lazyfree-lazy-eviction", "no", SWITCH),
    row("lazyfree-lazy-expire", "no", SWITCH),
    row("lazyfree-lazy-server-del", "no", SWITCH),
    row("lazyfree-lazy-user-del", "no", SWITCH),
    row("lazyfree-lazy-user-flush", "no", SWITCH),
    row("list-compress-depth", "0", SMALL_COUNT),
    row("list-max-listpack-size", "-2", Kind::Integer(-INT_MAX - 1, INT_MAX)),
    row("rdbcompression", "yes", SWITCH),
    row("sanitize-dump-payload", "yes", Kind::Choice(&["no", "yes", "clients"])),
    row("save", "", Kind::Text),
    row("stop-writes-on-bgsave-error", "yes", SWITCH),
];

/// Older names that Redis still accepts.
const ALIASES: [(&str, &str); 6] = [
    ("hash-max-ziplist-entries", "hash-max-listpack-entries"),
    ("hash-max-ziplist-value", "hash-max-listpack-value"),
    ("list-max-ziplist-size", "list-max-listpack-size"),
    ("lua-time-limit", "busy-reply-threshold"),
    ("zset-max-ziplist-entries", "zset-max-listpack-entries"),
    ("zset-max-ziplist-value", "zset-max-listpack-value"),
];

impl Parameter {
    /// Every name and alias.
    pub(crate) fn names() -> impl Iterator<Item = &'static str> {
        PARAMETERS.iter().map(|parameter| parameter.name).chain(ALIASES.map(|(alias, _)| alias))
    }

    pub(crate) fn named(name: &[u8]) -> Option<&'static Self> {
        let name = ALIASES
            .iter()
            .find(|(alias, _)| is(name, alias))
            .map_or(name, |(_, name)| name.as_bytes());
        PARAMETERS.iter().find(|parameter| is(name, parameter.name))
    }

    /// Returns the value in the form that CONFIG GET shows, or an error that explains why it is
    /// invalid.
    pub(crate) fn normalize(&self, value: &[u8]) -> Result<String, String> {
        let text = String::from_utf8_lossy(value);
        match self.kind {
            Kind::Integer(min, max) => within(
                parse_integer(value).ok_or("argument couldn't be parsed into an integer")?,
                min,
                max,
            ),
            Kind::Bytes(min) => {
                within(parse_size(&text).ok_or("argument must be a memory value")?, min, i64::MAX)
            }
            Kind::Choice(choices) if choices.iter().any(|choice| is(value, choice)) => {
                Ok(text.to_ascii_lowercase())
            }
            Kind::Choice(choices) => {
                Err(format!("argument(s) must be one of the following: {}", choices.join(", ")))
            }
            Kind::Events => Ok(Notifications::parse(&text)
                .ok_or("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")?
                .to_string()),
            Kind::Text => Ok(text.into_owned()),
            Kind::Immutable => Err("can't set immutable config".to_owned()),
        }
    }
}

fn within(value: i64, min: i64, max: i64) -> Result<String, String> {
    if !(min..=max).contains(&value) {
        return Err(format!("argument must be between {min} and {max} inclusive"));
    }
    Ok(value.to_string())
}

fn parse_size(text: &str) -> Option<i64> {
    let (digits, unit) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    let factor: i64 = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "kb" => 1 << 10,
        "mb" => 1 << 20,
        "gb" => 1 << 30,
        _ => return None,
    };
    factor.checked_mul(digits.parse().ok()?)
}
