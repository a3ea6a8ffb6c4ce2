//! Keeps the scrub's progress across restarts.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_files::{ScrubPass, ScrubProgress};
use quorate_namespace::ChunkId;
use quorate_runtime::disk::write_atomically;
use quorate_runtime::threads::sync::lock;
use quorate_runtime::threads::tasks::spawn_blocking;
use serde::{Deserialize, Serialize};

use super::config::service_dir;
use super::data_path::Shared;

const FILE: &str = "scrub.json";
const FORMAT: u32 = 1;
/// A crash repeats at most this much of a pass.
const SAVE_EVERY: Duration = Duration::from_secs(5);
/// Between two passes only the age changes, and the file may lag behind by this much.
const AGE_LAG_MAX: Duration = Duration::from_secs(600);

#[derive(Serialize, Deserialize)]
struct Saved {
    format: u32,
    passes: u64,
    age_ms: u64,
    pass: Option<SavedPass>,
}

#[derive(Serialize, Deserialize)]
struct SavedPass {
    chunk: u64,
    offset: u32,
    last: u64,
    elapsed_ms: u64,
}

pub(super) struct ScrubFile {
    path: PathBuf,
    shared: Arc<Shared>,
    /// The progress that was last read or written. The lock also keeps two writes apart.
    saved: Mutex<ScrubProgress>,
}

impl ScrubFile {
    /// Reads the saved progress into the node's activity. Without it, the scrub starts over.
    pub(super) fn open(data_dir: &Path, shared: Arc<Shared>) -> Arc<Self> {
        let path = service_dir(data_dir).join(FILE);
        let progress = fs::read(&path).and_then(|text| decode(&text)).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(%error, file = %path.display(), "cannot read the scrub's position; it starts over");
            }
            ScrubProgress::default()
        });
        shared.activity().scrub = progress;
        Arc::new(Self { path, shared, saved: Mutex::new(progress) })
    }

    pub(super) async fn save_regularly(self: Arc<Self>) {
        let mut has_warned = false;
        loop {
            tokio::time::sleep(SAVE_EVERY).await;
            let result = self.save(AGE_LAG_MAX).await;
            if let (Err(error), false) = (&result, has_warned) {
                tracing::warn!(%error, file = %self.path.display(), "cannot save the scrub's position");
            }
            has_warned = result.is_err();
        }
    }

    /// Writes the progress if the position has moved, or the age has grown by more than `lag`.
    pub(super) async fn save(self: &Arc<Self>, lag: Duration) -> io::Result<()> {
        let progress = self.shared.activity().scrub;
        let is_current = self.saved.try_lock().is_ok_and(|saved| {
            position(&saved) == position(&progress) && progress.age <= saved.age + lag
        });
        if is_current {
            return Ok(());
        }
        let file = self.clone();
        let write = move || {
            let mut saved = lock(&file.saved);
            write_atomically(&file.path, &encode(progress)?).map(|()| *saved = progress)
        };
        spawn_blocking(write).await?
    }
}

/// The progress without its times.
fn position(progress: &ScrubProgress) -> ScrubProgress {
    let pass = progress.pass.map(|pass| ScrubPass { elapsed: Duration::ZERO, ..pass });
    ScrubProgress { age: Duration::ZERO, pass, ..*progress }
}

fn encode(ScrubProgress { passes, age, pass }: ScrubProgress) -> io::Result<Vec<u8>> {
    let pass = pass.map(|pass| SavedPass {
        chunk: pass.chunk.0,
        offset: pass.offset,
        last: pass.last.0,
        elapsed_ms: pass.elapsed.as_millis() as u64,
    });
    let saved = Saved { format: FORMAT, passes, age_ms: age.as_millis() as u64, pass };
    Ok(serde_json::to_vec(&saved)?)
}

fn decode(text: &[u8]) -> io::Result<ScrubProgress> {
    let Saved { format, passes, age_ms, pass } = serde_json::from_slice(text)?;
    if format != FORMAT {
        return Err(io::Error::other(format!("it has format {format}")));
    }
    let pass = pass.map(|pass| ScrubPass {
        chunk: ChunkId(pass.chunk),
        offset: pass.offset,
        last: ChunkId(pass.last),
        elapsed: Duration::from_millis(pass.elapsed_ms),
        ..ScrubPass::default()
    });
    Ok(ScrubProgress { passes, age: Duration::from_millis(age_ms), pass })
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT_1: &[u8] = include_bytes!("../fixtures/scrub-1.json");

    #[test]
    fn a_position_of_format_1_opens_and_is_written_alike() {
        let progress = decode(FORMAT_1).unwrap();
        let pass = progress.pass.unwrap();
        assert_eq!((progress.passes, progress.age), (2, Duration::from_secs(90)));
        assert_eq!((pass.chunk, pass.offset, pass.last), (ChunkId(5), 1 << 20, ChunkId(9)));
        assert_eq!(encode(progress).unwrap(), FORMAT_1);
        assert!(decode(&FORMAT_1[..20]).is_err());
    }
}
