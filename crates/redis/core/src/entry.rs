//! The format of log entries. Numbers are big-endian, and each string is prefixed with a 4-byte
//! length.
//!
//! ```text
//! entry      version 1 | time of day 8 | seed 8 | evicts 1 | limits | kind 1 | body
//! limits     only in version 2: size of a reply 8 | highest maxmemory 8
//! open (1)   node 8 | session 8 | replaced session 8 | client address | sentinel address
//! close (2)  node 8 | session 8
//! expire (3)
//! batch (4)  node 8 | session 8 | number 8 | touches any key 1 | key hashes, 4 each | operations
//! upgrade (5 for the dialect of Redis 7.4, 7 for that of Valkey)
//! policy (6) version 4 | name
//! transition (8) a change of the shard's phase
//! operation  kind 1 | count 4 | strings
//! ```
//!
//! The head has executed an entry of version 2 before logging it, and has replaced each script by
//! its effects. Proposals have version 1. So have the entries that were logged at level 1,
//! whose scripts run on every replica.

use quorate_contracts::{Malformed, NodeId, Object, WireReader, WireWriter};
use quorate_keyspace::{Args, Bounds, Dialect, Protocol, Subscription};

use crate::store::Transition;

const PROPOSED: u8 = 1;
const EXECUTED: u8 = 2;

/// The values that the head chooses for an entry, so that all replicas compute the same result.
#[derive(Clone, Copy, Default)]
pub(crate) struct Stamp {
    pub(crate) now_ms: i64,
    pub(crate) seed: u64,
    /// Whether applying the entry may evict keys other than those in its commands.
    pub(crate) evicts: bool,
    /// The head's limits, if it has executed the entry.
    pub(crate) bounds: Option<Bounds>,
}

/// Identifies the stream of batches from one node. A node opens a new session each time it joins
/// the chain.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct SessionId(pub(crate) u64);

/// The addresses at which clients reach a node, as `host:port`.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Addresses {
    /// The address for Redis commands.
    pub client: String,
    /// The address for the Sentinel protocol, or empty if the node does not serve it.
    pub sentinel: String,
}

pub(crate) enum Entry<'a> {
    /// Opens a session. This is a compare-and-set operation, so a delayed duplicate cannot replace
    /// a newer session.
    Open {
        node: NodeId,
        session: SessionId,
        replaces: SessionId,
        addresses: Addresses,
    },
    /// Closes the session of a node that has left the chain, and removes its watches and
    /// subscriptions.
    Close {
        node: NodeId,
        session: SessionId,
    },
    /// Deletes expired keys, and frees some of the memory still held by flushed databases.
    Expire,
    Batch(Batch<'a>),
    /// Switches the keyspace to a newer dialect.
    Upgrade(Dialect),
    /// Sets the eviction policy that an operator has given a named instance.
    SetPolicy {
        version: u32,
        policy: &'a str,
    },
    Transition(Transition),
}

/// The operations that a node collected from its clients in one round.
pub(crate) struct Batch<'a> {
    pub(crate) node: NodeId,
    pub(crate) session: SessionId,
    pub(crate) number: u64,
    pub(crate) touches_any: bool,
    pub(crate) key_hashes: &'a [u8],
    pub(crate) operations: &'a [u8],
}

/// The kind of an operation, which determines the meaning of its string arguments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Operation {
    /// The [`Origin`] of the operations that follow.
    Origin,
    /// A command and its arguments.
    Command,
    /// Starts a transaction, which consists of all commands up to the next `Exec`.
    Multi,
    Exec,
    /// The keys to watch.
    Watch,
    Unwatch,
    /// Adds a subscription. The arguments are a one-byte index into [`SUBSCRIPTIONS`] and a channel
    /// or pattern.
    Subscribe,
    Unsubscribe,
    /// A client's name, a decimal sequence number, and a command.
    Tagged,
    /// A `TOUCH` command that tells the eviction policy about a local read. It is exempt from
    /// permission checks.
    Touch,
    /// The reply and the effects of a command that only the head has run. If the command was tagged,
    /// the client's name and the sequence number follow.
    Effects,
    /// The text of a read-only script that ran on one node, for the script cache.
    CacheScript,
    /// A step in the life of a connection at a gateway: a `Claim` and a `RelayStep`, encoded in one string.
    /// Only clusters with a placement table have gateways, so only their logs contain this operation.
    Relay,
    /// A piece of a large request: its offset, the size of all pieces, and its bytes. Without
    /// arguments, it drops the node's pieces. Only logs in the dialect of Redis 7.4 have it.
    Stage,
    /// A command whose long arguments were sent as `Stage` pieces. Its strings are the locations of those
    /// arguments, and then the other arguments.
    Staged,
    /// Keys for a new shard: a `Fill`, in one string.
    Fill,
}

