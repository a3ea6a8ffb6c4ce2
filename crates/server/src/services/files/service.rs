//! Plugs the file system into the node as a service.
//!
//! Every node hosts the master's group, which hibernates until it is used. This allows the service
//! to be enabled on only some of the members. Backups omit the group, because the namespace is
//! useless without its chunks.

use std::net::TcpListener;
use std::path::Path;
use std::sync::Arc;

use axum::Router;
use bytes::Bytes;
use quorate_contracts::{GroupId, NodeId};
use quorate_files::Master;
use rustls::ServerConfig;
use tokio::sync::mpsc;

use super::disks::Disks;
use super::front::{GROUP, MasterFront, removal_guard};
use super::http::Access;
use super::hub::{Command, Shared};
use super::thread::{Setup, start_on_first_use};
use crate::admin::{Metrics, NodeStatus};
use crate::config::{ConfigError, ServeConfig};
use crate::dashboard::{Dashboard, Page};
use crate::data_dir::random_u64;
use crate::group::ClientAdapter;
use crate::members::{Lane, LocalMember};
use crate::neighbours::configured;
use crate::node::ServeError;
use crate::ports::{listen, listen_unencrypted};
use crate::restored::first_request;
use crate::services::file_system::FileSystem;
use crate::services::{
    LocalFuture, OpenContext, Running, Service, ServicesConfig, Start, StartContext,
};
use crate::tls::ClientTls;
use crate::tls::renewal::Reloadable;

const LANE: Lane = Lane(2);
const CLIENTS: &str = "WebHDFS clients";
const TLS_LABEL: &str = "files_tls";

pub(crate) struct Files;

impl Service for Files {
    fn name(&self) -> &'static str {
        "files"
    }

    fn open(&self, node: &mut OpenContext<'_>) -> Result<Option<Start>, ServeError> {
        let config = &node.config.services.files;
        let tls = config.tls.as_ref().map(|tls| node.loader.acceptor(TLS_LABEL, tls, |_| {}));
        let tls = tls.transpose().map_err(ConfigError::from)?;
        let is_exposed = tls.is_none() && (config.allow_anonymous || config.tokens.is_some());
        let listener = match config.listen {
            Some(address) if is_exposed => Some(listen_unencrypted(address, CLIENTS)?.into_std()?),
            Some(address) => Some(listen(address, CLIENTS)?.into_std()?),
            None => None,
        };
        Ok(Some(Box::new(move |node| start(node, listener, tls))))
    }

    fn check(&self, config: &ServeConfig) -> Result<(), ConfigError> {
        config.services.files.check()
    }

    fn resolve(&self, config: &mut ServicesConfig, directory: &Path) {
        config.files.resolve(directory);
    }

    fn tls<'c>(&self, config: &'c ServicesConfig) -> Option<(&'static str, &'c ClientTls)> {
        Some((TLS_LABEL, config.files.tls.as_ref()?))
    }

    fn recovery_entry(&self, group: GroupId, node: NodeId) -> Option<Bytes> {
        (group == GROUP).then(|| quorate_files::recovery_entry(node))
    }

    fn page(&self) -> Option<&'static Page> {
        Some(&Page {
            name: "files",
            title: "Files",
            html: include_str!("dashboard/files.html"),
            script: include_str!("dashboard/files.js"),
        })
    }

    fn dashboard_routes(&self) -> Router<Dashboard> {
        super::dashboard::routes()
    }
}

fn start(
    node: &mut StartContext<'_>,
    listener: Option<TcpListener>,
    tls: Option<Reloadable<ServerConfig>>,
) -> Result<Box<dyn Running>, ServeError> {
    let config = &node.config.services.files;
    let (shared, orders) = Shared::new();
    let (file_system, calls) = FileSystem::new();
    let (to_master, requests) = mpsc::unbounded_channel();
    node.file_system = config.is_on().then(|| file_system.clone());

    let mut front = MasterFront::start(node, shared.clone(), requests, file_system);
    front.members(&node.data_dir.roster()?.unwrap_or_else(|| configured(&node.config.members)));
    let master = Master::new(node.node(), config.core(), first_request()?);
    node.groups.host((GROUP, Some("files")), (Default::default(), master), front)?;
    node.membership.add_guard(removal_guard(node.inbox.clone()));

    let for_lane = shared.clone();
    node.lanes.open(LANE, move |member, channel| {
        for_lane.order(Command::Connection(member, Box::new(channel)));
        for_lane.needed.notify_one();
    });
    tokio::task::spawn_local(start_on_first_use(Setup {
        config: config.clone(),
        access: Access::new(config, &node.config.admin_names)?,
        disks: Disks::new(config, node.data_dir)?,
        local_member: LocalMember { lane: LANE, ..node.data_dir.local_member() },
        auth: node.auth.clone(),
        seed: random_u64()?,
        shared: shared.clone(),
        listener,
        tls,
        orders,
        calls,
        to_master,
    }));
    Ok(Box::new(Open(shared)))
}

struct Open(Arc<Shared>);

impl Running for Open {
    fn close(&self) {
        self.0.closing.send_replace(true);
    }

    fn add_metrics<'a>(
        &'a self,
        node: &'a NodeStatus,
        metrics: &'a mut Metrics,
    ) -> LocalFuture<'a, ()> {
        Box::pin(async { node.services.files.add_metrics(&self.0.activity(), metrics) })
    }
}
