//! Health checks: `/health`, `/livez`, `/readyz` and their individual checks.

use hyper::{Response, StatusCode};
use quorate_etcd::Refusal;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::server::{Context, Request as Call};

use super::api::Api;
use super::body::{Body, plain};
use super::maintenance::probe;
use crate::Status;

/// All values of a query parameter.
fn asked(query: &str, name: &str) -> impl Iterator<Item = String> {
    let pairs = form_urlencoded::parse(query.as_bytes());
    pairs.filter(move |(key, _)| key == name).map(|(_, value)| value.into_owned())
}

/// Answers `/health`. The node is healthy if it has a leader, no alarm is active, and a read
/// succeeds.
pub(super) async fn health(api: &Api, query: &str) -> Response<Body> {
    let reason = match unhealthy(api, query).await {
        None => return plain(StatusCode::OK, "{\"health\":\"true\",\"reason\":\"\"}"),
        Some(reason) => reason,
    };
    let text = serde_json::json!({ "health": "false", "reason": reason });
    plain(StatusCode::SERVICE_UNAVAILABLE, text.to_string())
}

async fn unhealthy(api: &Api, query: &str) -> Option<String> {
    let has = |name, value: &str| asked(query, name).any(|found| found == value);
    let Ok((status, _)) = api.node_status().await else { return Some("STOPPING".to_string()) };
    for (_, alarm) in &status.services.get::<Status>().alarms {
        let kind = pb::AlarmType::try_from(*alarm).unwrap_or(pb::AlarmType::None);
        if !has("exclude", kind.as_str_name()) {
            return Some(format!("ALARM {}", kind.as_str_name()));
        }
    }
    read_error(api, has("serializable", "true")).await
}

/// Tries an unauthenticated read and returns the reason if it fails. A leader election delays the
/// read but does not make it fail.
async fn read_error(api: &Api, serializable: bool) -> Option<String> {
    let request = Call::Range(pb::RangeRequest { serializable, ..probe() });
    let context = Context { requires_leader: !serializable, ..Context::default() };
    match api.group_handle.call(&context, request).await {
        Ok(_) => None,
        Err(Refusal::NoLeader) => Some("RAFT NO LEADER".to_string()),
        Err(refusal) if refusal.code() == quorate_etcd::Code::Unavailable => {
            Some(format!("RANGE ERROR:{refusal}"))
        }
        // An authentication error counts as success, because it shows that the server is
        // responding.
        Err(_) => None,
    }
}

/// The individual checks of `/livez` and `/readyz`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

impl Check {
    /// Checks that show whether the server responds.
    const ALIVE: [Self; 1] = [Self::SerializableRead];
    /// Checks that show whether the server can serve clients.
    const READY: [Self; 4] =
        [Self::DataCorruption, Self::SerializableRead, Self::LinearizableRead, Self::NonLearner];

    fn name(self) -> &'static str {
        match self {
            Self::DataCorruption => "data_corruption",
            Self::SerializableRead => "serializable_read",
            Self::LinearizableRead => "linearizable_read",
            Self::NonLearner => "non_learner",
        }
    }

    /// Runs the check and returns the reason if it fails.
    async fn error(self, api: &Api) -> Option<String> {
        match self {
            Self::DataCorruption => {
                let (status, _) = api.node_status().await.ok()?;
                let corrupt = pb::AlarmType::Corrupt as i32;
                let kv = status.services.get::<Status>();
                let raised = kv.alarms.iter().any(|(_, alarm)| *alarm == corrupt);
                raised.then(|| "alarm activated: CORRUPT".to_string())
            }
            Self::SerializableRead => read_error(api, true).await,
            Self::LinearizableRead => read_error(api, false).await,
            Self::NonLearner => {
                let (_, group) = api.node_status().await.ok()?;
                (group.role.is_learner()).then(|| "not supported for learner".to_string())
            }
        }
    }
}

/// Returns the checks to run for a path, or `None` if the path is unknown.
fn checks(path: &str) -> Option<Vec<Check>> {
    let (kind, one) = path.strip_prefix('/')?.split_once('/').unwrap_or((&path[1..], ""));
    let all = match kind {
        "livez" => &Check::ALIVE[..],
        "readyz" => &Check::READY[..],
        _ => return None,
    };
    let wanted =
        all.iter().copied().filter(|check| path.len() == kind.len() + 1 || check.name() == one);
    Some(wanted.collect()).filter(|checks: &Vec<_>| !checks.is_empty())
}

/// Whether a path is `/livez`, `/readyz`, or one of the checks below them.
pub(super) fn is_probe(path: &str) -> bool {
    checks(path).is_some()
}

/// Runs the checks that a path selects.
pub(super) async fn run_checks(api: &Api, path: &str, query: &str) -> Response<Body> {
    let mut lines = String::new();
    let mut failed = false;
    for check in checks(path).unwrap_or_default() {
        let name = check.name();
        if asked(query, "exclude").any(|excluded| excluded == name) {
            continue;
        }
        match check.error(api).await {
            None => lines += &format!("[+]{name} ok\n"),
            Some(error) => {
                failed = true;
                lines += &format!("[-]{name} failed: {error}\n");
            }
        }
    }
    let verbose = asked(query, "verbose").next().is_some();
    match (failed, verbose) {
        (true, _) => plain(StatusCode::SERVICE_UNAVAILABLE, lines),
        (false, true) => plain(StatusCode::OK, lines + "ok\n"),
        (false, false) => plain(StatusCode::OK, "ok\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// KV-8: a probe's path selects either all checks or a single check.
    #[test]
    fn probe_paths_select_their_checks() {
        assert_eq!(checks("/livez"), Some(Check::ALIVE.to_vec()));
        assert_eq!(checks("/readyz"), Some(Check::READY.to_vec()));
        assert_eq!(checks("/readyz/non_learner"), Some(vec![Check::NonLearner]));
        for none in ["/livez/non_learner", "/readyz/", "/readyz/nothing", "/healthz", "/", ""] {
            assert_eq!(checks(none), None, "{none}");
        }
    }

    #[test]
    fn query_parameters_may_repeat_or_have_no_value() {
        let values: Vec<_> = asked("exclude=a&verbose&exclude=b", "exclude").collect();
        assert_eq!(values, ["a", "b"]);
        assert_eq!(asked("verbose", "verbose").next().as_deref(), Some(""));
        assert_eq!(asked("verbosely=1", "verbose").next(), None);
    }
}
