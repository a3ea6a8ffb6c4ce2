//! Runs a node. The node opens its data directory, listens on its ports and runs until it is told
//! to stop.

mod handles;

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{GroupId, NoState, Recovered};
use quorate_node::Node;
use quorate_roster::{Registrar, Roster};
use quorate_runtime::budget::{Budgets, Buffers, OwnPort, Plan};
use quorate_runtime::catalog::Catalog;
use quorate_runtime::cluster::membership::MembershipAdapter;
use quorate_runtime::cluster::records::{ClusterRecords, QUEUE_MAX, Requests};
use quorate_runtime::cluster::users::{AskedSession, UserWatch};
use quorate_runtime::config::{ConfigError, MemberAddress, NodeConfig};
use quorate_runtime::disk::{DataDir, RealDisk, SECTOR_BYTES, StoredLevel};
use quorate_runtime::error::ServeError;
use quorate_runtime::groups::idle::{self, Closed, Idle};
use quorate_runtime::groups::{AllRecovered, GroupBuilder, Host, Inputs, Shared, first_request};
use quorate_runtime::members::{Acceptor, KnownMembers, Lane, MemberAuth, Secret, Traffic};
use quorate_runtime::net::owner::set_owner_only;
use quorate_runtime::net::{Limit, Port, TRANSFERS};
use quorate_runtime::os::{fit_allocator_to_limits, notify_service_manager};
use quorate_runtime::service::{NodeService, OpenContext, Services, Start, StartContext};
use quorate_runtime::status::ClientPort;
use quorate_runtime::threads::event_loop::{EventLoop, Mailbox, Queue, local_runtime};
use quorate_runtime::threads::supervision::{panic_message, restart_node, restart_requested};
use quorate_runtime::threads::tasks::{LocalFuture, keep_running, spawn_essential, spawn_local};
use quorate_runtime::tls::{CertificateLoader, Certificates};
use quorate_storage::{Completion, Damage, Storage, StorageOptions};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, mpsc, oneshot, watch};

use self::handles::Handles;
use crate::calls::Reporter;
use crate::driver::ManagerDriver;
use crate::lending::Lending;
use crate::parts;
use crate::records;
use crate::roles::RestartCheck;
use crate::settings::{self, Settings};
use crate::skip_file;
use crate::timekeeping::{ClusterClock, Timekeeping};

/// The configuration and the services of a node to run. The caller has validated the configuration.
pub struct Setup<'a> {
    /// The node's own settings.
    pub config: &'a NodeConfig,
    /// The whole configuration, including the services' tables.
    pub settings: serde_json::Value,
    /// All services, also those that are off.
    pub catalog: Catalog,
    /// The services, in the order in which they start.
    pub services: &'a [&'a dyn NodeService],
    /// The services' shares of the node.
    pub plan: Plan,
    /// The settings of the whole cluster, which `config` includes.
    pub cluster_settings: Settings,
    /// Decides whether the node agrees to restart.
    pub check_restart: RestartCheck,
    /// Opens the admin port.
    pub open_admin: &'a dyn Fn(&mut OpenContext<'_>) -> Result<StartAdmin, ServeError>,
}

/// Starts serving the admin port.
pub type StartAdmin = Box<dyn FnOnce(NodeHandle)>;

/// The admin port's access to a running node.
pub struct NodeHandle {
    /// Answers queries about this node and the other members.
    pub reporter: Reporter,
    /// The running services.
    pub services: Services,
    /// Admits, drains, removes and restarts nodes, and manages the level and the authority.
    pub manager: Rc<ManagerDriver>,
    /// Changes the settings of the whole cluster.
    pub settings: Settings,
    /// The cluster's users and settings.
    pub records: ClusterRecords,
    /// Confirms a jump of the cluster's time.
    pub clock: Rc<ClusterClock>,
    /// The directory that holds the log and the snapshots.
    pub log: PathBuf,
}

