//! Kills the jobs of users who have lost the grant `jobs`. Every member does so, because a second
//! kill has no effect, and no change of leader can then lose one.

use std::sync::Arc;
use std::time::Duration;

use quorate_jobs::api::GRANT;
use quorate_jobs::{Call, JobId};
use quorate_runtime::cluster::records::ClusterRecords;
use quorate_runtime::cluster::users::{UserWatch, Users};
use quorate_runtime::groups::Inbox;
use tokio::sync::{Notify, oneshot};

use crate::adapter::{GROUP, JobsQuery};

/// The least time between two checks.
const PAUSE: Duration = Duration::from_millis(250);

/// Whether the user with this name may run programs.
pub(super) fn may_run(users: &Users, name: &str) -> bool {
    users.by_name(name).is_some_and(|user| user.has(GRANT))
}

#[derive(Clone)]
pub(super) struct Revocations {
    pub(super) inbox: Inbox,
    pub(super) records: ClusterRecords,
    pub(super) users: UserWatch,
    /// Signals that the coordinator has answered a call or handed out work. That covers a submission
    /// that crosses a revocation, and a job that resumes after a restart.
    pub(super) activity: Arc<Notify>,
}

impl Revocations {
    pub(super) async fn enforce(self) {
        let mut checked = self.users.current();
        let mut is_settled = true;
        loop {
            if is_settled {
                tokio::select! {
                    () = self.activity.notified() => {}
                    () = self.users.wait_for(|users| !Arc::ptr_eq(users, &checked)) => {}
                }
            }
            checked = self.users.current();
            is_settled = self.check(&checked).await;
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Returns whether every running job is known to have its grant.
    async fn check(&self, known: &Users) -> bool {
        let Some(mut running) = self.ask(JobsQuery::RunningUsers).await else { return false };
        running.retain(|job| !may_run(known, &job.user));
        if running.is_empty() {
            return true;
        }
        // This node may know a job before it knows the grant that admitted the job. After an empty
        // transaction, it knows every earlier grant.
        if self.records.commit(Vec::new()).await.is_ok() {
            let users = self.users.current();
            for job in running.iter().filter(|job| !may_run(&users, &job.user)) {
                self.kill(job).await;
            }
        }
        false
    }

    async fn kill(&self, RunningJob { id, user }: &RunningJob) {
        let answer = self.ask(|answer| JobsQuery::OwnCall(Call::Kill(*id), answer)).await;
        if answer.is_some_and(|it| it.is_ok()) {
            tracing::info!(job = id, user, "killed a job whose user has lost the grant `jobs`");
        }
    }

    async fn ask<T>(&self, query: impl FnOnce(oneshot::Sender<T>) -> JobsQuery) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.inbox.query(GROUP, query(answer)).await;
        answered.await.ok()
    }
}

/// A job that may still run programs.
pub(super) struct RunningJob {
    pub(super) id: JobId,
    pub(super) user: String,
}
