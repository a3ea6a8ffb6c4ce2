//! Tests that space is reclaimed from surplus replicas, from unbalanced and full disks, and from deleted
//! data.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_files::{Config, Error, Obstacle};
use quorate_namespace::Change;

use super::audit;
use super::cases::{Case, DONE};
use super::deployment::{coding_config, quick_config};
use super::operation::{Ending, create};
use super::stripes::hosts;

const HOUR: Duration = Duration::from_secs(3_600);
const DELETE: Change = Change::Delete { recursive: false, keep_ms: 0 };

impl Case {
    fn used(&self) -> Vec<u64> {
        self.health().servers.iter().map(|it| it.used()).collect()
    }

    /// Creates seven workers, each with a disk of `capacity` bytes.
    fn with_disks_of(capacity: u64, config: &Config) -> Self {
        let mut hosts = hosts(7, &Config { reserve_bytes: 1, ..config.clone() });
        hosts.iter_mut().flat_map(|it| &mut it.volumes).for_each(|it| it.capacity = Some(capacity));
        Self::of(hosts)
    }
}

#[test]
fn equally_full_servers_delete_their_surplus_at_once_and_evenly() {
    let mut case = Case::with(&[1; 3], &Config { chunk_bytes: 5_000, ..quick_config() });
    case.put("/a", 300 * 5_000);
    case.wait(2_000);
    assert_eq!(case.write(1, "/a", Change::SetReplication { replication: 2 }, 0), DONE);
    case.wait(2_000);
    assert_eq!((case.health().census.surplus, case.used()), (0, vec![200 * 5_000; 3]));
}

#[test]
fn an_empty_server_is_filled_as_fast_as_a_repair_would() {
    for (config, workers) in [(quick_config(), 4), (coding_config(), 8)] {
        let mut case = Case::of(hosts(workers, &Config { chunk_bytes: 5_000, ..config }));
        case.site.host(NodeId(4)).volumes[0].is_full = true;
        case.wait(2_000);
        case.put("/a", 300 * 5_000);
        case.settle();
        case.site.host(NodeId(4)).volumes[0].is_full = false;
        case.wait(12_000);
        let used = case.used();
        assert!(used[0] * 100 > used[1] * 80, "{used:?}");
        case.settle();
        assert!(case.has("/a", 300 * 5_000));
    }
}

#[test]
fn deleted_bytes_leave_open_sealed_and_coded_chunks_within_their_deadline() {
    for (workers, lease) in [(3, HOUR), (3, quick_config().lease), (7, quick_config().lease)] {
        let erase_within = Duration::from_secs(12);
        let mut case = Case::of(hosts(workers, &Config { lease, erase_within, ..coding_config() }));
        (0..10).for_each(|number| case.put(&format!("/{number}"), 1_000));
        // The clone makes the live bytes add up to the chunk's length.
        assert_eq!(case.write(1, "/1", Change::Copy { destination: "/clone".into() }, 0), DONE);
        case.wait(10_000);
        let before = case.committed();
        assert_eq!(case.write(1, "/7", DELETE, 0), DONE);
        case.wait(3_000);
        assert_eq!((case.committed(), case.space().unerased_ms.is_some()), (before.clone(), true));
        case.wait(9_000);
        let stripes =
            case.site.namespace(&case.cluster).unwrap().stripes_of(before[0].chunk).count();
        assert_eq!((audit::holders(&case.site, before[0]), stripes), (Vec::new(), 0));
        assert_eq!((case.lengths(), case.space().unerased_ms), (vec![9_000], None));
        assert!(case.has("/clone", 1_000) && case.has("/9", 1_000));
    }
}

#[test]
fn a_chunk_that_cannot_be_emptied_and_its_absent_hosts_are_named() {
    let config = Config { erase_within: Duration::from_secs(8), ..coding_config() };
    let mut case = Case::of(hosts(3, &config));
    (0..3).for_each(|number| case.put(&format!("/{number}"), 1_000));
    case.wait(5_000);
    assert_eq!((case.space().overdue, case.space().absent), (Vec::new(), Vec::new()));
    (4..=6).for_each(|node| case.cluster.crash(NodeId(node), true));
    assert_eq!(case.write(1, "/1", DELETE, 0), DONE);
    case.wait(10_000);
    let space = case.space();
    assert_eq!((space.overdue, space.absent.len()), (vec![case.committed()[0].chunk], 3));
}

