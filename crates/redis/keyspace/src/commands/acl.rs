//! The ACL command and its subcommands.

use crate::acl::{Denial, Selector};
use crate::args::{last_optional, shown};
use crate::command::flag::{ADMIN, NO_SCRIPT};
use crate::command::{Command, category, connection, control, inspect};
use crate::context::Context;
use crate::error::Result;
use crate::table::{named, resolve_in};
use crate::view::View;
use crate::{Args, Dialect, Reply, commands, lookup};

pub(super) const COMMANDS: &[Command] = &[
    control("acl|setuser", -3, setuser).flags(ADMIN | NO_SCRIPT),
    control("acl|deluser", -3, deluser).flags(ADMIN | NO_SCRIPT),
    inspect("acl|getuser", 3, getuser).flags(ADMIN | NO_SCRIPT),
    inspect("acl|list", 2, list).flags(ADMIN | NO_SCRIPT),
    inspect("acl|users", 2, users).flags(ADMIN | NO_SCRIPT),
    inspect("acl|dryrun", -4, dryrun).flags(ADMIN | NO_SCRIPT),
    inspect("acl|load", 2, no_file).flags(ADMIN | NO_SCRIPT),
    inspect("acl|save", 2, no_file).flags(ADMIN | NO_SCRIPT),
    inspect("acl|cat", -2, cat).flags(NO_SCRIPT),
    connection("acl|log", -2).flags(ADMIN | NO_SCRIPT),
    connection("acl|genpass", -2).flags(NO_SCRIPT),
    connection("acl|whoami", 2).flags(NO_SCRIPT),
];

fn setuser(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    args[3..].iter().try_for_each(|rule| check_dialect(context.keyspace.dialect, rule))?;
    context.keyspace.users.set(args[2], &args[3..], context.keyspace.bounds)?;
    reply.ok();
    Ok(())
}

/// Refuses a rule or a selector that names a command of a later dialect.
fn check_dialect(dialect: Dialect, rule: &[u8]) -> Result {
    let is_later = |name: &[u8]| named(name).is_some_and(|command| !dialect.lists(command));
    let mut words = rule.split(|byte| b" ()".contains(byte));
    let names_later = words.any(|word| match word {
        [b'+' | b'-', name @ ..] => {
            is_later(name) || name.split(|it| *it == b'|').take(1).any(is_later)
        }
        _ => false,
    });
    if names_later {
        let why = "Unknown command or category name in ACL";
        return Err(format!("ERR Error in ACL SETUSER modifier '{}': {why}", shown(rule)).into());
    }
    Ok(())
}

fn deluser(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    reply.count(context.keyspace.users.remove(&args[2..])?);
    Ok(())
}

fn getuser(view: View, args: Args, reply: &mut Reply) -> Result {
    let Some(user) = view.keyspace.users.get(args[2]) else {
        reply.null();
        return Ok(());
    };
    let flags = user.flags();
    reply.map(6);
    reply.field("flags").set(flags.len());
    flags.iter().for_each(|flag| reply.bulk(flag.as_bytes()));
    reply.field("passwords").bulks(&user.passwords);
    describe(&user.root, reply);
    reply.field("selectors").array(user.selectors.len());
    for selector in &user.selectors {
        reply.map(3);
        describe(selector, reply);
    }
    Ok(())
}

fn describe(selector: &Selector, reply: &mut Reply) {
    for (kind, rules) in selector.rules_by_kind() {
        reply.field(kind).bulk(&rules.join(&b' '));
    }
}

fn list(view: View, _: Args, reply: &mut Reply) -> Result {
    let users = view.keyspace.users.iter();
    reply.bulks(users.map(|(name, user)| {
        [format!("user {name} ").into_bytes(), user.rules().join(&b' ')].concat()
    }));
    Ok(())
}

fn users(view: View, _: Args, reply: &mut Reply) -> Result {
    reply.bulks(view.keyspace.users.iter().map(|(name, _)| name));
    Ok(())
}

fn dryrun(view: View, args: Args, reply: &mut Reply) -> Result {
    let users = &view.keyspace.users;
    let tried = &args[3..];
    let user = str::from_utf8(args[2]).ok().filter(|user| users.exists(user));
    let user = user.ok_or_else(|| format!("ERR User '{}' not found", shown(args[2])))?;
    resolve_in(view.keyspace.dialect, tried)
        .map_err(|_| format!("ERR Command '{}' not found", shown(tried[0])))?;
    match users.denial(user, lookup(tried)?, tried).map(Denial::parts) {
        None => reply.ok(),
        Some((kind, name)) => {
            let verb = if kind == "command" { "run" } else { "access" };
            reply.bulk(
                format!("This user has no permissions to {verb} the '{}' {kind}", shown(name))
                    .as_bytes(),
            );
        }
    }
    Ok(())
}

fn no_file(_: View, _: Args, _: &mut Reply) -> Result {
    Err("ERR This Redis instance is not configured to use an ACL file. Users are stored with the data.".into())
}

fn cat(view: View, args: Args, reply: &mut Reply) -> Result {
    let Some(name) = last_optional(args, 2)? else {
        reply.bulks(category::NAMES);
        return Ok(());
    };
    let bit =
        category::named(name).ok_or_else(|| format!("ERR Unknown category '{}'", shown(name)))?;
    let members = commands()
        .filter(|command| command.categories & bit != 0 && view.keyspace.dialect.lists(command));
    reply.bulks(members.map(|command| command.name).collect::<Vec<_>>());
    Ok(())
}
