//! Carries out a replica's writes. One thread appends to the log, and another writes checkpoints.

mod directory;
pub(crate) mod format;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::Builder;

use quorate_replication::{Epoch, Stored, Write};

use directory::Directory;

/// The result of a write.
pub(crate) enum Completion {
    Synced,
    Compacted,
    Failed(io::Error),
}

pub(crate) struct Disk {
    directory: Arc<Directory>,
    writes: Sender<Write>,
}

impl Disk {
    pub(crate) fn open(
        path: PathBuf,
        report: impl Fn(Completion) + Clone + Send + 'static,
    ) -> io::Result<Self> {
        let directory = Arc::new(Directory::open(path)?);
        let (writes, queue) = channel();
        let shared = directory.clone();
        Builder::new().name("log".into()).spawn(move || {
            write_all(&shared, queue, &report)
                .unwrap_or_else(|error| report(Completion::Failed(error)));
        })?;
        Ok(Self { directory, writes })
    }

    pub(crate) fn submit(&self, write: Write) {
        // If the thread has ended, it has reported why.
        _ = self.writes.send(write);
    }

    /// The epoch of the checkpoint, if there is one.
    pub(crate) fn epoch(&self) -> io::Result<Result<Option<Epoch>, String>> {
        split_damage(self.directory.epoch())
    }

    pub(crate) fn load(&self) -> io::Result<Result<Stored, String>> {
        split_damage(self.directory.load())
    }
}

/// Separates corruption from other errors. Corruption makes a node give up its copy. Other errors may be
/// transient, so they only end the process.
fn split_damage<T>(result: io::Result<T>) -> io::Result<Result<T, String>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(Err(error.to_string())),
        other => other.map(Ok),
    }
}

fn write_all(
    directory: &Arc<Directory>,
    queue: Receiver<Write>,
    report: &(impl Fn(Completion) + Clone + Send + 'static),
) -> io::Result<()> {
    let mut segment = None;
    for write in queue {
        match (write, segment.take()) {
            (Write::Replace(checkpoint), _) => {
                directory.replace(&checkpoint)?;
                report(Completion::Synced);
            }
            (Write::Append(batch), open) => {
                let open = open.map_or_else(|| directory.create_segment(batch.after), Ok)?;
                segment.insert(open).append(&batch)?;
                report(Completion::Synced);
            }
            (Write::Compact(checkpoint), _) => {
                let directory = directory.clone();
                let report = report.clone();
                Builder::new().name("checkpoint".into()).spawn(move || {
                    report(
                        directory
                            .compact(&checkpoint)
                            .map_or_else(Completion::Failed, |()| Completion::Compacted),
                    );
                })?;
            }
        }
    }
    Ok(())
}
