//! Processes files in parallel, and shows a progress bar if stderr is a terminal.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use super::{bytes, duration, redraw};

const REDRAW: Duration = Duration::from_millis(100);
const BAR_WIDTH: usize = 16;

/// Draws how much of a total is done.
pub fn bar(done: u64, total: u64) -> String {
    let filled = "#".repeat((done.min(total) * BAR_WIDTH as u64 / total.max(1)) as usize);
    format!("[{filled:BAR_WIDTH$}]")
}

/// How much of the work is done.
#[derive(Default)]
pub struct Progress {
    /// The number of files that are finished.
    pub files: AtomicU64,
    /// The number of bytes transferred in this run.
    pub moved: AtomicU64,
    /// The number of bytes skipped because they were already at the destination.
    pub skipped: AtomicU64,
}

impl Progress {
    /// Calls `work` with the index of each file, using several threads. After the first error, no
    /// more files are started. `noun` is what the bar calls them.
    pub fn run<E: Send>(
        noun: &str,
        lengths: impl ExactSizeIterator<Item = u64>,
        threads: u8,
        work: &(dyn Fn(usize, &Self) -> Result<(), E> + Sync),
    ) -> Result<Self, E> {
        let progress = Self::default();
        let next = AtomicUsize::new(0);
        let started = Instant::now();
        let total @ (count, _) = (lengths.len(), lengths.sum());
        let worker = || {
            while let Some(index) = Some(next.fetch_add(1, Relaxed)).filter(|&at| at < count) {
                work(index, &progress).inspect_err(|_| next.store(count, Relaxed))?;
            }
            Ok(())
        };
        let mut outcome = Ok(());
        std::thread::scope(|scope| {
            let (sender, results) = channel();
            for sender in vec![sender; count.min(threads.into())] {
                scope.spawn(move || sender.send(worker()));
            }
            loop {
                match results.recv_timeout(REDRAW) {
                    Ok(result) if outcome.is_ok() => outcome = result,
                    Ok(_) => {}
                    Err(RecvTimeoutError::Timeout) => {
                        redraw(&progress.line(noun, total, started.elapsed()))
                    }
                    Err(RecvTimeoutError::Disconnected) => return redraw(""),
                }
            }
        });
        outcome.map(|()| progress)
    }

    /// Counts a finished file.
    pub fn count_file(&self) {
        self.files.fetch_add(1, Relaxed);
    }

    /// Counts transferred bytes.
    pub fn advance(&self, count: usize) {
        self.moved.fetch_add(count as u64, Relaxed);
    }

    /// Counts bytes that need no transfer.
    pub fn skip(&self, count: u64) {
        self.skipped.fetch_add(count, Relaxed);
    }

    fn line(&self, noun: &str, (files, total): (usize, u64), elapsed: Duration) -> String {
        let moved = self.moved.load(Relaxed);
        let done = (moved + self.skipped.load(Relaxed)).min(total);
        let rate = (moved as f64 / elapsed.as_secs_f64()) as u64;
        let bar = bar(done, total);
        let left = (total - done).checked_div(rate).map_or("?".to_owned(), |s| duration(s * 1_000));
        let [done, total, rate] = [done, total, rate].map(bytes);
        let finished = self.files.load(Relaxed);
        format!("{bar} {done} of {total}, {finished}/{files} {noun}, {rate}/s, {left} left")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resumed_bytes_fill_the_bar_but_not_the_rate() {
        let progress = Progress::default();
        progress.skip(40 << 20);
        progress.advance(10 << 20);
        let line = progress.line("files", (3, 100 << 20), Duration::from_secs(2));
        assert_eq!(line, "[########        ] 50 M of 100 M, 0/3 files, 5.0 M/s, 10 s left");
    }
}
