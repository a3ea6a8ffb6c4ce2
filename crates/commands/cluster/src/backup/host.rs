//! Provides `quorate_backup` with the system's clock, randomness, threads and temporary files.

use std::io::{self, Read};
use std::time::{Duration, Instant};

use quorate_backup::{Fault, Shell, Transfer};
use quorate_cli::failure::print_message;
use quorate_cli::terminal::Progress;
use quorate_cli::waiting::with_timer;
use quorate_files_service::{LoadError, load_snapshot, temporary_tables};
use quorate_namespace::Namespace;
use quorate_storage::pages::Store;
use ring::rand::{SecureRandom, SystemRandom};

/// How many pieces are transferred, or requests sent, concurrently.
const THREADS: u8 = 4;
const TABLE_CACHE_BYTES: usize = 16 << 20;

#[derive(Clone)]
pub(super) struct Host {
    started: Instant,
}

impl Host {
    pub(super) fn new() -> Self {
        Self { started: Instant::now() }
    }
}

impl Shell for Host {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn unix_ms(&self) -> u64 {
        quorate_runtime::os::unix_ms()
    }

    fn sleep(&self, time: Duration) {
        std::thread::sleep(time);
    }

    fn fill_random(&self, bytes: &mut [u8]) -> io::Result<()> {
        SystemRandom::new().fill(bytes).map_err(|_| io::Error::other("there are no random numbers"))
    }

    fn print_message(&self, text: &str) {
        print_message(text);
    }

    fn for_each(&self, noun: &str, sizes: &[u64], work: Transfer<'_>) -> Result<(), Fault> {
        let counted = |at: usize, progress: &Progress| {
            work(at, &|bytes| progress.advance(bytes))?;
            progress.count_file();
            Ok(())
        };
        Progress::run(noun, sizes.iter().copied(), THREADS, &counted).map(drop)
    }

    fn with_timer(
        &self,
        period: Duration,
        tick: &(dyn Fn() + Sync),
        work: &mut dyn FnMut() -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        with_timer(period, tick, work)
    }

    fn load_namespace(&self, snapshot: &mut dyn Read) -> Result<Namespace, Fault> {
        match load_snapshot(snapshot) {
            Ok(state) => Ok(state.namespace().clone()),
            Err(LoadError::Snapshot(error)) => Err(Fault::Unreadable(error)),
            Err(LoadError::Scratch(error)) => Err(Fault::Scratch(error)),
        }
    }

    fn temporary_table(&self) -> io::Result<Store> {
        temporary_tables(1, TABLE_CACHE_BYTES)
    }
}
