//! HyperLogLog commands.
//!
//! Redis' PFCOUNT caches its result in the string. This implementation does not, so PFCOUNT is
//! read-only and any replica can serve it.

mod registers;
mod sketch;
mod sparse;

use self::registers::{REGISTERS, Registers};
use crate::args::{Keyword, shown};
use crate::command::Access::{Insert, Read, ReadUpdate};
use crate::command::flag::{ADMIN, DENY_OOM, FAST};
use crate::command::{Command, read, write};
use crate::context::Context;
use crate::error::Result;
use crate::notify::Class;
use crate::view::View;
use crate::{Args, Reply};

pub(super) const COMMANDS: &[Command] = &[
    write("pfadd", -2, pfadd).key(1, Insert).flags(DENY_OOM | FAST),
    read("pfcount", -2, pfcount).keys(1, -1, Read),
    write("pfmerge", -2, pfmerge).key(1, ReadUpdate).keys(2, -1, Read).flags(DENY_OOM),
    write("pfdebug", 3, pfdebug).key(2, ReadUpdate).flags(DENY_OOM | ADMIN),
];

fn pfadd(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let key = args[1];
    let sparse_bytes_max = context.limits().hll_sparse_bytes;
    let is_new = find(context.view(), key)?.is_none();
    let bytes = context.string_mut(key)?;
    if is_new {
        *bytes = sketch::empty();
    }
    let mut changed = is_new;
    for element in &args[2..] {
        changed |= sketch::add(bytes, element, sparse_bytes_max);
    }
    if changed {
        context.changed(Class::String, "pfadd", key);
    }
    reply.integer(changed.into());
    Ok(())
}

fn pfcount(view: View, args: Args, reply: &mut Reply) -> Result {
    reply.integer(registers::estimate(&union(view, &args[1..])?));
    Ok(())
}

fn pfmerge(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let merged =
        sketch::encode(&union(context.view(), &args[1..])?, context.limits().hll_sparse_bytes);
    *context.string_mut(args[1])? = merged;
    context.changed(Class::String, "pfadd", args[1]);
    reply.ok();
    Ok(())
}

fn pfdebug(context: &mut Context, args: Args, reply: &mut Reply) -> Result {
    let bytes = find(context.view(), args[2])?.ok_or("ERR The specified key does not exist")?;
    let is_sparse = sketch::is_sparse(bytes);
    match Keyword::new(args[1]).as_str() {
        "encoding" => reply.status(if is_sparse { "sparse" } else { "dense" }),
        "getreg" => {
            reply.array(REGISTERS);
            sketch::decode(bytes).into_iter().for_each(|value| reply.integer(value.into()));
        }
        "decode" if is_sparse => reply.bulk(sparse::describe(sketch::body(bytes)).as_bytes()),
        "decode" => return Err("ERR HLL encoding is not sparse".into()),
        "todense" => {
            sketch::make_dense(context.string_mut(args[2])?);
            reply.integer(is_sparse.into());
        }
        _ => return Err(format!("ERR Unknown PFDEBUG subcommand '{}'", shown(args[1])).into()),
    }
    Ok(())
}

/// Looks up and validates the sketch stored at `key`.
fn find<'a>(view: View<'a>, key: &[u8]) -> Result<Option<&'a [u8]>> {
    let Some(bytes) = view.string(key)? else { return Ok(None) };
    sketch::check(bytes)?;
    Ok(Some(bytes))
}

fn union(view: View, keys: Args) -> Result<Registers> {
    let mut registers = [0; REGISTERS];
    for key in keys {
        if let Some(bytes) = find(view, key)? {
            sketch::merge_into(bytes, &mut registers);
        }
    }
    Ok(registers)
}
