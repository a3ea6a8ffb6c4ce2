//! Benchmarks the log. Writes 64 KiB records at several queue depths, and compares the throughput
//! with that of sequential writes to a plain file. Both cases overwrite existing files. Also
//! measures the time and memory needed to open a 1 GiB log.
//!
//! `cargo run --release -p quorate-runtime --example log -- DIR [SECONDS [ROUNDS]]`
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "this is the real world")]
#![allow(clippy::print_stdout, reason = "figures are what it is for")]

use std::error::Error;
use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_contracts::{
    ClusterId, Entry, EntryId, EntryKind, GroupId, Incarnation, LogIndex, NodeId, Record, Term,
    Time, WriteMark,
};
use quorate_runtime::disk::RealDisk;
use quorate_storage::{Completion, Identity, Storage, StorageEvent, StorageOptions};

const BLOCK_BYTES: usize = 64 << 10;
/// The queue depths to test. Depth 1 measures the latency of a single record, including the
/// hand-off to the disk thread. At greater depths, several records share one sync.
const WAITING: [u64; 3] = [1, 2, 8];
const GROUP: GroupId = GroupId(1);
const IDENTITY: Identity =
    Identity { cluster: ClusterId(1), node: NodeId(1), incarnation: Incarnation(1) };

type Outcome<T> = Result<T, Box<dyn Error>>;

fn main() -> Outcome<()> {
    let mut arguments = std::env::args().skip(1);
    let directory = arguments.next().ok_or("give a directory to write to")?;
    if directory == "--open" {
        return open_once(Path::new(&arguments.next().ok_or("give a directory to open")?));
    }
    let seconds = arguments.next().map_or(Ok(3), |text| text.parse())?;
    let rounds = arguments.next().map_or(Ok(4), |text| text.parse())?;
    let directory = Path::new(&directory).join(format!("log-bench-{}", std::process::id()));
    println!("64 KiB blocks a second, write + fdatasync; the log at each queue depth");
    println!("{:>7}{:>8}{}", "round", "raw", WAITING.map(|n| format!("{n:>16}")).concat());
    for round in 1..=rounds {
        let duration = Duration::from_secs(seconds);
        let raw = raw_rate(&directory.join("raw"), duration)?;
        let mut line = format!("{round:>7}{raw:>8.0}");
        for waiting in WAITING {
            let log = log_rate(&directory.join("log"), waiting, duration)?;
            line += &format!("{log:>8.0} ({:>3.0} %)", 100.0 * log / raw);
        }
        println!("{line}");
    }
    open_time(&directory.join("open"))?;
    std::fs::remove_dir_all(&directory)?;
    Ok(())
}

/// Creates an empty directory, deleting any previous contents.
fn fresh(directory: &Path) -> Outcome<()> {
    if directory.exists() {
        std::fs::remove_dir_all(directory)?;
    }
    Ok(std::fs::create_dir_all(directory)?)
}

fn raw_rate(directory: &Path, duration: Duration) -> Outcome<f64> {
    fresh(directory)?;
    let segment_bytes = StorageOptions::default().segment_bytes;
    let block = vec![7; BLOCK_BYTES];
    let file = OpenOptions::new().write(true).create_new(true).open(directory.join("file"))?;
    file.write_all_at(&vec![0; segment_bytes as usize], 0)?;
    file.sync_all()?;
    let start = Instant::now();
    let mut blocks = 0_u32;
    for offset in (0..segment_bytes).step_by(BLOCK_BYTES).cycle() {
        file.write_all_at(&block, offset)?;
        file.sync_data()?;
        blocks += 1;
        if start.elapsed() >= duration {
            break;
        }
    }
    Ok(f64::from(blocks) / start.elapsed().as_secs_f64())
}

/// Writes records to a log.
struct Writer {
    storage: Storage<RealDisk>,
    completions: Receiver<Completion>,
    events: Vec<StorageEvent>,
    index: u64,
}

impl Writer {
    fn open(directory: &Path) -> Outcome<Self> {
        let (sender, completions) = channel();
        let disk = RealDisk::new(directory, move |completion| {
            let _ = sender.send(completion);
        })?;
        let (storage, found) = Storage::open(disk, IDENTITY, StorageOptions::default())?;
        let index = found.get(&GROUP).map_or(0, |group| group.last.index.0);
        Ok(Self { storage, completions, events: Vec::new(), index })
    }

    /// Starts writing a record that holds `count` entries with the same data.
    fn write(&mut self, data: &Bytes, count: u64) {
        let entry = |index| {
            let id = EntryId::new(LogIndex(index), Term(1));
            Entry::new(id, EntryKind::Command, data.clone())
        };
        let entries: Vec<Entry> = (self.index + 1..=self.index + count).map(entry).collect();
        self.index += count;
        self.storage.persist(GROUP, WriteMark(self.index), Record { entries, ..Record::default() });
        self.storage.flush(Time::ZERO, &mut self.events);
    }

    /// Waits until the log is durable up to `index`. Returns the last index reported as durable.
    fn wait(&mut self, index: u64) -> Outcome<u64> {
        loop {
            for event in self.events.drain(..) {
                match event {
                    StorageEvent::Persisted { mark, .. } if mark.0 >= index => return Ok(mark.0),
                    StorageEvent::Failed { reason } => return Err(reason.into()),
                    _ => {}
                }
            }
            let completion = self.completions.recv()?;
            self.storage.complete(completion, &mut self.events);
        }
    }

    /// Drops the log up to this entry, as a snapshot would.
    fn forget(&mut self, index: u64) {
        let base = Some(EntryId::new(LogIndex(index), Term(1)));
        self.storage.persist(GROUP, WriteMark(self.index), Record { base, ..Record::default() });
    }
}

fn log_rate(directory: &Path, waiting: u64, duration: Duration) -> Outcome<f64> {
    fresh(directory)?;
    let mut writer = Writer::open(directory)?;
    let block = Bytes::from(vec![7; BLOCK_BYTES]);
    let per_segment = StorageOptions::default().segment_bytes / BLOCK_BYTES as u64;
    let mut start = Instant::now();
    let mut before = 0;
    let mut durable = 0;
    while before == 0 || start.elapsed() < duration {
        while writer.index < durable + waiting {
            writer.write(&block, 1);
            if writer.index.is_multiple_of(per_segment) {
                writer.forget(writer.index - per_segment / 2);
            }
        }
        durable = writer.wait(durable + 1)?;
        if before == 0 && durable > 6 * per_segment {
            // From here on, segments are reused.
            start = Instant::now();
            before = durable;
        }
    }
    Ok((durable - before) as f64 / start.elapsed().as_secs_f64())
}

fn open_time(directory: &Path) -> Outcome<()> {
    fresh(directory)?;
    let mut writer = Writer::open(directory)?;
    for _ in 0..1_024 {
        writer.write(&Bytes::from_static(&[7; 256]), 3_800);
        writer.wait(writer.index)?;
    }
    drop(writer);
    // Open the log in a new process each time, so that earlier allocations do not affect the memory
    // measurement.
    for _ in 0..3 {
        let mut once = Command::new(std::env::current_exe()?);
        if !once.arg("--open").arg(directory).status()?.success() {
            return Err("the log does not open".into());
        }
    }
    Ok(())
}

fn open_once(directory: &Path) -> Outcome<()> {
    let start = Instant::now();
    let writer = Writer::open(directory)?;
    let seconds = start.elapsed().as_secs_f64();
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap_or("unknown");
    println!("1 GiB of 256 B entries opened in {seconds:.3} s, peak memory {}", peak.trim());
    drop(writer);
    Ok(())
}
