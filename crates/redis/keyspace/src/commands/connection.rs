//! Table entries for the commands that the connection layer implements. A few have handlers,
//! because scripts can call them.

use super::databases::database_index;
use crate::args::is;
use crate::command::Access::Inspect;
use crate::command::category::DANGEROUS;
use crate::command::flag::{ADMIN, FAST, NO_AUTH, NO_MULTI, NO_SCRIPT};
use crate::command::{Command, Route, connection, control, inspect};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::view::View;
use crate::{Args, Reply};

pub(super) const CLIENT: &[Command] = &[
    inspect("ping", -1, ping).route(Route::Connection).flags(FAST),
    inspect("echo", 2, ping).route(Route::Connection).flags(FAST),
    control("select", 2, select).route(Route::Connection).flags(FAST),
    connection("auth", -2).flags(NO_SCRIPT | FAST | NO_AUTH),
    connection("hello", -1).flags(NO_SCRIPT | FAST | NO_AUTH),
    connection("quit", -1).flags(NO_SCRIPT | FAST | NO_AUTH),
    connection("reset", 1).flags(NO_SCRIPT | FAST | NO_AUTH),
    connection("readonly", 1).flags(FAST),
    connection("readwrite", 1).flags(FAST),
    connection("asking", 1).flags(FAST),
    connection("wait", 3).flags(NO_SCRIPT),
    connection("waitaof", 4).flags(NO_SCRIPT),
    connection("client|caching", 3).flags(NO_SCRIPT),
    connection("client|getname", 2).flags(NO_SCRIPT),
    connection("client|getredir", 2).flags(NO_SCRIPT),
    connection("client|id", 2).flags(NO_SCRIPT),
    connection("client|info", 2).flags(NO_SCRIPT),
    connection("client|kill", -3).flags(ADMIN | NO_SCRIPT),
    connection("client|list", -2).flags(ADMIN | NO_SCRIPT),
    connection("client|no-evict", 3).flags(ADMIN | NO_SCRIPT),
    connection("client|no-touch", 3).flags(NO_SCRIPT),
    connection("client|pause", -3).flags(ADMIN | NO_SCRIPT),
    connection("client|reply", 3).flags(NO_SCRIPT),
    connection("client|setinfo", 4).flags(NO_SCRIPT),
    connection("client|setname", 3).flags(NO_SCRIPT),
    connection("client|tracking", -3).flags(NO_SCRIPT),
    connection("client|trackinginfo", 2).flags(NO_SCRIPT),
    connection("client|unblock", -3).flags(ADMIN | NO_SCRIPT),
    connection("client|unpause", 2).flags(ADMIN | NO_SCRIPT),
];

pub(super) const TRANSACTIONS: &[Command] = &[
    connection("multi", 1).flags(NO_SCRIPT | FAST),
    connection("exec", 1).flags(NO_SCRIPT),
    connection("discard", 1).flags(NO_SCRIPT | FAST),
    connection("watch", -2).keys(1, -1, Inspect).flags(NO_SCRIPT | FAST),
    connection("unwatch", 1).flags(NO_SCRIPT | FAST),
];

