//! Reads etcd's files: a saved snapshot, or a member's database and write-ahead log.

use std::fmt::Display;
use std::fs::{File, TryLockError};
use std::io::{self, BufReader, Read, Seek};
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_cli::terminal::counted;
use quorate_etcd::db::{self, Database, DbError, LoggedPassword, Replayed, Wal, wal_files};
use quorate_etcd::store::Store;
use quorate_server::hash_password;
use ring::digest;

use super::complete::MissingWrites;

/// A saved snapshot consists of blocks of this size, followed by a 32-byte checksum. A member's
/// database file has no checksum.
const BLOCK_BYTES: u64 = 512;

/// The data read from a snapshot or a member's files.
pub(super) struct Found {
    pub(super) store: Store,
    /// Lines for the import report that describe any sources other than the database.
    pub(super) lines: Vec<String>,
    pub(super) lacks: MissingWrites,
}

/// The newest version of etcd whose files are known.
const VERSION_MAX: [u32; 2] = [3, 7];
const NO_LOG: &str =
    "give the member's whole data directory, and --wal-from if its log is in a separate directory";
const IN_USE: &str = "stop it, or import a file from `etcdctl snapshot save`";

/// Reads etcd data from `from`, which can be a saved snapshot, a member's data directory or a
/// member's database file. Keys without the prefix may be left out.
pub(super) fn read(from: &Path, log: Option<&Path>, prefix: &str) -> Result<Found, Failure> {
    let path = database_in(from);
    let (store, applied) = read_database(&path, prefix).map_err(|error| {
        let help = "give a file that `etcdctl snapshot save` wrote; nothing was changed";
        Failure::new(Kind::BadInput, format!("import {}", path.display()), error, help)
    })?;
    let mut found = Found { store, lines: Vec::new(), lacks: MissingWrites::default() };
    let Some(applied) = applied else { return Ok(found) };
    if is_in_use(&path) {
        let cause = format!("a running etcd has {} open, and is still writing", path.display());
        found.lacks.add(cause, IN_USE);
    }
    let log = log.map(Path::to_path_buf).or_else(|| log_beside(&path));
    let replayed = log.as_deref().map(|log| replay(log, applied, &mut found.store));
    match replayed {
        Some(Ok(replayed)) => found.lines.extend(replayed.map(line)),
        Some(Err(cause)) => found.lacks.add(cause, NO_LOG),
        None => {
            let cause = format!(
                "{} is a member's own database, which lacks the writes that are only in its log",
                path.display()
            );
            found.lacks.add(cause, NO_LOG);
        }
    }
    Ok(found)
}

fn line(Replayed { entries, last, uncommitted }: Replayed) -> String {
    let line = format!("replayed  {entries} entries that only the log has, up to {last}");
    match uncommitted {
        0 => line,
        _ => format!("{line}; the last {uncommitted} of them may not have been acknowledged"),
    }
}

/// Finds the database in a data directory or one of its subdirectories.
fn database_in(from: &Path) -> PathBuf {
    let places = ["member/snap/db", "snap/db", "db"].map(|place| from.join(place));
    places.into_iter().find(|place| place.is_file()).unwrap_or_else(|| from.to_path_buf())
}

/// Returns the log directory that belongs to a member's database. For `member/snap/db`, this is
/// `member/wal`.
fn log_beside(database: &Path) -> Option<PathBuf> {
    let path = std::path::absolute(database).ok()?;
    Some(path.parent()?.parent()?.join("wal")).filter(|log| log.is_dir())
}

/// Reads a database. If it is a member's database, also returns the index of the last applied
/// entry.
fn read_database(path: &Path, prefix: &str) -> Result<(Store, Option<u64>), DbError> {
    let mut file = BufReader::with_capacity(1 << 16, File::open(path)?);
    let is_saved = check_sum(&mut file)?;
    let mut database = Database::open(file)?;
    let db::Member { applied, version, members } = db::member(&mut database)?;
    let kind = if is_saved { "a snapshot" } else { "a member's database" };
    let format =
        version.as_ref().map_or("etcd's format".into(), |it| format!("etcd's format {it}"));
    let origin = if members == 0 {
        "exported".into()
    } else {
        format!("from a cluster of {}", counted(members, "member"))
    };
    print_message(&format!("source    {kind} in {format}, {origin}"));
    let numbers =
        version.iter().flat_map(|it| it.split('.')).map(|it| it.parse().unwrap_or(u32::MAX));
    if numbers.take(2).gt(VERSION_MAX) {
        return Err(DbError::Content(format));
    }
    // A member's database is read in full, regardless of the prefix, because a logged transaction can depend
    // on any key.
    let store = db::import_prefix(&mut database, if is_saved { prefix.as_bytes() } else { b"" })?;
    Ok((store, if is_saved { None } else { Some(applied) }))
}

/// Whether a running etcd has locked the database.
fn is_in_use(path: &Path) -> bool {
    File::open(path)
        .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// Applies the log entries after `applied` to the store.
fn replay(directory: &Path, applied: u64, store: &mut Store) -> Result<Option<Replayed>, String> {
    let entries = std::fs::read_dir(directory).map_err(|error| at(directory, &error))?;
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    let files = wal_files(names, applied).map_err(|error| at(directory, &error))?;
    let last = files.last().ok_or_else(|| at(directory, &"it contains no log files"))?;
    let mut log = Wal::after(applied);
    for name in &files {
        let path = directory.join(name);
        let bytes = std::fs::read(&path).map_err(|error| at(&path, &error))?;
        log.read(&bytes, name == last).map_err(|error| at(&path, &error))?;
    }
    log.replay(store, &hashed).map_err(|error| at(directory, &error))
}

fn at(path: &Path, cause: &dyn Display) -> String {
    format!("{}: {cause}", path.display())
}

/// Converts a password to the hashed form that the store uses.
fn hashed(logged: LoggedPassword<'_>) -> String {
    match logged {
        LoggedPassword::Plain(password) => hash_password(password),
        // If the hash cannot be decoded, no password will be accepted for this user.
        LoggedPassword::Hashed(hash) => BASE64
            .decode(hash)
            .ok()
            .and_then(|hash| String::from_utf8(hash).ok())
            .unwrap_or_default(),
    }
}

/// Verifies the checksum that `etcdctl snapshot save` appends. Returns whether the file has a
/// checksum.
fn check_sum(file: &mut (impl Read + Seek)) -> io::Result<bool> {
    let bytes = file.seek(io::SeekFrom::End(0))?;
    file.rewind()?;
    let sum_bytes = digest::SHA256_OUTPUT_LEN as u64;
    if bytes % BLOCK_BYTES == 0 {
        return Ok(false);
    }
    if bytes % BLOCK_BYTES != sum_bytes {
        return Err(io::Error::other(format!(
            "its {bytes} bytes are not whole pages plus a checksum: it is truncated"
        )));
    }
    let mut sum = digest::Context::new(&digest::SHA256);
    let mut content = file.by_ref().take(bytes - sum_bytes);
    let mut piece = vec![0; 1 << 16];
    while let length @ 1.. = content.read(&mut piece)? {
        sum.update(&piece[..length]);
    }
    let mut stored_sum = Vec::new();
    file.read_to_end(&mut stored_sum)?;
    file.rewind()?;
    if sum.finish().as_ref() == stored_sum {
        Ok(true)
    } else {
        Err(io::Error::other("its checksum does not match: it is damaged"))
    }
}
