//! Tests reads of stripes, their repair, and how their layout follows the cluster.

use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_files::{BLOCK_BYTES, Config, Error, HEADER_BYTES, Obstacle, SpaceHealth, file_name};
use quorate_namespace::{Change, Extent, Slice, Stripe};

use super::audit;
use super::cases::{Case, DONE, N1};
use super::deployment::coding_config;
use super::model::noise;
use super::operation::{Ending, Operation};
use super::stripes::{Moment, hosts};

const HOUR: Duration = Duration::from_secs(3_600);
const LENGTH: usize = 450_001;

impl Case {
    /// Creates a cluster with one file of three chunks, and waits until the chunks have reached their final
    /// layout.
    fn coded(workers: u64, config: &Config) -> Self {
        let mut case = Self::of(hosts(workers, config));
        case.put("/a", LENGTH);
        case.settle();
        case
    }

    pub(super) fn settle(&mut self) {
        self.run_until_tidy().unwrap();
    }

    /// The layouts of the chunks, without repetitions.
    pub(super) fn layouts(&self) -> String {
        let layout = |it: Extent| {
            audit::current_stripe(&self.cluster, &self.site, it.chunk).map(|it| it.layout)
        };
        let name = |range| layout(range).map_or("copies".into(), |it| it.to_string());
        let mut names = Vec::from_iter(self.committed().into_iter().map(name));
        names.dedup();
        names.join(", ")
    }

    pub(super) fn space(&self) -> SpaceHealth {
        self.health().space.unwrap()
    }

    fn first_stripe(&mut self) -> Stripe {
        self.run_to(Moment::Deleting).unwrap()
    }

    fn tune(&mut self, change: impl Fn(&mut Config)) {
        self.site.tune(&mut self.cluster, change);
    }
}

/// Runs a sample of seeds. Use `quorate sim files-coded` to run thousands.
#[test]
fn stripes_stay_readable_and_durable_under_random_faults() {
    crate::must_pass(super::run_with_stripes, 1..=2);
}

#[test]
fn the_layout_follows_the_number_of_hosts() {
    for (workers, layout) in [(4, "copies"), (5, "2+2"), (6, "3+2"), (7, "4+2")] {
        let mut case = Case::coded(workers, &coding_config());
        assert_eq!(case.layouts(), layout);
        assert!(case.has("/a", LENGTH));
    }
}

#[test]
fn nothing_is_coded_before_its_time_below_level_15_or_while_a_voter_is_away() {
    let mut case = Case::of(hosts(7, &Config { code_after: HOUR, ..coding_config() }));
    case.put("/a", LENGTH);
    case.wait(8_000);
    assert!(matches!(case.space().obstacle, Some(Obstacle::NewLayout(_))));
    case.tune(|config| *config = Config { level: 14, ..coding_config() });
    case.wait(8_000);
    assert_eq!((case.layouts().as_str(), case.health().space), ("copies", None));
    case.cluster.crash(NodeId(3), true);
    case.wait(3_000);
    case.tune(|config| config.level = 15);
    case.wait(8_000);
    assert_eq!((case.layouts().as_str(), case.space().obstacle), ("copies", Some(Obstacle::Voter)));
    case.cluster.restart(NodeId(3));
    case.settle();
    assert_eq!(case.layouts(), "4+2");
}

#[test]
fn a_file_reads_right_without_any_two_hosts_but_not_without_three() {
    let mut case = Case::coded(7, &Config { dead_after: HOUR, ..coding_config() });
    let pairs = (4..=10).flat_map(|one| (4..one).map(move |other| [one, other].map(NodeId)));
    for (number, pair) in pairs.enumerate() {
        pair.iter().for_each(|node| case.cluster.crash(*node, number % 2 == 0));
        assert!(case.has("/a", LENGTH), "without {pair:?}");
        pair.iter().for_each(|node| case.cluster.restart(*node));
        case.wait(3_000);
    }
    let stripe = case.first_stripe();
    (0..3).for_each(|index| case.cluster.crash(case.holder(&stripe, index), true));
    // The silent hosts may come back, so the client is told to try again.
    assert_eq!(case.get("/a"), Ending::Failed(Error::Shortage));
    assert!(case.health().census.missing > 0);
}

