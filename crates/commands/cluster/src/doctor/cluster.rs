//! Shows the findings of the health model, if the node runs.

use quorate_server::ServeConfig;
use quorate_server::health::assess_gathered;

use super::{Findings, admin, running};

/// Errors are downgraded to warnings, because the exit code reports only on this host.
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
    if found.all.is_empty()
        && let Some(tolerance) = health.tolerance
    {
        found.ok(format!("it is healthy. {tolerance}"));
    }
    found
}
