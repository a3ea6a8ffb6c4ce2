//! Tests that a drain does not wait for a timer, and does not disrupt any upload or reader.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_files::Config;

use super::cases::{Case, DONE};
use super::deployment::quick_config;
use super::io::Response;
use super::model::noise;
use super::operation::create;
use super::worker_cases::cluster;

const N4: NodeId = NodeId(4);
const SMALL: usize = 100;
const LARGE: usize = 100_000;

/// Creates a cluster in which no lease or grace period ends during a test.
fn with_long_timeouts(workers: u64) -> Case {
    let hour = Duration::from_secs(3_600);
    cluster(0, workers, 1, &Config { lease: hour, collect_after: hour, ..quick_config() })
}

fn drain(case: &mut Case) -> Option<u64> {
    case.wait(1_000);
    assert_eq!(case.holdings(N4), Some(1));
    case.set_draining(N4);
    case.wait(6_000);
    case.holdings(N4)
}

/// GFS-7
#[test]
fn a_drain_waits_neither_for_an_open_chunk_nor_for_a_freed_one() {
    for (what, workers, length, is_emptied) in [
        ("an open chunk without live bytes, as a job leaves it", 4, SMALL, true),
        ("an open chunk that no other server lacks", 3, SMALL, false),
        ("an open chunk that must be copied", 4, SMALL, false),
        ("a freed chunk", 4, LARGE, true),
    ] {
        let mut case = with_long_timeouts(workers);
        assert_eq!(case.write(4, "/a", create(true), length), DONE);
        if is_emptied {
            assert_eq!(case.write(4, "/a", create(true), 0), DONE);
        }
        assert_eq!(drain(&mut case), Some(0), "{what}");
        assert_eq!(case.write(4, "/b", create(true), SMALL), DONE, "{what}");
        assert!(case.has("/a", if is_emptied { 0 } else { length }), "{what}");
        assert!(case.has("/b", SMALL), "{what}");
    }
}

#[test]
fn a_drain_waits_for_a_running_upload() {
    let mut case = with_long_timeouts(4);
    let mut upload = [case.begin(4, "/a", create(true), noise(LARGE))];
    assert_eq!(drain(&mut case), Some(1));
    case.site.responses.push((upload[0].id, Response::More));
    assert_eq!(case.drive(&mut upload, 1_000), [DONE]);
    case.wait(6_000);
    assert_eq!(case.holdings(N4), Some(0));
    assert!(case.has("/a", LARGE));
}

/// GFS-6: a reader or a backup may still need the freed chunk.
#[test]
fn a_drain_keeps_the_only_replica_of_a_freed_chunk() {
    let mut case = with_long_timeouts(1);
    assert_eq!(case.write(4, "/a", create(true), LARGE), DONE);
    assert_eq!(case.write(4, "/a", create(true), 0), DONE);
    assert_eq!(drain(&mut case), Some(1));
}

#[test]
fn a_draining_server_takes_chunks_only_while_writes_need_it() {
    for (is_other_down, held) in [(false, 0), (true, 1)] {
        let mut case = with_long_timeouts(3);
        case.set_draining(N4);
        if is_other_down {
            case.cluster.crash(NodeId(6), true);
        }
        case.wait(6_000);
        assert_eq!(case.write(5, "/a", create(true), LARGE), DONE);
        case.wait(1_000);
        assert_eq!(case.holdings(N4), Some(held));
    }
}

#[test]
fn a_drain_does_not_rely_on_a_server_that_has_just_failed() {
    let [stale_after, dead_after] = [6, 10].map(Duration::from_secs);
    let mut case = cluster(0, 2, 1, &Config { stale_after, dead_after, ..quick_config() });
    assert_eq!(case.write(4, "/a", create(true), LARGE), DONE);
    case.wait(10_000);
    case.cluster.switch_off(NodeId(5));
    case.wait(100);
    case.set_draining(N4);
    case.wait(15_000);
    assert_eq!(case.chunks_with(1), 1);
}
