//! Plugs the guest service into the node.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use quorate_admin::{Page, Web};
use quorate_contracts::NodeId;
use quorate_guests::{NodeInfo, Peer, Registrar, Registry, Request};
use quorate_roster::Role;
use quorate_runtime::budget::{Budgets, Weights};
use quorate_runtime::catalog::set_up::SetUp;
use quorate_runtime::catalog::{Backup, Descriptor};
use quorate_runtime::cluster::views::shorten_election_timeout;
use quorate_runtime::config::MemberAddress;
use quorate_runtime::error::ServeError;
use quorate_runtime::groups::{GroupLink, GroupQueue, Inbox, first_request};
use quorate_runtime::members::{Lane, PlacementWatch};
use quorate_runtime::net::Port;
use quorate_runtime::service::{
    ChartMetric, Departure, Holding, LocalFuture, NodeService, OpenContext, Running, Start,
    StartContext,
};
use quorate_runtime::status::{ClientPort, NodeStatus};
use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_runtime::threads::tasks::{spawn_essential, spawn_local};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::adapter::GuestsAdapter;
use super::budget::Budget;
use super::local_guests::{GROUP, LocalGuests};
use super::{api, calls, links, remote};
use crate::{Config, Status};

const LANE: Lane = Lane(4);
/// If this many requests wait for the group, it is stalled, and further ones are dropped. Replicas
/// repeat their commands, and calls time out.
const QUEUED_MAX: usize = 4_096;
/// This timeout is short, because the other services' replica counts wait for this service's.
const HOLDINGS_TIMEOUT: Duration = Duration::from_millis(600);
const GUARD_TIMEOUT: Duration = Duration::from_secs(5);

/// The service's static description. Backups save each guest through its own route.
pub const DESCRIPTOR: Descriptor = Descriptor {
    weights: Weights { memory: 2, more_memory: 8, descriptors: 4, disk: 5 },
    runs_on_workers: true,
    set_up,
    ..Descriptor::new::<Status>("guests", Backup::Items)
};

/// By default, the ports without TLS listen only on loopback.
fn set_up(node: &mut SetUp) -> serde_json::Value {
    let listen = format!("127.0.0.1:{}", node.port(7600).port());
    let own = &node.certificate;
    serde_json::json!({
        "listen": listen, "port_offset": node.port_offset, "tls_address": node.listen,
        "certificates": { "node": { "certificate": own["certificate"], "key": own["key"] } },
    })
}

/// The service's additions to the admin port.
pub const WEB: Web = Web {
    admin_routes: api::routes,
    routes: &[crate::routes::ROUTES],
    grants: &[quorate_runtime::cluster::users::GrantKind::whole(crate::routes::GRANT)],
    ..Web::new(Page {
        name: "guests",
        title: "Guests",
        html: include_str!("dashboard/guests.html"),
        script: include_str!("dashboard/guests.js"),
    })
};

impl NodeService for Config {
    fn is_enabled(&self) -> bool {
        self.listen.is_some()
    }

    fn open(&self, _: &mut OpenContext<'_>) -> Result<Option<Start>, ServeError> {
        let address = self.listen;
        let listener = address.map(|it| Port::bind(it, "the edges of guests")).transpose()?;
        let config = self.clone();
        Ok(Some(Box::new(move |node| start(node, &config, listener))))
    }

    fn ports(&self, own: &MemberAddress) -> Vec<(&'static str, Option<ClientPort>)> {
        vec![("guests", ClientPort::at(self.listen, own, false))]
    }

    fn resolve(&mut self, directory: &Path) {
        let files =
            self.certificates.values_mut().flat_map(|it| [&mut it.certificate, &mut it.key]);
        files.chain(&mut self.program).for_each(|path| *path = directory.join(&path));
    }
}

