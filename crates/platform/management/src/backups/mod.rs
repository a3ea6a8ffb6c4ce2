//! The shell of scheduled backups. `quorate_controller::backups` decides which voter runs one, and when.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | a voter's rounds, and what a node supports |
//! | `run` | one run: backs up, verifies and prunes, each in a child process |

mod run;

use std::rc::Rc;
use std::time::{Duration, Instant};

use quorate_contracts::{Time, hex};
use quorate_controller::backups::{Outcome, Runner, Step};
use quorate_runtime::cluster::records::ClusterRecords;
use quorate_runtime::config::NodeConfig;
use quorate_runtime::threads::tasks::{LocalFuture, keep_running};

use crate::roles::Roles;
use run::Site;

pub use quorate_controller::backups::{Keep, Run, S3Access, Schedule, ScheduleRequest};

/// Why a cluster is no place for its own backups.
pub const INSIDE_CLUSTER: &str =
    "the repository is on this cluster's own S3, so the backups would be lost with the cluster";

const ROUND: Duration = Duration::from_millis(500);

/// Says why a node with this configuration cannot take scheduled backups, if so.
pub fn obstacle(config: &NodeConfig) -> Option<&'static str> {
    let is_guarded = config.admin_access.is_some() || config.admin_tls.is_some();
    (is_guarded && !config.managed).then_some(
        "a node that was set up by hand with `admin_access` or `admin_tls` has no credential for \
         its own admin port; run `quorate backup` from cron instead",
    )
}

/// Lets a member take its part in scheduled backups.
pub(crate) fn start(config: &NodeConfig, roles: &Rc<Roles>, records: &ClusterRecords) {
    let Some(site) = Site::of(config) else { return };
    let site = Rc::new(site);
    let roles = roles.clone();
    let records = records.clone();
    keep_running("scheduled backups", move || rounds(site.clone(), roles.clone(), records.clone()));
}

async fn rounds(site: Rc<Site>, roles: Rc<Roles>, records: ClusterRecords) {
    site.clean().await;
    if site.is_worker {
        return;
    }
    let start = Instant::now();
    let mut changes = records.watch();
    let mut runner = Runner::default();
    let mut token = new_token();
    // Dropping a run kills its process.
    let mut run: Option<LocalFuture<'_, Outcome>> = None;
    loop {
        changes.mark_unchanged();
        let known = roles.knowledge();
        let view = known.view();
        let schedule = Schedule::read(view.records);
        let is_due = schedule.as_ref().is_some_and(|it| it.is_due(view));
        let is_impaired = is_due && roles.report().await.is_none_or(|it| it.impairment.is_some());
        match runner.next(Time::ZERO + start.elapsed(), view, &token, is_impaired) {
            // A later round repeats what has failed.
            Some(Step::Propose(edit)) => _ = records.commit(vec![edit]).await,
            Some(Step::Start) => {
                run = Some(Box::pin(site.run(view.records.clone(), token.clone())));
            }
            Some(Step::Stop) => {
                if run.take().is_some() {
                    tracing::info!("stopped a scheduled backup that is not this node's any more");
                }
                site.clean().await;
                token = new_token();
            }
            None => {}
        }
        tokio::select! {
            outcome = outcome_of(&mut run) => {
                run = None;
                runner.finish(outcome);
            }
            Ok(()) = changes.changed() => {}
            () = tokio::time::sleep(ROUND), if schedule.is_some() => {}
        }
    }
}

async fn outcome_of(run: &mut Option<LocalFuture<'_, Outcome>>) -> Outcome {
    match run {
        Some(run) => run.await,
        None => std::future::pending().await,
    }
}

fn new_token() -> String {
    let mut random = [0; 32];
    getrandom::fill(&mut random).expect("the node has had random numbers since its start");
    hex(&random)
}