/// How a node shuts down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stop {
    /// The node lets uploads and downloads finish, for at most `shutdown_grace_ms`. It then transfers
    /// leadership and answers pending requests, which takes a second or two.
    Graceful,
    /// The node exits immediately. This is safe because it is equivalent to a crash, and the other
    /// members detect it just as quickly.
    Immediate,
}

/// Why a node has stopped running.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ended {
    /// The node was told to stop.
    Stopped,
    /// The node's role has changed, and it must be started again.
    InOtherRole,
    /// An operator has asked the node to restart with the installed binary.
    ToRestart,
    /// An essential thread or task has failed, and the same program must be started again.
    Failed,
}

/// The time limit for a graceful shutdown, after the transfers have finished.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(2_500);

/// Runs a node until `stop` completes, its role changes, or an essential thread or task fails.
pub fn serve(setup: &Setup<'_>, stop: LocalFuture<'_, Stop>) -> Result<Ended, ServeError> {
    fit_allocator_to_limits();
    set_owner_only(setup.config.owner_only);
    let mut data_dir = DataDir::open(&setup.config.data_dir, setup.config.node)?;
    // Recovery writes to the log, so the formats must be known first.
    StoredLevel::read(data_dir.path())?;
    parts::check(&data_dir, !setup.config.is_worker())?;
    data_dir.discard_former_log()?;
    if setup.config.join || setup.config.is_worker() {
        data_dir.joins()?;
    }
    // The directory stays locked until the runtime and its tasks are gone.
    let data_dir = Rc::new(data_dir);
    let runtime = local_runtime("control")?;
    let run = AssertUnwindSafe(|| runtime.block_on(run(setup, &data_dir, stop)));
    let ended = catch_unwind(run).unwrap_or_else(|payload| {
        restart_node("control thread", panic_message(&*payload));
        Ok(Ended::Failed)
    });
    // After a panic in its scheduler, a runtime panics again when it is dropped.
    _ = catch_unwind(AssertUnwindSafe(|| drop(runtime)));
    ended
}

async fn run(
    setup: &Setup<'_>,
    data_dir: &Rc<DataDir>,
    stop: LocalFuture<'_, Stop>,
) -> Result<Ended, ServeError> {
    let opened = open_ports(setup, data_dir)?;
    let waker = Arc::new(Notify::new());
    let restart = opened.exits.restart.clone();
    let mut new_role = opened.exits.new_role.subscribe();
    let mut restarts = None;
    if setup.config.managed && opened.records.0.current().version() == 0 {
        spawn_essential(
            "first settings",
            settings::adopt_first(
                setup.cluster_settings.need_restart,
                opened.records.0.clone(),
                data_dir.records(),
                restart.clone(),
            ),
        );
    }
    let records = opened.records.0.clone();
    let placement = opened.known.watch();
    let grants = opened.budgets.watch_grants();
    let access = opened.users.access().clone();
    let (mut host, services) = start(setup, data_dir, opened, &waker)?;
    let metered = access.clone();
    host.usage = Box::new(move || metered.meters().totals());
    let written = access.clone();
    keep_running("access log", move || written.clone().keep_writing());
    host.ports = client_ports(setup);
    setup.cluster_settings.follow(
        &records,
        placement,
        grants,
        services.clone(),
        host.settings.clone(),
    );
    notify_service_manager("READY=1");
    let is_worker = !setup.config.is_worker();
    let mut new_roster = None;
    let stop = async {
        let stop = tokio::select! {
            stop = stop => stop,
            () = restart.notified() => {
                restarts = Some(Ended::ToRestart);
                Stop::Graceful
            }
            // Do not wait for transfers, because the failed node may be unable to finish them.
            _ = restart_requested() => {
                restarts = Some(Ended::Failed);
                return Stop::Graceful;
            }
            // Do not wait for transfers, because the cluster is waiting for the node to take its new role.
            Ok(roster) = new_role.wait_for(Option::is_some) => {
                new_roster.clone_from(&roster);
                tracing::info!("restarting as a {}", if is_worker { "worker" } else { "member" });
                return Stop::Graceful;
            }
        };
        if stop == Stop::Immediate {
            stop
        } else {
            finish_transfers(setup.config.shutdown_grace()).await
        }
    };
    let (mut host, stop) = run_host(host, EventLoop::new(waker.clone()), Box::pin(stop)).await?;
    notify_service_manager(if restarts.is_some() || new_roster.is_some() {
        "RELOADING=1"
    } else {
        "STOPPING=1"
    });
    if stop == Stop::Graceful {
        shut_down(&services, &mut host, EventLoop::new(waker)).await;
    }
    access.finish().await;
    if let Some(ended) = restarts {
        return Ok(ended);
    }
    // After a crash before this point, the node starts in its old role, and learns of the change again.
    let Some(roster) = new_roster else { return Ok(Ended::Stopped) };
    data_dir.switch(is_worker, &roster)?;
    Ok(Ended::InOtherRole)
}

