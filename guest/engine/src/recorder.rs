//! Writes a recording on a dedicated thread. The guest never waits for the disk, and a turn is
//! recorded even if it sends the guest into an endless loop. If writing fails, the recording ends
//! and the guest continues.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{WireFormat, WireWriter};
use quorate_machine::Turn;

use crate::recording::{Start, write_frame, write_header};

const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// The file restarts from a new capture when the recorded turns exceed both this size and the size
/// of the last capture.
const TURN_BYTES_WANTED: usize = 64 << 20;
/// Beyond this size, turns are dropped until the guest can be captured.
const TURN_BYTES_MAX: usize = 512 << 20;

/// The work queued for the writer thread.
#[derive(Default)]
struct Pending {
    restart: Option<Start>,
    turns: WireWriter,
    finish: bool,
}

pub(crate) struct Recorder {
    pending: Arc<Mutex<Pending>>,
    thread: Option<JoinHandle<()>>,
    turn_bytes: usize,
    state_bytes: usize,
}

impl Recorder {
    pub(crate) fn start(path: &Path, module: Bytes, start: Start) -> Self {
        let pending = Arc::<Mutex<Pending>>::default();
        let path = path.to_owned();
        let shared = pending.clone();
        let thread = thread::spawn(move || {
            if let Err(error) = write(&path, &module, start, &shared) {
                eprintln!("warning: stopped recording to {}: {error}", path.display());
            }
        });
        Self { pending, thread: Some(thread), turn_bytes: 0, state_bytes: 0 }
    }

    pub(crate) fn append(&mut self, turn: &Turn) {
        if self.turn_bytes >= TURN_BYTES_MAX
            || self.thread.as_ref().is_none_or(JoinHandle::is_finished)
        {
            return;
        }
        let turns = &mut lock(&self.pending).turns;
        let before = turns.len();
        turn.encode(turns);
        self.turn_bytes += turns.len() - before;
        if before == 0 {
            self.wake();
        }
    }

    pub(crate) fn wants_state(&self) -> bool {
        self.turn_bytes >= self.state_bytes.clamp(TURN_BYTES_WANTED, TURN_BYTES_MAX)
    }

    pub(crate) fn restart(&mut self, state: Bytes) {
        self.turn_bytes = 0;
        self.state_bytes = state.len();
        *lock(&self.pending) = Pending { restart: Some(Start::State(state)), ..Pending::default() };
        self.wake();
    }

    fn wake(&self) {
        self.thread.iter().for_each(|writer| writer.thread().unpark());
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        lock(&self.pending).finish = true;
        self.wake();
        self.thread.take().map(JoinHandle::join);
    }
}

fn lock(pending: &Mutex<Pending>) -> MutexGuard<'_, Pending> {
    pending.lock().unwrap_or_else(PoisonError::into_inner)
}

fn write(path: &Path, module: &[u8], start: Start, pending: &Mutex<Pending>) -> io::Result<()> {
    let mut file = replace_file(path, module, start)?;
    loop {
        thread::park();
        let Pending { restart, turns, finish } = std::mem::take(&mut *lock(pending));
        if let Some(start) = restart {
            file = replace_file(path, module, start)?;
        }
        write_frame(&mut file, &turns.finish())?;
        if finish {
            return Ok(());
        }
        thread::sleep(BATCH_INTERVAL);
    }
}

/// Only the owner may read the file, because it holds the seed and everything that clients sent.
fn replace_file(path: &Path, module: &[u8], start: Start) -> io::Result<File> {
    if path.exists() && !path.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    let temporary = path.with_added_extension("new");
    let mut file =
        File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    write_header(&mut file, module, &start)?;
    fs::rename(temporary, path)?;
    Ok(file)
}
