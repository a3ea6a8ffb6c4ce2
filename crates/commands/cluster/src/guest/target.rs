//! Sends requests about a guest to whichever node responds.

use std::time::{Duration, Instant};

use clap::Args;
use quorate_cli::admin::{self, Address};
use quorate_cli::failure::{Failure, Kind};
use quorate_cli::nodes::{Nodes, denial, is_led};
use quorate_cli::request;
use quorate_cli::waiting::{LoginWatch, announce_if_slow};
use quorate_contracts::Feature;
use quorate_server::ServicesStatus;
use quorate_server::health::GuestSurvey;
use serde_json::Value;

use crate::Row;
use crate::guests::survey;

pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// The request timeout. It allows time for an election, or for a new cluster to start the Raft
/// group that manages guests.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const LEVEL_TIMEOUT: Duration = Duration::from_secs(3);

/// An HTTP method, and a path relative to the guest's URL.
type Request<'a> = (&'a str, &'a str);

#[derive(Args)]
pub(crate) struct Target {
    /// Name of the guest
    #[arg(value_parser = name)]
    pub(super) name: String,

    #[command(flatten)]
    pub(super) nodes: Nodes,
}

pub(super) fn name(text: &str) -> Result<String, &'static str> {
    quorate_guests::check_name(text).map(|()| text.into())
}

pub(super) fn no_node(what: &str) -> Failure {
    Failure::new(
        Kind::Unreachable,
        what,
        "no node answers",
        "start the cluster, or name it with --cluster",
    )
}

/// Describes where a guest runs.
pub(super) fn placement(guest: &GuestSurvey<'_>) -> String {
    let name = &guest.record.name;
    let primary = guest.record.primary.unwrap_or_default();
    let backup = guest
        .record
        .backup
        .map_or("without a backup".into(), |it| format!("with its backup on {it}"));
    format!(
        "{name} runs on {primary}, {backup}; clients connect to {}",
        guest.addresses().join(" or ")
    )
}

impl Target {
    pub(super) fn failure(&self, kind: Kind, verb: &str, cause: &str) -> Failure {
        let help = match kind {
            Kind::Unreachable => "a majority of the nodes must be up; see `quorate status`",
            Kind::Config => "see docs/using/guests.md",
            _ => "`quorate guest list` shows all guests, and `quorate guest stop` removes one",
        };
        Failure::new(kind, format!("{verb} the guest {}", self.name), cause, help)
    }

    /// Retries a request until a node gives a definite answer. Returns that node and its answer.
    pub(super) fn call(
        &self,
        verb: &str,
        request: Request<'_>,
        body: &[u8],
    ) -> Result<(Address, Value), Failure> {
        self.retry(verb, request.0 != "GET", |node| self.ask(node, request, body))
    }

