//! Runs a node. The node opens its data directory, listens on its ports and runs until it is told
//! to stop.

use std::future::Future;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{GroupId, NoState, NodeId, Recovered};
use quorate_node::{MembershipTracker, Node};
use quorate_roster::{Registrar, Roster};
use quorate_storage::{Damage, OpenError, Storage, StorageOptions};
use thiserror::Error;
use tokio::runtime::LocalOptions;
use tokio::sync::{Notify, oneshot};

use crate::admin::{AdminHandle, AdminOptions, MemberClient};
use crate::calls::{CALLS, Calls};
use crate::config::{ConfigError, MemberAddress, ServeConfig};
use crate::dashboard::Reporter;
use crate::data_dir::{DataDir, DataDirError, random_u64};
use crate::disk::RealDisk;
use crate::group::{OutputCounts, Shared};
use crate::host::Host;
use crate::idle::{self, Closed, Idle};
use crate::inbox::{Completions, Inbox, RequestQueue};
use crate::members::{Acceptor, KnownMembers, Lanes, MemberAuth, Members, Traffic};
use crate::neighbours::{Peers, configured};
use crate::own_address::OwnAddress;
use crate::ports::{Credentials, Ports};
use crate::registry::{MembershipHandle, Registry};
use crate::restored::{AllRecovered, GroupBuilder, first_request};
use crate::service::notify_service_manager;
use crate::services::{self, OpenContext, Services, Start, StartContext};
use crate::threads::ConnectionThread;
use crate::tls::renewal::{CertificateLoader, Certificates};
use crate::views::ViewService;

/// An error that stopped a node or prevented it from starting.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum ServeError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error("{directory}: {error}")]
    Open { directory: String, error: OpenError },
    #[error("cannot listen on {address} ({what}): {error}")]
    Listen { address: String, what: &'static str, error: io::Error },
    #[error("{0}")]
    DiskFailed(String),
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// How a node shuts down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stop {
    /// The node shuts down gracefully, after transferring leadership and answering pending
    /// requests. This takes a second or two.
    InOrder,
    /// The node exits immediately. This is safe because it is equivalent to a crash, and the other
    /// members detect it just as quickly.
    AtOnce,
}

/// The time limit for a graceful shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(2_500);

/// Runs a node until `stop` completes.
pub fn serve(config: &ServeConfig, stop: impl Future<Output = Stop>) -> Result<(), ServeError> {
    config.check()?;
    let mut data_dir = DataDir::open(&config.data_dir, NodeId(config.node))?;
    if config.join {
        data_dir.joins()?;
    }
    let data_dir = Rc::new(data_dir);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default())?;
    runtime.block_on(run(config, data_dir, stop))
}

async fn run(
    config: &ServeConfig,
    data_dir: Rc<DataDir>,
    stop: impl Future<Output = Stop>,
) -> Result<(), ServeError> {
    let own = config.own_address().ok_or_else(|| {
        ConfigError::Invalid(format!("`members` has no entry with id = {}", config.node))
    })?;
    let mut loader = CertificateLoader::default();
    let credentials = Credentials::read(config, &mut loader)?;
    let ports = Ports::open(config, own)?;
    ports.warn_if_open(&credentials);
    let opened = services::open(&mut OpenContext { config, own, loader: &mut loader })?;
    let certificates = loader.certificates();
    tokio::task::spawn_local(loader.watch());

    let auth = credentials.members.clone();
    let threads = ConnectionThread::start_all(config.connection_threads)?;
    let (host, queues) =
        host_groups(config, own, &data_dir, (auth, certificates), &threads, opened)?;
    let services = queues.services.clone();
    queues.open(config, data_dir, ports, credentials);
    notify_service_manager("READY=1");
    let (mut host, stop) = run_host(host, stop).await?;
    notify_service_manager("STOPPING=1");
    if stop == Stop::InOrder {
        shut_down(&services, &mut host).await;
    }
    Ok(())
}

