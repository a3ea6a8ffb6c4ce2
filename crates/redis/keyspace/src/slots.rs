//! Redis Cluster's hash slots, and the checks that a keyspace with only some of them applies to commands.

use crc::{CRC_16_XMODEM, Crc};

use crate::args::is;
use crate::number::parse_integer;
use crate::{Args, Command, Keyspace};

/// The number of slots.
pub const SLOTS: usize = 16_384;

const CROSS_SLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";

/// A key's slot. If the key has a tag, such as `{user1}` in `cart:{user1}`, only that counts.
pub fn slot_of(key: &[u8]) -> u16 {
    static CRC: Crc<u16> = Crc::<u16>::new(&CRC_16_XMODEM);
    CRC.checksum(tag(key).unwrap_or(key)) % SLOTS as u16
}

fn tag(key: &[u8]) -> Option<&[u8]> {
    let rest = &key[key.iter().position(|byte| *byte == b'{')? + 1..];
    Some(&rest[..rest.iter().position(|byte| *byte == b'}')?]).filter(|tag| !tag.is_empty())
}

/// The slots of one shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Slots {
    /// The first slot.
    pub first: u16,
    /// The last slot, which is included.
    pub last: u16,
}

impl Slots {
    /// The slots of a shard among `count`. Stored data depends on this division.
    pub fn of_shard(shard: usize, count: usize) -> Self {
        let start = |shard: usize| (shard * SLOTS / count) as u16;
        Self { first: start(shard), last: start(shard + 1) - 1 }
    }

    /// The shard among `count` that holds a slot.
    pub fn shard_of(slot: u16, count: usize) -> usize {
        ((usize::from(slot) + 1) * count - 1) / SLOTS
    }

    /// Whether these are all slots, as in an instance with one shard.
    pub fn is_all(self) -> bool {
        self == Self::of_shard(0, 1)
    }

    fn contains(self, slot: u16) -> bool {
        (self.first..=self.last).contains(&slot)
    }

    /// Checks that all keys of some commands are in one of these slots.
    pub fn check_keys<'a>(
        self,
        commands: impl IntoIterator<Item = (&'a Command, Args<'a>)>,
    ) -> Result<(), &'static str> {
        let mut first = None;
        let mut is_crossing = false;
        for (command, args) in commands {
            command.for_each_slot(args, |slot| {
                is_crossing |= *first.get_or_insert(slot) != slot || !self.contains(slot);
            });
        }
        if is_crossing { Err(CROSS_SLOT) } else { Ok(()) }
    }

    /// Checks a script's command. As in Redis, its keys may be in any slot of the shard.
    pub(crate) fn check_call(self, command: &Command, args: Args) -> Result<(), &'static str> {
        let mut is_local = true;
        command.for_each_slot(args, |slot| is_local &= self.contains(slot));
        if !is_local {
            return Err("ERR Script attempted to access a non local key in a cluster node");
        }
        if !self.is_all() && !self.covers_walk(command, args) {
            return Err("ERR Script would reach only the keys of its own shard; send the command \
                directly, or match a pattern that begins with a {tag} of that shard");
        }
        command.check_in_cluster(args)
    }

    /// Returns false for a command on all keys that could miss those of other slots.
    fn covers_walk(self, command: &Command, args: Args) -> bool {
        let is_local = |pattern: &[u8]| {
            let literal = pattern.split(|byte| b"*?[\\".contains(byte)).next().unwrap_or_default();
            let has_one_slot = literal == pattern || tag(literal).is_some();
            has_one_slot && self.contains(slot_of(literal))
        };
        match command.name {
            "dbsize" | "randomkey" | "flushall" | "flushdb" => false,
            "keys" => is_local(args[1]),
            "scan" => {
                let (options, _) = args[2..].as_chunks();
                let pattern = options.iter().rfind(|[option, _]| is(option, "match"));
                pattern.is_some_and(|[_, pattern]| is_local(pattern))
            }
            _ => true,
        }
    }
}

impl Command {
    /// Calls `visit` with the slot of each key, of a shard channel that is published to, or of a replay.
    pub fn for_each_slot(&self, args: Args, mut visit: impl FnMut(u16)) {
        match self.name {
            "spublish" => visit(slot_of(args[1])),
            "replay" => visit(parse_integer(args[1]).unwrap_or(0) as u16 % SLOTS as u16),
            _ => self.for_each_key(args, |key| visit(slot_of(key))),
        }
    }

