//! CONFIG GET and CONFIG SET. A change applies to the whole cluster and survives restarts.

use std::collections::BTreeMap;

use crate::args::{is, shown};
use crate::command::flag::{ADMIN, NO_SCRIPT};
use crate::command::{Command, connection, control, inspect};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::settings::Parameter;
use crate::view::View;
use crate::{Args, Granted, Reply, glob_matches};

pub(super) const COMMANDS: &[Command] = &[
    inspect("config|get", -3, get).flags(ADMIN | NO_SCRIPT),
    control("config|set", -4, set).flags(ADMIN | NO_SCRIPT),
    inspect("config|rewrite", 2, rewrite).flags(ADMIN | NO_SCRIPT),
    connection("config|resetstat", 2).flags(ADMIN | NO_SCRIPT),
];

fn get(view: View, args: Args, reply: &mut Reply) -> Result {
    let patterns: Vec<_> = args[2..].iter().map(|pattern| pattern.to_ascii_lowercase()).collect();
    let is_wanted =
        |name: &&str| patterns.iter().any(|pattern| glob_matches(pattern, name.as_bytes()));
    let has_scope = Granted::scope_of(view.caller.user).is_some();
    let is_visible = |name: &&str| !has_scope || *name != "requirepass";
    let names: Vec<_> = Parameter::names().filter(is_wanted).filter(is_visible).collect();
    reply.map(names.len());
    for name in names {
        reply
            .field(name)
            .bulk_or_null(view.keyspace.shown_setting(name).as_deref().map(str::as_bytes));
    }
    Ok(())
}

/// Sets the parameters atomically. If any of them is invalid, none is changed.
fn set(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let changes = parse_changes(&args[2..])?;
    let ceiling = context.keyspace.bounds().memory_bytes;
    if changes.get("maxmemory").and_then(|it| it.parse().ok()).is_some_and(|it: usize| it > ceiling)
    {
        let reason = format!("argument must not exceed {ceiling} (maxmemory in [redis])");
        return Err(refused(b"maxmemory", &reason).into());
    }
    // Use the raw argument, since a password need not be UTF-8.
    if let Some([_, password]) = args[2..].chunks(2).find(|pair| is(pair[0], "requirepass")) {
        context.keyspace.users.require_password(password)?;
    }
    context.keyspace.settings.update(changes);
    reply.ok();
    Ok(())
}

fn parse_changes(args: Args) -> Result<BTreeMap<&'static str, String>> {
    let (pairs, []) = args.as_chunks() else { return Err(Error::SYNTAX) };
    let mut changes = BTreeMap::new();
    for [name, value] in pairs {
        let parameter = Parameter::named(name).ok_or_else(|| unknown(name))?;
        let value = parameter.normalize(value).map_err(|reason| refused(name, &reason))?;
        if changes.insert(parameter.name, value).is_some() {
            return Err(refused(name, "duplicate parameter").into());
        }
    }
    Ok(changes)
}

fn unknown(name: &[u8]) -> String {
    format!("ERR Unknown option or number of arguments for CONFIG SET - '{}'", shown(name))
}

fn refused(name: &[u8], reason: &str) -> String {
    format!("ERR CONFIG SET failed (possibly related to argument '{}') - {reason}", shown(name))
}

/// CONFIG REWRITE is a no-op, because settings are already persisted along with the data.
fn rewrite(_: View, _: Args, reply: &mut Reply) -> Result {
    reply.ok();
    Ok(())
}