fn start(
    node: &mut StartContext<'_>,
    config: &Config,
    listener: Option<Port>,
) -> Result<Box<dyn Running>, ServeError> {
    let waker = Rc::new(Notify::new());
    let for_queue = waker.clone();
    let to_group = (!node.is_worker()).then(|| node.groups.group_waker(GROUP).queue());
    let queue = match to_group.clone() {
        None => RequestQueue::new(move || for_queue.notify_one()),
        Some(group) => RequestQueue::with_handler(move |batch| {
            let room = QUEUED_MAX.saturating_sub(group.len());
            batch.into_iter().take(room).for_each(|request| group.push(request));
        }),
    };
    let local_guests = Rc::new(LocalGuests {
        config: config.clone(),
        budget: Budget::new(node.budgets, DESCRIPTOR.name, config),
        directory: node.data_dir.path().join("guests"),
        connector: node.connector(LANE),
        level: node.level.clone(),
        certified: node.certified.clone(),
        queue,
        last_request: Cell::new(first_request()?),
        placement: node.placement.clone(),
        guests: RefCell::default(),
        is_owner_only: node.config.owner_only,
        stop_deadline: Default::default(),
    });
    match to_group {
        None => remote::start(node, local_guests.clone(), waker),
        Some(queue) => host(node, local_guests.clone(), queue)?,
    }
    let accept = |port| links::accept_edges(local_guests.clone(), port);
    let edges = listener.map(|port| spawn_essential("guests port", accept(port)));
    let budgets = node.budgets.clone();
    let inbox = node.inbox.clone();
    let running = RunningGuests { edges, inbox, budgets, local_guests: local_guests.clone() };
    node.open_lane(LANE, move |member, channel| {
        if let Ok(channel) = channel.attach() {
            spawn_local(links::read_greeting(local_guests.clone(), Peer::Member(member), channel));
        }
    });
    Ok(Box::new(running))
}

/// Starts the registry's group. A node votes in this group even if it does not host guests, so that
/// it can act as a tie-breaker between two nodes that do.
fn host(
    node: &mut StartContext<'_>,
    local_guests: Rc<LocalGuests>,
    queue: GroupQueue<Request>,
) -> Result<(), ServeError> {
    spawn_essential("guests topology", follow_placement(node.placement.clone(), queue.clone()));
    let (link, _) = GroupLink::open(&node.links, GROUP, node.groups.group_waker(GROUP), |_| {});
    let (control, events) = mpsc::unbounded_channel();
    spawn_essential("guests calls", calls::serve(local_guests.clone(), events));
    node.groups.report_locally(move |status| status.services.set(local_guests.status()));
    let registrar = Registrar::new(node.node());
    let adapter = GuestsAdapter::new(queue, link, control, node.budgets.demand(DESCRIPTOR.name));
    let create = move || (Registry::default(), registrar, adapter);
    Ok(node.groups.host_service(GROUP, None, shorten_election_timeout, create)?)
}

/// Keeps the registrar informed of the nodes.
async fn follow_placement(mut changes: PlacementWatch, queue: GroupQueue<Request>) {
    loop {
        let placement = changes.borrow_and_update().clone();
        let describe = |node: NodeId| NodeInfo {
            is_worker: placement.role(node) == Some(Role::Worker),
            runs_guests: (placement.table.nodes.get(&node))
                .is_none_or(|row| row.registration.services.contains(DESCRIPTOR.name)),
            is_draining: placement.is_draining(node),
        };
        let nodes = placement.addresses().into_keys();
        queue.push(Request::Nodes(nodes.map(|node| (node, describe(node))).collect()));
        if changes.changed().await.is_err() {
            return;
        }
    }
}

struct RunningGuests {
    edges: Option<JoinHandle<()>>,
    inbox: Inbox,
    budgets: Budgets,
    local_guests: Rc<LocalGuests>,
}

impl Running for RunningGuests {
    fn chart_metrics(&self, node: &NodeStatus) -> Vec<ChartMetric> {
        let guests = node.services.get::<Status>().all.iter();
        let own = guests.filter(|guest| guest.primary == Some(node.id));
        vec![ChartMetric::Gauge("guests.primaries", own.count() as u64)]
    }

    fn reconfigure(&self, _: &dyn Any) {
        let LocalGuests { budget, config, .. } = &*self.local_guests;
        budget.set_share(self.budgets.share(DESCRIPTOR.name), config);
    }

    fn close(&self) {
        self.edges.iter().for_each(JoinHandle::abort);
    }

    fn check_removal<'a>(&'a self, departure: &'a Departure) -> LocalFuture<'a, Option<String>> {
        Box::pin(async move {
            let query = self.inbox.query(GROUP, calls::Losses(departure.clone()));
            match &timeout(GUARD_TIMEOUT, query).await.map(Option::unwrap_or_default).as_deref() {
                Ok([]) => None,
                Ok([name]) => Some(format!("the guest {name}")),
                Ok(names) => Some(format!("the guests {}", names.join(", "))),
                Err(_) => Some("a guest (their service does not answer)".into()),
            }
        })
    }

    fn holdings(&self, node: NodeId) -> LocalFuture<'_, Vec<Holding>> {
        Box::pin(async move {
            let query = calls::Holdings(node);
            let answer = timeout(HOLDINGS_TIMEOUT, self.inbox.query(GROUP, query)).await;
            let count = answer.ok().flatten();
            vec![Holding { what: "guest replicas", count }]
        })
    }
}
