//! Plugs the guest service into the node.

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;

use quorate_admin::{Page, Web};
use quorate_guests::{Peer, Registrar, Registry};
use quorate_runtime::budget::Weights;
use quorate_runtime::catalog::Descriptor;
use quorate_runtime::config::{ConfigError, NodeConfig, units};
use quorate_runtime::error::ServeError;
use quorate_runtime::groups::first_request;
use quorate_runtime::members::Lane;
use quorate_runtime::net::Port;
use quorate_runtime::service::{NodeService, OpenContext, Running, Start, StartContext};
use quorate_runtime::views::shorten_election_timeout;
use tokio::task::{JoinHandle, spawn_local};

use super::adapter::GuestsAdapter;
use super::budget::Budget;
use super::local_guests::{GROUP, LocalGuests};
use super::{api, links};
use crate::{Config, Status};

const LANE: Lane = Lane(4);

/// The fixed facts about the service. Backups omit it, because a guest keeps its state in process
/// memory, like any other program.
pub const DESCRIPTOR: Descriptor = Descriptor {
    weights: Weights { memory: 2, more_memory: 8, descriptors: 4, disk: 5 },
    ..Descriptor::new::<Status>("guests")
};

/// What the service adds to the admin port.
pub const WEB: Web = Web {
    admin_routes: api::routes,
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

    fn check(&self, _: &NodeConfig) -> Result<(), ConfigError> {
        let size = |key, set: Option<u64>, least| units::bytes(key, set.unwrap_or(least), least);
        units::check([
            size("process_memory_bytes", self.process_memory_bytes, 16 << 20),
            size("module_memory_bytes", self.module_memory_bytes, 1 << 20),
        ])
    }

    fn resolve(&mut self, directory: &Path) {
        self.program.iter_mut().for_each(|path| *path = directory.join(&path));
    }
}

/// Starts the registry's group. A node votes in this group even if it does not host guests, so that
/// it can act as a tie-breaker between two nodes that do.
fn start(
    node: &mut StartContext<'_>,
    config: &Config,
    listener: Option<Port>,
) -> Result<Box<dyn Running>, ServeError> {
    let local_guests = Rc::new(LocalGuests {
        config: config.clone(),
        budget: Budget::new(node.budgets, DESCRIPTOR.name, config),
        directory: node.data_dir.path().join("guests"),
        connector: node.connector(LANE),
        queue: node.inbox.requests(GROUP),
        last_request: Cell::new(first_request()?),
        members: RefCell::default(),
        guests: RefCell::default(),
    });
    local_guests.set_members(node.roster);
    let (parts, adapter) = (
        (Registry::default(), Registrar::new(node.node())),
        GuestsAdapter::new(local_guests.clone()),
    );
    node.groups.host_timed((GROUP, None), parts, adapter, shorten_election_timeout)?;
    let edges = listener.map(|it| spawn_local(links::accept_edges(local_guests.clone(), it)));
    node.open_lane(LANE, move |member, channel| {
        if let Ok(channel) = channel.attach() {
            spawn_local(links::read_greeting(local_guests.clone(), Peer::Member(member), channel));
        }
    });
    Ok(Box::new(RunningGuests(edges)))
}

struct RunningGuests(Option<JoinHandle<()>>);

impl Running for RunningGuests {
    fn close(&self) {
        self.0.iter().for_each(JoinHandle::abort);
    }
}