/// Opens the log and starts the groups that are stored in it.
fn host_groups(
    config: &ServeConfig,
    own: &MemberAddress,
    data_dir: &Rc<DataDir>,
    (auth, certificates): (MemberAuth, Certificates),
    threads: &[ConnectionThread],
    opened: Vec<Start>,
) -> Result<(Host, Handles), ServeError> {
    let roster = data_dir.roster()?.unwrap_or_else(|| configured(&config.members));
    let waker = Arc::new(Notify::new());
    let completions = Completions::new(waker.clone());
    let (storage, recovered) = open_log(config, data_dir, &roster, completions.clone())?;

    let inbox = Inbox::new(waker.clone());
    let (node, known, incarnation) =
        (NodeId(config.node), KnownMembers::default(), random_u64()? | 1);
    let calls = RequestQueue::new(CALLS, inbox.clone());
    let others = MemberClient {
        own: node,
        members: known.clone(),
        inbox: inbox.clone(),
        calls: calls.clone(),
    };
    let reporter = Reporter::start(others.clone(), certificates.clone(), incarnation);
    let membership = MembershipHandle::of(OwnAddress::new(own, others), inbox.clone());

    let mut starting = StartContext {
        config,
        data_dir,
        groups: GroupBuilder::new(config, data_dir, recovered)?,
        inbox: &inbox,
        threads,
        membership: &membership,
        disk: storage.disk().gauge(),
        views: ViewService::new(&inbox),
        lanes: Lanes::default(),
        auth: &auth,
        file_system: None,
    };
    let services = Services::start(opened, &mut starting)?;
    let StartContext { mut groups, views, lanes, .. } = starting;
    groups.add(Calls::new(calls, reporter.clone(), incarnation));
    host_own_groups(config, &membership, &mut groups)?;
    views.host(node, &mut groups)?;

    let (local_member, traffic) = (data_dir.local_member(), Traffic::default());
    let members = Members::new(
        local_member,
        auth.clone(),
        silence(config),
        is_adaptive(config),
        random_u64()?,
        traffic.clone(),
    );
    let (storage_events, outputs, is_catching_up) = (Vec::new(), OutputCounts::default(), false);
    let shared = Shared { storage, members, storage_events, outputs, is_catching_up };
    let registry = membership.queue();
    let peers = Peers::new(own.clone(), registry, data_dir.clone(), known.clone());
    peers.begin(&roster, &shared.members);
    let hosted = Node::new(groups.into_hosted(), MembershipTracker::new(node, roster));
    let host = Host::new(node, hosted, shared, peers, inbox.clone(), completions, waker);
    Ok((host, Handles { inbox, lanes, known, traffic, reporter, services, certificates }))
}

/// Starts the system group, which stores the member list. Also starts any idle groups that a
/// benchmark has requested.
fn host_own_groups(
    config: &ServeConfig,
    membership: &MembershipHandle,
    groups: &mut GroupBuilder<'_>,
) -> io::Result<()> {
    let members = configured(&config.members).members;
    let registrar = Registrar::new(NodeId(config.node), members, first_request()?);
    let machine = quorate_roster::Registry::default();
    groups.host((GroupId::SYSTEM, None), (machine, registrar), Registry::new(membership))?;
    for number in 0..config.idle_groups {
        let id = GroupId(idle::FIRST_GROUP + number);
        groups.host((id, None), (NoState, Idle), Closed)?;
    }
    Ok(())
}

/// Returns how long a member may be silent before it is considered unreachable.
fn silence(config: &ServeConfig) -> Duration {
    Duration::from_millis(config.election_timeout_min_ms)
}

/// Whether adaptive failure detection is on. Setting a custom election timeout turns it off, unless
/// the operator enables it explicitly.
fn is_adaptive(config: &ServeConfig) -> bool {
    let is_default = silence(config) == quorate_raft::Timing::default().election_min;
    config.adaptive_failure_detection.unwrap_or(is_default)
}

/// The handles that connect the member and admin ports to the groups and services.
struct Handles {
    inbox: Inbox,
    lanes: Lanes,
    known: KnownMembers,
    traffic: Traffic,
    reporter: Reporter,
    services: Services,
    certificates: Certificates,
}

