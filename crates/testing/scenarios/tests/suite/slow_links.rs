//! One group fills the links with large entries, while another writes small ones.

use std::time::Duration;

use quorate_contracts::{GroupId, NodeId, Term};
use quorate_scenarios::ledger::{Clerk, Ledger, LedgerRequest};
use quorate_sim::{Bandwidth, Cluster, Groups, WorldOptions};

const MS: Duration = Duration::from_millis(1);
const MEGABIT: u64 = 125_000;
const LARGE_BYTES: usize = 512 << 10;

struct Outcome {
    slowest_small_write: Duration,
    large_writes: usize,
    has_elected: bool,
}

/// For this many seconds, `clients` write large values through all nodes, and wait for their replies.
fn run(seed: u64, bandwidth: Bandwidth, clients: u64, seconds: u32) -> Outcome {
    let mut groups = Groups::default();
    let [small, large] = [(1, 0), (2, LARGE_BYTES)].map(|(id, padding)| {
        let start = move |node, seed| (Ledger::default(), Clerk::new(node, seed).padded(padding));
        groups.add(GroupId(id), start)
    });
    let options = WorldOptions { bandwidth: Some(bandwidth), ..WorldOptions::production() };
    let mut cluster = Cluster::new(seed, options, groups);
    cluster.run_for(5_000 * MS).unwrap();
    let terms = |cluster: &Cluster| -> [Option<Term>; 2] {
        [1, 2].map(|id| cluster.leading(GroupId(id)).map(|raft| raft.term()))
    };
    let before = terms(&cluster);
    let mut values = 1..;
    let mut write = |cluster: &mut Cluster, group| {
        let value = values.next().unwrap();
        cluster.request(group, NodeId(1 + value % 3), LedgerRequest::Write(value)).unwrap();
    };
    (0..clients).for_each(|_| write(&mut cluster, &large));
    write(&mut cluster, &small);
    let mut began = cluster.now();
    let mut outcome =
        Outcome { slowest_small_write: Duration::ZERO, large_writes: 0, has_elected: false };
    for _ in 0..100 * seconds {
        cluster.run_for(10 * MS).unwrap();
        outcome.slowest_small_write = outcome.slowest_small_write.max(cluster.now().since(began));
        outcome.has_elected |= terms(&cluster) != before;
        for _ in large.take_replies() {
            outcome.large_writes += 1;
            write(&mut cluster, &large);
        }
        for _ in small.take_replies() {
            began = cluster.now();
            write(&mut cluster, &small);
        }
    }
    outcome
}

#[test]
fn a_small_write_waits_behind_another_group_only_if_they_share_a_connection() {
    for seed in 0..3 {
        let [shared, apart] = [true, false].map(|has_one_connection| {
            run(seed, Bandwidth { bytes_per_second: 100 * MEGABIT, has_one_connection }, 16, 8)
        });
        assert!(shared.slowest_small_write > 500 * MS, "seed {seed}");
        assert!(apart.slowest_small_write <= 10 * MS, "seed {seed}");
        assert!(apart.large_writes >= 32 && !apart.has_elected, "seed {seed}");
    }
}

#[test]
fn an_entry_that_takes_longer_than_the_election_timeout_causes_no_election() {
    for seed in 0..3 {
        let bandwidth = Bandwidth { bytes_per_second: 3 * MEGABIT / 2, has_one_connection: false };
        let outcome = run(seed, bandwidth, 1, 30);
        assert!(!outcome.has_elected, "seed {seed}");
        assert!(outcome.large_writes >= 1, "seed {seed}");
    }
}
