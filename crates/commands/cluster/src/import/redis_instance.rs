//! The inputs of `import redis --instance`.

use std::path::Path;

use quorate_cli::failure::{Failure, Kind};
use quorate_keyspace::rdb::{Reader, Record};

use super::redis::{RedisData, explain, open, require_end};
use super::redis_aof;
use crate::instance::{Input, Visitor};

/// An RDB file is streamed. An append-only file is replayed in memory.
pub(super) fn file_input(path: &Path) -> Result<Input<'_>, Failure> {
    let name = path.display().to_string();
    let what = format!("import {name}");
    if path.metadata().is_ok_and(|it| !it.is_file() && !it.is_dir()) {
        let cause = "it is read twice, so it cannot be a pipe";
        return Err(Failure::new(Kind::Usage, what, cause, "save it as a file first"));
    }
    let read = move |visit: &mut Visitor| {
        if redis_aof::is_append_only(path) {
            return redis_aof::replay(path)?.visit(visit);
        }
        let mut file = open(path)?;
        for record in Reader::new(&mut file) {
            visit(record.map_err(|error| explain(&error, &what, Kind::Data))?)?;
        }
        require_end(file, &what)
    };
    Ok(Input { name, read: Box::new(read) })
}

impl RedisData {
    pub(super) fn as_input(&self, name: String) -> Input<'_> {
        Input { name, read: Box::new(|visit| self.visit(visit)) }
    }

    fn visit(&self, visit: &mut Visitor) -> Result<(), Failure> {
        let modules = self.modules.iter().cloned().map(Record::ModuleState);
        modules.chain(self.store.keyspace().records()).try_for_each(visit)
    }
}
