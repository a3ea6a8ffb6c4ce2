//! Replays Redis' append-only files: one `*.aof` file, or the directory that Redis 7 writes.

use std::fmt::Display;
use std::fs;
use std::io::{self, BufRead, Seek};
use std::path::{Path, PathBuf};

use quorate_cli::failure::{Failure, Kind};
use quorate_cli::resp::number;
use quorate_server::unix_ms;

use super::redis::{RedisData, open};
use super::redis_sync::read_command;

/// No key expires at this time. A later command may still extend the life of a key.
const REPLAY_MS: i64 = 1;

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
    let mut data = RedisData::at(REPLAY_MS);
    for (position, path) in files.iter().enumerate() {
        let what = format!("import {}", path.display());
        let mut file = open(path)?;
        let start = file.fill_buf().map_err(|error| damaged(&what, error))?;
        if position == 0 && (start.starts_with(b"REDIS") || start.starts_with(b"VALKEY")) {
            data = RedisData::read(&mut file, &what, Kind::Data, REPLAY_MS)?;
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
            // A rewrite has replaced this file.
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
    let mut offset = file.stream_position()?;
    let mut db = 0;
    let mut is_in_transaction = false;
    while let Some(first) = file.fill_buf()?.first() {
        // An annotation, such as a timestamp.
        if *first == b'#' {
            offset += file.skip_until(b'\n')? as u64;
            continue;
        }
        let start = offset;
        let failed = |cause: &dyn Display| io::Error::other(format!("byte {start}: {cause}"));
        let command = read_command(file, &mut offset).map_err(|error| failed(&error))?;
        let mut args = Vec::from_iter(command.iter().map(Vec::as_slice));
        let name = args.first().ok_or_else(|| failed(&"a command is empty"))?.to_ascii_lowercase();
        match (&name[..], &args[..]) {
            (b"multi" | b"exec", _) => is_in_transaction = name == b"multi",
            (b"select", [_, index]) => {
                db = number(index).ok_or_else(|| failed(&"SELECT names no database"))?
            }
            _ => {
                // A slot's migration has written this.
                args[0] = if name == b"restore-asking" { b"restore" } else { &name };
                apply(data, db, &args).map_err(|error| {
                    failed(&format!(
                        "\"{}\": {error}",
                        args[..args.len().min(2)].join(&b' ').escape_ascii()
                    ))
                })?;
            }
        }
    }
    if is_in_transaction { Err(io::Error::other("it ends inside a transaction")) } else { Ok(()) }
}

fn apply(data: &mut RedisData, db: usize, args: &[&[u8]]) -> Result<(), String> {
    let now_ms = unix_ms().cast_signed();
    data.now_ms = match args {
        // These record the present time, which must not make their stream expire.
        [b"xclaim", key, ..] | [b"xgroup", _, key, ..] => {
            let reply = data.call(db, &[b"PEXPIRETIME", key])?;
            number(reply[1..].trim_ascii_end())
                .map_or(now_ms, |deadline_ms| now_ms.min(deadline_ms as i64))
        }
        // Before version 7, Redis logged the time to live.
        [b"restore", _, _, _, options @ ..]
            if !options.iter().any(|it| it.eq_ignore_ascii_case(b"absttl")) =>
        {
            now_ms
        }
        _ => REPLAY_MS,
    };
    let result = data.execute(db, args);
    data.now_ms = REPLAY_MS;
    result
}
