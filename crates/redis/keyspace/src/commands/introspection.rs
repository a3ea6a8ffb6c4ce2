//! COMMAND, which lets clients inspect the command table.

use crate::args::{Keyword, is};
use crate::command::{Access, Command, Keys, category, flag, inspect};
use crate::error::{Error, Result};
use crate::table::{commands, named, resolve_in};
use crate::view::View;
use crate::{Args, Dialect, Reply, glob_matches};

pub(super) const COMMANDS: &[Command] = &[
    inspect("command", -1, info),
    inspect("command|info", -2, info),
    inspect("command|count", 2, count),
    inspect("command|docs", -2, super::docs::docs).flags(flag::SINCE_7_4),
    inspect("command|list", -2, list),
    inspect("command|getkeys", -3, getkeys),
    inspect("command|getkeysandflags", -3, getkeysandflags),
];

pub(super) fn top_level(dialect: Dialect) -> impl Iterator<Item = &'static Command> {
    commands().filter(move |command| !command.name.contains('|') && dialect.lists(command))
}

fn count(view: View, _: Args, reply: &mut Reply) -> Result {
    reply.count(top_level(view.keyspace.dialect).count());
    Ok(())
}

fn list(view: View, args: Args, reply: &mut Reply) -> Result {
    let mut listed: Vec<_> = commands().filter(|it| view.keyspace.dialect.lists(it)).collect();
    match args[2..] {
        [] => {}
        [word, filter, value] if is(word, "filterby") => {
            apply_filter(&mut listed, filter, &value.to_ascii_lowercase())?
        }
        _ => return Err(Error::SYNTAX),
    }
    reply.bulks(listed.iter().map(|command| command.name));
    Ok(())
}

fn apply_filter(listed: &mut Vec<&Command>, filter: &[u8], value: &[u8]) -> Result {
    match Keyword::new(filter).as_str() {
        "module" => listed.clear(),
        "aclcat" => listed.retain(|row| row.categories & category::named(value).unwrap_or(0) != 0),
        "pattern" => listed.retain(|row| glob_matches(value, row.name.as_bytes())),
        _ => return Err(Error::SYNTAX),
    }
    Ok(())
}

fn info(view: View, args: Args, reply: &mut Reply) -> Result {
    let dialect = view.keyspace.dialect;
    let listed: Vec<_> = match args.len() {
        ..=2 => top_level(dialect).map(Some).collect(),
        _ => args[2..].iter().map(|name| named(name).filter(|it| dialect.lists(it))).collect(),
    };
    reply.array(listed.len());
    for command in listed {
        match command {
            Some(command) => describe(command, dialect, reply),
            None => reply.null(),
        }
    }
    Ok(())
}

fn describe(command: &Command, dialect: Dialect, reply: &mut Reply) {
    let specs = || command.key_specs.iter().flatten();
    let movable =
        specs().any(|(keys, _)| !matches!(keys, Keys::Fixed { .. })).then_some("movablekeys");
    reply.array(10);
    reply.bulk(command.name.as_bytes());
    reply.integer(command.arity.into());
    words(names_of(command.flags, &flag::NAMES).chain(movable), reply);
    fixed_keys(command).into_iter().for_each(|number| reply.integer(number));
    words(names_of(command.categories, &category::NAMES).map(|name| format!("@{name}")), reply);
    reply.set(0); // Tips for cluster proxies.
    reply.set(specs().count());
    specs().for_each(|(keys, access)| describe_keys(*keys, *access, reply));
    let subcommands = || command.subcommands().filter(|it| dialect.lists(it));
    reply.array(subcommands().count());
    subcommands().for_each(|subcommand| describe(subcommand, dialect, reply));
}

fn names_of(bits: u32, names: &[&'static str]) -> impl Iterator<Item = &'static str> + Clone {
    (0..names.len()).filter(move |bit| bits & (1 << bit) != 0).map(|bit| names[bit])
}

fn words(words: impl Iterator<Item: AsRef<str>> + Clone, reply: &mut Reply) {
    reply.set(words.clone().count());
    words.for_each(|word| reply.status(word.as_ref()));
}

/// Returns the first position, last position and step of the command's fixed-position keys.
fn fixed_keys(command: &Command) -> [i64; 3] {
    let ranges = command.key_specs.iter().flatten().filter_map(|(keys, _)| match *keys {
        Keys::Fixed { first, last, step } => Some([first as i64, last as i64, step as i64]),
        _ => None,
    });
    ranges.reduce(|[first, ..], [_, last, step]| [first, last, step]).unwrap_or_default()
}

fn describe_keys(keys: Keys, access: Access, reply: &mut Reply) {
    reply.map(3);
    describe_access(access, reply.field("flags"));
    reply.bulk(b"begin_search");
    match keys {
        Keys::Fixed { first: at, .. } | Keys::Counted(at) => {
            search_step("index", &[("index", at as isize)], reply)
        }
        Keys::Found(_) => search_step("unknown", &[], reply),
    }
    reply.bulk(b"find_keys");
    match keys {
        Keys::Fixed { first, last, step } => {
            let last = if last < 0 { last } else { last - first as isize };
            search_step(
                "range",
                &[("lastkey", last), ("keystep", step as isize), ("limit", 0)],
                reply,
            );
        }
        Keys::Counted(_) => {
            search_step("keynum", &[("keynumidx", 0), ("firstkey", 1), ("keystep", 1)], reply)
        }
        Keys::Found(_) => search_step("unknown", &[], reply),
    }
}

fn search_step(kind: &str, fields: &[(&str, isize)], reply: &mut Reply) {
    reply.map(2);
    reply.field("type").bulk(kind.as_bytes());
    reply.field("spec").map(fields.len());
    fields.iter().for_each(|(name, value)| reply.field(name).integer(*value as i64));
}

fn describe_access(access: Access, reply: &mut Reply) {
    let flags = match access {
        Access::Inspect => "RO",
        Access::Read => "RO access",
        Access::Insert => "RW insert",
        Access::Update => "RW update",
        Access::ReadUpdate => "RW access update",
        Access::Delete => "RW delete",
        Access::Take => "RW access delete",
        Access::Overwrite => "OW update",
        Access::Remove => "RM delete",
    };
    words(flags.split(' '), reply);
}

fn keys_of<'a>(view: View, args: Args<'a>) -> Result<Vec<(&'a [u8], Access)>> {
    let command =
        resolve_in(view.keyspace.dialect, args).or(Err("ERR Invalid command specified"))?;
    command.key_specs[0].ok_or("ERR The command has no key arguments")?;
    if !command.accepts(args.len()) {
        return Err("ERR Invalid number of arguments specified for command".into());
    }
    let mut keys = Vec::new();
    command.for_each_access(args, |key, access| keys.push((key, access)));
    if keys.is_empty() && command.categories & category::SCRIPTING == 0 {
        return Err("ERR Invalid arguments specified for command".into());
    }
    Ok(keys)
}

fn getkeys(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.bulks(keys_of(view, &args[2..])?.iter().map(|(key, _)| key));
    Ok(())
}

fn getkeysandflags(view: View, args: Args, reply: &mut Reply) -> Result {
    let keys = keys_of(view, &args[2..])?;
    reply.array(keys.len());
    for (key, access) in keys {
        reply.array(2);
        reply.bulk(key);
        describe_access(access, reply);
    }
    Ok(())
}
