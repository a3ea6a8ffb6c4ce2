//! One of three voters falls silent and closes no connection. The operator then removes another one.
//!
//! The removal guard must refuse. In half of the runs, it has approved the removal just before the failure,
//! and the groups must then keep both running voters. Either way, the silent voter can be removed afterwards.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_manager::Node;
use quorate_roster::{Change, Convergence, Edit, List};
use quorate_sim::Handle;

use super::site::Site;
use crate::Failure;
use crate::agreement::follows_roster;
use crate::faults::plan::{Action, TICK};
use crate::ledger::Clerk;
use crate::report::ensure;
use crate::simulation::{Checked, Simulation};

/// Long enough to notice a failure and to elect leaders, or to change the members.
const SETTLE: Duration = Duration::from_secs(10);
const FOR_EVER: Duration = Duration::from_secs(86_400);
const VALUE: u64 = 1 << 41;

/// Runs the test. It needs three healthy voters, and ends with fewer.
pub(crate) fn remove_beside_silent_voter(
    run: &mut Simulation<Site>,
    ledger: &Handle<Clerk>,
) -> Checked {
    run.workload.lookups.0.set(None);
    run.run_for(SETTLE)?;
    let mut voters = Vec::from_iter(run.cluster.newest_roster().voters());
    voters.rotate_left(run.workload.random.below(3) as usize);
    let [at, other, silent] = voters[..] else { unreachable!("there are three voters") };
    let early = removal(run, at, other)?;
    ensure(early.is_some(), "a safe removal is allowed", || format!("{other} must stay"))?;

    run.cluster.annotate(Some(silent), || "falls silent".into());
    match run.workload.random.below(3) {
        0 => run.cluster.crash(silent, false),
        1 => run.cluster.pause(silent, FOR_EVER),
        _ => run.cluster.isolate(silent),
    }
    run.run_for(SETTLE)?;
    ensure(
        removal(run, at, other)?.is_none(),
        "a vote is given up only if a majority stays",
        || format!("{other} may leave while {silent} is silent"),
    )?;
    if let Some(change) = early
        && run.workload.random.chance_ppm(500_000)
    {
        run.cluster.annotate(Some(at), || format!("removes {other}, as the guard had allowed"));
        run.cluster.propose(at, change, |_, _| {})?;
        run.run_for(SETTLE)?;
    }

    run.perform(&Action::Write { node: at, value: VALUE })?;
    run.run_for(SETTLE)?;
    if run.cluster.replica(ledger, at).is_none_or(|it| !it.machine().values().contains(&VALUE)) {
        return Err(Failure::liveness(
            "two running voters of three serve",
            format!("{at} cannot write"),
        ));
    }

    if let Some(change) = removal(run, at, silent)? {
        run.cluster.propose(at, change, |_, _| {})?;
    }
    run.run_for(SETTLE)?;
    follows_roster(&run.cluster, ledger)
        .map_err(|it| Failure::liveness("a silent voter can be removed", it))
}

/// The change that removes a member, if the guard of `at` allows it.
fn removal(
    run: &mut Simulation<Site>,
    at: NodeId,
    node: NodeId,
) -> Result<Option<Change>, Failure> {
    let roster = run.cluster.roster(at);
    let edit = Edit::Merge { joining: List::new(), leaving: [node].into() };
    let Some(members) = edit.applied_to(&roster.members) else { return Ok(None) };
    let verdict = Rc::new(Cell::new(None));
    let answer = verdict.clone();
    let guard = async move |voter: &Node| {
        answer.set(Some(voter.guard(&members, Convergence::Waiting).await.is_ok()))
    };
    run.workload.request(&mut run.cluster, at, guard, |_, _, ()| Ok(()));
    let end = run.cluster.now() + SETTLE;
    while verdict.get().is_none() && run.cluster.now() < end {
        run.run_for(TICK)?;
    }
    Ok((verdict.get() == Some(true)).then_some(Change { from: Some(roster.version), edit }))
}