pub(super) const SERVER: &[Command] = &[
    inspect("time", 1, time).route(Route::Connection).flags(FAST),
    inspect("info", -1, info).route(Route::Connection).categories(DANGEROUS),
    connection("role", 1).flags(NO_SCRIPT | FAST).categories(DANGEROUS),
    connection("monitor", 1).flags(ADMIN | NO_SCRIPT),
    connection("lolwut", -1).flags(FAST),
    connection("lastsave", 1).flags(FAST).categories(DANGEROUS),
    connection("save", 1).flags(ADMIN | NO_SCRIPT | NO_MULTI),
    connection("bgsave", -1).flags(ADMIN | NO_SCRIPT),
    connection("bgrewriteaof", 1).flags(ADMIN | NO_SCRIPT),
    connection("shutdown", -1).flags(ADMIN | NO_SCRIPT | NO_MULTI),
    connection("replicaof", 3).flags(ADMIN | NO_SCRIPT),
    connection("slaveof", 3).flags(ADMIN | NO_SCRIPT),
    connection("failover", -1).flags(ADMIN | NO_SCRIPT),
    connection("sync", 1).flags(ADMIN | NO_SCRIPT | NO_MULTI),
    connection("psync", -3).flags(ADMIN | NO_SCRIPT | NO_MULTI),
    connection("replconf", -1).flags(ADMIN | NO_SCRIPT),
    connection("sentinel", -2).flags(NO_SCRIPT),
    connection("module|list", 2).flags(ADMIN | NO_SCRIPT),
    connection("cluster|info", 2),
    connection("cluster|keyslot", 3),
    connection("cluster|myid", 2),
    connection("cluster|nodes", 2),
    connection("cluster|reset", -2).flags(ADMIN | NO_SCRIPT),
    connection("cluster|shards", 2),
    connection("cluster|slots", 2),
    connection("slowlog|get", -2).flags(ADMIN),
    connection("slowlog|len", 2).flags(ADMIN),
    connection("slowlog|reset", 2).flags(ADMIN),
    connection("latency|doctor", 2).flags(ADMIN | NO_SCRIPT),
    connection("latency|graph", 3).flags(ADMIN | NO_SCRIPT),
    connection("latency|histogram", -2).flags(ADMIN | NO_SCRIPT),
    connection("latency|history", 3).flags(ADMIN | NO_SCRIPT),
    connection("latency|latest", 2).flags(ADMIN | NO_SCRIPT),
    connection("latency|reset", -2).flags(ADMIN | NO_SCRIPT),
];

fn ping(_: View, args: Args, reply: &mut Reply) -> Result {
    match args {
        [_] => reply.status("PONG"),
        [_, message] => reply.bulk(message),
        _ => return Err(Error::arity("ping")),
    }
    Ok(())
}

fn select(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    context.caller.db = database_index(args[1])?;
    reply.ok();
    Ok(())
}

fn time(view: View, _: Args, reply: &mut Reply) -> Result {
    let now_ms = view.caller.now_ms;
    reply.bulks([now_ms / 1000, now_ms % 1000 * 1000].map(|part| part.to_string()));
    Ok(())
}

/// INFO in a script. It has only the fields that are the same at every replica.
fn info(view: View, args: Args, reply: &mut Reply) -> Result {
    let keyspace = view.keyspace;
    let setting = |name| keyspace.shown_setting(name).unwrap_or_default();
    let version = keyspace.dialect.version();
    let used = keyspace.used_memory();
    let limit = setting("maxmemory");
    let policy = setting("maxmemory-policy");
    let databases = keyspace.stats().databases.into_iter();
    let sizes =
        databases.map(|(db, keys, expires)| format!("db{db}:keys={keys},expires={expires}\r\n"));
    let sections = [
        ("Server", format!("redis_version:{version}\r\nredis_mode:standalone\r\n")),
        (
            "Memory",
            format!("used_memory:{used}\r\nmaxmemory:{limit}\r\nmaxmemory_policy:{policy}\r\n"),
        ),
        ("Replication", "role:master\r\n".to_owned()),
        ("Cluster", "cluster_enabled:0\r\n".to_owned()),
        ("Keyspace", sizes.collect()),
    ];
    let names = |word| args[1..].iter().any(|arg| is(arg, word));
    let wants_all = args.len() == 1 || ["default", "all", "everything"].into_iter().any(names);
    let wanted = sections.iter().filter(|(name, _)| wants_all || names(name));
    let texts: Vec<_> = wanted.map(|(name, fields)| format!("# {name}\r\n{fields}")).collect();
    reply.verbatim(&texts.join("\r\n"));
    Ok(())
}