#[test]
fn a_short_range_of_a_healthy_stripe_is_read_from_one_host() {
    let mut case = Case::coded(7, &coding_config());
    let range = Extent { chunk: case.first_stripe().chunk, offset: 60_000, length: 4_096 };
    let before = case.total(|it| it.read_bytes);
    let mut read = Operation::new(u64::MAX, N1);
    read.download(
        &mut case.site,
        Slice { length: 4_096, extents: vec![range], ..Slice::default() },
    );
    let expected = noise(LENGTH).slice(60_000..64_096);
    assert_eq!(case.drive(&mut [read], 1_000), [Ending::Read(expected.into())]);
    assert_eq!(case.total(|it| it.read_bytes) - before, 4_096);
}

/// Every fragment is damaged, but only two in each block.
#[test]
fn scattered_damage_is_read_and_repaired() {
    const BYTES: u32 = 12 * BLOCK_BYTES;
    let mut case = Case::of(hosts(7, &Config { chunk_bytes: BYTES, ..coding_config() }));
    case.put("/a", BYTES as usize);
    case.settle();
    let stripe = case.first_stripe();
    for index in 0..6 {
        let position = HEADER_BYTES + u64::from(BLOCK_BYTES) * (index as u64 % 3) + 5;
        let holder = case.holder(&stripe, index);
        case.site.host(holder).volumes[0].rot(&file_name(stripe.fragment(index)), position);
    }
    assert!(case.has("/a", BYTES as usize));
    case.settle();
    assert_eq!(case.first_stripe(), stripe);
}

#[test]
fn a_stripe_heals_on_the_spare_host_and_narrows_only_after_the_delay() {
    let mut case = Case::coded(7, &coding_config());
    case.tune(|config| config.code_after = Duration::from_secs(30));
    case.site.isolate(&mut case.cluster, NodeId(4));
    case.wait(8_000);
    assert_eq!((case.layouts().as_str(), case.health().census.under_replicated), ("4+2", 0));
    case.site.isolate(&mut case.cluster, NodeId(5));
    case.wait(25_000);
    assert_eq!((case.layouts().as_str(), case.health().census.under_replicated), ("4+2", 3));
    case.wait(15_000);
    assert_eq!((case.layouts().as_str(), case.health().census.under_replicated), ("2+2", 0));
    [4, 5].into_iter().for_each(|node| case.site.repair(&mut case.cluster, NodeId(node)));
    case.settle();
    assert_eq!(case.layouts(), "4+2");
    assert!(case.has("/a", LENGTH));
}

#[test]
fn drains_narrow_the_stripes_down_to_copies() {
    let mut case = Case::coded(7, &coding_config());
    for (node, layout) in [(4, "3+2"), (5, "2+2"), (6, "copies")] {
        case.set_draining(NodeId(node));
        case.settle();
        assert_eq!((case.layouts().as_str(), case.holdings(NodeId(node))), (layout, Some(0)));
    }
    (4..=6).for_each(|node| case.cluster.crash(NodeId(node), true));
    assert!(case.has("/a", LENGTH));
}

#[test]
fn a_higher_factor_applies_without_the_delay() {
    let mut case = Case::coded(7, &coding_config());
    for (replication, code_after, layout) in
        [(2, Duration::ZERO, "4+1"), (3, HOUR, "4+2"), (4, HOUR, "copies")]
    {
        case.tune(|config| config.code_after = code_after);
        assert_eq!(case.write(1, "/a", Change::SetReplication { replication }, 0), DONE);
        case.wait(8_000);
        assert_eq!((case.layouts().as_str(), case.health().census.under_replicated), (layout, 0));
    }
    assert_eq!(case.chunks_with(4), 3);
    assert!(case.has("/a", LENGTH));
}

#[test]
fn a_namespace_that_had_data_before_level_15_keeps_its_copies_until_it_is_told() {
    let mut case = Case::of(hosts(7, &Config { coding: None, ..coding_config() }));
    case.put("/a", LENGTH);
    case.wait(8_000);
    let space = case.space();
    assert_eq!((case.layouts().as_str(), space.census.backlog), ("copies", 0));
    let saved = |length: &u32| u64::from(3 * length - 6 * length.div_ceil(4).next_multiple_of(64));
    assert_eq!(space.census.savings_bytes, case.lengths().iter().map(saved).sum::<u64>());
    for (coding, layout) in [("auto", "4+2"), ("off", "copies")] {
        case.tune(|config| config.coding = coding.parse().ok());
        case.settle();
        assert_eq!(case.layouts(), layout);
    }
    assert!(case.has("/a", LENGTH));
}
