//! Sends requests to the admin ports of a cluster, and fails over to another node if one fails.

use std::io::{self, BufReader};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use quorate_backup::Fault;
use quorate_cli::admin::Address;
use quorate_cli::cluster::ask_status_within;
use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_cli::request::{self, RequestError};
use quorate_cli::target::{Survey, voter_address};
use quorate_contracts::StateMachine;
use quorate_contracts::admin::{Call, Need, Request};
use quorate_files::Error;
use quorate_http1::Response;
use quorate_runtime::cluster::users::BACKUP;
use quorate_runtime::os::unix_ms;
use quorate_runtime::status::TimeSource;
use quorate_runtime::threads::sync::lock;
use quorate_server::{FilesState, ServicesStatus};
use quorate_storage::SnapshotContent;
use serde::de::DeserializeOwned;

use super::waiting::{self, IDLE, TIMEOUT, request_snapshot};

/// How long a node is avoided after a failure. Each attempt on an unresponsive node wastes seconds.
const AVOID_FOR: Duration = Duration::from_secs(300);
/// How long a request is retried after its first failure.
const RETRY_FOR: Duration = Duration::from_secs(30);
/// How long a request is retried while erasure coding frees space on full disks.
const WAIT_FOR_SPACE: Duration = Duration::from_secs(600);
/// If a request is still failing after this long, the reason is printed once.
const QUIET_FOR: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct Cluster {
    pub(crate) survey: Survey<ServicesStatus>,
    pub(crate) members: Nodes,
    /// The nodes through which file contents are transferred. These are the workers, if there are several.
    pub(super) gateways: Nodes,
}

impl Cluster {
    pub(crate) fn find() -> Result<Self, Failure> {
        let survey = Survey::<ServicesStatus>::take(&[voter_address()?])?;
        let is_worker = |id| survey.cluster.workers.contains_key(&id);
        let workers = survey
            .nodes()
            .filter(|it| is_worker(it.id) && it.services.files.state != FilesState::Off);
        let workers: Vec<_> = workers.filter_map(|node| survey.admin_of(node.id)).collect();
        let mut members = survey.admins();
        let via = ask_status_within::<ServicesStatus>(survey.via.clone(), IDLE);
        if members.len() > 1 && via.is_ok_and(|it| is_worker(it.id)) {
            members.remove(0);
        }
        let down =
            survey.cluster.members.keys().filter(|id| survey.nodes().all(|it| it.id != **id));
        let down = Vec::from_iter(down.filter_map(|id| Some(survey.admin_of(*id)?.to_string())));
        let gateways = if workers.len() > 1 { workers } else { members.clone() };
        let gateways = Nodes::new(gateways, &down, 1);
        Ok(Self { survey, members: Nodes::new(members, &down, 0), gateways })
    }

    /// Sends each request once, to the member that was asked first.
    pub(super) fn without_retries(mut self) -> Self {
        self.members.retry_for = Duration::ZERO;
        self
    }

    /// The cluster time at the moment of connecting, or this host's time if the cluster has no common time.
    pub(crate) fn time_ms(&self) -> u64 {
        let clocks = self.survey.nodes().map(|node| node.clock);
        let mut known =
            clocks.filter(|it| matches!(it.source, TimeSource::Agreed | TimeSource::Carried));
        known.next().map_or_else(unix_ms, |clock| clock.unix_ms)
    }

    /// Downloads a snapshot, and loads it. A state that was never used is empty.
    pub(crate) fn snapshot<S: StateMachine + Default>(&self, call: Call) -> Result<S, Fault> {
        self.members.download(call, |response| {
            if response.status == 204 {
                return Ok(S::default());
            }
            let mut content = SnapshotContent::open(BufReader::with_capacity(1 << 18, response))?.2;
            let state = S::restore(&mut content).map_err(io::Error::other)?;
            // Only the trailer proves that the snapshot is complete.
            io::copy(&mut content, &mut io::sink()).map(|_| state)
        })
    }
}

/// Converts the error of a request's final attempt to a fault.
fn fault_of(request: &Request, error: &RequestError) -> Fault {
    // Requests for a backup's leases and marks never count as unknown. Whether or not they took effect, the
    // backup itself has failed.
    let is_unknown = error.kind == Kind::Unknown && request.route.need != Need::Grant(BACKUP);
    match error.status {
        _ if is_unknown => Fault::Unknown(error.to_string()),
        Some(status) if !error.is_transient() => Fault::Refused(status, error.to_string()),
        _ => Fault::Unavailable(error.to_string()),
    }
}

