//! The interface through which the library uses the host: time, randomness, threads and messages.

use std::io::{self, Read};
use std::time::Duration;

use quorate_namespace::Namespace;
use quorate_storage::pages::Store;

use crate::Fault;

/// Handles the item with this index.
pub type Work<'a> = &'a (dyn Fn(usize) -> Result<(), Fault> + Sync);

/// Like [`Work`], but also reports progress by calling the given function with each number of bytes
/// transferred.
pub type Transfer<'a> = &'a (dyn Fn(usize, &dyn Fn(usize)) -> Result<(), Fault> + Sync);

/// Time, randomness, threads and messages.
pub trait Shell: Send + Sync {
    /// A monotonic clock.
    fn now(&self) -> Duration;

    /// The time of day.
    fn unix_ms(&self) -> u64;

    /// Waits.
    fn sleep(&self, time: Duration);

    /// Fills a buffer with cryptographically secure random bytes.
    fn fill_random(&self, bytes: &mut [u8]) -> io::Result<()>;

    /// Shows a message to the operator.
    fn print_message(&self, text: &str);

    /// Processes items of these sizes, in any order and possibly in parallel. The first error stops the rest.
    /// `noun` labels the items in a progress bar.
    fn for_each(&self, noun: &str, sizes: &[u64], work: Transfer<'_>) -> Result<(), Fault>;

    /// Like [`Self::for_each`], for pieces. Each counts when it is done.
    fn for_each_piece(&self, sizes: &[u64], work: Work<'_>) -> Result<(), Fault> {
        self.for_each("pieces", sizes, &|at, advance| {
            work(at).map(|()| advance(sizes[at] as usize))
        })
    }

    /// Calls `tick` once in each period for as long as `work` runs.
    fn with_timer(
        &self,
        period: Duration,
        tick: &(dyn Fn() + Sync),
        work: &mut dyn FnMut() -> Result<(), Fault>,
    ) -> Result<(), Fault>;

    /// Loads a snapshot of the files service, which may not fit in memory.
    fn load_namespace(&self, snapshot: &mut dyn Read) -> Result<Namespace, Fault>;

    /// Creates one empty table, which may outgrow the memory.
    fn temporary_table(&self) -> io::Result<Store>;
}

pub(crate) fn random<const N: usize>(shell: &dyn Shell) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    shell.fill_random(&mut bytes).map(|()| bytes)
}

pub(crate) fn random_u64(shell: &dyn Shell) -> io::Result<u64> {
    random(shell).map(u64::from_be_bytes)
}
