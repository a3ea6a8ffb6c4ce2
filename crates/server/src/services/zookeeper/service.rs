//! Integrates the ZooKeeper service into the node. This module opens the ports and handles startup
//! and shutdown.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use axum::Router;
use quorate_contracts::GroupId;
use quorate_zk::server::Server;
use quorate_zk::tree::Tree;
use rustls::ServerConfig as TlsConfig;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::clients::{Arrival, ClientLimits, Reception};
use super::dashboard::Visitor;
use super::front::{ZooKeeperFront, election_port};
use super::relay::{Relay, Replies};
use super::{admin, config, dashboard, metrics};
use crate::admin::{AdminHandle, ClientsStatus, Metrics, NodeStatus};
use crate::config::{ConfigError, MemberAddress, ServeConfig};
use crate::dashboard::{Author, Dashboard, EditResult, Page};
use crate::figures::Stats;
use crate::inbox::RequestQueue;
use crate::node::ServeError;
use crate::ports::{listen, listen_unencrypted};
use crate::services::{
    LocalFuture, OpenContext, Running, Service, ServiceGroup, ServicesConfig, ServicesStatus,
    Start, StartContext,
};
use crate::threads::{ConnectionThread, Remote, ask_all};
use crate::tls::ClientTls;
use crate::tls::renewal::Reloadable;

/// The descriptor of the ZooKeeper service. It is available even when the service is not running.
pub(crate) struct ZooKeeper;

/// The service's only group. Recovery must skip ahead in its log, because clients remember zxids,
/// which are log positions.
const GROUPS: [ServiceGroup; 1] =
    [ServiceGroup { id: GroupId::COORDINATION, recovery_index_gap: 1 << 17 }];

/// How long to wait for the remaining replies to be sent during shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(500);

impl Service for ZooKeeper {
    fn name(&self) -> &'static str {
        "zookeeper"
    }

    fn open(&self, node: &mut OpenContext<'_>) -> Result<Option<Start>, ServeError> {
        let plain =
            node.own.zookeeper.map(|address| listen_unencrypted(address, "ZooKeeper clients"));
        let plain = plain.transpose()?;
        let secure = match (node.own.zookeeper_tls, &node.config.services.zookeeper.tls) {
            (Some(address), Some(tls)) => {
                let tls = node.loader.acceptor("client_tls", tls, |_| ());
                let tls = tls.map_err(ConfigError::from)?;
                Some((listen(address, "ZooKeeper clients with TLS")?, tls))
            }
            _ => None,
        };
        Ok(Some(Box::new(move |node| start(node, Ports { plain, secure }))))
    }

    fn check(&self, config: &ServeConfig) -> Result<(), ConfigError> {
        config.services.zookeeper.check(config)
    }

    fn resolve(&self, config: &mut ServicesConfig, directory: &Path) {
        config.zookeeper.resolve(directory);
    }

    fn tls<'c>(&self, config: &'c ServicesConfig) -> Option<(&'static str, &'c ClientTls)> {
        Some(("client_tls", config.zookeeper.tls.as_ref()?))
    }

    fn aliases(&self) -> &'static [(&'static str, &'static str)] {
        &config::ALIASES
    }

    fn secret_keys(&self) -> &'static [&'static str] {
        &["sasl_passwords", "super_digest"]
    }

    fn groups(&self) -> &'static [ServiceGroup] {
        &GROUPS
    }

    fn published(&self, member: &MemberAddress) -> Option<String> {
        let MemberAddress { member, zookeeper, observer, .. } = member;
        let role = if *observer { "observer" } else { "participant" };
        let address = zookeeper.as_ref()?;
        Some(format!("{member}:{}:{role};{address}", election_port(member)))
    }

    fn moved(&self, line: &mut String, from: &str, to: &str) {
        if let Some(rest) = line.strip_prefix(&format!("{from}:")) {
            *line = format!("{to}:{rest}");
        }
    }

    /// Clients can change the membership with `reconfig`.
    fn clients_edit_members(&self) -> bool {
        true
    }

    fn clients<'s>(&self, status: &'s ServicesStatus) -> Option<&'s ClientsStatus> {
        Some(&status.zookeeper.clients)
    }

    fn add_stats(&self, status: &ServicesStatus, stats: &mut Stats) {
        stats.sessions = status.zookeeper.sessions as u64;
    }

    fn admin_routes(&self, may_back_up: bool) -> Router<AdminHandle> {
        admin::routes(may_back_up)
    }

    fn page(&self) -> Option<&'static Page> {
        Some(&dashboard::PAGE)
    }

    fn dashboard_routes(&self) -> Router<Dashboard> {
        dashboard::routes()
    }
}

/// The client listeners. At least one is present.
struct Ports {
    plain: Option<TcpListener>,
    secure: Option<(TcpListener, Reloadable<TlsConfig>)>,
}

