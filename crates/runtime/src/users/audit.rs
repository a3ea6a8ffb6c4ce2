//! The audit log: one line of JSON for each administrative request to this node.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use serde::Serialize;

use crate::os::unix_ms;
use crate::sync::lock;
use crate::tasks::spawn_blocking;

const FILE: &str = "audit.log";
/// A file of this size becomes `audit.log.1`, which replaces the older one.
const FILE_BYTES_MAX: u64 = 8 << 20;
const TEXT_BYTES_MAX: usize = 4 << 10;

/// Who did what.
#[derive(Clone, Debug, Serialize)]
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

/// Writes the audit log, if the cluster has users.
#[derive(Clone, Default)]
pub struct Audit(Option<Arc<Mutex<PathBuf>>>);

impl Audit {
    pub(super) fn new(data_dir: Option<&PathBuf>) -> Self {
        Self(data_dir.map(|directory| Arc::new(Mutex::new(directory.join(FILE)))))
    }

    /// Logs a request that lacked a grant. It stays out of the file, so that no user can push the
    /// actions of others out of it.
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
