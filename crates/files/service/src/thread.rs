//! Starts the data thread when the file system is first used. The thread's heartbeats then cause
//! the voters to start their data threads, and the voters tell the other nodes.
//!
//! A thread that fails starts again, as it would after a crash of the node. Meanwhile its ports stay
//! bound and close each new connection, and the calls of other services wait.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{Random, Time};
use quorate_files::{DataDriver, DataNode, Input};
use quorate_runtime::cluster::level::ClusterLevel;
use quorate_runtime::members::Connector;
use quorate_runtime::net::Port;
use quorate_runtime::os::Uptime;
use quorate_runtime::threads::event_loop::{EventLoop, FailedRun, RestartableThread};
use quorate_runtime::threads::tasks::{keep_running, spawn_essential};
use tokio::sync::{Mutex, mpsc};

use super::budget::Budget;
use super::config::Config;
use super::data_path::{Commands, DataPath, Shared, ToControl};
use super::disks::Disks;
use super::http::s3::{Gateway, Keyring, expire_regularly};
use super::http::{Access, Api, Protocol, accept, serve_services};
use super::io::Io;
use super::neighbours::Neighbours;
use super::scrub_file::ScrubFile;
use crate::file_system::FileCommand;

/// What each run of the thread starts with. A run locks the two queues until it ends.
#[derive(Clone)]
pub(super) struct Parts {
    pub(super) config: Config,
    pub(super) access: Access,
    pub(super) disks: Disks,
    pub(super) scrub_file: Arc<ScrubFile>,
    pub(super) budget: Budget,
    pub(super) connector: Connector,
    pub(super) level: ClusterLevel,
    pub(super) shared: Arc<Shared>,
    pub(super) keys: Keyring,
    pub(super) commands: Arc<Mutex<Commands>>,
    pub(super) calls: Arc<Mutex<mpsc::Receiver<FileCommand>>>,
    pub(super) to_control: mpsc::UnboundedSender<ToControl>,
    pub(super) is_worker: bool,
}

/// The ports of WebHDFS and of S3.
type Ports = [Option<Port>; 2];

pub(super) async fn start_on_first_use(parts: Parts, ports: Ports, seed: u64) {
    let [port, s3_port] = &ports;
    let first_call = tokio::select! {
        () = async {}, if parts.disks.were_used() => None,
        () = parts.shared.needed.notified() => None,
        Some(_) = async { Some(port.as_ref()?.wait_for_client().await) } => None,
        Some(_) = async { Some(s3_port.as_ref()?.wait_for_client().await) } => None,
        Some(call) = async { parts.calls.lock().await.recv().await } => Some(call),
    };
    parts.shared.set_started();
    let mut closing = parts.shared.closing.subscribe();
    // A node that stops must close its ports.
    tokio::select! {
        () = supervise(parts, ports, seed, first_call) => {}
        _ = closing.wait_for(|is_closing| *is_closing) => {}
    }
}

async fn supervise(parts: Parts, ports: Ports, seed: u64, mut first_call: Option<FileCommand>) {
    let mut thread = RestartableThread::new("files");
    for restarts in 0.. {
        _ = parts.to_control.send(ToControl::Started);
        let [port, s3_port] =
            ports.each_ref().map(|it| it.as_ref().map(Port::try_clone).transpose());
        let own = parts.clone();
        let first_call = first_call.take();
        let main = async move || run(own, [port?, s3_port?], seed, restarts, first_call).await;
        let Err(failure) = thread.run(main).await else { return };
        parts.shared.set_down(true);
        wait_for_restart(failure, &parts, &ports).await;
        parts.shared.set_down(false);
    }
}

/// Closes new connections, and drops the messages that were meant for the failed run.
async fn wait_for_restart(failure: FailedRun, parts: &Parts, ports: &Ports) {
    let [refuse_webhdfs, refuse_s3] = ports.each_ref().map(async |port| {
        if let Some(port) = port {
            port.refuse_all().await;
        }
    });
    let drop_commands = async {
        let mut commands = parts.commands.lock().await;
        while commands.recv().await.is_some() {}
    };
    tokio::select! {
        () = failure.wait() => {}
        _ = async { tokio::join!(refuse_webhdfs, refuse_s3, drop_commands) } => {}
    }
}

async fn run(
    parts: Parts,
    [port, s3_port]: Ports,
    seed: u64,
    restarts: u64,
    first_call: Option<FileCommand>,
) -> io::Result<()> {
    let Parts { config, disks, connector, level, scrub_file, .. } = parts;
    let core = config.core(&parts.budget.limits, level.get());
    let core = quorate_files::Config { disk_names: disks.names(), ..core };
    let id = connector.identity().node;
    let seed = Random::new(seed ^ restarts).next_u64();
    let mut node = DataNode::new(id, core, disks.count(), seed);
    node.resume_scrub(parts.shared.activity().scrub);
    let mut driver =
        if parts.is_worker { DataDriver::on_worker(node) } else { DataDriver::new(node) };
    if restarts > 0 {
        driver.report_restart();
    }
    let neighbours = Neighbours::new(disks.data_dir.clone());
    let data_path = DataPath::new(driver, neighbours, parts.shared, parts.to_control);
    keep_running("scrub position", move || scrub_file.clone().save_regularly());
    spawn_essential("settings", follow_settings(data_path.clone(), level.clone()));
    let api = Api::new(data_path.clone(), parts.access, parts.budget, level);
    if let Some(port) = port {
        spawn_essential("WebHDFS port", accept(api.clone(), port, Protocol::WebHdfs));
    }
    let gateway = s3_port.is_some().then(|| Gateway::new(&api, &config, parts.keys));
    if let Some((port, gateway)) = s3_port.zip(gateway.clone()) {
        spawn_essential("S3 port", accept(api.clone(), port, Protocol::S3(gateway)));
    }
    let expiring = api.clone();
    let pause = Duration::from_millis(config.s3.expiry_pause_ms);
    keep_running("S3 expiry", move || expire_regularly(expiring.clone(), id, pause));
    let calls = parts.calls.lock_owned().await;
    spawn_essential("calls of other services", serve_services(api, gateway, first_call, calls));
    let mut event_loop = EventLoop::new(data_path.shared.waker.clone());
    let commands = parts.commands.lock_owned().await;
    let uptime = Uptime::start();
    let mut topology = data_path.shared.topology.subscribe();
    topology.mark_changed();
    let shrink_at = Time::ZERO;
    let mut io = Io { data_path, connector, disks, commands, topology, uptime, shrink_at };
    match event_loop.run(&mut io).await {}
}

async fn follow_settings(data_path: Rc<DataPath>, level: ClusterLevel) {
    let tune = |config: &Config, level| {
        data_path.wake().input(Input::Tune(Box::new(config.tuning(level))));
    };
    data_path.shared.follow_settings(level, tune).await;
}
