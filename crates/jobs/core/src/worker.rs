//! Reconciles a node's task processes with the replicated state. The worker starts attempts
//! assigned to this node, stops those that are no longer needed, and keeps reporting each result
//! until the log has recorded it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::Time;

use crate::agenda::Agenda;
use crate::command::{Command, Ending};
use crate::driver::{Action, Event};
use crate::heartbeat::{Heartbeat, Pace};
use crate::ids::{AttemptId, JobId, Kind, WorkerId};
use crate::shuffle::Shuffle;

/// How long to wait for a proposal to be applied before resending it.
pub(crate) const REPEAT: Duration = Duration::from_millis(500);

enum Stage {
    Fetching(Shuffle),
    /// The attempt is waiting for a slot.
    Queued,
    Running {
        since: Time,
        progress: f64,
        advanced: Time,
    },
    /// The attempt's process is being killed, but still occupies the slot.
    Stopping,
    Ended {
        ending: Ending,
        report_at: Time,
    },
}

impl Stage {
    fn ended(ending: Ending) -> Self {
        Self::Ended { ending: ending.shortened(), report_at: Time::ZERO }
    }

    fn has_process(&self) -> bool {
        matches!(self, Self::Running { .. } | Self::Stopping)
    }

    fn pace(&self, now: Time) -> Option<Pace> {
        let ms = |since: Time| now.since(since).as_millis() as u64;
        match *self {
            Self::Fetching(_) => None,
            Self::Running { since, progress, advanced } => {
                Some(Pace { progress, ran_ms: ms(since), stalled_ms: ms(advanced) })
            }
            Self::Ended { ending: Ending::Done { .. }, .. } => {
                Some(Pace { progress: 1.0, ..Pace::default() })
            }
            _ => Some(Pace::default()),
        }
    }
}

pub(crate) struct Worker {
    id: WorkerId,
    slots: u32,
    attempts: BTreeMap<AttemptId, Stage>,
    /// The jobs that have files on this node.
    held: BTreeSet<JobId>,
    /// The next time at which this node's earlier sessions may be reported as lost.
    disown_at: Time,
    pub(crate) actions: Vec<Action>,
    pub(crate) commands: Vec<Command>,
}

impl Worker {
    pub(crate) fn new(id: WorkerId, slots: u32) -> Self {
        let (attempts, held, disown_at, actions, commands) = Default::default();
        Self { id, slots, attempts, held, disown_at, actions, commands }
    }

    /// Creates the worker of a new session on a node that has kept running. It stops this worker's
    /// attempts, and deletes their jobs' files when those end.
    pub(crate) fn restarted(&self, session: u64) -> Self {
        let mut new = Self::new(WorkerId { session, ..self.id }, self.slots);
        let mut abandoned: BTreeSet<AttemptId> = self.attempts.keys().copied().collect();
        for action in &self.actions {
            match action {
                Action::Stop(id) => _ = abandoned.insert(*id),
                Action::Release(job) => _ = new.held.insert(*job),
                Action::Fetch { .. } | Action::Run(_) => {}
            }
        }
        new.held.extend(&self.held);
        new.actions.extend(abandoned.into_iter().map(Action::Stop));
        new
    }

    pub(crate) fn busy_slots(&self) -> u32 {
        let busy = self.attempts.iter().filter(|(id, it)| id.kind.takes_slot() && it.has_process());
        busy.count() as u32
    }

    pub(crate) fn heartbeat(&self, now: Time, applied: u64) -> Heartbeat {
        let paces = self.attempts.iter().filter_map(|(id, stage)| Some((*id, stage.pace(now)?)));
        let worker = self.id;
        let slots = self.slots;
        Heartbeat { worker, slots, applied, attempts: paces.collect() }
    }

    /// Schedules all unapplied reports to be resent after a leader change.
    pub(crate) fn report_again(&mut self) {
        self.disown_at = Time::ZERO;
        for stage in self.attempts.values_mut() {
            if let Stage::Ended { report_at, .. } = stage {
                *report_at = Time::ZERO;
            }
        }
    }

