//! Tests one or two chains on the same nodes, whose replicas share their node's lease. One replica of
//! the main chain at a time stalls, ends, is busy, or misses the updates that announce its removal.
//!
//! The main chain must wait for a busy replica. It must resume writes without any other, which must
//! serve no stale read. The other chain must keep its view and answer without delay.

use std::time::Duration;

use quorate_contracts::{NodeId, Random};
use quorate_views::Epoch;

use super::fixture::{Fixture, LEASE, LIST};
use super::node::{Command, Hold};
use super::register::{Answer, RegisterRequest};
use super::setting::{MAIN, Setting};
use crate::{Report, RunOptions, Summary};

/// The scenario's name.
pub const NAME: &str = "chain-shared-lease";

const EVENTS: usize = 4;
const NEIGHBOUR: usize = 1;
/// The time that an undisturbed chain may take for a call.
const CALL_MAX: Duration = Duration::from_millis(50);
/// How long writes may pause when a replica ends and two others remain.
const PAUSE_MAX: Duration = Duration::from_millis(50);
/// The interval between the reports of a busy replica's watchdog.
const WATCHDOG_TICK: Duration = Duration::from_millis(100);

/// Runs the scenario with one seed.
pub fn run(seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
    let mut random = Random::new(seed).derive("script");
    let mut setting = Setting::quiet(random.between(2, 4));
    setting.names = &["chain", "neighbour"][..random.between(1, 2) as usize];
    setting.set_drift(random.below(50_000) as u32);
    super::fixture::run_script(NAME, seed, setting, options, |fixture| {
        let epoch = neighbour_epoch(fixture);
        for _ in 0..EVENTS {
            fixture.pass(2 * LEASE + Duration::from_millis(random.between(400, 1_000)));
            let line = fixture.line();
            let at = random.below(line.len() as u64) as usize;
            let victim = line[at];
            let other = line[(at + 1) % line.len()];
            match random.below(5) {
                0 => keep_busy(fixture, victim, other, random.between(5, 40)),
                _ => disturb(fixture, victim, other, &mut random),
            }
            let found = neighbour_epoch(fixture);
            assert!(found == epoch, "the other chain is undisturbed: {epoch:?} became {found:?}");
        }
    })
}

fn neighbour_epoch(fixture: &Fixture) -> Option<Epoch> {
    (fixture.setting().names.len() > NEIGHBOUR).then(|| fixture.view(NEIGHBOUR).epoch)
}

/// Keeps a replica in one round for some ticks of its watchdog.
fn keep_busy(fixture: &mut Fixture, victim: NodeId, other: NodeId, ticks: u64) {
    let epoch = fixture.view(MAIN).epoch;
    let line = fixture.line();
    fixture.command(victim, Command::Hold(Hold::Everything));
    fixture.write(other);
    for _ in 0..ticks {
        fixture.pass(WATCHDOG_TICK);
        fixture.command(victim, Command::Busy);
        for member in line.iter().filter(|member| **member != victim) {
            fixture.command(*member, Command::MemberIsBusy(victim));
        }
        call_neighbour(fixture, victim);
    }
    fixture.command(victim, Command::Hold(Hold::Nothing));
    let write = fixture.write(other);
    fixture.until("every call is answered", LEASE, |fixture| fixture.is_answered(write));
    fixture.pass(LEASE);
    let found = fixture.view(MAIN).epoch;
    assert!(found == epoch, "busy is not dead: {epoch} became {found}");
}

/// Makes a replica end, stall, or miss its removal. In the last case, its watchdog may report it as
/// busy, so that the node asks in its place.
fn disturb(fixture: &mut Fixture, victim: NodeId, other: NodeId, random: &mut Random) {
    let fault = random.below(4);
    let mut pause_max = 2 * LEASE;
    match fault {
        0 => {
            if fixture.line().len() > 2 {
                pause_max = PAUSE_MAX;
            }
            fixture.command(victim, Command::Kill);
        }
        1 => fixture.command(victim, Command::Hold(Hold::Everything)),
        _ => {
            fixture.command(victim, Command::Hold(Hold::Updates));
            fixture.command(other, Command::Remove(victim));
            fixture.until("the removal", LEASE, |fixture| !fixture.line().contains(&victim));
        }
    }
    let write = fixture.write(other);
    let number = fixture.number;
    let began = fixture.now();
    while !fixture.is_answered(write) {
        let waited = fixture.now().since(began);
        assert!(waited < pause_max, "the chain heals: it has waited {waited:?} for {victim}");
        if fault == 3 {
            fixture.command(victim, Command::Busy);
        }
        call_neighbour(fixture, victim);
    }
    let read = fixture.read(victim, LIST);
    call_neighbour(fixture, victim);
    fixture.command(victim, Command::Hold(Hold::Nothing));
    fixture.command(victim, Command::Start);
    fixture.until("the chain heals", 5 * LEASE, |fixture| fixture.is_whole(MAIN));
    if let Some((_, Answer::Read(list))) = fixture.answers.get(&read) {
        assert!(list.contains(&number), "reads are up to date: {victim} lacks {number}");
    }
}

/// Writes and reads at the other chain's replica on `node`, or only lets time pass.
fn call_neighbour(fixture: &mut Fixture, node: NodeId) {
    if neighbour_epoch(fixture).is_none() {
        return fixture.pass(CALL_MAX / 5);
    }
    let write = fixture.append(NEIGHBOUR, node);
    let read = fixture.ask(
        NEIGHBOUR,
        node,
        RegisterRequest::Read { key: LIST, staleness_max: Duration::ZERO },
    );
    let are_answered = |fixture: &Fixture| fixture.is_answered(write) && fixture.is_answered(read);
    fixture.until("the other chain is undisturbed", CALL_MAX, are_answered);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_stalls_ends_or_is_busy_without_disturbing_the_other_chain() {
        crate::must_pass(run, 1..=30);
    }
}
