//! Sends requests about a guest to whichever node responds.

use std::time::{Duration, Instant};

use clap::Args;
use quorate_cli::admin::Address;
use quorate_cli::failure::{Failure, Kind};
use quorate_cli::nodes::{ask_nodes, denial, is_led};
use quorate_cli::request::{self, RequestError};
use quorate_cli::waiting::{LoginWatch, announce_if_slow};
use quorate_contracts::admin::{Call, ErrorCode};
use quorate_server::ServicesStatus;
use quorate_server::health::GuestSurvey;
use serde::de::DeserializeOwned;

use crate::Row;
use crate::status::guests::survey;

pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
/// The request timeout. It allows time for an election, or for a new cluster to start the Raft
/// group that manages guests.
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Args)]
pub(crate) struct Target {
    /// Name of the guest
    #[arg(value_parser = name)]
    pub(super) name: String,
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
            _ => "`quorate guest list` shows all guests",
        };
        Failure::new(kind, format!("{verb} the guest {}", self.name), cause, help)
    }

    /// Retries a request until a node gives a definite answer. Returns that node and its answer.
    pub(super) fn call<R: DeserializeOwned>(
        &self,
        verb: &str,
        call: Call<R>,
    ) -> Result<(Address, R), Failure> {
        self.retry(verb, |node| request::send(node, &call, CALL_TIMEOUT))
    }

    pub(super) fn retry<T>(
        &self,
        verb: &str,
        ask: impl Fn(&Address) -> Result<T, RequestError>,
    ) -> Result<(Address, T), Failure> {
        let mut rows = ask_nodes::<ServicesStatus>(STATUS_TIMEOUT)?;
        let what = format!("{verb} the guest {}", self.name);
        if let Some(failure) = denial(&rows, &what) {
            return Err(failure);
        }
        // A worker cannot answer these requests. It only redirects them to a voter.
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
        let mut last = None;
        for node in nodes.iter().cycle() {
            let error = match ask(node) {
                Ok(answer) => return Ok((node.clone(), answer)),
                Err(error) => error,
            };
            let may_retry = error.kind != Kind::Refused && error.code != Some(ErrorCode::Parked);
            let error = error.after(last.as_ref());
            if !may_retry || began.elapsed() > CALL_TIMEOUT {
                let is_off = (error.kind, error.status) == (Kind::Refused, Some(501));
                let kind = if is_off { Kind::Config } else { error.kind };
                return Err(self.failure(kind, verb, &error.to_string()));
            }
            last = Some(error);
            std::thread::sleep(RETRY_INTERVAL);
        }
        Err(no_node(&what))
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
            let rows = ask_nodes::<ServicesStatus>(STATUS_TIMEOUT)?;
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