    /// Refuses a command that accesses another database, or keys that are not among its arguments.
    pub fn check_in_cluster(&self, args: Args) -> Result<(), &'static str> {
        let values_of = |option: &'static str| {
            let pairs = args.windows(2).skip(2).filter(move |pair| is(pair[0], option));
            pairs.map(|pair| pair[1])
        };
        let leaves_slot = |pattern: &[u8]| {
            let literal = pattern.split(|byte| *byte == b'*').next().unwrap_or_default();
            let is_tagged = tag(literal).is_some();
            literal.len() < pattern.len() && !(is_tagged && slot_of(literal) == slot_of(args[1]))
        };
        Err(match self.name {
            "select" if args[1] != b"0" => "ERR SELECT is not allowed in cluster mode",
            "move" => "ERR MOVE is not allowed in cluster mode",
            "swapdb" => "ERR SWAPDB is not allowed in cluster mode",
            "copy" if values_of("db").any(|db| db != b"0") => {
                "ERR Copying to another database is not allowed in cluster mode"
            }
            "sort" | "sort_ro" if values_of("by").chain(values_of("get")).any(leaves_slot) => {
                "ERR BY and GET options of SORT are denied in Cluster mode when keys formed by the \
                 pattern may be in different slots."
            }
            _ => return Ok(()),
        })
    }
}

impl Keyspace {
    /// The live keys of a slot. This looks at all keys.
    pub fn keys_in_slot(&self, slot: u16, now_ms: i64) -> impl Iterator<Item = &[u8]> {
        let database = &self.databases[0];
        let entries = database.iter().filter(move |entry| slot_of(entry.key()) == slot);
        entries.filter(move |entry| !database.is_expired(entry, now_ms)).map(|entry| entry.key())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lookup;

    #[test]
    fn a_key_has_the_slot_that_redis_gives_it() {
        for (key, slot) in
            [("123456789", 12_739), ("foo", 12_182), ("{}foo", 9_500), ("a{foo}}", 12_182)]
        {
            assert_eq!(slot_of(key.as_bytes()), slot, "{key}");
        }
    }

    #[test]
    fn each_slot_is_in_exactly_one_shard() {
        assert_eq!([0, 1, 2].map(|shard| Slots::of_shard(shard, 3).first), [0, 5_461, 10_922]);
        for count in 1..=64 {
            let mut next = 0;
            for shard in 0..count {
                let Slots { first, last } = Slots::of_shard(shard, count);
                assert_eq!(first, std::mem::replace(&mut next, last + 1));
                assert_eq!([first, last].map(|slot| Slots::shard_of(slot, count)), [shard; 2]);
            }
            assert_eq!(usize::from(next), SLOTS);
        }
    }

    #[test]
    fn a_script_walks_through_keys_only_if_its_shard_has_all_that_match() {
        for (line, is_allowed) in [
            ("KEYS {foo}*", true),
            ("KEYS foo", true),
            ("SCAN 0 COUNT 9 MATCH a{foo}?", true),
            ("KEYS {bar}*", false),
            ("KEYS foo*", false),
            ("KEYS *{foo}", false),
            ("SCAN 0", false),
            ("DBSIZE", false),
            ("FLUSHALL", false),
        ] {
            let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
            let check = |slots: Slots| slots.check_call(lookup(&args).unwrap(), &args).is_ok();
            assert_eq!(check(Slots::of_shard(1, 2)), is_allowed, "{line}");
            assert!(check(Slots::of_shard(0, 1)), "{line}");
        }
    }

    #[test]
    fn a_shard_refuses_other_slots_and_databases() {
        let is_allowed = |line: &str| {
            let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
            let command = lookup(&args).unwrap();
            let keys = Slots::of_shard(1, 2).check_keys([(command, &args[..])]);
            keys.and(command.check_in_cluster(&args)).is_ok()
        };
        let allowed = "GET foo, MGET foo {foo}x, SELECT 0, COPY foo {foo}2 DB 0, SPUBLISH foo x, \
            SORT foo BY nosort GET #, SORT foo BY {foo}w*, PUBLISH bar x";
        let refused = "GET bar, MGET foo 123456789, SELECT 1, MOVE foo 1, SWAPDB 0 1, \
            COPY foo {foo}2 DB 1, SPUBLISH bar x, SORT foo BY w*, SORT foo GET foo*, SORT foo GET {f*}";
        allowed.split(", ").for_each(|line| assert!(is_allowed(line), "{line}"));
        refused.split(", ").for_each(|line| assert!(!is_allowed(line), "{line}"));
    }
}
