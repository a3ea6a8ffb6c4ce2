//! Replays Redis' append-only files: one `*.aof` file, or the directory that Redis 7 writes.

use std::fmt::Display;
use std::fs;
use std::io::{self, BufRead, Seek};
use std::path::{Path, PathBuf};

use quorate_cli::failure::{Failure, Kind};

use super::redis_data::{RedisData, open};
use super::redis_writes::Writes;

pub(super) fn is_append_only(path: &Path) -> bool {
    path.is_dir() || path.extension().is_some_and(|it| it == "aof")
}

/// The result includes the keys that have expired.
pub(super) fn replay(path: &Path) -> Result<RedisData, Failure> {
    let is_part =
        [".base.aof", ".incr.aof"].iter().any(|end| path.to_string_lossy().ends_with(end));
    let files = match () {
        () if path.is_dir() => files_in(path),
        () if is_part => Err(io::Error::other("it holds only a part of the data")),
        () => Ok(vec![path.to_owned()]),
    };
    let files = files.map_err(|error| {
        let help = "give the directory with the manifest, such as /var/lib/redis/appendonlydir";
        Failure::new(Kind::BadInput, format!("import {}", path.display()), error, help)
    })?;
    let mut data = RedisData::new();
    for (position, path) in files.iter().enumerate() {
        let what = format!("import {}", path.display());
        let mut file = open(path)?;
        let start = file.fill_buf().map_err(|error| damaged(&what, error))?;
        if position == 0 && (start.starts_with(b"REDIS") || start.starts_with(b"VALKEY")) {
            data.read(&mut file, &what)?;
        }
        apply_all(&mut data, &mut file).map_err(|error| damaged(&what, error))?;
    }
    Ok(data)
}

fn damaged(what: &str, cause: impl Display) -> Failure {
    let help = "stop Redis first; `redis-check-aof` repairs a file, and SAVE writes an RDB file instead; nothing was written";
    Failure::new(Kind::BadInput, what, cause, help)
}

/// The base file and the incremental files that the directory's manifest lists, in that order.
fn files_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths =
        fs::read_dir(directory)?.map(|it| Ok(it?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.extension().is_some_and(|it| it == "manifest"));
    let [manifest] = &paths[..] else {
        return Err(io::Error::other(format!(
            "it has {} *.manifest files instead of one",
            paths.len()
        )));
    };
    let mut files = Vec::new();
    for line in fs::read_to_string(manifest)?.lines().filter(|line| !line.starts_with('#')) {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["file", name, "seq", _, "type", "b", ..] => files.insert(0, directory.join(name)),
            ["file", name, "seq", _, "type", "i", ..] => files.push(directory.join(name)),
            // A history file, which a rewrite has replaced.
            ["file", _, "seq", _, "type", "h", ..] => {}
            _ => {
                return Err(io::Error::other(format!(
                    "its manifest has the unknown line {line:?}"
                )));
            }
        }
    }
    if files.is_empty() { Err(io::Error::other("its manifest is empty")) } else { Ok(files) }
}

fn apply_all(data: &mut RedisData, file: &mut (impl BufRead + Seek)) -> io::Result<()> {
    let mut writes = Writes { offset: file.stream_position()?, input: file, db: 0 };
    let mut is_in_transaction = false;
    while let Some(first) = writes.input.fill_buf()?.first() {
        // An annotation, such as a timestamp.
        if *first == b'#' {
            writes.offset += writes.input.skip_until(b'\n')? as u64;
            continue;
        }
        let start = writes.offset;
        let failed = |cause: &dyn Display| io::Error::other(format!("byte {start}: {cause}"));
        let command = writes.next_command().map_err(|error| failed(&error))?;
        if let name @ (b"multi" | b"exec") = &command.words[0][..] {
            is_in_transaction = name == b"multi";
        }
        if let Some(write) = command.as_write() {
            let applied = data.store.keyspace_mut().replay(&write);
            applied.map_err(|error| failed(&format!("{}: {error}", write.summary())))?;
        }
    }
    if is_in_transaction { Err(io::Error::other("it ends inside a transaction")) } else { Ok(()) }
}
