//! The audit log: one line of JSON for each administrative request to this node.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};

use crate::os::unix_ms;
use crate::threads::sync::lock;
use crate::threads::tasks::spawn_blocking;

const FILE: &str = "audit.log";
/// A file of this size becomes `audit.log.1`, which replaces the older one.
const FILE_BYTES_MAX: u64 = 8 << 20;
const TEXT_BYTES_MAX: usize = 4 << 10;
const READ_BYTES: u64 = 64 << 10;
/// The most entries that one search returns.
pub const AUDIT_PAGE: usize = 200;

/// An administrative action, and the user who took it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AuditEntry {
    /// The user's name.
    pub user: String,
    /// Where the request came from.
    pub from: Option<SocketAddr>,
    /// The request, without secrets.
    pub action: String,
    /// How it ended.
    pub outcome: String,
}

/// A line of the audit log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AuditLine {
    /// When the request ended.
    pub unix_ms: u64,
    /// The user and the action.
    #[serde(flatten)]
    pub entry: AuditEntry,
}

/// Selects lines of the audit log.
pub struct AuditSearch {
    /// The time of the newest line that is wanted.
    pub through_ms: u64,
    /// A substring that the user's name or the action must contain.
    pub text: String,
}

impl AuditSearch {
    /// A line that a crash has torn matches nothing.
    fn read(&self, line: &[u8]) -> Option<AuditLine> {
        let line: AuditLine = serde_json::from_slice(line).ok()?;
        let has_text =
            [&line.entry.user, &line.entry.action].iter().any(|it| it.contains(&self.text));
        (has_text && line.unix_ms <= self.through_ms).then_some(line)
    }

    /// Adds matching lines from the end of a file, until the page is full.
    fn scan(&self, file: &File, found: &mut Vec<AuditLine>) -> io::Result<()> {
        let mut end = file.metadata()?.len();
        let mut line_end = Vec::new();
        while end > 0 && found.len() < AUDIT_PAGE {
            let start = end.saturating_sub(READ_BYTES);
            let mut block = vec![0; (end - start) as usize];
            file.read_exact_at(&mut block, start)?;
            block.append(&mut line_end);
            let mut lines = block.split(|byte| *byte == b'\n');
            if start > 0 {
                line_end = lines.next().unwrap_or_default().to_vec();
            }
            let room = AUDIT_PAGE - found.len();
            found.extend(lines.rev().filter_map(|line| self.read(line)).take(room));
            end = start;
        }
        Ok(())
    }
}

/// Writes the audit log, if the cluster has users.
#[derive(Clone, Default)]
pub struct Audit(Option<Arc<Mutex<PathBuf>>>);

impl Audit {
    pub(super) fn new(data_dir: Option<&PathBuf>) -> Self {
        Self(data_dir.map(|directory| Arc::new(Mutex::new(directory.join(FILE)))))
    }

    /// Logs a request that was denied for lack of a grant. It is not written to the audit file, so that a
    /// user cannot flood that file and push out the actions of others.
    pub fn refuse(&self, AuditEntry { user, from, action, outcome }: &AuditEntry) {
        if self.0.is_some() {
            let from = from.map(tracing::field::display);
            tracing::warn!(user, from, action = shorten(action), outcome, "audit");
        }
    }

    /// Starts to record an action, in the file and in the node's log. The future completes once the
    /// line is on disk; dropping it does not cancel the write.
    pub fn record(&self, mut entry: AuditEntry) -> impl Future<Output = ()> + use<> {
        let written = self.0.clone().map(|path| {
            entry.action = shorten(&entry.action).into();
            let AuditEntry { user, from, action, outcome } = &entry;
            tracing::info!(
                user,
                from = from.map(tracing::field::display),
                action,
                outcome,
                "audit"
            );
            let mut line = serde_json::json!(entry);
            line["unix_ms"] = unix_ms().into();
            spawn_blocking(move || {
                if let Err(error) = append(&lock(&path), &format!("{line}\n")) {
                    tracing::error!(%error, "cannot write to {FILE} in the data directory");
                }
            })
        });
        async {
            if let Some(written) = written {
                _ = written.await;
            }
        }
    }

    /// Returns the newest lines that match, the newest first.
    pub async fn search(&self, search: AuditSearch) -> io::Result<Vec<AuditLine>> {
        let Some(path) = self.0.clone() else { return Ok(Vec::new()) };
        spawn_blocking(move || find(&path, &search)).await.map_err(io::Error::other)?
    }
}

fn find(path: &Mutex<PathBuf>, search: &AuditSearch) -> io::Result<Vec<AuditLine>> {
    // The lock keeps the files from being renamed between the two calls.
    let files = {
        let path = lock(path);
        [File::open(&*path), File::open(path.with_extension("log.1"))]
    };
    let mut found = Vec::new();
    for file in files {
        match file {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            file => search.scan(&file?, &mut found)?,
        }
    }
    Ok(found)
}

fn shorten(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_BYTES_MAX)]
}

fn append(path: &Path, line: &str) -> io::Result<()> {
    if path.metadata().is_ok_and(|file| file.len() >= FILE_BYTES_MAX) {
        fs::rename(path, path.with_extension("log.1"))?;
    }
    let mut file = OpenOptions::new().create(true).append(true).mode(0o600).open(path)?;
    file.write_all(line.as_bytes())?;
    file.sync_data()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(times: std::ops::Range<u64>) -> String {
        let line = |unix_ms: u64| {
            let user = if unix_ms.is_multiple_of(500) { "ann" } else { "bob" };
            let action = "x".repeat(unix_ms as usize % 300);
            let entry = AuditEntry { user: user.into(), from: None, action, outcome: "200".into() };
            format!("{}\n", serde_json::json!(AuditLine { unix_ms, entry }))
        };
        times.map(line).collect()
    }

    #[test]
    fn a_search_reads_backwards_through_both_files_and_skips_a_torn_line() {
        let scratch = tempfile::tempdir().unwrap();
        let directory = scratch.path();
        fs::write(directory.join("audit.log.1"), lines(0..1_000)).unwrap();
        fs::write(directory.join(FILE), lines(1_000..2_000) + "{\"user\":\"an").unwrap();
        let path = Mutex::new(directory.join(FILE));
        let times = |through_ms, text: &str| {
            let found = find(&path, &AuditSearch { through_ms, text: text.into() }).unwrap();
            Vec::from_iter(found.iter().map(|line| line.unix_ms))
        };
        for newest in (199..2_000).step_by(150) {
            assert_eq!(times(newest, ""), Vec::from_iter((newest - 199..=newest).rev()));
        }
        assert_eq!(times(u64::MAX, "ann"), [1_500, 1_000, 500, 0]);
    }
}