#[test]
fn the_end_of_a_truncated_file_is_erased_although_its_extent_is_long() {
    const MIB: u32 = 1 << 20;
    let config = Config {
        chunk_bytes: 20 * MIB,
        piece_bytes: MIB,
        window_bytes: 4 << 20,
        memory_bytes: 64 << 20,
        scrub_pause: Some(HOUR),
        erase_within: Duration::from_secs(4),
        ..coding_config()
    };
    let mut case = Case::of(hosts(1, &config));
    let body = bytes::Bytes::from_iter((0..18 * MIB).map(|at| (at / 999) as u8));
    let upload = case.begin(4, "/a", create(true), body.clone());
    assert_eq!(case.drive(&mut [upload], 60_000), [DONE]);
    assert_eq!(case.write(1, "/a", Change::Truncate { length: (17 * MIB).into() }, 0), DONE);
    case.wait(6_000);
    assert_eq!(case.lengths(), [17 * MIB]);
    assert!(case.get("/a") == Ending::Read(body[..17 * MIB as usize].to_vec()));
}

#[test]
fn chunks_that_are_too_short_to_be_coded_are_packed_once_they_add_up() {
    let mut case = Case::of(hosts(7, &coding_config()));
    for number in 0..17 {
        assert_eq!(case.layouts(), if number == 0 { "" } else { "copies" });
        case.put(&format!("/{number}"), 1_900);
        case.wait(4_000);
    }
    case.wait(10_000);
    case.settle();
    assert_eq!((case.lengths(), case.layouts().as_str()), (vec![17 * 1_900], "4+2"));
}

/// Three copies of 70 files would fill the disks.
#[test]
fn full_disks_are_coded_without_the_delay_and_an_upload_waits_for_the_space() {
    let config = Config { code_after: HOUR, repair_rate: 20_000, ..coding_config() };
    let mut case = Case::with_disks_of(6_000_000, &config);
    let mut stored = 0;
    let mut waits = 0;
    loop {
        match case.write(4, &format!("/{stored}"), create(true), 200_000) {
            ending if ending == DONE => stored += 1,
            Ending::Failed(Error::FreeingSpace) => waits += 1,
            ending => break assert_eq!(ending, Ending::Failed(Error::NoSpace)),
        }
        case.wait(500);
        assert!(waits < 2_000, "{:?}", case.health());
    }
    assert!(waits > 0 && stored >= 90, "{waits} waits, {stored} files: {:?}", case.health());
    assert!((0..stored).all(|number| case.has(&format!("/{number}"), 200_000)));
}

#[test]
fn uploads_that_outrun_the_heartbeats_leave_room_for_coding() {
    let mut case = Case::with_disks_of(3_000_000, &Config { code_after: HOUR, ..coding_config() });
    for number in 0..50 {
        let path = format!("/{number}");
        let mut endings = (0..100).map(|_| case.write(4, &path, create(true), 200_000));
        let ending = endings.find(|it| *it != Ending::Failed(Error::FreeingSpace));
        assert_eq!(ending, Some(DONE), "{path}: {:?}", case.health());
    }
}

/// Three copies would take 1.4 times the disks, and seven nodes fill those before a sweep has counted a chunk.
#[test]
fn a_burst_of_uploads_that_no_sweep_has_counted_leaves_room_for_coding() {
    let mut case = Case::with_disks_of(6_000_000, &Config { code_after: HOUR, ..coding_config() });
    let body = bytes::Bytes::from(vec![7; 400_000]);
    let mut paths = Vec::from_iter((0..48).map(|number| format!("/{number}")));
    for _ in 0..30 {
        let round = paths.split_off(paths.len().saturating_sub(7));
        let begin = |(node, path): (_, &String)| case.begin(node, path, create(true), body.clone());
        let mut uploads = Vec::from_iter((1..=7).zip(&round).map(begin));
        for (path, ending) in round.into_iter().zip(case.drive(&mut uploads, 60_000)) {
            if ending != DONE {
                assert_eq!(ending, Ending::Failed(Error::FreeingSpace), "{:?}", case.health());
                paths.push(path);
            }
        }
    }
    assert!(paths.is_empty(), "{paths:?}: {:?}", case.health());
}

#[test]
fn conversions_that_need_more_space_stop_before_the_disks_are_full() {
    let mut case = Case::with_disks_of(3_000_000, &coding_config());
    for number in 0..40 {
        case.put(&format!("/{number}"), 200_000);
        case.wait(1_000);
    }
    case.settle();
    case.site.tune(&mut case.cluster, |config| config.coding = "off".parse().ok());
    case.wait(20_000);
    let health = case.health();
    assert_eq!(
        (case.space().obstacle, health.census.under_replicated),
        (Some(Obstacle::Full), 0),
        "{health:?}"
    );
    assert!(health.servers.iter().all(|it| it.free() > 0), "{health:?}");
}
