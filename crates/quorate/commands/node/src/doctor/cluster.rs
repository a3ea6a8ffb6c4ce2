//! Shows the findings of the health model, if the node runs.

use quorate_cli::cluster::ask_cluster;
use quorate_server::health::assess_gathered;
use quorate_server::{ServeConfig, ServicesStatus};

use super::{Findings, running};

/// Even an error is only a warning here, because the exit code says whether this host is fit.
pub(super) fn examine(config: &ServeConfig) -> Findings {
    let mut found = Findings::about("cluster");
    let own = config.own_address().filter(|_| running(config).is_some());
    let Some(cluster) = own.and_then(|own| ask_cluster::<ServicesStatus>(own.admin).ok()) else {
        return found;
    };
    let health = assess_gathered(&cluster);
    for problem in health.problems() {
        found.warn(format!("{} [{}]", problem.cause, problem.name), &problem.next);
    }
    if let Some(tolerance) = health.tolerance.filter(|_| found.all.is_empty()) {
        found.ok(format!("it is healthy. {tolerance}"));
    }
    found
}
