//! A large write keeps a healthy link or disk busy for longer than the usual timeouts.

use std::time::Duration;

use super::{Fixture, Setting};

/// The minimum speed, in bytes per second, at which a write counts as large: it may take about two leases.
const LARGE: u64 = 25;
const SMALL: u64 = u64::MAX;

/// The size of a write, how long it is held up, and whether the chain keeps its members.
const CASES: [(u64, Duration, bool); 3] = [
    (LARGE, Duration::from_millis(1_500), true),
    (SMALL, Duration::from_millis(1_500), false),
    (LARGE, Duration::from_secs(60), false),
];

fn start(bytes_per_second_min: u64) -> Fixture {
    let mut setting = Setting::quiet(3);
    setting.config.bytes_per_second_min = bytes_per_second_min;
    Fixture::start(5, setting)
}

/// Lets time pass, and returns whether all replicas serve throughout.
fn stays_whole(fixture: &mut Fixture, duration: Duration) -> bool {
    (0..duration.as_millis() / 10).all(|_| {
        fixture.pass(Duration::from_millis(10));
        fixture.line().len() == 3
    })
}

#[test]
fn a_successor_has_more_time_for_a_large_write() {
    for (size, delay, stays) in CASES {
        let mut fixture = start(size);
        let line = fixture.line();
        fixture.network().cut_one_way(line[0], line[1]);
        fixture.write(line[0]);
        assert_eq!(stays_whole(&mut fixture, delay), stays, "{size}, {delay:?}");
    }
}

#[test]
fn a_disk_has_more_time_for_a_large_write() {
    for (size, delay, stays) in CASES {
        let mut fixture = start(size);
        let head = fixture.line()[0];
        fixture.volume(head).slower_by = delay;
        fixture.write(head);
        assert_eq!(stays_whole(&mut fixture, delay), stays, "{size}, {delay:?}");
    }
}