/// The kinds of subscription, indexed by the number that represents them in the log.
pub(crate) const SUBSCRIPTIONS: [Subscription; 3] =
    [Subscription::Channel, Subscription::Pattern, Subscription::Shard];

/// The connection state that is needed to run the connection's commands.
#[derive(Clone, Copy, Default)]
pub(crate) struct Origin<'a> {
    pub(crate) client: u64,
    pub(crate) db: usize,
    pub(crate) protocol: Protocol,
    pub(crate) user: &'a str,
}

/// Whether an entry must be on every replica's disk before it commits, whatever the durability. After a total outage,
/// an old shard must still be frozen, and a new one must have all that it was sent.
pub fn must_sync(entry: &[u8]) -> bool {
    matches!(Entry::decode(entry), Ok((_, Entry::Transition(_))))
}

/// Hashes a key for conflict detection. A read waits only for writes to keys with the same hash.
pub(crate) fn key_hash(key: &[u8]) -> u32 {
    crc32c::crc32c(key)
}

impl Stamp {
    /// The size of the stamp in a proposal.
    pub(crate) const BYTES: usize = 18;

    pub(crate) fn encode(self, out: &mut WireWriter) {
        out.u8(if self.bounds.is_some() { EXECUTED } else { PROPOSED });
        out.u64(self.now_ms.cast_unsigned());
        out.u64(self.seed);
        out.bool(self.evicts);
        if let Some(bounds) = self.bounds {
            out.u64(bounds.reply_bytes as u64);
            out.u64(bounds.memory_bytes as u64);
        }
    }

    fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        let version @ (PROPOSED | EXECUTED) = input.u8()? else {
            return Err(Malformed("a newer build wrote this entry"));
        };
        let now_ms = input.u64()?.cast_signed();
        let seed = input.u64()?;
        let evicts = input.bool()?;
        let mut size = || input.u64().map(|it| usize::try_from(it).unwrap_or(usize::MAX));
        let bounds = match version {
            EXECUTED => Some(Bounds { reply_bytes: size()?, memory_bytes: size()? }),
            _ => None,
        };
        Ok(Self { now_ms, seed, evicts, bounds })
    }
}

impl Addresses {
    pub(crate) fn encode(&self, out: &mut WireWriter) {
        out.bytes(self.client.as_bytes());
        out.bytes(self.sentinel.as_bytes());
    }

    pub(crate) fn decode(input: &mut WireReader<'_>) -> Result<Self, Malformed> {
        Ok(Self { client: input.str()?.into(), sentinel: input.str()?.into() })
    }
}

impl<'a> Entry<'a> {
    /// Encodes the entry with an empty stamp, which the head replaces.
    pub(crate) fn encode(&self, out: &mut WireWriter) {
        Stamp::default().encode(out);
        let mut begin = |kind, words: &[u64]| {
            out.u8(kind);
            words.iter().for_each(|word| out.u64(*word));
        };
        match self {
            Self::Open { node, session, replaces, addresses } => {
                begin(1, &[node.0, session.0, replaces.0]);
                addresses.encode(out);
            }
            Self::Close { node, session } => begin(2, &[node.0, session.0]),
            Self::Expire => begin(3, &[]),
            Self::Upgrade(Dialect::Redis72 | Dialect::Redis74) => begin(5, &[]),
            Self::Upgrade(Dialect::Valkey) => begin(7, &[]),
            Self::SetPolicy { version, policy } => {
                begin(6, &[]);
                out.u32(*version);
                out.bytes(policy.as_bytes());
            }
            Self::Transition(transition) => {
                begin(8, &[]);
                out.put(transition);
            }
            Self::Batch(batch) => {
                begin(4, &[batch.node.0, batch.session.0, batch.number]);
                out.bool(batch.touches_any);
                out.bytes(batch.key_hashes);
                out.raw(batch.operations);
            }
        }
    }

