//! What the library needs from the host on which a command runs.

use std::io::{self, Read};
use std::time::Duration;

use quorate_namespace::Namespace;
use quorate_storage::pages::Store;

use crate::Fault;

/// Handles the item with this index.
pub type Work<'a> = &'a (dyn Fn(usize) -> Result<(), Fault> + Sync);

/// Like [`Work`], and tells the given function of each number of bytes that it has moved.
pub type Transfer<'a> = &'a (dyn Fn(usize, &dyn Fn(usize)) -> Result<(), Fault> + Sync);

/// Time, randomness, threads and messages.
pub trait Shell: Send + Sync {
    /// A monotonic clock.
    fn now(&self) -> Duration;

    /// The time of day.
    fn unix_ms(&self) -> u64;

    /// Waits.
    fn sleep(&self, time: Duration);

    /// Fills a buffer with random bytes that are fit for keys.
    fn fill_random(&self, bytes: &mut [u8]) -> io::Result<()>;

    /// Shows a message to the operator.
    fn print_message(&self, text: &str);

    /// Works on items of these sizes, in any order and maybe at once. An error stops the rest.
    /// `noun` is what a progress bar calls them.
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
