//! Measures space and time while a namespace grows on disk, with a cache of 64 MiB:
//! `cargo run --release -p quorate-namespace --example scale [FILES]`.

#![expect(clippy::print_stdout, clippy::disallowed_methods, reason = "it reports real time")]

use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::Instant;

use quorate_contracts::Random;
use quorate_namespace::{
    Caller, Change, ChunkId, Command, CreateOptions, Edit, Extent, Namespace, Query, QueryKind,
};
use quorate_storage::pages::{Options, PageVolume, PendingSync, Pool, SegmentId};

const FILE_BYTES: u32 = 1 << 10;
const CHUNK_BYTES: u32 = 64 << 20;

/// A temporary directory.
struct Directory(tempfile::TempDir);

impl Directory {
    fn path(&self, segment: SegmentId) -> PathBuf {
        self.0.path().join(segment.to_string())
    }
}

impl PageVolume for Directory {
    fn list(&self) -> io::Result<Vec<(SegmentId, u64)>> {
        Ok(Vec::new())
    }

    fn read(&self, segment: SegmentId, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        File::open(self.path(segment))?.read_exact_at(buffer, offset)
    }

    fn append(&self, segment: SegmentId, offset: u64, bytes: &[u8]) -> io::Result<()> {
        File::options()
            .create(true)
            .append(true)
            .open(self.path(segment))?
            .write_all_at(bytes, offset)
    }

    fn sync(&self, segments: Vec<SegmentId>) -> PendingSync {
        let mut result =
            Some(segments.iter().try_for_each(|id| File::open(self.path(*id))?.sync_all()));
        Box::new(move || result.take())
    }

    fn remove(&self, segment: SegmentId) {
        _ = fs::remove_file(self.path(segment));
    }

    fn free_bytes(&self) -> u64 {
        u64::MAX
    }
}

/// Takes a checkpoint, and returns the size of its manifest.
fn checkpoint(namespace: &mut Namespace) -> io::Result<u64> {
    let mut checkpoint = namespace.begin_checkpoint(Default::default())?;
    let manifest = checkpoint.poll()?.expect("the directory syncs at once");
    checkpoint.publish();
    Ok(manifest.len() as u64)
}

fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("this needs Linux");
    let mut words = status.split_whitespace().skip_while(|word| *word != "RssAnon:");
    1024 * words.nth(1).and_then(|kib| kib.parse::<u64>().ok()).expect("a number follows")
}

/// Returns the path of a file. Each name is 20 bytes long, and each directory holds 1,000 files.
fn path(file: u64) -> String {
    format!("/data/{:04}/part-{file:07}.parquet", file / 1_000)
}

fn run(namespace: &mut Namespace, command: &Command) {
    namespace.execute(command).expect("the command is valid");
}

fn change(namespace: &mut Namespace, file: u64, change: Change) {
    let caller = Caller::superuser("alice");
    run(namespace, &Edit { id: None, unix_ms: 1 << 41, caller, path: path(file), change }.into());
}

/// The extents for the `number`-th upload of this length.
fn upload(namespace: &mut Namespace, number: u64, length: u32) -> Vec<Extent> {
    let offset = (number as u32).wrapping_mul(length) % CHUNK_BYTES;
    if offset == 0 {
        run(namespace, &Command::Allocate { replication: 3 });
    }
    vec![Extent { chunk: ChunkId(namespace.next_chunk_id().0 - 1), offset, length }]
}

fn microseconds_each(numbers: Range<u64>, work: impl FnMut(u64)) -> f64 {
    let start = Instant::now();
    let count = numbers.end - numbers.start;
    numbers.for_each(work);
    start.elapsed().as_secs_f64() * 1e6 / count as f64
}

fn main() -> io::Result<()> {
    let files = std::env::args().nth(1).map_or(10_000_000, |word| word.parse().expect("a number"));
    let pool = Pool::open(Directory(tempfile::tempdir()?), Options::default())?;
    let mut namespace = Namespace::new(Some(pool.clone()));
    let mut random = Random::new(1);
    println!(
        "| files | memory, MB | bytes per file on disk | create, µs | random status, µs | checkpoint after 1,000 random changes, MB |"
    );
    println!("|{}", " --: |".repeat(6));
    for size in (5..).map(|power| 10_u64.pow(power)).take_while(|size| *size < files).chain([files])
    {
        let create = microseconds_each(namespace.usage().files..size, |file| {
            let extents = upload(&mut namespace, file, FILE_BYTES);
            let options = CreateOptions::default();
            change(&mut namespace, file, Change::Create { options, extents });
        });
        checkpoint(&mut namespace)?;
        let status = microseconds_each(0..100_000, |_| {
            let caller = Caller::superuser("alice");
            let path = path(random.below(size));
            namespace
                .query(&Query { caller, path, ask: QueryKind::Status })
                .expect("the file exists");
        });
        let before = pool.statistics();
        for _ in 0..1_000 {
            change(&mut namespace, random.below(size), Change::SetPermission { permission: 0o600 });
        }
        let written =
            checkpoint(&mut namespace)? + pool.statistics().written_bytes - before.written_bytes;
        let [memory, written] = [resident_bytes(), written].map(|bytes| bytes as f64 / 1e6);
        let each = before.disk_bytes / size;
        println!("| {size} | {memory:.0} | {each} | {create:.1} | {status:.1} | {written:.1} |");
    }
    Ok(())
}
