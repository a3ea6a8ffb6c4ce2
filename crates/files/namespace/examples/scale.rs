//! Measures memory and time per file while a namespace grows, and then memory per chunk:
//! `cargo run --release -p quorate-namespace --example scale [FILES]`.

#![expect(clippy::print_stdout, clippy::disallowed_methods, reason = "it reports real time")]

use std::ops::Range;
use std::time::Instant;

use quorate_contracts::{Random, StateMachine};
use quorate_namespace::{
    Ask, Caller, Change, ChunkId, Command, CreateOptions, Edit, Extent, Namespace, Query,
};

const FILE_BYTES: u32 = 1 << 10;
const CHUNK_BYTES: u32 = 64 << 20;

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
    let (start, count) = (Instant::now(), numbers.end - numbers.start);
    numbers.for_each(work);
    start.elapsed().as_secs_f64() * 1e6 / count as f64
}

fn main() {
    let files = std::env::args().nth(1).map_or(1_000_000, |word| word.parse().expect("a number"));
    let (idle, mut namespace, mut random) =
        (resident_bytes(), Namespace::default(), Random::new(1));
    println!("    files  bytes a file  create (us)  random status (us)");
    for size in (3..).map(|power| 10_u64.pow(power)).take_while(|size| *size < files).chain([files])
    {
        let create = microseconds_each(namespace.usage().files..size, |file| {
            let extents = upload(&mut namespace, file, FILE_BYTES);
            change(
                &mut namespace,
                file,
                Change::Create { options: CreateOptions::default(), extents },
            );
        });
        let status = microseconds_each(0..100_000, |_| {
            let (caller, path) = (Caller::superuser("alice"), path(random.below(size)));
            namespace.query(&Query { caller, path, ask: Ask::Status }).expect("the file exists");
        });
        println!("{size:9} {:13} {create:12.1} {status:19.1}", (resident_bytes() - idle) / size);
    }
    let (before, chunks) = (resident_bytes(), files / 4);
    for chunk in 0..chunks {
        let extents = upload(&mut namespace, chunk, CHUNK_BYTES);
        change(&mut namespace, chunk / 16, Change::Append { record: None, extents });
    }
    println!("{} bytes a chunk, including its extent", (resident_bytes() - before) / chunks);
    let pause = microseconds_each(0..1, |_| namespace.begin_snapshot());
    println!(
        "a snapshot has {} MB and starts in {pause:.0} us",
        namespace.snapshot_bytes_estimate() / 1_000_000
    );
}
