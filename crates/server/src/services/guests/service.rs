//! Plugs the guest service into the node.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;

use axum::Router;
use quorate_guests::{Peer, Registrar, Registry};
use tokio::net::TcpListener;
use tokio::task::{JoinHandle, spawn_local};

use super::front::GuestsFront;
use super::site::{GROUP, Site};
use super::{api, links};
use crate::admin::{AdminHandle, Metrics, NodeStatus};
use crate::dashboard::Page;
use crate::inbox::RequestQueue;
use crate::members::{Lane, LocalMember};
use crate::neighbours::configured;
use crate::node::ServeError;
use crate::ports::listen;
use crate::restored::first_request;
use crate::services::{
    LocalFuture, OpenContext, Running, Service, ServicesConfig, Start, StartContext,
};
use crate::views::shorten_election_timeout;

const LANE: Lane = Lane(4);

/// The guest service. It is not included in backups, because a guest keeps its state in process
/// memory, like any other program.
pub(crate) struct Guests;

impl Service for Guests {
    fn name(&self) -> &'static str {
        "guests"
    }

    fn open(&self, node: &mut OpenContext<'_>) -> Result<Option<Start>, ServeError> {
        let address = node.config.services.guests.listen;
        let listener = address.map(|it| listen(it, "the edges of guests")).transpose()?;
        Ok(Some(Box::new(move |node| start(node, listener))))
    }

    fn resolve(&self, config: &mut ServicesConfig, directory: &Path) {
        config.guests.program.iter_mut().for_each(|path| *path = directory.join(&path));
    }

    fn admin_routes(&self, is_guarded: bool) -> Router<AdminHandle> {
        api::routes(is_guarded)
    }

    fn page(&self) -> Option<&'static Page> {
        Some(&Page {
            name: "guests",
            title: "Guests",
            html: include_str!("dashboard/guests.html"),
            script: include_str!("dashboard/guests.js"),
        })
    }
}

/// Starts the registry's group. A node votes in this group even if it does not host guests, so that
/// it can act as a tie-breaker between two nodes that do.
fn start(
    node: &mut StartContext<'_>,
    listener: Option<TcpListener>,
) -> Result<Box<dyn Running>, ServeError> {
    let site = Rc::new(Site {
        config: node.config.services.guests.clone(),
        directory: node.data_dir.path().join("guests"),
        local_member: LocalMember { lane: LANE, ..node.data_dir.local_member() },
        auth: node.auth.clone(),
        queue: RequestQueue::new(GROUP, node.inbox.clone()),
        last_request: Cell::new(first_request()?),
        members: RefCell::default(),
        guests: RefCell::default(),
    });
    site.set_members(&node.data_dir.roster()?.unwrap_or_else(|| configured(&node.config.members)));
    let (parts, front) =
        ((Registry::default(), Registrar(node.node())), GuestsFront::new(site.clone()));
    node.groups.host_timed((GROUP, None), parts, front, shorten_election_timeout)?;
    let edges = listener.map(|it| spawn_local(links::accept_edges(site.clone(), it)));
    node.lanes.open(LANE, move |member, channel| {
        if let Ok(channel) = channel.attach() {
            spawn_local(links::welcome(site.clone(), Peer::Member(member), channel));
        }
    });
    Ok(Box::new(Open(edges)))
}

struct Open(Option<JoinHandle<()>>);

impl Running for Open {
    fn close(&self) {
        self.0.iter().for_each(JoinHandle::abort);
    }

    fn add_metrics<'a>(
        &'a self,
        node: &'a NodeStatus,
        out: &'a mut Metrics,
    ) -> LocalFuture<'a, ()> {
        Box::pin(async { node.services.guests.add_metrics(out) })
    }
}
