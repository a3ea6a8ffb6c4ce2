//! Plugs the file system into the node as a service.
//!
//! Every voter and learner hosts the master's group, which hibernates until it is used. This allows the service
//! to be enabled on only some of the members.

use std::any::Any;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_admin::{Page, Web};
use quorate_contracts::NodeId;
use quorate_files::webhdfs::FileAccess;
use quorate_files::{HOLDINGS, Master, State};
use quorate_runtime::budget::Weights;
use quorate_runtime::catalog::set_up::SetUp;
use quorate_runtime::catalog::{Backup, Descriptor, FirstState, RestoreOptions};
use quorate_runtime::cluster::users::User;
use quorate_runtime::config::address::reachable;
use quorate_runtime::config::{ConfigError, MemberAddress, NodeConfig};
use quorate_runtime::disk::DataDir;
use quorate_runtime::error::ServeError;
use quorate_runtime::groups::{Inbox, first_request};
use quorate_runtime::members::Lane;
use quorate_runtime::net::{Port, PortOptions};
use quorate_runtime::os::random_u64;
use quorate_runtime::service::{
    ChartMetric, Departure, Holding, Intent, LocalFuture, NodeService, OpenContext, Running, Start,
    StartContext,
};
use quorate_runtime::status::{ClientPort, Metrics, NodeStatus};
use quorate_runtime::threads::tasks::spawn_essential;
use quorate_runtime::tls::{ClientCertificate, ClientTls};
use tokio::sync::{Mutex, mpsc};

use super::adapter::{GROUP, MasterAdapter};
use super::bucket_usage::BucketUsage;
use super::budget::Budget;
use super::data_path::{Command, Shared};
use super::disks::Disks;
use super::http::s3::Keyring;
use super::http::{Access, redirects, scope};
use super::master_queue::MasterQueue;
use super::queries::{buckets, catch_up, check_removal, holdings, lack_of_hosts, lack_of_room};
use super::scratch::{LoadError, load_snapshot};
use super::scrub_file::ScrubFile;
use super::thread::{Parts, start_on_first_use};
use crate::file_system::FileSystem;
use crate::namespace_budget::NamespaceBudget;
use crate::page_files::PageFiles;
use crate::{Config, Status, worker};

const LANE: Lane = Lane(2);
const CLIENTS: &str = "WebHDFS clients";
const TLS_LABEL: &str = "files_tls";

/// The fixed facts about the service.
pub const DESCRIPTOR: Descriptor = Descriptor {
    weights: Weights { memory: 14, more_memory: 12, descriptors: 16, disk: 45 },
    sizing: Some(crate::budget::SIZING),
    runs_on_workers: true,
    recovery_entry: |group, node, _| (group == GROUP).then(|| quorate_files::recovery_entry(node)),
    set_up,
    ..Descriptor::new::<Status>(quorate_files::SERVICE, Backup::Group(GROUP, restore))
};

fn restore(
    snapshot: &mut dyn std::io::Read,
    options: RestoreOptions,
) -> std::io::Result<Box<dyn FirstState>> {
    Ok(Box::new(first_state(snapshot, options.backup)?.0))
}

/// Turns a backup's snapshot into the state of a new cluster. Also returns the lifecycle rules that
/// this has disabled.
pub fn first_state(
    snapshot: &mut dyn std::io::Read,
    backup: u64,
) -> Result<(State, Vec<quorate_s3::Paused>), LoadError> {
    let mut state = load_snapshot(snapshot)?;
    let paused = quorate_s3::pause_all(state.reset_for_new_cluster(backup));
    Ok((state, paused))
}

fn set_up(node: &mut SetUp) -> serde_json::Value {
    node.with_min_replicas(serde_json::json!({
        "listen": node.port(9870),
        "s3": { "listen": node.port(9000) },
        "tls": node.tls("want"),
    }))
}

/// What the service adds to the admin port.
pub const WEB: Web = Web {
    other_pages: &[Page {
        name: "s3",
        title: "S3",
        html: include_str!("dashboard/s3.html"),
        script: include_str!("dashboard/s3.js"),
    }],
    modules: &[
        ("s3-requests.js", include_str!("dashboard/s3-requests.js")),
        ("s3-browser.js", include_str!("dashboard/s3-browser.js")),
        ("s3-buckets.js", include_str!("dashboard/s3-buckets.js")),
        ("s3-objects.js", include_str!("dashboard/s3-objects.js")),
    ],
    dashboard_routes: crate::dashboard::routes,
    backup_routes: crate::backup::routes,
    routes: &[crate::api::ROUTES],
    grants: &[
        scope::GRANT,
        scope::READ_GRANT,
        super::http::s3::GRANT,
        super::http::s3::READ_GRANT,
        super::http::s3::WRITE_GRANT,
    ],
    ..Web::new(Page {
        name: "files",
        title: "Files",
        html: include_str!("dashboard/files.html"),
        script: include_str!("dashboard/files.js"),
    })
};

