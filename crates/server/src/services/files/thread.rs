//! Starts the data thread when the file system is first used. The thread's heartbeats then cause
//! the other members to start their data threads.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use quorate_files::DataNode;
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::mpsc;
use tokio::task::spawn_local;

use super::config::Config;
use super::disks::Disks;
use super::driver::Driver;
use super::http::{Access, Api, Port, accept, serve_services};
use super::hub::{Commands, Hub, Shared, ToMaster};
use super::links::Links;
use crate::members::{LocalMember, MemberAuth};
use crate::services::file_system::FileOrder;
use crate::tls::renewal::Reloadable;

/// The startup parameters of the data thread.
pub(super) struct Setup {
    pub(super) config: Config,
    pub(super) access: Access,
    pub(super) disks: Disks,
    pub(super) local_member: LocalMember,
    pub(super) auth: MemberAuth,
    pub(super) seed: u64,
    pub(super) shared: Arc<Shared>,
    pub(super) listener: Option<std::net::TcpListener>,
    pub(super) tls: Option<Reloadable<ServerConfig>>,
    pub(super) orders: Commands,
    pub(super) calls: mpsc::Receiver<FileOrder>,
    pub(super) to_master: ToMaster,
}

pub(super) async fn start_on_first_use(mut setup: Setup) {
    let first_call = tokio::select! {
        () = async {}, if setup.disks.were_used() => None,
        () = setup.shared.needed.notified() => None,
        Some(_) = await_client(setup.listener.as_ref()) => None,
        Some(call) = setup.calls.recv() => Some(call),
    };
    let thread = std::thread::Builder::new().name("files".into()).spawn(move || {
        let runtime = Builder::new_current_thread()
            .thread_name("files disk")
            .enable_all()
            .build_local(LocalOptions::default());
        runtime.and_then(|runtime| runtime.block_on(run(setup, first_call))).unwrap_or_else(report);
    });
    thread.map(drop).unwrap_or_else(report);
}

fn report(error: io::Error) {
    tracing::error!(%error, "the file service has stopped on this node; fix the cause and restart the node");
}

/// Waits until a client connects, without accepting the connection.
async fn await_client(listener: Option<&std::net::TcpListener>) -> Option<io::Result<()>> {
    // Wrap the listener in a `TcpStream`, because tokio's listener cannot wait for a connection
    // without accepting it.
    let socket = listener?.try_clone().and_then(|it| TcpStream::from_std(OwnedFd::from(it).into()));
    Some(async { socket?.readable().await.map(drop) }.await)
}

async fn run(setup: Setup, first_call: Option<FileOrder>) -> io::Result<()> {
    let Setup { config, disks, local_member, .. } = setup;
    let hub = Hub::new(setup.shared, setup.to_master);
    let api = Api::new(hub.clone(), setup.access, &config);
    if let Some(listener) = setup.listener {
        let port = Port { tls: setup.tls, needs_grant: false };
        spawn_local(accept(api.clone(), TcpListener::from_std(listener)?, port));
    }
    spawn_local(serve_services(api, first_call, setup.calls));
    let node = DataNode::new(local_member.identity.node, config.core(), disks.count(), setup.seed);
    let links = Links::new(hub.clone(), local_member, setup.auth);
    // Run the driver as a separate task, because waking a task is cheaper than waking the runtime's
    // main future.
    Ok(spawn_local(Driver::new(node, hub, links, disks).run(setup.orders)).await?)
}