impl Handles {
    /// Starts accepting connections on the member, admin and metrics ports.
    fn open(
        self,
        config: &ServeConfig,
        data_dir: Rc<DataDir>,
        ports: Ports,
        credentials: Credentials,
    ) {
        let (log, auth) = (data_dir.log(), credentials.members);
        let (known, traffic, silence) = (self.known, self.traffic, silence(config));
        let acceptor =
            Acceptor::new(data_dir, known, auth, self.inbox, self.lanes, silence, traffic);
        tokio::task::spawn_local(acceptor.accept(ports.members));

        let admin = AdminHandle::start(self.reporter, self.services, log, self.certificates);
        let queues = AdminOptions {
            names: config.admin_names.clone(),
            data: config.dashboard_data,
            node: config.node,
            edits: config.dashboard_edits,
            tls: credentials.admin_tls,
            access: credentials.access,
        };
        tokio::task::spawn_local(admin.clone().serve(ports.admin, queues));
        if let Some(listener) = ports.metrics {
            let tls = credentials.metrics_tls;
            tokio::task::spawn_local(admin.serve_metrics(listener, tls));
        }
    }
}

/// Shuts down gracefully: stops accepting clients, transfers leadership and answers pending requests.
async fn shut_down(services: &Services, host: &mut Host) {
    services.close();
    let wound_up = async {
        services.quiesce().await;
        host.shut_down().await;
    };
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, wound_up).await.is_err() {
        tracing::warn!(
            "stopped before all leadership was handed over and all requests were answered"
        );
    }
    // Let the last replies reach the connection threads.
    tokio::task::yield_now().await;
    services.flush().await;
}

/// Runs the event loop until `stop` completes or the disk fails.
///
/// The loop runs as a spawned task, because waking the runtime's main future would cost two system
/// calls per packet.
async fn run_host(
    mut host: Host,
    stop: impl Future<Output = Stop>,
) -> Result<(Host, Stop), ServeError> {
    let (halt, halted) = oneshot::channel::<()>();
    let mut running = tokio::task::spawn_local(async move {
        let failure = tokio::select! {
            reason = host.run() => Some(reason),
            _ = halted => None,
        };
        (host, failure)
    });
    let (stop, ended) = tokio::select! {
        ended = &mut running => (Stop::AtOnce, ended),
        stop = stop => {
            drop(halt);
            (stop, running.await)
        }
    };
    match ended {
        Ok((host, None)) => Ok((host, stop)),
        Ok((_, Some(reason))) => Err(ServeError::DiskFailed(reason)),
        Err(error) => std::panic::resume_unwind(error.into_panic()),
    }
}

fn open_log(
    config: &ServeConfig,
    data_dir: &DataDir,
    roster: &Roster,
    completions: Completions,
) -> Result<(Storage<RealDisk>, AllRecovered), ServeError> {
    let delay = config.disk_delay_file.as_deref();
    let completed = move |completion| completions.push(completion);
    let disk = RealDisk::delayed(&data_dir.log(), delay, completed)?;
    let options = StorageOptions { alone: roster.members.len() == 1, ..config.storage() };
    let (storage, recovered) =
        Storage::open(disk, data_dir.identity(), options).map_err(|error| {
            let directory = data_dir.log().display().to_string();
            ServeError::Open { directory, error }
        })?;
    log_damage(storage.damage(), &recovered);
    Ok((storage, recovered))
}

/// Reports damage to the log, which will be repaired with data from other members. In a single-node
/// cluster, such damage would already have prevented the log from opening.
fn log_damage(damage: &[Damage], recovered: &AllRecovered) {
    for Damage { file, byte, what, .. } in damage {
        tracing::warn!(%file, byte, %what, "found damaged data");
    }
    if damage.is_empty() {
        return;
    }
    if recovered.values().all(Recovered::is_whole) {
        tracing::warn!(
            "nothing is lost: the damaged data has been replaced since, or exists elsewhere in the log"
        );
    } else {
        tracing::warn!("this node does not lead until another member has sent the lost data");
    }
}
