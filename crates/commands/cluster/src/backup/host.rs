//! The real world, for `quorate_backup`.

use std::io::{self, Read};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use quorate_backup::{Fault, Shell, Work};
use quorate_cli::failure::print_message;
use quorate_cli::terminal::Progress;
use quorate_files_service::{LoadError, load_snapshot};
use quorate_namespace::Namespace;
use ring::rand::{SecureRandom, SystemRandom};

/// How many pieces are moved at once.
pub(crate) const THREADS: u8 = 4;

pub(crate) struct Host {
    started: Instant,
}

impl Host {
    pub(crate) fn new() -> Self {
        Self { started: Instant::now() }
    }
}

impl Shell for Host {
    fn now(&self) -> Duration {
        self.started.elapsed()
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

    fn for_each_piece(&self, sizes: &[u64], work: Work<'_>) -> Result<(), Fault> {
        let counted = |at: usize, progress: &Progress| {
            work(at)?;
            progress.advance(sizes[at] as usize);
            progress.count_file();
            Ok(())
        };
        Progress::run("pieces", sizes.iter().copied(), THREADS, &counted).map(drop)
    }

    fn with_timer(
        &self,
        period: Duration,
        tick: &(dyn Fn() + Sync),
        work: &mut dyn FnMut() -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        std::thread::scope(|scope| {
            let (_running, ended) = channel::<()>();
            scope.spawn(move || {
                while ended.recv_timeout(period) == Err(RecvTimeoutError::Timeout) {
                    tick();
                }
            });
            work()
        })
    }

    fn load_namespace(&self, snapshot: &mut dyn Read) -> Result<Namespace, Fault> {
        match load_snapshot(snapshot) {
            Ok(state) => Ok(state.namespace().clone()),
            Err(LoadError::Snapshot(error)) => Err(Fault::Unreadable(error)),
            Err(LoadError::Scratch(error)) => Err(Fault::Scratch(error)),
        }
    }
}