/// The ports of the services that run on this node.
fn client_ports(
    &Setup { config, catalog, services, .. }: &Setup<'_>,
) -> BTreeMap<String, ClientPort> {
    let running = catalog.services().zip(services);
    let running = running.filter(|(service, _)| service.runs_on_workers || !config.is_worker());
    let ports = running.filter_map(|(_, service)| Some(service.ports(config.own_address()?)));
    ports.flatten().filter_map(|(name, port)| Some((name.to_owned(), port?))).collect()
}

/// The ways in which a node ends its own run.
#[derive(Clone, Default)]
struct Exits {
    restart: Rc<Notify>,
    /// The roster with which it starts again in the other role.
    new_role: watch::Sender<Option<Roster>>,
}

/// A node whose ports are open, and whose log has not been read yet.
struct Opened<'a> {
    own: &'a MemberAddress,
    member_port: Port,
    auth: MemberAuth,
    admin: StartAdmin,
    services: Vec<(&'static str, Start)>,
    certificates: Certificates,
    budgets: Budgets,
    lending: Lending,
    exits: Exits,
    known: KnownMembers,
    records: (ClusterRecords, Requests),
    users: UserWatch,
    session_requests: mpsc::Receiver<AskedSession>,
}

fn open_ports<'a>(setup: &Setup<'a>, data_dir: &DataDir) -> Result<Opened<'a>, ServeError> {
    let config = setup.config;
    let own = config.own_address().ok_or_else(|| {
        ConfigError::Invalid(format!("`members` has no entry with id = {}", config.node.0))
    })?;
    let mut loader = CertificateLoader::default();
    let secret = config.member_secret()?.map(|secret| Secret::new(&secret));
    let tls = config.member_tls.as_ref().map(|tls| loader.members(tls));
    let auth = MemberAuth { secret, tls: tls.transpose().map_err(ConfigError::from)? };
    let listen = own.member_listen.as_ref().unwrap_or(&own.member);
    let mut member_port = Port::bind_families(listen, config.is_dual_stack, "members")?;
    setup.plan.warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    let budgets = Budgets::new(setup.plan.clone());
    let watched = budgets.clone();
    keep_running("budget sampling", move || watched.clone().watch());
    member_port.options.limit = Some(Limit::evicting(budgets.own_port(OwnPort::Members)));
    let known = KnownMembers::default();
    known.offer_records(Arc::new(records::load(&data_dir.records(), own.worker)?));
    let records = ClusterRecords::new(known.watch_records());
    let lending = Lending::start(&budgets, &records.0, known.watch(), own);
    let (sessions, session_requests) = mpsc::channel(QUEUE_MAX);
    let users =
        UserWatch::new(config, records.0.clone(), known.watch_records_are_usable(), sessions);
    let mut node = OpenContext {
        config,
        own,
        budgets: &budgets,
        loader: &mut loader,
        records: &records.0,
        users: &users,
    };
    let admin = (setup.open_admin)(&mut node)?;
    if auth.is_disabled() {
        let text = "the members' port is open beyond loopback, without `member_tls` or `member_secret_file`";
        member_port.warn_if_open(text);
    }
    let mut services = Vec::new();
    for (descriptor, service) in setup.catalog.services().zip(setup.services) {
        if descriptor.runs_on_workers || !own.worker {
            services.extend(service.open(&mut node)?.map(|start| (descriptor.name, start)));
        }
    }
    let certificates = loader.certificates();
    spawn_essential("certificate reload", loader.watch());
    Ok(Opened {
        own,
        member_port,
        auth,
        admin,
        services,
        certificates,
        budgets,
        lending,
        known,
        records,
        users,
        session_requests,
        exits: Exits::default(),
    })
}

