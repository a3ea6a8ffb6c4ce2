//! The inputs of `import redis --instance`.

use std::io::Read;
use std::path::Path;

use quorate_cli::failure::{Failure, Kind};
use quorate_keyspace::rdb::{Reader, Record};

use super::redis_aof;
use super::redis_data::{explain, open, require_end};
use crate::instance::{Input, Visitor};

/// An RDB file is streamed. An append-only file is replayed in memory.
pub(super) fn file_input(path: &Path) -> Result<Input<'_>, Failure> {
    let name = path.display().to_string();
    if path.metadata().is_ok_and(|it| !it.is_file() && !it.is_dir()) {
        let what = format!("import {name}");
        let cause = "it is read twice, so it cannot be a pipe";
        return Err(Failure::new(Kind::Usage, what, cause, "save it as a file first"));
    }
    if !redis_aof::is_append_only(path) {
        return Ok(rdb_input(name, || open(path)));
    }
    let read = |visit: &mut Visitor| {
        let data = redis_aof::replay(path)?;
        let modules = data.modules.iter().cloned().map(Record::ModuleState);
        modules.chain(data.store.keyspace().records()).try_for_each(visit)
    };
    Ok(Input { name, read: Box::new(read) })
}

pub(super) fn rdb_input<'a, R: Read>(
    name: String,
    open: impl Fn() -> Result<R, Failure> + 'a,
) -> Input<'a> {
    let what = format!("import {name}");
    let read = move |visit: &mut Visitor| {
        let mut file = open()?;
        for record in Reader::new(&mut file) {
            visit(record.map_err(|error| explain(&error, &what))?)?;
        }
        require_end(file, &what)
    };
    Input { name, read: Box::new(read) }
}