/// Nodes that can answer the same requests, each with the time until which it is avoided.
pub(crate) struct Nodes {
    all: Mutex<Vec<(Address, Instant)>>,
    turn: AtomicUsize,
    /// How far to advance in the list after each request: 1 is round-robin, and 0 keeps preferring the first
    /// node.
    stride: usize,
    retry_for: Duration,
}

impl Nodes {
    fn new(addresses: Vec<Address>, down: &[String], stride: usize) -> Self {
        let now = Instant::now();
        let entry = |address: Address| {
            let until = if down.contains(&address.to_string()) { now + AVOID_FOR } else { now };
            (address, until)
        };
        let all = addresses.into_iter().map(entry).collect();
        Self { all: Mutex::new(all), turn: AtomicUsize::new(0), stride, retry_for: RETRY_FOR }
    }

    fn choose(&self) -> (usize, Address) {
        let all = lock(&self.all);
        let now = Instant::now();
        let first = self.turn.fetch_add(self.stride, Ordering::Relaxed);
        let in_turn = (first..first + all.len()).map(|at| at % all.len());
        let at = in_turn.min_by_key(|at| all[*at].1.max(now)).expect("a node has answered");
        (at, all[at].0.clone())
    }

    /// Marks the nodes that do not answer promptly as avoided. Otherwise each of them would delay the next
    /// request by 20 s.
    pub(crate) fn avoid_silent(&self) {
        let count = lock(&self.all).len();
        for _ in 1..count {
            let (at, node) = self.choose();
            if !waiting::is_silent_for(&node, Duration::from_secs(1)) {
                return;
            }
            lock(&self.all)[at].1 = Instant::now() + AVOID_FOR;
        }
    }

    pub(super) fn retry<T>(
        &self,
        request: &Request,
        mut attempt: impl FnMut(&Address) -> Result<T, RequestError>,
    ) -> Result<T, Fault> {
        let mut last = None;
        // An error reply is more informative than a later timeout on another node, so keep it.
        let mut explanation = None;
        let mut failing_since = None;
        let mut quiet_until = Some(Instant::now() + QUIET_FOR);
        loop {
            let (at, node) = self.choose();
            let error = match attempt(&node) {
                Ok(reply) => return Ok(reply),
                Err(error) => error.after(last.as_ref()),
            };
            if !error.is_transient() {
                return Err(fault_of(request, &error));
            }
            let error = last.insert(error.naming(&node));
            if matches!(error.status, Some(500..)) {
                explanation = Some(error.clone());
            }
            let error = explanation.as_ref().unwrap_or(error).clone().after(Some(error));
            let now = Instant::now();
            lock(&self.all)[at].1 = now + AVOID_FOR;
            let is_freeing = error.to_string().contains(&Error::FreeingSpace.to_string());
            let patience = if is_freeing { WAIT_FOR_SPACE } else { self.retry_for };
            if now >= *failing_since.get_or_insert(now) + patience {
                return Err(fault_of(request, &error));
            }
            if quiet_until.take_if(|until| *until <= now).is_some() {
                print_message(&format!("waiting for the cluster: {error}"));
            }
            std::thread::sleep(PAUSE);
        }
    }

    /// Returns the body of the reply, or `None` for status 204.
    pub(crate) fn call(&self, Call { request, .. }: Call) -> Result<Option<Vec<u8>>, Fault> {
        self.retry(&request, |node| fetch(node, &request))
    }

    pub(crate) fn ask<R: DeserializeOwned>(&self, call: Call<R>) -> Result<R, Fault> {
        self.retry(&call.request, |node| {
            request::decode(node, &call, &fetch(node, &call.request)?.unwrap_or_default())
        })
    }

    /// Asks for a snapshot, and starts again if `read` fails.
    pub(crate) fn download<T>(
        &self,
        Call { request, .. }: Call,
        mut read: impl FnMut(Response) -> io::Result<T>,
    ) -> Result<T, Fault> {
        self.retry(&request, |node| {
            read(request_snapshot(node, &request)?)
                .map_err(|error| RequestError::of_io(node, &request, true, &error))
        })
    }
}

fn fetch(node: &Address, request: &Request) -> Result<Option<Vec<u8>>, RequestError> {
    let response = waiting::send(node, request, TIMEOUT, &|it, head| it.send(head, &request.body))?;
    (response.status != 204).then(|| request::read_body(node, request, response)).transpose()
}