    pub(crate) fn decode(bytes: &'a [u8]) -> Result<(Stamp, Self), Malformed> {
        let input = &mut WireReader::from_slice(bytes);
        let stamp = Stamp::decode(input)?;
        let entry = match input.u8()? {
            1 => Self::Open {
                node: NodeId(input.u64()?),
                session: SessionId(input.u64()?),
                replaces: SessionId(input.u64()?),
                addresses: Addresses::decode(input)?,
            },
            2 => Self::Close { node: NodeId(input.u64()?), session: SessionId(input.u64()?) },
            3 => Self::Expire,
            4 => Self::Batch(Batch {
                node: NodeId(input.u64()?),
                session: SessionId(input.u64()?),
                number: input.u64()?,
                touches_any: input.bool()?,
                key_hashes: input.bytes()?,
                operations: input.rest(),
            }),
            5 => Self::Upgrade(Dialect::Redis74),
            6 => Self::SetPolicy { version: input.u32()?, policy: input.str()? },
            7 => Self::Upgrade(Dialect::Valkey),
            8 => Self::Transition(input.get()?),
            _ => return Err(Malformed("unknown kind of entry")),
        };
        Ok((stamp, entry))
    }
}

impl Batch<'_> {
    pub(crate) fn objects(&self) -> impl Iterator<Item = Object> {
        let (hashes, _) = self.key_hashes.as_chunks();
        hashes.iter().map(|hash| Object(u32::from_be_bytes(*hash).into()))
    }
}

impl Operation {
    const ALL: [Self; 16] = [
        Self::Origin,
        Self::Command,
        Self::Multi,
        Self::Exec,
        Self::Watch,
        Self::Unwatch,
        Self::Subscribe,
        Self::Unsubscribe,
        Self::Tagged,
        Self::Touch,
        Self::Effects,
        Self::CacheScript,
        Self::Relay,
        Self::Stage,
        Self::Staged,
        Self::Fill,
    ];

    pub(crate) fn encode(self, strings: Args<'_>, out: &mut Vec<u8>) {
        out.push(self as u8);
        out.extend_from_slice(&(strings.len() as u32).to_be_bytes());
        for string in strings {
            out.extend_from_slice(&(string.len() as u32).to_be_bytes());
            out.extend_from_slice(string);
        }
    }

    /// Decodes the next operation, and overwrites `strings` with its arguments.
    pub(crate) fn decode<'a>(
        input: &mut WireReader<'a>,
        strings: &mut Vec<&'a [u8]>,
    ) -> Result<Self, Malformed> {
        let kind = Self::ALL.get(usize::from(input.u8()?)).ok_or(Malformed("unknown operation"))?;
        strings.clear();
        for _ in 0..input.count(4)? {
            strings.push(input.bytes()?);
        }
        Ok(*kind)
    }
}

impl<'a> Origin<'a> {
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        let mut numbers = [0; 10];
        numbers[..2].copy_from_slice(&[self.db as u8, (self.protocol == Protocol::Resp3).into()]);
        numbers[2..].copy_from_slice(&self.client.to_be_bytes());
        Operation::Origin.encode(&[&numbers, self.user.as_bytes()], out);
    }

    pub(crate) fn decode(numbers: &[u8], user: &'a [u8]) -> Result<Self, Malformed> {
        let mut input = WireReader::from_slice(numbers);
        Ok(Self {
            db: input.u8()?.into(),
            protocol: if input.bool()? { Protocol::Resp3 } else { Protocol::Resp2 },
            client: input.u64()?,
            user: str::from_utf8(user).map_err(|_| Malformed("a user's name is not UTF-8"))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_upgrade_keeps_its_number() {
        for (kind, dialect) in [(5, Dialect::Redis74), (7, Dialect::Valkey)] {
            let mut entry = Vec::new();
            WireWriter::append(&mut entry, |out| Entry::Upgrade(dialect).encode(out));
            assert_eq!(entry[Stamp::BYTES..], [kind]);
            assert!(matches!(Entry::decode(&entry), Ok((_, Entry::Upgrade(it))) if it == dialect));
        }
    }

    #[test]
    fn the_first_format_of_a_policy_opens() {
        let mut entry = Vec::new();
        WireWriter::append(&mut entry, |out| Entry::Expire.encode(out));
        entry.splice(Stamp::BYTES.., *b"\x06\0\0\0\x02\0\0\0\x03lru");
        assert!(matches!(
            Entry::decode(&entry),
            Ok((_, Entry::SetPolicy { version: 2, policy: "lru" }))
        ));
    }
}
