//! A voter's part in scheduled backups. `quorate_controller::backups` decides which voter runs one, and when.

use std::future::pending;
use std::time::Duration;

use quorate_controller::backups::{Runner, Schedule, Step};

use crate::Node;
use crate::effects::Effect;
use crate::waiting::first;

const ROUND: Duration = Duration::from_millis(500);

impl Node {
    pub(crate) async fn take_scheduled_backups(&self) {
        let mut token = self.ask(Effect::ResetBackup).await;
        if self.config.is_worker {
            return;
        }
        let mut runner = Runner::default();
        let mut run = None;
        loop {
            let changed = self.records_change();
            let known = self.local_state();
            let view = known.view();
            let schedule = Schedule::read(view.records);
            let is_due = schedule.as_ref().is_some_and(|it| it.is_due(view));
            let is_impaired =
                is_due && self.report().await.is_none_or(|it| it.impairment.is_some());
            match runner.next(self.now(), view, &token, is_impaired) {
                // If the commit fails, a later round proposes the edit again.
                Some(Step::Propose(edit)) => _ = self.commit(vec![edit]).await,
                Some(Step::Start) => {
                    let records = known.records.clone();
                    let token = token.clone();
                    run = Some(self.ask(move |done| Effect::RunBackup(records, token, done)));
                }
                Some(Step::Stop) => {
                    if run.take().is_some() {
                        tracing::info!(
                            "stopped a scheduled backup that is not this node's any more"
                        );
                    }
                    token = self.ask(Effect::ResetBackup).await;
                }
                None => {}
            }
            let round = async {
                if schedule.is_some() { self.sleep(ROUND).await } else { pending().await }
            };
            let ended = async {
                match &mut run {
                    Some(run) => run.await,
                    None => pending().await,
                }
            };
            if let Some(outcome) = self.unless(first(changed, round), ended).await {
                run = None;
                runner.finish(outcome);
            }
        }
    }
}
