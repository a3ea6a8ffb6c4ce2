//! Links that are far slower than the timeouts allow for, but make progress.

use quorate_contracts::{NodeId, Random};

use super::{Fixture, LEASE, MAIN, Setting};
use crate::RunOptions;
use crate::chain::arrivals::SlowLinks;
use crate::chain::clients::Clients;
use crate::script;

/// The slowest healthy speed. An echo is about as large as a write.
const HEALTHY: u64 = 2_000;
/// A write needs several leases for each hop.
const SLOW: u64 = 8;

#[derive(Clone, Copy, Debug)]
enum Slow {
    All,
    /// The links of the replica at this position.
    Only(usize),
}

/// Starts a chain, and returns it at the moment when links become slow.
fn start(slow: Slow) -> Fixture {
    let mut setting = Setting::quiet(3);
    setting.config.bytes_per_second_min = HEALTHY;
    let mut fixture = Fixture::start(5, setting);
    let of = match slow {
        Slow::All => None,
        Slow::Only(position) => Some(fixture.line()[position]),
    };
    fixture.hosts_mut().slow_links = Some(SlowLinks { of, bytes_per_second: SLOW });
    fixture
}

/// Sends two writes to a node, and returns the members at the first change or when both are done.
fn members_after_writes(fixture: &mut Fixture, node: NodeId) -> Vec<NodeId> {
    let epoch = fixture.view(MAIN).epoch;
    let writes = [fixture.write(node), fixture.write(node)];
    fixture.until("the writes end, or the chain changes", 200 * LEASE, |fixture| {
        fixture.view(MAIN).epoch != epoch || writes.iter().all(|it| fixture.is_answered(*it))
    });
    fixture.line()
}

#[test]
fn nobody_leaves_if_all_links_are_slow() {
    for origin in 0..3 {
        let mut fixture = start(Slow::All);
        let line = fixture.line();
        let began = fixture.now();
        assert_eq!(members_after_writes(&mut fixture, line[origin]), line, "from {origin}");
        assert!(fixture.now().since(began) > 4 * LEASE, "the links were not slow");
    }
}

#[test]
fn a_replica_leaves_if_only_its_links_are_slow() {
    for position in 0..3 {
        let mut fixture = start(Slow::Only(position));
        let mut line = fixture.line();
        let began = fixture.now();
        let members = members_after_writes(&mut fixture, line[0]);
        line.remove(position);
        assert_eq!(members, line, "position {position}");
        assert!(fixture.now().since(began) < 3 * LEASE, "position {position}");
    }
}

#[test]
fn a_slow_replica_stays_if_writes_need_it() {
    let mut fixture = start(Slow::Only(1));
    let line = fixture.line();
    for node in &line {
        fixture.command(*node, super::Command::SetWritesMin(3));
    }
    assert_eq!(members_after_writes(&mut fixture, line[0]), line);
}

#[test]
fn a_slow_link_that_stops_is_noticed_as_quickly_as_any() {
    let mut fixture = start(Slow::All);
    let line = fixture.line();
    fixture.write(line[0]);
    fixture.pass(LEASE);
    assert_eq!(fixture.line(), line);
    fixture.network().cut_one_way(line[1], line[0]);
    fixture.until("a neighbour leaves", LEASE, |fixture| fixture.line().len() == 2);
}

#[test]
fn histories_stay_linearizable_on_slow_links_among_other_faults() {
    for seed in 0..40 {
        let mut random = Random::new(seed).derive("slow links");
        let mut setting = Setting::of_seed(seed);
        setting.config.bytes_per_second_min = 100_000;
        let node = setting.members().nth(random.below(setting.nodes) as usize);
        let of = if random.chance_ppm(700_000) { node } else { None };
        let slow_links = SlowLinks { of, bytes_per_second: random.between(300, 3_000) };
        let options = RunOptions { checker_steps: u64::MAX, ..RunOptions::default() };
        crate::passed(script::run(setting.script("slow links", seed), &options, |script, keep| {
            let mut run = crate::chain::run::start::<Clients>(setting, script, keep);
            run.workload.chains.hosts.slow_links = Some(slow_links);
            run
        }));
    }
}
