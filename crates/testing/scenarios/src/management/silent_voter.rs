//! One of three voters falls silent and closes no connection. The operator then removes another one.
//!
//! The guard must refuse. In half of the runs it has agreed just before the failure, and the groups
//! must then keep both running voters. Either way, the silent voter can be removed afterwards.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_controller::guard::{MemberChange, may_change};
use quorate_roster::{Change, Convergence, Edit, List};

use super::site::Site;
use crate::Failure;
use crate::faults::plan::TICK;
use crate::ledger::{LedgerReply, LedgerRequest};
use crate::report::ensure;

/// Long enough to notice a failure and to elect leaders, or to change the members.
const SETTLE: Duration = Duration::from_secs(10);
const FOR_EVER: Duration = Duration::from_secs(86_400);
const VALUE: u64 = 1 << 41;

impl Site {
    /// Needs three voters that are well, and leaves fewer.
    pub(crate) fn remove_beside_silent_voter(&mut self) -> Result<(), Failure> {
        self.delay = None;
        self.pass(SETTLE)?;
        let mut voters = Vec::from_iter(self.cluster.newest().voters());
        voters.rotate_left(self.random.below(3) as usize);
        let [at, other, silent] = voters[..] else { unreachable!("there are three voters") };
        let early = self.removal(at, other);
        ensure(early.is_some(), "a safe removal is allowed", || format!("{other} must stay"))?;

        self.cluster.annotate(Some(silent), || "falls silent".into());
        match self.random.below(3) {
            0 => self.crash(silent),
            1 => self.cluster.pause(silent, FOR_EVER),
            _ => self.cluster.isolate(silent),
        }
        self.pass(SETTLE)?;
        ensure(
            self.removal(at, other).is_none(),
            "a vote is given up only if a majority stays",
            || format!("{other} may leave while {silent} is silent"),
        )?;
        if let Some(change) = early.filter(|_| self.random.chance_ppm(500_000)) {
            self.cluster
                .annotate(Some(at), || format!("removes {other}, as the guard had allowed"));
            self.cluster.change(at, change)?;
            self.pass(SETTLE)?;
        }
        self.check_write(at)?;

        if let Some(change) = self.removal(at, silent) {
            self.cluster.change(at, change)?;
        }
        self.pass(SETTLE)?;
        self.cluster
            .agreement()
            .map_err(|it| Failure::liveness("a silent voter can be removed", it))
    }

    /// The change that removes a member, if the guard of `at` allows it.
    fn removal(&self, at: NodeId, node: NodeId) -> Option<Change> {
        let known = self.survey_all(at);
        let edit = Edit::Merge { joining: List::new(), leaving: [node].into() };
        let members = &edit.applied_to(&known.placement.roster.members)?;
        let change =
            MemberChange { members, stage: Convergence::Waiting, applicants: &BTreeSet::new() };
        may_change(known.survey(), change).ok().map(|()| known.view().change(edit))
    }

    fn check_write(&mut self, at: NodeId) -> Result<(), Failure> {
        self.cluster.ask(0, at, LedgerRequest::Write(VALUE))?;
        self.pass(SETTLE)?;
        let mut replies = self.cluster.take_ledger_replies().into_iter();
        if replies.any(|(_, it)| matches!(it, LedgerReply::Written { value: VALUE, .. })) {
            return Ok(());
        }
        Err(Failure::liveness("two running voters of three serve", format!("{at} cannot write")))
    }

    fn pass(&mut self, duration: Duration) -> Result<(), Failure> {
        let end = self.now() + duration;
        while self.now() < end {
            self.cluster.run_for(TICK)?;
            self.tick()?;
        }
        Ok(())
    }
}
