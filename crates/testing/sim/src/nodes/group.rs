//! Hosts the production `quorate_node::Group` in the simulator. The scenario plays the part of the
//! group's clients.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::marker::PhantomData;
use std::rc::Rc;

use quorate_contracts::{GroupId, NodeId, RaftService, Recovered, RequestId, Time};
use quorate_node::{ClientAdapter, Group, Hosted};
use quorate_raft::{Config, Raft, Replica};
use quorate_roster::{List, Registrar, SystemState};

use crate::nodes::environment::SimEnvironment;
use crate::nodes::invariants::Checks;
use crate::nodes::members::Listed;
use crate::nodes::thread::Threaded;

/// Replies to clients, each with the server that sent it.
type Replies<R> = Rc<RefCell<Vec<(NodeId, R)>>>;

/// A typed handle to a group and its service.
pub struct Handle<S: RaftService> {
    pub(crate) id: GroupId,
    replies: Replies<S::Reply>,
    service: PhantomData<S>,
}

impl<S: RaftService> Handle<S> {
    /// The group's id.
    pub fn id(&self) -> GroupId {
        self.id
    }

    /// Takes the replies sent since the last call.
    pub fn take_replies(&self) -> Vec<(NodeId, S::Reply)> {
        self.replies.take()
    }

    /// Whether any replies are waiting to be taken.
    pub(crate) fn has_replies(&self) -> bool {
        !self.replies.borrow().is_empty()
    }
}

impl<S: RaftService> Clone for Handle<S> {
    fn clone(&self) -> Self {
        Self { id: self.id, replies: self.replies.clone(), service: PhantomData }
    }
}

/// The clients of one server.
pub(crate) struct Clients<S: RaftService> {
    node: NodeId,
    replies: Replies<S::Reply>,
    has_mail: Rc<Cell<bool>>,
}

/// This front end never produces requests, because the scenario submits them directly.
impl<S: RaftService> ClientAdapter<S> for Clients<S> {
    fn requests(&mut self, _: &mut Vec<S::Request>) {}

    fn reply(&mut self, reply: S::Reply) {
        self.replies.borrow_mut().push((self.node, reply));
        self.has_mail.set(true);
    }
}

pub(crate) type Simulated<S> = Group<S, Clients<S>, Checks>;

/// A group with its service type erased.
pub(crate) trait AnyGroup: Hosted<SimEnvironment> + Any {
    fn raft(&self) -> &Raft;

    /// Stalls the group's thread, if it has one.
    fn stall(&mut self, _until: Time) {}
}

impl<S: RaftService + 'static> AnyGroup for Simulated<S> {
    fn raft(&self) -> &Raft {
        self.replica().raft()
    }
}

/// Downcasts a group to the given service.
pub(crate) fn of_service<S: RaftService + 'static>(group: &dyn AnyGroup) -> Option<&Simulated<S>> {
    let group = group as &dyn Any;
    group.downcast_ref().or_else(|| group.downcast_ref::<Threaded<S>>().map(|it| &it.group))
}

/// Mutably downcasts a group to the given service.
pub(crate) fn of_service_mut<S: RaftService + 'static>(
    group: &mut dyn AnyGroup,
) -> Option<&mut Simulated<S>> {
    (group as &mut dyn Any).downcast_mut()
}

/// The inputs for starting a group on a server.
pub(crate) struct Start {
    pub(crate) config: Config,
    pub(crate) recovered: Recovered,
    pub(crate) seed: u64,
}

type Factory = Box<dyn FnMut(Start, &mut SimEnvironment) -> Box<dyn AnyGroup>>;

/// The group definitions for a new cluster.
#[derive(Default)]
pub struct Groups {
    pub(crate) made: Vec<(GroupId, Factory)>,
    pub(crate) listed: Option<Listed>,
    /// Whether a reply or a mailbox's event has arrived since the scenario was last told.
    pub(crate) has_mail: Rc<Cell<bool>>,
}

impl Groups {
    /// Adds the system group, which holds the member list for all groups. The cluster handles this
    /// group's replies itself. [`Cluster::take_changes`](crate::Cluster::take_changes) returns the
    /// results of membership changes.
    pub fn add_registry(&mut self, founders: List) -> Handle<Registrar> {
        let base = founders.clone();
        let group = self.add(GroupId::SYSTEM, move |node, seed| {
            let first = RequestId::first(seed);
            (SystemState::default(), Registrar::new(node, base.clone(), first))
        });
        self.listed = Some(Listed::new(group.clone(), founders));
        group
    }

    /// Adds a group. `make` receives a server id and a seed, and returns an empty state machine and
    /// a service for that server.
    pub fn add<S: RaftService + 'static>(
        &mut self,
        id: GroupId,
        mut make: impl FnMut(NodeId, u64) -> (S::Machine, S) + 'static,
    ) -> Handle<S> {
        let nth = self.made.len();
        let replies = Replies::default();
        let handle = Handle { id, replies: replies.clone(), service: PhantomData };
        let has_mail = self.has_mail.clone();
        let start = move |Start { config, recovered, seed }: Start, env: &mut SimEnvironment| {
            let config = config.of_group(id);
            let durable = recovered.mark;
            let node = config.node;
            let (machine, service) = make(node, seed);
            let replica = Replica::new(config, recovered, machine, service, seed);
            let replica =
                replica.with_skips(env.machine().skips.get(&id).cloned().unwrap_or_default());
            env.started(nth, &replica);
            let clients = Clients { node, replies: replies.clone(), has_mail: has_mail.clone() };
            let group: Simulated<S> = Group::new(id, replica, durable, clients, Checks { nth });
            match env.options.threads && id != GroupId::SYSTEM {
                true => Box::new(Threaded::new(group)) as Box<dyn AnyGroup>,
                false => Box::new(group),
            }
        };
        self.made.push((id, Box::new(start)));
        handle
    }
}
