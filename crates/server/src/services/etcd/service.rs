//! Integrates the etcd service into the node. This module opens the port and handles startup and
//! shutdown.

use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use axum::Router;
use quorate_contracts::GroupId;
use quorate_etcd::server::{Context, Request, Server, ServerConfig};
use quorate_etcd::store::Store;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::api::{About, Api, Control, Shared};
use super::archive::FileArchive;
use super::arrival::Arrival;
use super::desk::Desk;
use super::front::EtcdFront;
use super::jwt::Signed;
use super::listen::{Security, accept};
use super::relay::Relay;
use super::{config, dashboard};
use crate::admin::{ClientsStatus, Metrics, NodeStatus, reachable};
use crate::config::{ConfigError, MemberAddress, ServeConfig};
use crate::dashboard::{Author, Dashboard, EditResult, Page};
use crate::data_dir::random_u64;
use crate::figures::Stats;
use crate::inbox::RequestQueue;
use crate::node::ServeError;
use crate::ports::{listen, listen_unencrypted};
use crate::restored::first_request;
use crate::services::{
    LocalFuture, OpenContext, Running, Service, ServiceGroup, ServicesConfig, ServicesStatus,
    Start, StartContext,
};
use crate::threads::{ConnectionThread, Remote, ask_all};
use crate::tls::ClientTls;

/// The descriptor of the etcd service. It is available even when the service is not running.
pub(crate) struct Etcd;

const GROUPS: [ServiceGroup; 1] = [ServiceGroup { id: GroupId::KEY_VALUE, recovery_index_gap: 0 }];

impl Service for Etcd {
    fn name(&self) -> &'static str {
        "etcd"
    }

    fn open(&self, node: &mut OpenContext<'_>) -> Result<Option<Start>, ServeError> {
        let config = &node.config.services.etcd;
        let security = Security::new(config, node.loader).map_err(ConfigError::from)?;
        let signed = config.jwt.as_ref().map(|jwt| Signed::new(jwt, node.loader)).transpose();
        let signed = signed.map_err(|error| ConfigError::Invalid(error.to_string()))?;
        let open = |address| match config.needs_tls() {
            true => listen(address, "etcd clients"),
            false => listen_unencrypted(address, "etcd clients"),
        };
        // A member without an etcd port still replicates the data.
        let listener = node.own.etcd.map(open).transpose()?;
        Ok(Some(Box::new(move |node| start(node, listener, security, signed))))
    }

    fn check(&self, config: &ServeConfig) -> Result<(), ConfigError> {
        config.services.etcd.check()
    }

    fn resolve(&self, config: &mut ServicesConfig, directory: &Path) {
        config.etcd.resolve(directory);
    }

    fn tls<'c>(&self, config: &'c ServicesConfig) -> Option<(&'static str, &'c ClientTls)> {
        Some(("etcd_tls", config.etcd.tls.as_ref()?))
    }

    fn aliases(&self) -> &'static [(&'static str, &'static str)] {
        &config::ALIASES
    }

    fn groups(&self) -> &'static [ServiceGroup] {
        &GROUPS
    }

    /// The member's advertised client address, or empty if it has no etcd port.
    fn published(&self, member: &MemberAddress) -> Option<String> {
        let Some(listens) = member.etcd else { return Some(String::new()) };
        let found_at = || reachable(&listens.to_string(), &member.member);
        Some(member.etcd_advertise.clone().unwrap_or_else(found_at))
    }

    fn clients<'s>(&self, status: &'s ServicesStatus) -> Option<&'s ClientsStatus> {
        Some(&status.etcd.clients)
    }

    fn add_stats(&self, status: &ServicesStatus, stats: &mut Stats) {
        (stats.keys, stats.leases) = (status.etcd.keys, status.etcd.leases as u64);
    }

    fn page(&self) -> Option<&'static Page> {
        Some(&dashboard::PAGE)
    }

    fn dashboard_routes(&self) -> Router<Dashboard> {
        dashboard::routes()
    }
}

