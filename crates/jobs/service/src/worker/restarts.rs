//! Restarts the worker's thread if it fails. The attempts that it was running fail, so the
//! coordinator schedules them again. Finished map output stays on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Mutex};

use quorate_jobs::{Action, AttemptId, Event, Request};
use quorate_runtime::threads::event_loop::RestartableThread;
use quorate_runtime::threads::sync::lock;

use super::attempts::failed;
use super::{Command, Commands, Setup, work};

pub(super) async fn supervise(setup: Arc<Setup>, commands: Commands, reports: Arc<Reports>) {
    let mut thread = RestartableThread::new("jobs");
    loop {
        let parts = (setup.clone(), commands.clone(), reports.clone());
        let run = thread.run(|| work(parts.0, parts.1, parts.2));
        let Err(failure) = run.await else { return };
        let mut downtime = pin!(failure.wait());
        loop {
            reports.fail_all();
            let command = tokio::select! {
                () = &mut downtime => break,
                Some(command) = async { commands.lock().await.recv().await } => command,
            };
            reports.admit(&command);
            if let Command::Act(Action::Release(job)) = command {
                setup.folders.release(job);
            }
        }
    }
}

/// Passes the events of attempts to the service, and knows which attempts have yet to end.
pub(super) struct Reports {
    attempts: Mutex<OpenAttempts>,
    deliver: Box<dyn Fn(Request) + Send + Sync>,
}

impl Reports {
    pub(super) fn new(deliver: impl Fn(Request) + Send + Sync + 'static) -> Self {
        Self { attempts: Mutex::default(), deliver: Box::new(deliver) }
    }

    pub(super) fn send(&self, report: Request) {
        lock(&self.attempts).note_report(&report);
        (self.deliver)(report);
    }

    /// Notes a command, and returns whether it may be executed.
    pub(super) fn admit(&self, command: &Command) -> bool {
        lock(&self.attempts).admit(command).map_err(|lost| self.fail(lost)).is_ok()
    }

    fn fail_all(&self) {
        lock(&self.attempts).lose_all().for_each(|id| self.fail(id));
    }

    fn fail(&self, id: AttemptId) {
        (self.deliver)(Request::Event(id, failed("the node's worker has failed; see its log")));
    }
}

/// The attempts that have state on the thread.
#[derive(Default)]
struct OpenAttempts {
    stages: BTreeMap<AttemptId, Stage>,
    /// The attempts whose state a failure has destroyed. A reduce task among them would run without
    /// the input that it has fetched.
    lost: BTreeSet<AttemptId>,
}

#[derive(PartialEq, Eq)]
enum Stage {
    Fetching,
    Running,
}

impl OpenAttempts {
    /// Notes a command. Refuses it if it continues a lost attempt.
    fn admit(&mut self, command: &Command) -> Result<(), AttemptId> {
        match command {
            Command::Act(Action::Fetch { reduce, .. }) => self.open(*reduce, Stage::Fetching)?,
            Command::Act(Action::Run(assignment)) => self.open(assignment.id, Stage::Running)?,
            // A stopped process reports its end, but a cancelled fetch does not.
            Command::Act(Action::Stop(id)) if self.stages.get(id) == Some(&Stage::Fetching) => {
                self.stages.remove(id);
            }
            Command::Act(Action::Release(job)) => self.lost.retain(|id| id.job != *job),
            Command::Act(Action::Stop(_)) | Command::Serve(_) | Command::Log(_) => {}
        }
        Ok(())
    }

    fn open(&mut self, id: AttemptId, stage: Stage) -> Result<(), AttemptId> {
        if self.lost.contains(&id) {
            return Err(id);
        }
        self.stages.insert(id, stage);
        Ok(())
    }

    fn note_report(&mut self, report: &Request) {
        if let Request::Event(id, Event::Ended(_)) = report {
            self.stages.remove(id);
        }
    }

    /// Marks all open attempts as lost, and returns them.
    fn lose_all(&mut self) -> impl Iterator<Item = AttemptId> {
        self.lost.extend(self.stages.keys());
        std::mem::take(&mut self.stages).into_keys()
    }
}

#[cfg(test)]
mod tests {
    use quorate_contracts::NodeId;
    use quorate_jobs::Kind;

    use super::*;

    fn reduce(task: u32) -> AttemptId {
        AttemptId { job: 1, kind: Kind::Reduce, task, number: 0 }
    }

    fn fetch(reduce: AttemptId) -> Command {
        Command::Act(Action::Fetch { reduce, node: NodeId(2), maps: Vec::new() })
    }

    #[test]
    fn a_failure_loses_only_the_open_attempts_and_they_cannot_continue() {
        let mut attempts = OpenAttempts::default();
        (0..3).for_each(|task| attempts.admit(&fetch(reduce(task))).unwrap());
        attempts.admit(&Command::Act(Action::Stop(reduce(0)))).unwrap();
        attempts.note_report(&Request::Event(reduce(1), failed("no space")));
        assert_eq!(Vec::from_iter(attempts.lose_all()), [reduce(2)]);
        assert_eq!(attempts.admit(&fetch(reduce(2))), Err(reduce(2)));
        assert_eq!(attempts.admit(&fetch(reduce(3))), Ok(()));
        attempts.admit(&Command::Act(Action::Release(1))).unwrap();
        assert!(attempts.lost.is_empty());
    }
}
