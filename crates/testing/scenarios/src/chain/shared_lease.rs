//! Tests two chains on the same nodes, whose replicas share their node's lease. One replica of the
//! main chain at a time stalls, ends, or misses the updates that announce its removal.
//!
//! The main chain must resume writes without that replica, which must serve no stale read. The other
//! chain must keep its view and answer without delay.

use std::time::Duration;

use quorate_contracts::{NodeId, Random};

use super::fault_profile::Weather;
use super::fixture::{Fixture, LEASE, LIST};
use super::node::{Command, Hold};
use super::register::{Answer, Ask};
use super::server::MAIN;
use crate::{Report, RunOptions, Summary};

/// The scenario's name.
pub const NAME: &str = "chain-shared-lease";

const EVENTS: usize = 4;
const NEIGHBOUR: usize = 1;
/// The time that an undisturbed chain may take for a call.
const CALL_MAX: Duration = Duration::from_millis(50);

/// Runs the scenario with one seed. Failures are not shrunk.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let mut random = Random::new(seed).derive("script");
    let mut profile = Weather::quiet(random.between(2, 4), LEASE);
    (profile.chains, profile.drift_ppm) = (2, random.below(50_000) as u32);
    super::run_script(NAME, seed, profile, options, |fixture| {
        let epoch = fixture.view(NEIGHBOUR).epoch;
        for _ in 0..EVENTS {
            fixture.pass(2 * LEASE + Duration::from_millis(random.between(400, 1_000)));
            disturb(fixture, &mut random);
            let found = fixture.view(NEIGHBOUR).epoch;
            assert!(found == epoch, "the other chain is undisturbed: {epoch} became {found}");
        }
    })
}

fn disturb(fixture: &mut Fixture, random: &mut Random) {
    let line = fixture.line();
    let at = random.below(line.len() as u64) as usize;
    let (victim, other) = (line[at], line[(at + 1) % line.len()]);
    match random.below(3) {
        0 => fixture.run.command(victim, Command::Kill),
        1 => fixture.run.command(victim, Command::Hold(Hold::Everything)),
        _ => {
            fixture.run.command(victim, Command::Hold(Hold::Updates));
            fixture.run.command(other, Command::Remove(victim));
            fixture.until("the removal", LEASE, |fixture| !fixture.line().contains(&victim));
        }
    }
    let (write, number, began) = (fixture.write(other), fixture.number, fixture.now());
    while !fixture.is_answered(write) {
        let waited = fixture.now().since(began);
        assert!(waited < 2 * LEASE, "the chain heals: it has waited {waited:?} for {victim}");
        call_neighbour(fixture, victim);
    }
    let read = fixture.read(victim, LIST);
    call_neighbour(fixture, victim);
    fixture.run.command(victim, Command::Hold(Hold::Nothing));
    fixture.run.command(victim, Command::Start);
    fixture.until("the chain heals", 5 * LEASE, |fixture| fixture.is_whole(MAIN));
    if let Some((_, Answer::Read(list))) = fixture.answers.get(&read) {
        assert!(list.contains(&number), "reads are up to date: {victim} lacks {number}");
    }
}

/// Writes and reads at the other chain's replica on `node`.
fn call_neighbour(fixture: &mut Fixture, node: NodeId) {
    let write = fixture.append(NEIGHBOUR, node);
    let read = fixture.ask(NEIGHBOUR, node, Ask::Read { key: LIST, staleness_max: Duration::ZERO });
    let are_answered = |fixture: &Fixture| fixture.is_answered(write) && fixture.is_answered(read);
    fixture.until("the other chain is undisturbed", CALL_MAX, are_answered);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_stalls_or_ends_without_disturbing_the_other_chain() {
        for seed in 1..=30 {
            run(seed, &RunOptions::default()).unwrap_or_else(|report| panic!("\n{report}"));
        }
    }
}