impl NodeService for Config {
    fn is_enabled(&self) -> bool {
        self.is_on()
    }

    fn open(&self, node: &mut OpenContext<'_>) -> Result<Option<Start>, ServeError> {
        if node.config.is_worker() && !self.is_on() {
            return Ok(None);
        }
        let config = self.clone();
        let tls = config.tls.as_ref().map(|tls| node.loader.acceptor(TLS_LABEL, tls, |_| {}));
        let tls = tls.transpose().map_err(ConfigError::from)?;
        let is_exposed = tls.is_none() && (config.allow_anonymous || config.tokens.is_some());
        let options = PortOptions { tls, ..PortOptions::default() };
        let s3_port =
            config.s3.listen.map(|address| Port::bind(address, "S3 clients")).transpose()?;
        // S3 ignores certificates, and a request for one makes browsers show a dialog.
        let s3_tls = match &config.tls {
            Some(tls) if s3_port.is_some() && tls.client_certificate == ClientCertificate::Want => {
                Some(
                    node.loader
                        .acceptor_without_clients(TLS_LABEL, tls)
                        .map_err(ConfigError::from)?,
                )
            }
            _ => options.tls.clone(),
        };
        let s3_options = PortOptions { tls: s3_tls, ..options.clone() };
        let s3_port = s3_port.map(|port| port.with(s3_options).warn_unless(options.tls.is_some()));
        let port = config.listen.map(|address| Port::bind(address, CLIENTS)).transpose()?;
        let port = port.map(|port| port.with(options).warn_unless(!is_exposed));
        Ok(Some(Box::new(move |node| start(node, &config, port, s3_port))))
    }

    fn ports(&self, own: &MemberAddress) -> Vec<(&'static str, Option<ClientPort>)> {
        let at = |listen| ClientPort::at(listen, own, self.tls.is_some());
        vec![("webhdfs", at(self.listen)), ("s3", at(self.s3.listen))]
    }

    fn check(&self, _: &NodeConfig) -> Result<(), ConfigError> {
        Self::check(self)
    }

    fn resolve(&mut self, directory: &Path) {
        Self::resolve(self, directory);
    }

    fn tls(&self) -> Option<(&'static str, &ClientTls)> {
        Some((TLS_LABEL, self.tls.as_ref()?))
    }
}

fn start(
    node: &mut StartContext<'_>,
    config: &Config,
    port: Option<Port>,
    s3_port: Option<Port>,
) -> Result<Box<dyn Running>, ServeError> {
    let queue =
        (!node.is_worker()).then(|| Arc::new(MasterQueue::new(&node.groups.group_waker(GROUP))));
    let (shared, commands) = Shared::new(queue.clone());
    let (file_system, calls) = FileSystem::new(shared.clone());
    let files = config.is_on().then(|| file_system.clone());
    let (to_control, requests) = mpsc::unbounded_channel();
    node.exports.insert(file_system.clone());
    if config.is_on() {
        node.exports.insert::<Arc<dyn FileAccess>>(Arc::new(file_system.clone()));
    }

    let disks = Disks::new(config, node.data_dir)?;
    let scrub_file = ScrubFile::open(node.data_dir.path(), shared.clone());
    let budget = Budget::new(config, node.budgets, disks.count());
    let page_files = PageFiles::new(node.data_dir.path(), node.config.disk_reserve_bytes());
    let address = config.listen.zip(node.config.own_address());
    let address = address
        .map(|(listen, own)| reachable(&listen.to_string(), &own.member))
        .unwrap_or_default();
    let namespace = if let Some(queue) = queue {
        let namespace = NamespaceBudget::open(node, page_files, budget.namespace.clone())?;
        let adapter = MasterAdapter::start(
            node,
            config,
            address,
            (shared.clone(), queue),
            requests,
            file_system.clone(),
            namespace.clone(),
        );
        let core = config.core(&budget.limits, node.level.get());
        let master = Master::new(node.node(), core, first_request()?);
        let pool = namespace.pool.clone();
        let create = move || (State::with_pool(pool), master, adapter);
        node.groups.host_service(GROUP, Some("files"), |_| {}, create)?;
        Some(namespace)
    } else {
        if DataDir::is_worker_at(node.data_dir.path()) == Some(true) {
            page_files.discard()?;
        }
        if !address.is_empty() {
            let url = redirects::url(&address, config.tls.is_some());
            node.published.send_modify(|all| _ = all.insert(DESCRIPTOR.name.into(), url));
        }
        worker::start(node, address, shared.clone(), requests, file_system.clone());
        None
    };

    let for_lane = shared.clone();
    let connector = node.open_lane(LANE, move |member, channel| {
        for_lane.send(Command::Connection(member, Box::new(channel)));
        for_lane.needed.notify_one();
    });
    let parts = Parts {
        config: config.clone(),
        access: Access::new(config, &node.config.admin_names)?.with_users(&node.users),
        disks,
        scrub_file: scrub_file.clone(),
        budget,
        connector,
        level: node.level.clone(),
        shared: shared.clone(),
        keys: Keyring::open(config.s3.keys.clone(), node.users.clone())?,
        commands: Arc::new(Mutex::new(commands)),
        calls: Arc::new(Mutex::new(calls)),
        to_control,
        is_worker: node.is_worker(),
    };
    spawn_essential("files supervisor", start_on_first_use(parts, [port, s3_port], random_u64()?));
    let inbox = node.inbox.clone();
    let running = RunningFiles { shared, inbox, file_system, files, scrub_file, namespace };
    running.reconfigure(config);
    Ok(Box::new(running))
}

