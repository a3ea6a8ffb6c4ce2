//! Progress lines on stderr, if that is a terminal, and the parallel processing of files.
//!
//! A line is cleared when it is dropped. Print other output within [`ProgressBar::suspend`], and
//! make users' text [`printable`](super::printable).

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::mpsc::channel;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

/// Starts a line that shows only its message.
pub fn status_line() -> ProgressBar {
    bar(0, "{wide_msg}")
}

/// Starts a line with a template of [`indicatif`].
pub fn bar(total: u64, template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("our templates are valid");
    let bar = ProgressBar::new(total).with_style(style.progress_chars("# "));
    bar.enable_steady_tick(Duration::from_millis(100));
    bar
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
    bar: Option<ProgressBar>,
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
        let count = lengths.len();
        let template = format!(
            "[{{bar:16}}] {{bytes}} of {{total_bytes}}, {{msg}}/{count} {noun}, {{bytes_per_sec}}, {{eta}} left"
        );
        let bar = bar(lengths.sum(), &template).with_message("0");
        let progress = Self { bar: Some(bar), ..Self::default() };
        let next = AtomicUsize::new(0);
        let worker = || {
            while let Some(index) = Some(next.fetch_add(1, Relaxed)).filter(|&at| at < count) {
                work(index, &progress).inspect_err(|_| next.store(count, Relaxed))?;
            }
            Ok(())
        };
        let outcome: Result<(), E> = std::thread::scope(|scope| {
            let (sender, results) = channel();
            for sender in vec![sender; count.min(threads.into())] {
                scope.spawn(move || sender.send(worker()));
            }
            results.into_iter().collect()
        });
        outcome.map(|()| Self { bar: None, ..progress })
    }

    /// Counts a finished file.
    pub fn count_file(&self) {
        let finished = self.files.fetch_add(1, Relaxed) + 1;
        self.bar.iter().for_each(|bar| bar.set_message(finished.to_string()));
    }

    /// Counts transferred bytes.
    pub fn advance(&self, count: usize) {
        self.moved.fetch_add(count as u64, Relaxed);
        self.bar.iter().for_each(|bar| bar.inc(count as u64));
    }

    /// Counts bytes that need no transfer. They are subtracted from the bar's total, so that the displayed
    /// rate stays accurate.
    pub fn skip(&self, count: u64) {
        self.skipped.fetch_add(count, Relaxed);
        self.bar.iter().for_each(|bar| bar.dec_length(count));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resumed_bytes_shorten_the_work_but_do_not_raise_the_rate() {
        let work = |_, progress: &Progress| {
            progress.skip(40);
            progress.advance(10);
            Err(progress.bar.as_ref().map(|bar| (bar.position(), bar.length())))
        };
        let outcome = Progress::run("files", [70, 30].into_iter(), 1, &work);
        assert_eq!(outcome.err(), Some(Some((10, Some(60)))));
    }
}