/// Opens the log, starts the services and their groups, and accepts members and administrators.
fn start(
    setup: &Setup<'_>,
    data_dir: &Rc<DataDir>,
    opened: Opened<'_>,
    waker: &Arc<Notify>,
) -> Result<(Host, Services), ServeError> {
    let &Setup { config, catalog, ref cluster_settings, .. } = setup;
    let roster = data_dir.roster()?.unwrap_or_else(|| catalog.roster(&config.members));
    let completions = Mailbox::new(waker.clone());
    let batches = Mailbox::new(waker.clone());
    let buffers = opened.budgets.buffers();
    let log = (!config.is_worker())
        .then(|| open_log(config, buffers, data_dir, &roster, completions.clone()));
    let (storage, recovered) = log.transpose()?.unzip();

    let handles = Handles::new(setup, data_dir, &opened, roster, waker)?;
    let Handles { client, reporter, membership, links, records, .. } = &handles;
    let timekeeping = Timekeeping::start(data_dir, opened.known.clone(), &client.inbox, links)?;
    let clock = timekeeping.clock.clone();

    let recovered = recovered.unwrap_or_default();
    let mut context = handles.start_context(GroupBuilder::new(
        config,
        buffers,
        data_dir,
        recovered,
        batches.clone(),
    )?);
    context.disk = storage.as_ref().map(|storage| storage.disk().gauge()).unwrap_or_default();
    let skips = skip_file::open(&data_dir.skips())?;
    context.groups.skips = skips.groups.clone();
    let services = Services::start(opened.services, &mut context)?;
    reporter.start_sampling(services.clone());
    let StartContext { mut groups, views, mut lanes, published, certified, .. } = context;

    let known = opened.known;
    if config.is_worker() {
        views.connect(&mut groups, links);
    } else {
        groups.service = "system";
        host_own_groups(
            config,
            catalog,
            MembershipAdapter::new(membership, known.clone()),
            &mut groups,
        )?;
        views.host(&mut groups, links, &known)?;
    }
    let (manager, calls) =
        handles.start_manager(&groups, &services, published.subscribe(), skips, opened.records.1);
    groups.add(calls);
    spawn_essential("sessions", reporter.client().clone().serve_sessions(opened.session_requests));
    groups.add(timekeeping);
    let driver = manager.clone();
    lanes.open(Lane::LINK, move |peer, channel| {
        if let Ok(channel) = channel.attach() {
            spawn_local(driver.clone().accept_link(peer, channel));
        }
    });

    let traffic = Traffic::default();
    let events = Queue::new(waker.clone());
    let (members, peers, tracker) = handles.dial_members(opened.own, traffic.clone())?;
    let acceptor = Acceptor {
        data_dir: data_dir.clone(),
        certified,
        members: known.clone(),
        auth: opened.auth,
        events: events.clone(),
        lanes,
        silence: silence(config),
        traffic,
    };
    acceptor.start(opened.member_port);
    (opened.admin)(NodeHandle {
        reporter: reporter.clone(),
        services: services.clone(),
        manager,
        settings: cluster_settings.clone(),
        log: data_dir.log(),
        records: records.clone(),
        clock,
    });

    let shared = Shared::new(storage, members, known, groups.uptime);
    let node = Node::new(groups.into_hosted(), tracker);
    let inputs = Inputs { inbox: client.inbox.clone(), events, completions, batches };
    let host = Host::new(config.node, catalog, opened.budgets, node, shared, peers, inputs);
    Ok((host, services))
}

