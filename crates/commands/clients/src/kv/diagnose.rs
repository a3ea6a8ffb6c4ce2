//! Finds the cause of a failed call by asking each server for its status.
//!
//! The error returned by the call can be misleading. If the cluster has lost its majority, the
//! error mentions only the last unreachable server. Likewise, a full disk produces the same error
//! as an exceeded quota.

use std::time::Duration;

use quorate_cli::failure::{Failure, Kind};
use quorate_client::kv::{Options, Refusal, pb};
use tokio::task::JoinSet;

use super::subcommands::status_of;

const TIMEOUT: Duration = Duration::from_secs(2);

/// Replaces a failure's message with a more specific one if the servers' status explains the
/// failure. The exit code stays the same.
pub(super) async fn diagnose(failure: Failure, servers: &[String], options: &Options) -> Failure {
    let is = |refusal: Refusal| failure.cause() == refusal.to_string();
    let kind = failure.kind();
    let found = if is(Refusal::NoSpace) {
        no_space(&statuses(servers, options).await)
    } else if matches!(kind, Kind::Unreachable | Kind::Unknown)
        || is(Refusal::Timeout)
        || is(Refusal::NoLeader)
    {
        no_leader(&statuses(servers, options).await, servers.len())
    } else {
        None
    };
    let Some((cause, help)) = found else { return failure };
    let warning = if kind == Kind::Unknown {
        ". The change may still take effect: check before trying again"
    } else {
        ""
    };
    Failure::new(kind, "complete the request", cause, format!("{help}{warning}"))
}

/// The status of each server that answers in time.
async fn statuses(servers: &[String], options: &Options) -> Vec<pb::StatusResponse> {
    let mut asked = JoinSet::new();
    for server in servers {
        let server = server.clone();
        let options = options.clone();
        asked.spawn(
            async move { tokio::time::timeout(TIMEOUT, status_of(&server, &options)).await },
        );
    }
    asked.join_all().await.into_iter().filter_map(|answer| answer.ok()?.ok()).collect()
}

fn no_leader(answers: &[pb::StatusResponse], asked: usize) -> Option<(String, &'static str)> {
    let answered = answers.len();
    // If the servers were discovered from the cluster, only running ones were asked. So omit the count if all
    // answered, because it would suggest that none is down.
    let cause = match answered < asked {
        true => format!("the cluster has no leader ({answered} of {asked} servers answered)"),
        false => "the cluster has no leader".to_owned(),
    };
    let help = "a majority of the members must be running and connected; `quorate status` shows which are down";
    (answered > 0 && answers.iter().all(|status| status.leader == 0)).then_some((cause, help))
}

fn no_space(answers: &[pb::StatusResponse]) -> Option<(String, &'static str)> {
    let mut errors = answers.iter().flat_map(|status| &status.errors);
    let (cause, help) = if errors.any(|error| error.contains("NOSPACE")) {
        (
            "the store has reached its quota",
            "nothing was changed: delete keys and compact, or raise `quota_bytes` and `data_memory_bytes`; then run `quorate kv alarm disarm`",
        )
    } else {
        ("a server's disk is full", quorate_cli::servers::IF_DISK_FULL)
    };
    (!answers.is_empty()).then(|| (format!("{cause} ({})", Refusal::NoSpace), help))
}
