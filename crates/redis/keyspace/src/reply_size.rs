//! Computes an upper bound on the size of a write's reply before the write runs. A write needs an undo
//! journal only if that bound exceeds the limit.

use crate::args::is;
use crate::store::Entry;
use crate::value::ValueRef;
use crate::{Args, Command, Keyspace};

/// The longest number or error, apart from the arguments that it quotes.
const FIXED_BYTES: usize = 16 << 10;
/// The most that a reply takes for each argument, and for each stored byte.
const EXPANSION: usize = 32;

impl Keyspace {
    /// An upper bound on the reply to a write, or `usize::MAX` if none is cheap to find.
    pub fn write_reply_bytes_max(&self, db: usize, command: &Command, args: Args) -> usize {
        let of_keys = |size: fn(&Entry) -> usize| {
            let mut bytes = 0;
            command.for_each_key(args, |key| bytes += self.databases[db].get(key).map_or(0, size));
            bytes
        };
        let data_bytes = match command.name {
            "set" if !args[3..].iter().any(|arg| is(arg, "get")) => 0,
            "lpop" | "rpop" if args.len() == 2 => of_keys(one_element),
            "blpop" | "brpop" | "lmove" | "blmove" | "rpoplpush" | "brpoplpush" => {
                of_keys(one_element)
            }
            "set" | "getset" | "getdel" | "getex" | "lpop" | "rpop" | "lmpop" | "blmpop"
            | "spop" | "zpopmin" | "zpopmax" | "bzpopmin" | "bzpopmax" | "zmpop" | "bzmpop" => {
                of_keys(Entry::memory).saturating_mul(EXPANSION)
            }
            // These can repeat stored data any number of times.
            "hgetdel" | "hgetex" | "xreadgroup" | "xclaim" | "xautoclaim" | "sort"
            | "georadius" | "georadiusbymember" | "pfdebug" => usize::MAX,
            _ => 0,
        };
        data_bytes.saturating_add(FIXED_BYTES + EXPANSION * args.len())
    }
}

/// The size of a list's name and of the larger of its ends.
fn one_element(entry: &Entry) -> usize {
    let ValueRef::List(list) = entry.value() else { return 0 };
    let ends = list.iter().next().into_iter().chain(list.iter().next_back());
    entry.key().len() + ends.map(<[u8]>::len).max().unwrap_or(0)
}
