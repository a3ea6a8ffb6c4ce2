//! Tests that the scrub reaches every chunk, and how fast it reads.

use std::time::Duration;

use quorate_files::{Config, HEADER_BYTES, ScrubProgress, file_name};
use quorate_namespace::ChunkId;

use super::cases::{Case, N1};
use super::deployment::quick_config;

impl Case {
    fn scrub(&self) -> ScrubProgress {
        self.site.hosts[&N1].driver.as_ref().unwrap().node().scrub_progress()
    }

    fn damage(&mut self, chunk: u64) {
        self.site.host(N1).volumes[0].rot(&file_name(ChunkId(chunk)), HEADER_BYTES);
    }

    fn has_found_damage(&self) -> bool {
        self.total(|it| it.damaged_replicas) > 0
    }
}

/// The scrub reads one chunk in a second.
fn slow_scrub() -> Config {
    Config { scrub_rate: Some(200_000), ..quick_config() }
}

/// GFS-3: each run is too short for a whole pass.
#[test]
fn the_scrub_continues_after_a_restart() {
    let mut case = Case::with(&[1], &slow_scrub());
    case.put("/a", 2_000_000);
    case.damage(10);
    let is_found = (0..5).any(|_| {
        case.reboot(N1);
        case.wait(3_000);
        case.has_found_damage()
    });
    assert!(is_found, "{:?}", case.scrub());
}

/// GFS-3: new chunks appear faster than the scrub reads.
#[test]
fn the_scrub_returns_to_old_chunks_under_steady_writes() {
    let mut case = Case::with(&[1], &slow_scrub());
    case.put("/old", 200_000);
    for round in 0..60 {
        case.put("/new", 200_000);
        case.wait(300);
        if round == 5 {
            case.damage(1);
        }
    }
    assert!(case.has_found_damage(), "{:?}", case.scrub());
}

/// The chunks are tiny, and each counts as a block. The period then requires 6.5 MB/s, which is more
/// than the least rate, and far more than a scrub reads while it yields to clients.
#[test]
fn a_pass_takes_most_of_its_period_even_on_a_busy_disk() {
    let scrub_period = Duration::from_secs(4);
    let config = Config { chunk_bytes: 100, scrub_period, scrub_pause: None, ..quick_config() };
    let mut case = Case::with(&[1], &config);
    case.put("/a", 36_000);
    let first = case.scrub().passes;
    let mut longest = Duration::ZERO;
    while case.scrub().passes < first + 3 {
        case.put("/busy", 100);
        longest = longest.max(case.scrub().pass.unwrap_or_default().elapsed);
        assert!(case.scrub().age < scrub_period * 2, "{:?}", case.scrub());
    }
    assert!((scrub_period * 3 / 4..scrub_period).contains(&longest), "{longest:?}");
}

#[test]
fn a_pass_begins_once_per_period_unless_the_pause_is_set() {
    for (scrub_pause, passes) in [(None, 3), (Some(Duration::from_secs(4)), 7)] {
        let scrub_period = Duration::from_secs(10);
        let mut case = Case::with(&[1], &Config { scrub_period, scrub_pause, ..quick_config() });
        case.put("/a", 1_000);
        case.wait(27_000);
        assert_eq!(case.scrub().passes, passes, "{scrub_pause:?}");
    }
}