fn start(
    node: &mut StartContext<'_>,
    listener: Option<TcpListener>,
    security: Option<Security>,
    signed: Option<Signed>,
) -> Result<Box<dyn Running>, ServeError> {
    let queue = RequestQueue::new(GroupId::KEY_VALUE, node.inbox.clone());
    let (serving, control) = (Rc::new(Notify::new()), start_apis(node, &queue));
    let front = EtcdFront::new(queue.clone(), serving.clone(), signed, control.clone());
    let server = Server::new(server_config(node)?, random_u64()?);
    let store = Store::with_archive(Arc::new(FileArchive::start(node.data_dir.log())?));
    node.groups.host((GroupId::KEY_VALUE, Some("kv")), (store, server), front)?;

    let desk = Desk::new(queue);
    let apis = control.apis.clone();
    let acceptor = listener.map(|listener| {
        let apis = apis.clone();
        tokio::task::spawn_local(async move {
            serving.notified().await;
            accept(apis, listener, security).await;
        })
    });
    Ok(Box::new(Open { apis, desk, acceptor }))
}

/// Creates the request handlers' state on each connection thread. If there are no connection
/// threads, creates it on the current thread.
fn start_apis(node: &StartContext<'_>, front: &RequestQueue<Arrival>) -> Rc<Control> {
    let ((control, jobs), shared) = (Remote::channel(), Shared::default());
    let (about, connections) = (About::new(node, control), shared.connections.clone());
    let start = |thread: &ConnectionThread| {
        let (relay, about, shared) = (Relay::new(front.clone()), about.clone(), shared.clone());
        thread.create(|| Api::new(Desk::new(relay.attach()), about, shared))
    };
    let mut apis: Vec<_> = node.threads.iter().map(start).collect();
    if apis.is_empty() {
        apis.push(Remote::new(Api::new(Desk::new(front.clone()), about, shared)));
    }
    let (inbox, membership) = (node.inbox.clone(), node.membership.clone());
    let control = Rc::new(Control { inbox, membership, apis, connections });
    tokio::task::spawn_local(jobs.serve(control.clone()));
    control
}

fn server_config(node: &StartContext<'_>) -> Result<ServerConfig, ServeError> {
    let config = &node.config.services.etcd;
    Ok(ServerConfig {
        cluster_id: node.data_dir.identity().cluster.0,
        request_bytes_max: config.request_bytes_max,
        quota_bytes: config.quota_bytes,
        progress_notify_ms: config.progress_notify_ms,
        client_idle_ms: config.client_idle_ms,
        history_ms: config.history_ms,
        ..ServerConfig::new(node.node(), first_request()?)
    })
}

/// The running service.
struct Open {
    apis: Vec<Remote<Api>>,
    desk: Desk,
    acceptor: Option<JoinHandle<()>>,
}

impl Running for Open {
    fn close(&self) {
        self.acceptor.iter().for_each(JoinHandle::abort);
    }

    fn quiesce(&self) -> LocalFuture<'_, ()> {
        Box::pin(ask_all(&self.apis, |api| async move {
            api.send_goaway();
            tokio::task::yield_now().await;
        }))
    }

    fn flush(&self) -> LocalFuture<'_, ()> {
        Box::pin(ask_all(&self.apis, |api| async move {
            // Yield so that the last replies reach their connections before the flush.
            tokio::task::yield_now().await;
            api.flush().await;
        }))
    }

    fn catch_up(&self) -> LocalFuture<'_, bool> {
        // Use `AuthStatus`, because it is the cheapest linearizable read that needs no credentials.
        let read = Request::AuthStatus(Default::default());
        Box::pin(async { self.desk.call(&Context::default(), read).await.is_ok() })
    }

    fn add_metrics<'a>(
        &'a self,
        status: &'a NodeStatus,
        metrics: &'a mut Metrics,
    ) -> LocalFuture<'a, ()> {
        status.services.etcd.add_metrics(metrics);
        Box::pin(async {})
    }

    fn edit(
        &self,
        thing: &str,
        edit: &Value,
        author: &Author,
    ) -> Option<LocalFuture<'static, EditResult>> {
        (thing == "key").then(|| dashboard::edit(&self.desk, edit, author))
    }
}
