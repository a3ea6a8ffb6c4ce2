//! Takes a scheduled backup when the node's manager says so.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | what a node supports |
//! | `run` | one run: backs up, verifies and prunes, each in a child process |

mod run;

use quorate_contracts::hex;
use quorate_runtime::config::NodeConfig;

pub(crate) use run::Site;

pub use quorate_controller::backups::{Keep, Run, S3Access, Schedule, ScheduleRequest};

/// The error for a repository that is stored in the cluster that it backs up.
pub const INSIDE_CLUSTER: &str =
    "the repository is on this cluster's own S3, so the backups would be lost with the cluster";

/// Says why a node with this configuration cannot take scheduled backups, if so.
pub fn obstacle(config: &NodeConfig) -> Option<&'static str> {
    let is_guarded = config.admin_access.is_some() || config.admin_tls.is_some();
    (is_guarded && !config.managed).then_some(
        "a node that was set up by hand with `admin_access` or `admin_tls` has no credential for \
         its own admin port; run `quorate backup` from cron instead",
    )
}

/// The secret with which a run logs in.
pub(crate) fn new_token() -> String {
    let mut random = [0; 32];
    getrandom::fill(&mut random).expect("the node has had random numbers since its start");
    hex(&random)
}
