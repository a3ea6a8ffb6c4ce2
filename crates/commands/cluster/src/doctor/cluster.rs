//! Shows the findings of the health model, if the node runs.

use quorate_server::ServeConfig;
use quorate_server::health::assess_gathered;

use super::{Findings, admin, running};

/// Even an error is only a warning here, because the exit code says whether this host is fit.
pub(super) fn examine(config: &ServeConfig) -> Findings {
    let mut found = Findings::about("cluster");
    if running(config).is_none() {
        return found;
    }
    let Some(cluster) = admin::cluster_of(config) else {
        found.warn(
            "its health is unknown: the node runs, but has not given the cluster's status",
            "run `quorate status`; see `quorate help credentials` for TLS and tokens",
        );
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
