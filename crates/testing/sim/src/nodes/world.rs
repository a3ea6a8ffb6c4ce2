//! A cluster with a single Raft group. Most scenarios need only one group.

use std::ops::{Deref, DerefMut};

use quorate_contracts::{GroupId, NodeId, RaftService, Time};
use quorate_raft::Replica;

use crate::Violation;
use crate::nodes::cluster::{Cluster, WorldOptions};
use crate::nodes::drive::Checked;
use crate::nodes::group::{Groups, Handle, of_service, of_service_mut};
use crate::nodes::thread::threaded;

/// The id of the single group in a [`World`].
const GROUP: GroupId = GroupId(1);

/// A cluster with one group, which runs the service `S`. See [`Cluster`] for the operations that do
/// not depend on the service.
pub struct World<S: RaftService> {
    cluster: Cluster,
    group: Handle<S>,
}

impl<S: RaftService> Deref for World<S> {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl<S: RaftService> DerefMut for World<S> {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

impl<S: RaftService + 'static> World<S> {
    /// Creates servers with empty disks. `make` receives a server id and a seed, and returns an
    /// empty state machine and a service for that server.
    pub fn new(
        seed: u64,
        options: WorldOptions,
        make: impl FnMut(NodeId, u64) -> (S::Machine, S) + 'static,
    ) -> Self {
        let mut groups = Groups::default();
        let group = groups.add(GROUP, make);
        Self { cluster: Cluster::new(seed, options, groups), group }
    }

    /// The handle of the group.
    pub fn group(&self) -> &Handle<S> {
        &self.group
    }

    /// The running leader with the highest term.
    pub fn leader(&self) -> Option<NodeId> {
        self.cluster.leader_of(self.group.id)
    }

    /// A server's replica, if it is up.
    pub fn replica(&self, id: NodeId) -> Option<&Replica<S>> {
        self.cluster.replica(&self.group, id)
    }

    /// All running replicas.
    pub fn up(&self) -> impl Iterator<Item = &Replica<S>> {
        self.cluster.replicas(&self.group)
    }

    /// Submits a client request. Returns false if the server is down or paused.
    pub fn request(&mut self, node: NodeId, request: S::Request) -> Result<bool, Violation> {
        self.cluster.request(&self.group, node, request)
    }

    /// Takes the replies sent since the last call.
    pub fn take_replies(&mut self) -> Vec<(NodeId, S::Reply)> {
        self.group.take_replies()
    }

    /// Like [`run_until`](Cluster::run_until), but stops at the first reply so that clients can react to it.
    pub fn run_until_reply(&mut self, until: Time) -> Checked {
        while !self.group.has_replies() && self.cluster.run_next_event(until)? {}
        if !self.group.has_replies() {
            self.cluster.env.now = self.cluster.env.now.max(until);
        }
        Ok(())
    }
}

impl Cluster {
    /// A group's replica on a server, if the server is up.
    pub fn replica<S: RaftService + 'static>(
        &self,
        group: &Handle<S>,
        id: NodeId,
    ) -> Option<&Replica<S>> {
        let hosted = self.nodes.get(id)?.as_ref()?.group(group.id)?;
        of_service::<S>(hosted).map(|group| group.replica())
    }

    /// A group's running replicas.
    pub fn replicas<S: RaftService + 'static>(
        &self,
        group: &Handle<S>,
    ) -> impl Iterator<Item = &Replica<S>> + use<'_, S> {
        let id = group.id;
        let nodes = self.nodes.values().filter_map(Option::as_ref);
        nodes.filter_map(move |node| Some(of_service::<S>(node.group(id)?)?.replica()))
    }

    /// Submits a client request to a service. Returns false if the server is down or paused, or if
    /// it does not host the service.
    pub fn request<S: RaftService + 'static>(
        &mut self,
        group: &Handle<S>,
        node: NodeId,
        request: S::Request,
    ) -> Result<bool, Violation> {
        use quorate_contracts::Input;
        use quorate_raft::ReplicaRequest;
        let hosted = self.nodes.get(node).and_then(Option::as_ref);
        let has_it = hosted.is_some_and(|hosted| hosted.group(group.id).is_some());
        let reachable = has_it && self.is_awake(node);
        if reachable {
            self.act(node, |node, now, env| {
                let Some(hosted) = node.group_mut(group.id) else { return };
                if let Some(threaded) = threaded::<S>(hosted) {
                    return threaded.request(now, request, env);
                }
                let hosted =
                    of_service_mut::<S>(hosted).expect("a handle is of a group of this cluster");
                hosted.input(now, Input::Requested(ReplicaRequest::Client(request)), env);
            })?;
        }
        Ok(reachable)
    }
}
