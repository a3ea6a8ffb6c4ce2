//! Says which shards a command needs, and how their replies become one.
//!
//! Cluster clients send a command on all keys to each primary, so it covers the node's own shards.
//! For a plain client, it covers all; see `kinds`.
//! A change of settings, scripts or users goes to all shards, because they move between nodes.

use quorate_keyspace::{Args, Command, slot_of};

use super::replies::Merge;

/// The shards of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Target {
    Slot(u16),
    /// Any one shard can answer.
    Any,
    /// The shards that the client expects at this node.
    Own,
    All,
    /// All shards that are not down.
    Running,
}

pub(super) fn of(command: &Command, args: Args<'_>) -> (Target, Merge) {
    let mut first = None;
    command.for_each_slot(args, |slot| _ = first.get_or_insert(slot));
    if let Some(slot) = first {
        let merge = if command.is_blocking() { Merge::Blocking } else { Merge::Agree };
        return (Target::Slot(slot), merge);
    }
    match command.name {
        "publish" => (Target::Slot(slot_of(args[1])), Merge::Agree),
        "pubsub|shardnumsub" if args.len() > 3 => (Target::All, Merge::SumPairs),
        "pubsub|shardnumsub" if args.len() > 2 => (Target::Slot(slot_of(args[2])), Merge::Agree),
        "dbsize" => (Target::Own, Merge::Sum),
        "keys" | "pubsub|shardchannels" => (Target::Own, Merge::Concatenate),
        "randomkey" => (Target::Own, Merge::AnyValue),
        "flushall" | "flushdb" | "save" | "bgsave" | "config|resetstat" => {
            (Target::Own, Merge::Agree)
        }
        // These fail if they are repeated, and clients repeat them at each primary.
        "function|load" | "function|delete" | "function|restore" | "function|flush" => {
            (Target::Own, Merge::Agree)
        }
        "config|set" | "script|flush" | "acl|setuser" | "acl|deluser" => {
            (Target::All, Merge::Agree)
        }
        "script|load" => (Target::Running, Merge::Agree),
        "script|exists" => (Target::Running, Merge::Least),
        "script|kill" | "function|kill" => (Target::Running, Merge::AnyValue),
        _ => (Target::Any, Merge::Agree),
    }
}

/// The error for a command that a sharded instance does not have.
pub(super) fn refusal(command: &Command, args: Args<'_>) -> Option<&'static str> {
    let has = |word: &str| args.iter().skip(2).any(|arg| arg.eq_ignore_ascii_case(word.as_bytes()));
    Some(match command.name {
        "select" if args[1] != b"0" => "ERR SELECT is not allowed in cluster mode",
        "monitor" => "ERR a sharded instance does not support MONITOR",
        "sync" | "psync" | "replconf" => {
            "ERR a sharded instance does not support SYNC; use `quorate export redis --instance`"
        }
        "client|reply" if !has("on") => "ERR a sharded instance does not support CLIENT REPLY",
        "client|pause" => "ERR a sharded instance does not support CLIENT PAUSE",
        "client|tracking" if has("redirect") || has("optin") || has("optout") => {
            "ERR a sharded instance does not support CLIENT TRACKING with REDIRECT, OPTIN or OPTOUT"
        }
        _ => return None,
    })
}
