//! Starts the data thread when the file system is first used. The thread's heartbeats then cause
//! the voters to start their data threads, and the voters tell the other nodes.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::Time;
use quorate_files::{DataDriver, DataNode, Input};
use quorate_runtime::event_loop::{EventLoop, spawn_thread};
use quorate_runtime::level::{ClusterLevel, SAFEGUARDS};
use quorate_runtime::members::Connector;
use quorate_runtime::net::Port;
use quorate_runtime::os::Uptime;
use quorate_runtime::tasks::spawn_local;
use tokio::sync::mpsc;

use super::budget::Budget;
use super::config::Config;
use super::data_path::{Commands, DataPath, Shared, ToControl};
use super::disks::Disks;
use super::http::s3::{Gateway, Keyring, expire_regularly};
use super::http::{Access, Api, Protocol, accept, serve_services};
use super::io::Io;
use super::scrub_file::ScrubFile;
use crate::file_system::FileCommand;

/// The startup parameters of the data thread.
pub(super) struct Setup {
    pub(super) config: Config,
    pub(super) access: Access,
    pub(super) disks: Disks,
    pub(super) scrub_file: Arc<ScrubFile>,
    pub(super) budget: Budget,
    pub(super) connector: Connector,
    pub(super) seed: u64,
    pub(super) level: ClusterLevel,
    pub(super) shared: Arc<Shared>,
    pub(super) port: Option<Port>,
    pub(super) s3_port: Option<Port>,
    pub(super) keys: Keyring,
    pub(super) commands: Commands,
    pub(super) calls: mpsc::Receiver<FileCommand>,
    pub(super) to_control: mpsc::UnboundedSender<ToControl>,
    pub(super) is_worker: bool,
}

pub(super) async fn start_on_first_use(mut setup: Setup) {
    let first_call = tokio::select! {
        () = async {}, if setup.disks.were_used() => None,
        () = setup.shared.needed.notified() => None,
        Some(_) = async { Some(setup.port.as_ref()?.wait_for_client().await) } => None,
        Some(_) = async { Some(setup.s3_port.as_ref()?.wait_for_client().await) } => None,
        Some(call) = setup.calls.recv() => Some(call),
    };
    setup.shared.set_started();
    _ = setup.to_control.send(ToControl::Started);
    let thread =
        spawn_thread("files", async move || run(setup, first_call).await.unwrap_or_else(report));
    thread.map(drop).unwrap_or_else(report);
}

fn report(error: io::Error) {
    tracing::error!(%error, "the file service has stopped on this node; fix the cause and restart the node");
}

async fn run(setup: Setup, first_call: Option<FileCommand>) -> io::Result<()> {
    let Setup { config, disks, connector, .. } = setup;
    let core =
        quorate_files::Config { disk_names: disks.names(), ..config.core(&setup.budget.limits) };
    let mut node = DataNode::new(connector.identity().node, core, disks.count(), setup.seed);
    node.resume_scrub(setup.shared.activity().scrub);
    let driver = if setup.is_worker { DataDriver::on_worker(node) } else { DataDriver::new(node) };
    let data_path = DataPath::new(driver, setup.shared, setup.to_control);
    spawn_local(setup.scrub_file.save_regularly());
    spawn_local(report_hangs(data_path.clone(), setup.level.clone()));
    spawn_local(follow_settings(data_path.clone()));
    let api = Api::new(data_path.clone(), setup.access, setup.budget, setup.level.clone());
    if let Some(port) = setup.port {
        spawn_local(accept(api.clone(), port, Protocol::WebHdfs));
    }
    if let Some(port) = setup.s3_port {
        let gateway = Gateway::new(&config, setup.keys, setup.level);
        spawn_local(accept(api.clone(), port, Protocol::S3(gateway)));
    }
    let pause = Duration::from_millis(config.s3.expiry_pause_ms);
    spawn_local(expire_regularly(api.clone(), connector.identity().node, pause));
    spawn_local(serve_services(api, first_call, setup.calls));
    let mut event_loop = EventLoop::new(data_path.shared.waker.clone());
    let (commands, uptime) = (setup.commands, Uptime::start());
    let mut io = Io { data_path, connector, disks, commands, uptime, shrink_at: Time::ZERO };
    match event_loop.run(&mut io).await {}
}

async fn follow_settings(data_path: Rc<DataPath>) {
    let mut config = data_path.shared.config.subscribe();
    config.mark_changed();
    while config.changed().await.is_ok() {
        let tuning = Box::new(config.borrow_and_update().tuning());
        data_path.wake().input(Input::Tune(tuning));
    }
}

async fn report_hangs(data_path: Rc<DataPath>, level: ClusterLevel) {
    level.reached(SAFEGUARDS).await;
    data_path.wake().input(Input::ReportHangs);
}
