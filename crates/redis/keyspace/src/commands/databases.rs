//! Commands on whole databases. For a user with a scope, they act on the keys inside it.

use std::ops::Range;

use super::scan::{self, Scan};
use super::scripting::is_flush_mode;
use crate::args::integer;
use crate::command::category::DANGEROUS;
use crate::command::flag::FAST;
use crate::command::{Command, Route, read, write};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::number::parse_integer;
use crate::store::Entry;
use crate::view::View;
use crate::{Args, DATABASES, Event, Granted, Reply, glob_matches};

pub(super) const COMMANDS: &[Command] = &[
    read("dbsize", 1, dbsize).route(Route::ReadAny).flags(FAST),
    read("keys", 2, keys).route(Route::ReadAny).categories(DANGEROUS),
    read("scan", -2, scan).route(Route::ReadAny),
    read("randomkey", 1, randomkey).route(Route::ReadAny),
    write("flushdb", -1, flushdb).route(Route::WriteAny).categories(DANGEROUS),
    write("flushall", -1, flushall).route(Route::WriteAny).categories(DANGEROUS),
    write("swapdb", 3, swapdb).route(Route::WriteAny).flags(FAST).categories(DANGEROUS),
];

pub(crate) fn database_index(arg: &[u8]) -> Result<usize> {
    let index = usize::try_from(integer(arg)?).ok().filter(|index| *index < DATABASES);
    index.ok_or(Error::new("ERR DB index is out of range"))
}

/// Returns a predicate for the keys that the caller may see.
fn is_visible(view: View) -> impl Fn(&&Entry) -> bool + Copy {
    let scope = Granted::scope_of(view.caller.user);
    move |entry| scope.is_none_or(|scope| scope.may_read(entry.key()))
}

fn dbsize(view: View, _: Args, reply: &mut Reply) -> Result {
    reply.count(match Granted::scope_of(view.caller.user) {
        Some(_) => view.database().iter().filter(is_visible(view)).count(),
        None => view.database().len(),
    });
    Ok(())
}

fn keys(view: View, args: Args, reply: &mut Reply) -> Result {
    let entries = || view.database().iter().filter(is_visible(view));
    view.keyspace.check_matching(args[1], entries().map(Entry::key))?;
    list_keys(view, entries().filter(|entry| glob_matches(args[1], entry.key())), reply);
    Ok(())
}

fn scan(view: View, args: Args, reply: &mut Reply) -> Result {
    let scan = Scan::parse_with_type(scan::cursor(args[1])?, &args[2..])?;
    let positions = scan.positions(view.database().len(), false);
    scan::header(positions.start, reply);
    let entries = positions.map(|position| view.database().at(position)).filter(is_visible(view));
    view.keyspace.check_matching(scan.pattern, entries.clone().map(Entry::key))?;
    list_keys(view, entries.filter(|entry| scan.matches_entry(entry)), reply);
    Ok(())
}

fn list_keys<'a>(view: View, entries: impl Iterator<Item = &'a Entry>, reply: &mut Reply) {
    reply.bulks(
        entries.filter(|entry| view.check_deadline(entry)).map(Entry::key).collect::<Vec<_>>(),
    );
}

/// Returns the first unexpired key, searching from a random position.
fn randomkey(view: View, _: Args, reply: &mut Reply) -> Result {
    let database = view.database();
    let start = view.random_below(database.len());
    let positions = (start..database.len()).chain(0..start);
    let mut entries = positions.map(|position| database.at(position)).filter(is_visible(view));
    reply.bulk_or_null(entries.find(|entry| view.check_deadline(entry)).map(Entry::key));
    Ok(())
}

fn flushdb(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    flush(context, context.caller.db..context.caller.db + 1, args, reply)
}

fn flushall(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    flush(context, 0..DATABASES, args, reply)
}

/// With both SYNC and ASYNC, the keys disappear immediately and their memory is freed
/// incrementally.
fn flush(context: &mut Context, dbs: Range<usize>, args: Args, reply: &mut Reply) -> Result {
    if args.len() > 2 || !is_flush_mode(args.get(1).copied()) {
        return Err(Error::SYNTAX);
    }
    if let Some(scope) = Granted::scope_of(context.caller.user) {
        dbs.for_each(|db| context.in_database(db, |context| flush_scope(context, scope)));
        reply.ok();
        return Ok(());
    }
    for db in dbs.clone() {
        let keys = context.keyspace.databases[db].len() as u64;
        context.keyspace.counters.changes.update(|count| count + keys);
        context.keyspace.flush_database(db);
    }
    context.keyspace.reclaim();
    report_replaced(context, dbs);
    reply.ok();
    Ok(())
}

/// Deletes the keys of a scope. Like any flush, it sends no keyspace notifications.
fn flush_scope(context: &mut Context, scope: Granted) {
    // Iterate backwards: a removal moves the last key, which has already been visited, into the gap.
    for position in (0..context.view().database().len()).rev() {
        let key = context.view().database().at(position).key();
        if scope.may_write(key) {
            let key = key.to_vec();
            context.remove(&key);
            context.keyspace.counters.changes.update(|count| count + 1);
            context.keyspace.watches.invalidate(context.caller.db, &key);
            context.report_change(&key, None);
        }
    }
}

fn swapdb(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    parse_integer(args[1]).ok_or("ERR invalid first DB index")?;
    parse_integer(args[2]).ok_or("ERR invalid second DB index")?;
    let first = database_index(args[1])?;
    let second = database_index(args[2])?;
    if first != second {
        context.keyspace.swap_databases(first, second);
        context.keyspace.counters.changes.update(|count| count + 1);
        report_replaced(context, [first, second]);
    }
    reply.ok();
    Ok(())
}

fn report_replaced(context: &mut Context, dbs: impl IntoIterator<Item = usize>) {
    let keyspace = &mut *context.keyspace;
    for db in dbs {
        keyspace.watches.replace_database(db, &keyspace.databases[db], context.caller.now_ms);
    }
    context.events.push(Event::Swapped);
}