/// Starts the system group, which stores the member list. Also starts any idle groups that a
/// benchmark has requested.
fn host_own_groups(
    config: &NodeConfig,
    catalog: Catalog,
    adapter: MembershipAdapter,
    groups: &mut GroupBuilder<'_>,
) -> io::Result<()> {
    let members = catalog.roster(&config.members).members;
    let registrar = Registrar::new(config.node, members, first_request()?);
    let machine = quorate_roster::SystemState::default();
    groups.host(GroupId::SYSTEM, machine, registrar, adapter, |_| {})?;
    for number in 0..config.idle_groups {
        let id = GroupId(idle::FIRST_GROUP + number);
        groups.host(id, NoState, Idle, Closed, |_| {})?;
    }
    Ok(())
}

/// Returns how long a member may be silent before it is considered unreachable.
fn silence(config: &NodeConfig) -> Duration {
    Duration::from_millis(config.election_timeout_min_ms)
}

/// Waits for the uploads and downloads that are in progress. SIGINT makes the node stop at once.
async fn finish_transfers(grace: Duration) -> Stop {
    let connections = TRANSFERS.stop();
    if connections == 0 {
        return Stop::Graceful;
    }
    tracing::info!(connections, ?grace, "waiting for uploads and downloads to finish");
    // Extend systemd's stop timeout, which may be shorter than the grace period.
    let limit = grace.saturating_add(4 * SHUTDOWN_TIMEOUT);
    notify_service_manager(&format!("EXTEND_TIMEOUT_USEC={}", limit.as_micros()));
    let interrupted = async { signal(SignalKind::interrupt()).ok()?.recv().await };
    let connections = tokio::select! {
        open = TRANSFERS.finish(grace) => open,
        Some(()) = interrupted => return Stop::Immediate,
    };
    if connections > 0 {
        tracing::warn!(
            connections,
            "cutting off transfers that have stalled, or have outlasted `shutdown_grace_ms`"
        );
    }
    Stop::Graceful
}

/// Shuts down gracefully: stops accepting clients, transfers leadership and answers pending requests.
async fn shut_down(services: &Services, host: &mut Host, mut event_loop: EventLoop) {
    let drained = async {
        services.close().await;
        host.shut_down(&mut event_loop).await;
    };
    if tokio::time::timeout(SHUTDOWN_TIMEOUT, drained).await.is_err() {
        tracing::warn!(
            "stopped before all leadership was handed over and all requests were answered"
        );
    }
    // Let the last replies reach the connection threads.
    tokio::task::yield_now().await;
    services.flush().await;
}

/// Runs the event loop until `stop` completes or the disk fails.
async fn run_host(
    host: Host,
    event_loop: EventLoop,
    stop: LocalFuture<'_, Stop>,
) -> Result<(Host, Stop), ServeError> {
    let (halt, halted) = oneshot::channel::<()>();
    let mut running = host.spawn(event_loop, halted);
    let (stop, ended) = tokio::select! {
        ended = &mut running => (Stop::Immediate, ended),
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
    config: &NodeConfig,
    buffers: Buffers,
    data_dir: &DataDir,
    roster: &Roster,
    completions: Mailbox<Completion>,
) -> Result<(Storage<RealDisk>, AllRecovered), ServeError> {
    let delay = config.disk_delay_file.as_deref();
    let completed = move |completion| completions.push(completion);
    let disk = RealDisk::delayed(&data_dir.log(), delay, completed)?;
    let alone = roster.members.len() == 1;
    let mut options =
        StorageOptions { alone, sector_bytes: Some(SECTOR_BYTES), ..config.storage() };
    buffers.fit_storage(&mut options);
    let (storage, recovered) =
        Storage::open(disk, data_dir.identity(), options).map_err(|error| {
            let directory = data_dir.log().display().to_string();
            ServeError::Open { directory, error }
        })?;
    if let Some(Damage { file, byte, what, .. }) = storage.torn_write() {
        tracing::info!(%file, byte, %what, "discarded a torn write at the end of the log");
    }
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
