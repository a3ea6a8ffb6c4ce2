//! One gate for each disk that holds a log. All bulk writes and deletions pass it in small steps,
//! also those of the node's child processes. A disk without urgent work has no gate.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | finds a file's gate, reads the clock, and waits |
//! | `rule` | decides when the gate narrows, and how long a step waits |

mod rule;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use crate::shared::{create_shared, map_shared};
use rule::{Gate, MS, WAIT_MAX};

/// Logs on further disks get no gate.
const DISKS_MAX: usize = 16;
/// Each disk has its device number, and then its gate. The last word is the time that steps have waited.
const ROW_WORDS: usize = 1 + rule::WORDS;
const TABLE_WORDS: usize = DISKS_MAX * ROW_WORDS + 1;
/// The longest wait of a step on any other thread than a bulk thread. Urgent work may be waiting
/// for such a thread, as a log waits for its next segment.
const SHORT_WAIT_MAX: u64 = 5 * MS;

static TABLE: OnceLock<Table> = OnceLock::new();
static IS_BULK_PROCESS: AtomicBool = AtomicBool::new(false);
thread_local!(static IS_BULK_THREAD: Cell<bool> = const { Cell::new(false) });

struct Table {
    words: &'static [AtomicU64; TABLE_WORDS],
    /// The memory, if this process has created it.
    file: Option<File>,
}

impl Table {
    /// Without shared memory, each process has gates of its own.
    fn get() -> &'static Self {
        static PRIVATE: [AtomicU64; TABLE_WORDS] = [const { AtomicU64::new(0) }; TABLE_WORDS];
        TABLE.get_or_init(|| {
            let file = create_shared("disk gates", TABLE_WORDS);
            let shared = file.and_then(|it| Ok(Self { words: map_shared(&it)?, file: Some(it) }));
            shared.unwrap_or(Self { words: &PRIVATE, file: None })
        })
    }

    /// The gate of a file's disk. `takes` gets each row's device, and the file's.
    fn find(&self, file: &File, takes: fn(&AtomicU64, u64) -> bool) -> Option<Gate<'static>> {
        let device = file.metadata().ok()?.dev();
        let (rows, _) = self.words.as_chunks::<ROW_WORDS>();
        let [_, words @ ..] = rows.iter().find(|[known, ..]| takes(known, device))?;
        Some(Gate(words))
    }

    fn waited(&self) -> &AtomicU64 {
        &self.words[TABLE_WORDS - 1]
    }
}

fn gate_of(file: &File) -> Option<Gate<'static>> {
    TABLE.get()?.find(file, |known, device| known.load(Relaxed) == device)
}

/// The clock of all processes.
fn now() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec.unsigned_abs() * 1_000_000_000 + time.tv_nsec.unsigned_abs()
}

/// The path at which a child process can [join](join_gates) this process's gates.
pub fn path_of_gates() -> Option<String> {
    let descriptor = Table::get().file.as_ref()?.as_raw_fd();
    Some(format!("/proc/{}/fd/{descriptor}", fs::read_link("/proc/self").ok()?.display()))
}

/// Uses the parent's gates. Call it before any step, and before entering a sandbox. `is_bulk` says
/// whether all threads of the process count as [bulk threads](mark_bulk_thread).
pub fn join_gates(path: &str, is_bulk: bool) {
    IS_BULK_PROCESS.store(is_bulk, Relaxed);
    let file = File::options().read(true).write(true).open(path);
    if let Ok(words) = file.and_then(|file| map_shared(&file)) {
        _ = TABLE.set(Table { words, file: None });
    }
}

/// Declares that no urgent work ever waits for this thread, so its steps may wait long.
pub fn mark_bulk_thread() {
    IS_BULK_THREAD.set(true);
}

/// The gate of the disk that holds a log.
#[derive(Clone, Copy)]
pub struct LogGate(Gate<'static>);

impl LogGate {
    /// Finds or creates the gate of a file's disk.
    pub fn of(file: &File) -> Option<Self> {
        let claims = |known: &AtomicU64, device| {
            known.compare_exchange(0, device, Relaxed, Relaxed).err().is_none_or(|it| it == device)
        };
        Table::get().find(file, claims).map(Self)
    }

    /// Reports a small write and its sync, which have just ended and for which a client has waited.
    pub fn record_sync(self, took: Duration) {
        let ended = now();
        self.0.record_sync(ended.saturating_sub(took.as_nanos() as u64), ended);
    }
}

/// Whether clients have lately waited for a log on this file's disk.
pub fn has_urgent_neighbour(file: &File) -> bool {
    gate_of(file).is_some_and(|gate| gate.has_urgent_work(now()))
}

/// For how long the steps of this process and its children have waited, in sum.
pub fn waited_at_gates() -> Duration {
    Duration::from_nanos(TABLE.get().map_or(0, |table| table.waited().load(Relaxed)))
}

/// Waits for a turn at the gate, and runs a step that writes or frees so many bytes. `work` learns
/// whether the gate is narrow. It must then leave nothing for the disk to do later.
pub fn step<T>(file: &File, bytes: u64, work: impl FnOnce(bool) -> T) -> T {
    let Some(gate) = gate_of(file) else { return work(false) };
    let is_bulk = IS_BULK_THREAD.get() || IS_BULK_PROCESS.load(Relaxed);
    let turn = gate.reserve(now(), bytes, if is_bulk { WAIT_MAX } else { SHORT_WAIT_MAX });
    if turn.wait > 0 {
        Table::get().waited().fetch_add(turn.wait, Relaxed);
        std::thread::sleep(Duration::from_nanos(turn.wait));
    }
    let began = now();
    gate.begin(began, turn);
    let result = work(turn.is_narrow);
    gate.end(began, now(), turn);
    result
}