    pub(crate) fn handle(&mut self, now: Time, id: AttemptId, event: Event) {
        let Some(stage) = self.attempts.get_mut(&id) else { return };
        match (event, &mut *stage) {
            (_, Stage::Ended { .. }) => {}
            (Event::Ended(ending), Stage::Fetching(_)) => {
                self.actions.push(Action::Stop(id));
                *stage = Stage::ended(ending);
            }
            (Event::Ended(ending), _) => *stage = Stage::ended(ending),
            (Event::Progress(share), Stage::Running { progress, advanced, .. })
                if share.min(1.0) > *progress =>
            {
                *progress = share.min(1.0);
                *advanced = now;
            }
            (Event::Fetched { node, count }, Stage::Fetching(shuffle)) => {
                match shuffle.fetched(now, node, count) {
                    Ok(lost) if lost.is_empty() => {}
                    Ok(lost) => self.commands.push(Command::LoseOutput(lost)),
                    Err(failure) => self.handle(now, id, Event::Ended(Ending::Failed(failure))),
                }
            }
            (Event::Deferred { node }, Stage::Fetching(shuffle)) => shuffle.defer(now, node),
            _ => {}
        }
    }

    pub(crate) fn reconcile(&mut self, now: Time, jobs: &impl Agenda) {
        self.disown_earlier_sessions(now, jobs);
        self.adopt(jobs);
        self.advance(now, jobs);
        self.report(now, jobs);
        self.release(jobs);
    }

    /// Reports this node's earlier sessions as lost, because their attempts and map output do not
    /// survive a restart.
    fn disown_earlier_sessions(&mut self, now: Time, jobs: &impl Agenda) {
        let is_earlier = |it: &WorkerId| it.node == self.id.node && *it != self.id;
        if self.disown_at <= now
            && let Some(earlier) = jobs.workers().into_iter().find(is_earlier)
        {
            self.commands.push(Command::LoseWorker(earlier));
            self.disown_at = now + REPEAT;
        }
    }

    fn adopt(&mut self, jobs: &impl Agenda) {
        for (id, _) in jobs.running().filter(|(_, worker)| *worker == self.id) {
            self.held.insert(id.job);
            self.attempts.entry(id).or_insert_with(|| match id.kind {
                Kind::Reduce => Stage::Fetching(Shuffle::new(id, self.id.node, jobs.maps(id))),
                _ => Stage::Queued,
            });
        }
    }

    fn advance(&mut self, now: Time, jobs: &impl Agenda) {
        let mut busy = self.busy_slots();
        for (&id, stage) in &mut self.attempts {
            if jobs.wants(id) != Some(true) {
                stop(id, stage, &mut self.actions);
                continue;
            }
            if let Stage::Fetching(shuffle) = stage {
                shuffle.fetch(now, jobs, &mut self.actions);
                if shuffle.is_complete() {
                    shuffle.check_input(jobs.maps(id));
                    *stage = Stage::Queued;
                }
            }
            if matches!(stage, Stage::Queued)
                && (busy < self.slots || !id.kind.takes_slot())
                && let Some(assignment) = jobs.assignment(id)
            {
                busy += u32::from(id.kind.takes_slot());
                *stage = Stage::Running { since: now, progress: 0.0, advanced: now };
                self.actions.push(Action::Run(Box::new(assignment)));
            }
        }
    }

    fn report(&mut self, now: Time, jobs: &impl Agenda) {
        self.attempts.retain(|id, stage| stage.has_process() || jobs.wants(*id).is_some());
        for (id, stage) in &mut self.attempts {
            if let Stage::Ended { ending, report_at } = stage
                && *report_at <= now
            {
                *report_at = now + REPEAT;
                self.commands.push(Command::End(*id, ending.clone()));
            }
        }
    }

    fn release(&mut self, jobs: &impl Agenda) {
        let is_over =
            |job: &JobId| !jobs.is_active(*job) && self.attempts.keys().all(|id| id.job != *job);
        self.actions.extend(self.held.extract_if(.., is_over).map(Action::Release));
    }
}

fn stop(id: AttemptId, stage: &mut Stage, actions: &mut Vec<Action>) {
    *stage = match stage {
        Stage::Fetching(_) | Stage::Queued => Stage::ended(Ending::Stopped),
        Stage::Running { .. } => Stage::Stopping,
        Stage::Stopping | Stage::Ended { .. } => return,
    };
    actions.push(Action::Stop(id));
}
