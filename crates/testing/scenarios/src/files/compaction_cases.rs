//! Tests the merging of appended files, and compaction on several workers.

use quorate_contracts::NodeId;
use quorate_files::Config;
use quorate_namespace::{Change, Done, Place};

use super::cases::{Case, DONE};
use super::deployment::quick_config;
use super::model::noise;
use super::operation::{Ending, create};
use super::worker_cases::cluster;

const RECORD_BYTES: usize = 10;

impl Case {
    /// Appends to `/log` through two nodes in turn, so that each record is an extent.
    fn append_records(&mut self, nodes: [u64; 2], records: std::ops::Range<usize>) {
        let text = noise(records.end * RECORD_BYTES);
        for record in records {
            let body = text.slice(record * RECORD_BYTES..(record + 1) * RECORD_BYTES);
            let append = Change::Append { record: None, extents: Vec::new() };
            let operation = self.begin(nodes[record % 2], "/log", append, body);
            let offset = (record * RECORD_BYTES) as u64;
            let appended = Ending::Written(Ok(Done::Appended { offset, duplicate: false }));
            assert_eq!(self.drive(&mut [operation], 60_000), [appended]);
        }
    }

    fn extent_count(&self) -> usize {
        self.site
            .namespace(&self.cluster)
            .expect("a master is up")
            .extents_from(Place::default())
            .count()
    }

    fn has_records(&mut self, path: &str, records: usize) -> bool {
        self.has(path, records * RECORD_BYTES)
    }
}

#[test]
fn an_appended_file_is_merged() {
    let mut case = Case::with(&[1; 3], &quick_config());
    case.put("/log", 0);
    case.append_records([1, 2], 0..300);
    case.run_until_idle();
    assert!((1..10).contains(&case.extent_count()), "{} extents", case.extent_count());
    assert!(case.has_records("/log", 300));
}

#[test]
fn a_worker_merges_a_file_whose_clone_continues_to_share_its_bytes() {
    let mut case = cluster(0, 3, 1, &Config { lease: quick_config().lease * 4, ..quick_config() });
    assert_eq!(case.write(4, "/log", create(true), 0), DONE);
    case.append_records([4, 5], 0..20);
    assert_eq!(case.write(4, "/log", Change::Clone { destination: "/clone".into() }, 0), DONE);
    case.wait(20_000);
    case.run_until_idle();
    assert_eq!((case.extent_count(), case.lengths()), (2, vec![200]));
    assert_eq!(case.site.relayed_bytes, 0);
    assert!(case.has_records("/log", 20) && case.has_records("/clone", 20));
}

#[test]
fn a_growing_file_is_not_copied_again_and_again() {
    let mut case = Case::with(&[1; 3], &quick_config());
    case.put("/log", 0);
    for round in 0..32 {
        case.append_records([1, 2], round * 4..(round + 1) * 4);
        case.wait(5_000);
    }
    let copied_records = case.total(|it| it.compacted_bytes) as usize / RECORD_BYTES;
    assert!(copied_records <= 128 * 6 && case.extent_count() <= 6, "{copied_records} records");
    assert!(case.has_records("/log", 128));
}

#[test]
fn a_file_that_cannot_be_read_is_left_alone() {
    let mut case = cluster(0, 3, 1, &Config { lease: quick_config().lease * 4, ..quick_config() });
    assert_eq!(case.write(4, "/log", create(true), 0), DONE);
    case.append_records([4, 5], 0..20);
    (4..=6).for_each(|node| case.cluster.crash(NodeId(node), true));
    case.wait(20_000);
    assert_eq!((case.extent_count(), case.total(|it| it.compacted_bytes)), (20, 0));
    (4..=6).for_each(|node| case.cluster.restart(NodeId(node)));
    case.wait(90_000);
    assert!(case.extent_count() < 4 && case.has_records("/log", 20));
}

#[test]
fn a_file_that_repeats_its_bytes_or_has_many_clones_is_left_alone() {
    for (clones, is_concatenated) in [(3, true), (20, false)] {
        // A long lease delays the next scan until the clones exist.
        let config = Config { lease: quick_config().lease * 8, ..quick_config() };
        let mut case = Case::with(&[1; 3], &config);
        case.put("/log", 0);
        case.append_records([1, 2], 0..4);
        let paths: Vec<String> = (0..clones).map(|number| format!("/{number}")).collect();
        let changes = paths.iter().map(|path| Change::Clone { destination: path.clone() });
        let concat = is_concatenated.then(|| Change::Concat { sources: paths.clone() });
        changes.chain(concat).for_each(|it| assert_eq!(case.write(1, "/log", it, 0), DONE));
        case.wait(20_000);
        assert_eq!(case.total(|it| it.compacted_bytes), 0, "{clones} clones");
        case.put("/log", 0);
        case.append_records([1, 2], 0..4);
        case.wait(10_000);
        assert_eq!(case.total(|it| it.compacted_bytes), 40, "another file is merged");
    }
}

/// One step takes a second at this rate.
#[test]
fn workers_compact_side_by_side() {
    let config =
        Config { chunk_bytes: 4_000, repair_rate: 1_000, balance_rate: 0, ..quick_config() };
    let mut case = cluster(0, 6, 1, &config);
    for number in 0..36 {
        assert_eq!(case.write(4, &format!("/kept/{number}"), create(true), 1_000), DONE);
        assert_eq!(case.write(4, &format!("/gone/{number}"), create(true), 3_000), DONE);
    }
    let delete = Change::Delete { recursive: true, keep_ms: 0 };
    assert_eq!(case.write(4, "/gone", delete, 0), DONE);
    case.wait(12_000);
    assert_eq!(case.total(|it| it.compacted_bytes), 36_000);
    assert!(case.has("/kept/7", 1_000));
}