struct RunningFiles {
    shared: Arc<Shared>,
    inbox: Inbox,
    file_system: FileSystem,
    /// The same handle as `file_system`, or `None` if this node serves no clients.
    files: Option<FileSystem>,
    scrub_file: Arc<ScrubFile>,
    namespace: Option<NamespaceBudget>,
}

impl Running for RunningFiles {
    fn reconfigure(&self, table: &dyn Any) {
        let Some(config) = table.downcast_ref::<Config>() else { return };
        self.shared.activity().scrub_period = Duration::from_millis(config.scrub_period_ms);
        self.shared.config.send_replace(config.clone());
    }

    fn close(&self) {
        self.shared.closing.send_replace(true);
    }

    fn flush(&self) -> LocalFuture<'_, ()> {
        // After a failure, the next start repeats a few seconds of the scrub.
        Box::pin(async { _ = self.scrub_file.save(Duration::ZERO).await })
    }

    fn catch_up(&self) -> LocalFuture<'_, bool> {
        Box::pin(catch_up(&self.inbox))
    }

    fn check_removal<'a>(&'a self, departure: &'a Departure) -> LocalFuture<'a, Option<String>> {
        Box::pin(check_removal(&self.inbox, &self.file_system, departure))
    }

    fn objection<'a>(&'a self, intent: Intent<'a>) -> LocalFuture<'a, Option<String>> {
        Box::pin(async move {
            match intent {
                Intent::Drain(node) => lack_of_room(&self.inbox, node).await,
                Intent::Set("files.coding", value) => {
                    let topology = self.shared.topology.borrow().clone()?;
                    lack_of_hosts(&self.inbox, &topology, value.as_str()?.parse().ok()?).await
                }
                Intent::Set(..) => None,
            }
        })
    }

    fn holdings(&self, node: NodeId) -> LocalFuture<'_, Vec<Holding>> {
        Box::pin(async move {
            vec![Holding { what: HOLDINGS, count: holdings(&self.inbox, node).await }]
        })
    }

    fn prepare_for<'a>(&'a self, user: &'a User) -> LocalFuture<'a, std::io::Result<()>> {
        Box::pin(async move {
            let Some(files) = &self.files else { return Ok(()) };
            for path in scope::directories(user) {
                files.make_directory_for(&user.name, &path).await?;
            }
            Ok(())
        })
    }

    fn chart_metrics(&self, node: &NodeStatus) -> Vec<ChartMetric> {
        let activity = self.shared.activity();
        let of_files = [
            ChartMetric::Counter("webhdfs.requests", activity.requests),
            ChartMetric::Counter("files.written", activity.counters.written_bytes),
            ChartMetric::Counter("files.read", activity.counters.read_bytes),
            ChartMetric::Gauge("files.bytes", node.services.get::<Status>().bytes),
        ];
        [of_files, activity.s3.chart_metrics()].concat()
    }

    fn add_metrics<'a>(
        &'a self,
        node: &'a NodeStatus,
        metrics: &'a mut Metrics,
    ) -> LocalFuture<'a, ()> {
        Box::pin(async {
            node.services.get::<Status>().add_metrics(&self.shared.activity(), metrics);
            if self.files.is_some()
                && let Some(namespace) = &self.namespace
            {
                namespace.add_metrics(metrics);
            }
            buckets(&self.inbox).await.iter().for_each(|it| BucketUsage::add_metrics(it, metrics));
        })
    }
}
