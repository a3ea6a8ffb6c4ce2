//! Commands on keys of any type.

use super::databases::database_index;
use crate::args::Options;
use crate::command::Access::{Inspect, Overwrite, Read, ReadUpdate, Remove, Take};
use crate::command::flag::{DENY_OOM, FAST, NO_TOUCH};
use crate::command::{Command, Route, read, write};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::notify::Class;
use crate::store::{Entry, Loan};
use crate::view::View;
use crate::{Args, Reply};

pub(super) const COMMANDS: &[Command] = &[
    read("exists", -2, exists).keys(1, -1, Inspect).flags(FAST | NO_TOUCH),
    read("touch", -2, exists).keys(1, -1, Inspect).flags(FAST).route(Route::Write),
    read("type", 2, type_of).key(1, Inspect).flags(FAST | NO_TOUCH),
    write("del", -2, del).keys(1, -1, Remove),
    write("unlink", -2, del).keys(1, -1, Remove).flags(FAST),
    write("rename", 3, rename).key(1, Take).key(2, Overwrite),
    write("renamenx", 3, renamenx).key(1, Take).key(2, Overwrite).flags(FAST),
    write("move", 3, move_key).key(1, ReadUpdate).flags(FAST),
    write("copy", -3, copy).key(1, Read).key(2, Overwrite).flags(DENY_OOM),
];

const SAME_OBJECT: Error = Error::new("ERR source and destination objects are the same");

/// Implements both EXISTS and TOUCH. TOUCH needs no extra work, because any read that goes through
/// the log records an access to its keys.
fn exists(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.count(args[1..].iter().filter(|key| view.exists(key)).count());
    Ok(())
}

fn type_of(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.status(view.value(args[1]).map_or("none", |value| value.type_name()));
    Ok(())
}

fn del(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    reply.count(args[1..].iter().filter(|key| context.delete(key)).count());
    Ok(())
}

fn rename(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    rename_key(context, args[1], args[2], true)?;
    reply.ok();
    Ok(())
}

fn renamenx(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    reply.integer(rename_key(context, args[1], args[2], false)?.into());
    Ok(())
}

fn rename_key(context: &mut Context, from: &[u8], to: &[u8], replace: bool) -> Result<bool> {
    let deadline_ms = context.view().deadline(from).ok_or(Error::NO_SUCH_KEY)?;
    if from == to || (!replace && context.view().exists(to)) {
        return Ok(false);
    }
    context.keyspace.room().check(to.len().saturating_sub(from.len()))?;
    let (entry, loan) = context.take(from).ok_or(Error::NO_SUCH_KEY)?;
    context.insert(entry.renamed(to), deadline_ms);
    context.database().continue_loan(to, loan);
    context.changed(Class::Generic, "rename_from", from);
    context.changed(Class::Generic, "rename_to", to);
    Ok(true)
}

fn move_key(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let key = args[1];
    let db = database_index(args[2])?;
    if db == context.caller.db {
        return Err(SAME_OBJECT);
    }
    let deadline_ms = context.view().deadline(key).flatten();
    let entry = if exists_in(context, db, key) { None } else { context.take(key) };
    reply.integer(entry.is_some().into());
    if let Some((entry, loan)) = entry {
        context.changed(Class::Generic, "move_from", key);
        insert_in(context, db, entry, loan, deadline_ms, "move_to");
    }
    Ok(())
}

fn copy(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let from = args[1];
    let to = args[2];
    let (db, replace) = copy_options(&args[3..], context.caller.db)?;
    if from == to && db == context.caller.db {
        return Err(SAME_OBJECT);
    }
    let is_free = !exists_in(context, db, to) || replace;
    let source = context.view().entry(from);
    let entry = if is_free { source } else { None };
    reply.integer(entry.is_some().into());
    if let Some(entry) = entry {
        context.keyspace.room().check(entry.memory() + to.len())?;
        let entry = entry.copied(to);
        let deadline_ms = context.view().deadline(from).flatten();
        insert_in(context, db, entry, None, deadline_ms, "copy_to");
    }
    Ok(())
}

fn copy_options(args: Args, mut db: usize) -> Result<(usize, bool)> {
    let mut options = Options::new(args);
    let mut replace = false;
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "db" => db = database_index(options.value()?)?,
            "replace" => replace = true,
            _ => return Err(Error::SYNTAX),
        }
    }
    Ok((db, replace))
}

fn exists_in(context: &mut Context, db: usize, key: &[u8]) -> bool {
    context.in_database(db, |context| {
        context.delete_if_expired(key);
        context.view().exists(key)
    })
}

fn insert_in(
    context: &mut Context,
    db: usize,
    entry: Entry,
    loan: Option<Loan>,
    deadline_ms: Option<i64>,
    event: &str,
) {
    let key = entry.key().to_vec();
    context.in_database(db, |context| {
        context.insert(entry, deadline_ms);
        context.database().continue_loan(&key, loan);
        context.changed(Class::Generic, event, &key);
    });
}