fn start(node: &mut StartContext<'_>, ports: Ports) -> Result<Box<dyn Running>, ServeError> {
    let config = &node.config.services.zookeeper;
    let (queue, serving) =
        (RequestQueue::new(GroupId::COORDINATION, node.inbox.clone()), Rc::new(Notify::new()));
    let (last, term) = node.groups.end(GroupId::COORDINATION);
    tracing::info!(%last, %term, "opened the log");
    let (relays, queues) = start_relays(node, &queue);
    let front = ZooKeeperFront::new(
        queue.clone(),
        serving.clone(),
        node.membership.clone(),
        node.disk.clone(),
        relays.iter().map(Replies::new).collect(),
    );
    let server = Server::new(config.server(node.config)?);
    let group = (GroupId::COORDINATION, Some("coordination"));
    node.groups.host(group, (Tree::new(), server), front)?;

    let limits = ClientLimits {
        packet_bytes_max: config.packet_bytes_max,
        backlog_bytes_max: config.client_backlog_bytes_max,
    };
    let reception = Reception::new(limits, config.connections_max, queues);
    if config.read_only_mode {
        // Accept connections immediately, because read-only clients may connect before this node
        // has caught up. The service decides which clients to admit.
        serving.notify_one();
    }
    let acceptor = tokio::task::spawn_local(accept(reception, serving, ports));
    let visitor = Visitor::new(queue.clone());
    Ok(Box::new(Open { queue, acceptor, visitor, relays }))
}

/// Starts a relay on each connection thread. Also returns the queues among which new connections
/// are distributed.
fn start_relays(
    node: &StartContext<'_>,
    front: &RequestQueue<Arrival>,
) -> (Vec<Remote<Relay>>, Vec<Remote<RequestQueue<Arrival>>>) {
    let front = Remote::new(Rc::new(front.clone()));
    if node.threads.is_empty() {
        return (Vec::new(), vec![front]);
    }
    let start = |thread: &ConnectionThread| {
        let (front, (queue, jobs)) = (front.clone(), Remote::channel());
        let relay = thread.create(|| Relay::new(front));
        relay.run(|relay| {
            drop(tokio::task::spawn_local(jobs.serve(Rc::new(relay.requests.clone()))))
        });
        (relay, queue)
    };
    node.threads.iter().map(start).unzip()
}

/// Accepts clients once the node has caught up.
async fn accept(reception: Reception, serving: Rc<Notify>, ports: Ports) {
    serving.notified().await;
    tracing::info!("serving clients");
    let plain = ports.plain.map(|listener| (listener, None));
    let secure = ports.secure.map(|(listener, tls)| (listener, Some(tls)));
    let accept = async |port| {
        if let Some((listener, tls)) = port {
            reception.clone().accept(listener, tls).await;
        }
    };
    tokio::join!(accept(plain), accept(secure));
}

/// The running service.
struct Open {
    queue: RequestQueue<Arrival>,
    acceptor: JoinHandle<()>,
    /// Applies edits from the dashboard.
    visitor: Visitor,
    relays: Vec<Remote<Relay>>,
}

impl Running for Open {
    fn close(&self) {
        self.acceptor.abort();
    }

    fn quiesce(&self) -> LocalFuture<'_, ()> {
        Box::pin(ask_all(&self.relays, |relay| async move {
            relay.sockets.borrow_mut().drain();
            tokio::task::yield_now().await;
        }))
    }

    fn flush(&self) -> LocalFuture<'_, ()> {
        Box::pin(async {
            _ = timeout(FLUSH_TIMEOUT, ask_all::<_, _, ()>(&self.relays, Relay::flush)).await
        })
    }

    fn catch_up(&self) -> LocalFuture<'_, bool> {
        Box::pin(async {
            let (answer, passed) = oneshot::channel();
            let answer = Box::new(|text| drop(answer.send(text)));
            self.queue.push(Arrival::Barrier { answer });
            passed.await.is_ok()
        })
    }

    fn add_metrics<'a>(
        &'a self,
        _: &'a NodeStatus,
        metrics: &'a mut Metrics,
    ) -> LocalFuture<'a, ()> {
        Box::pin(async move {
            let (answer, mntr) = oneshot::channel();
            let answer = Box::new(|text| drop(answer.send(text)));
            self.queue.push(Arrival::Word { word: *b"mntr", answer });
            metrics::add(metrics, &mntr.await.unwrap_or_default());
        })
    }

    fn edit(
        &self,
        thing: &str,
        edit: &Value,
        author: &Author,
    ) -> Option<LocalFuture<'static, EditResult>> {
        (thing == "znode").then(|| self.visitor.edit(edit, author))
    }
}

#[cfg(test)]
mod tests {
    use quorate_roster::Member;

    use super::*;
    use crate::services::moved;

    /// ZK-18: ZooKeeper clients see a member's new address even if the address was changed through
    /// another API.
    #[test]
    fn changing_a_members_address_updates_its_server_line() {
        let line = "h1:1:2:participant;c1:3".to_string();
        let published = [(ZooKeeper.name().to_string(), line)].into();
        let member = Member { address: "h1:1".into(), votes: true, published };
        let moved = moved(&member, "new:7");
        assert_eq!(moved.published["zookeeper"], "new:7:2:participant;c1:3");
        assert_eq!(moved.address, "new:7");
    }
}