    /// Whether the cluster may still have a member that knows only format 1 of the registry.
    pub(super) fn is_cluster_old(&self) -> Result<bool, Failure> {
        let began = Instant::now();
        while began.elapsed() < LEVEL_TIMEOUT {
            let rows = self.nodes.ask::<ServicesStatus>(STATUS_TIMEOUT)?;
            let level = rows.iter().flat_map(|row| &row.status).map(|it| it.cluster_level).max();
            if level.is_none_or(|level| Feature::UsersAndObjects.is_on(level)) {
                return Ok(false);
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
        Ok(true)
    }

    pub(super) fn retry<T>(
        &self,
        verb: &str,
        is_change: bool,
        ask: impl Fn(&Address) -> Result<T, (Kind, String)>,
    ) -> Result<(Address, T), Failure> {
        let mut rows = self.nodes.ask::<ServicesStatus>(STATUS_TIMEOUT)?;
        let what = format!("{verb} the guest {}", self.name);
        if let Some(failure) = denial(&rows, &what) {
            return Err(failure);
        }
        // A worker only names a voter to ask.
        let is_member = |row: &Row| row.status.as_ref().is_some_and(|it| !it.is_worker());
        if rows.iter().any(is_member) {
            rows.retain(is_member);
        }
        rows.sort_by_key(|row| !row.status.as_ref().is_some_and(is_led));
        let is_host = |row: &Row| row.status.as_ref().map(|it| it.services.guests.listen.is_some());
        let has_hosts = rows.iter().any(|row| is_host(row) == Some(true));
        let rows = rows.into_iter().filter(|row| is_host(row) == Some(has_hosts));
        let nodes: Vec<Address> = rows.filter_map(|row| row.admin).collect();
        let began = Instant::now();
        let mut may_have_happened = false;
        for node in nodes.iter().cycle() {
            let (kind, cause) = match ask(node) {
                Ok(answer) => return Ok((node.clone(), answer)),
                Err(error) => error,
            };
            may_have_happened |= kind == Kind::Unknown && is_change;
            let may_retry =
                matches!(kind, Kind::Unknown | Kind::Unreachable) && !admin::is_parked(&cause);
            if !may_retry || began.elapsed() > CALL_TIMEOUT {
                return Err(self.failure(
                    if may_have_happened { Kind::Unknown } else { kind },
                    verb,
                    &cause,
                ));
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
        Err(no_node(&what))
    }

    pub(super) fn ask(
        &self,
        node: &Address,
        request: Request<'_>,
        body: &[u8],
    ) -> Result<Value, (Kind, String)> {
        serde_json::from_slice(&self.fetch(node, request, body)?)
            .map_err(|error| (Kind::Unknown, format!("{node}: {error}")))
    }

    pub(super) fn fetch(
        &self,
        node: &Address,
        (method, path): Request<'_>,
        body: &[u8],
    ) -> Result<Vec<u8>, (Kind, String)> {
        let request = format!("{method} /guests/{}{path}", self.name);
        let (status, bytes) = request::exchange(node, &request, body, CALL_TIMEOUT)
            .map_err(|error| (error.kind(), error.to_string()))?;
        if (200..300).contains(&status) {
            return Ok(bytes);
        }
        let answer: Value = serde_json::from_slice(&bytes)
            .map_err(|error| (Kind::Unknown, format!("{node}: {error}")))?;
        let error = answer["error"].as_str().unwrap_or("the node refused the request");
        let kind = match answer["code"].as_u64() {
            Some(501) => Kind::Config,
            Some(503) => Kind::Unreachable,
            Some(504) => Kind::Unknown,
            _ => Kind::Refused,
        };
        Err((kind, error.into()))
    }

    /// Polls the guest's status until `judge` returns a result. The second argument to `judge` is
    /// true if the cluster has only one member, and no worker that runs guests.
    pub(super) fn wait<T>(
        &self,
        timeout: Duration,
        judge: impl FnMut(&GuestSurvey<'_>, bool) -> Option<T>,
    ) -> Result<Option<T>, Failure> {
        let subject = format!("the guest {}; `quorate guest list` shows its state", self.name);
        announce_if_slow(&subject, || self.poll(timeout, judge))
    }

    fn poll<T>(
        &self,
        timeout: Duration,
        mut judge: impl FnMut(&GuestSurvey<'_>, bool) -> Option<T>,
    ) -> Result<Option<T>, Failure> {
        let began = Instant::now();
        let what = format!("wait for the guest {}", self.name);
        let mut login = LoginWatch::default();
        while began.elapsed() < timeout {
            let rows = self.nodes.ask::<ServicesStatus>(STATUS_TIMEOUT)?;
            login.check(denial(&rows, &what).as_ref(), &what)?;
            let mut groups = rows.iter().flat_map(|row| &row.status).flat_map(|node| &node.groups);
            let mut nodes = rows.iter().flat_map(|row| &row.status);
            let is_alone = groups.all(|group| group.voters.len() + group.learners.len() == 1)
                && !nodes.any(|it| it.is_worker() && it.services.guests.listen.is_some());
            if let Some(verdict) = survey(&rows).get(&*self.name).and_then(|it| judge(it, is_alone))
            {
                return Ok(Some(verdict));
            }
            std::thread::sleep(RETRY_INTERVAL);
        }
        Ok(None)
    }
}
