//! A thread in the replica's process that tells the node when the event loop is in a long round.

use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_contracts::WireFormat;

use super::protocol::Report;
use quorate_runtime::net::child::try_send;
use quorate_runtime::os::since_boot;
use quorate_runtime::threads::supervision::spawn_small_essential_thread;

/// The length of a long round, and the interval between reports about it.
const TICK_MS: u64 = 100;

/// Holds the start of the current round in nanoseconds since boot, or 0 between rounds.
pub(super) struct Watchdog(Arc<AtomicU64>);

impl Watchdog {
    /// Starts watching the calling thread.
    pub(super) fn start(node: OwnedFd) -> io::Result<Self> {
        let round = Arc::new(AtomicU64::new(0));
        let stat = File::open("/proc/thread-self/stat")?;
        let watched = round.clone();
        spawn_small_essential_thread("watchdog", 128 << 10, move || watch(&watched, &stat, &node))?;
        Ok(Self(round))
    }

    pub(super) fn begin_round(&self) {
        self.0.store(since_boot().as_nanos() as u64, Relaxed);
    }

    pub(super) fn end_round(&self) {
        self.0.store(0, Relaxed);
    }
}

fn watch(round: &AtomicU64, stat: &File, node: &OwnedFd) {
    let tick = Duration::from_millis(TICK_MS);
    // Ticks measure the round, so that the time for which the process was stopped does not count.
    let mut watched = 0;
    let mut millis = 0;
    let mut last = Activity::default();
    loop {
        std::thread::sleep(tick);
        let began = round.load(Relaxed);
        if began == 0 || since_boot() < Duration::from_nanos(began) + tick {
            continue;
        }
        millis = if began == watched { millis + TICK_MS } else { TICK_MS };
        let activity = Activity::read(stat);
        let is_working = activity.is_runnable || activity.cpu_ticks > last.cpu_ticks;
        watched = began;
        last = activity;
        // If the node is not reading, the replica counts as dead anyway.
        _ = try_send(node, &Report::LongRound { millis, is_working }.encoded(), &[]);
    }
}

/// A thread's scheduling state. A thread that waits for a core counts as working; one that waits for a disk
/// does not.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Activity {
    is_runnable: bool,
    cpu_ticks: u64,
}

impl Activity {
    fn read(stat: &File) -> Self {
        let mut text = [0; 1024];
        let length = stat.read_at(&mut text, 0).unwrap_or(0);
        Self::parse(&String::from_utf8_lossy(&text[..length]))
    }

    /// Reads fields 3, 14 and 15 of proc_pid_stat(5).
    fn parse(stat: &str) -> Self {
        let mut fields = stat.rsplit_once(") ").map_or("", |(_, fields)| fields).split(' ');
        let is_runnable = fields.next() == Some("R");
        let times = fields.skip(10).take(2).filter_map(|ticks| ticks.parse::<u64>().ok());
        Self { is_runnable, cpu_ticks: times.sum() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_runtime::net::child::{ChildSocket, socket_pair};

    #[test]
    fn a_threads_state_and_time_are_read() {
        let waiting = Activity::parse("7 (a) R b) D 1 7 7 0 -1 4194304 90 0 0 0 30 12 5 5 20 0");
        assert_eq!(waiting, Activity { is_runnable: false, cpu_ticks: 42 });
        assert!(Activity::read(&File::open("/proc/thread-self/stat").unwrap()).is_runnable);
    }

    #[tokio::test]
    async fn a_round_that_sleeps_is_reported_as_not_working() {
        let (node, child) = socket_pair().unwrap();
        let node = ChildSocket::new(node).unwrap();
        let watchdog = Watchdog::start(child).unwrap();
        watchdog.begin_round();
        for expected in (1..).map(|ticks| ticks * TICK_MS) {
            let Some((Report::LongRound { millis, is_working }, _)) = node.receive().await else {
                panic!("expected a report of a long round")
            };
            assert_eq!(millis, expected);
            if !is_working {
                break;
            }
        }
        watchdog.end_round();
    }
}
