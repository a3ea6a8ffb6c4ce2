//! The services that a node provides, each in its own folder. The rest of this crate accesses them
//! only through the service list in this module and the traits in `service`.

pub(crate) mod etcd;
pub(crate) mod file_system;
pub(crate) mod files;
pub(crate) mod guests;
pub(crate) mod jobs;
mod published;
pub(crate) mod redis;
mod service;
mod start;
pub(crate) mod zookeeper;

use std::fs::File;
use std::io;
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use crate::admin::{Metrics, NodeStatus};
use crate::dashboard::{Author, EditError, EditResult};
use crate::node::ServeError;
pub(crate) use published::{belongs_to_clients, client_addresses, moved, published};
pub(crate) use service::{LocalFuture, Running, Service, ServiceGroup};
pub(crate) use start::{OpenContext, Start, StartContext};

/// Generates the service list, the configuration struct and the status struct.
macro_rules! services {
    ($($(#[$in_status:meta])* $name:ident: $service:path,)*) => {
        /// All services, in the order in which they start.
        pub(crate) const ALL: &[&dyn Service] = &[$(&$service,)*];

        /// The services' tables in the configuration.
        #[derive(Clone, Debug, Default, Serialize, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        pub struct ServicesConfig {
            $(#[doc = concat!("`[", stringify!($name), "]`")] pub $name: $name::Config,)*
        }

        /// The status of a node's services.
        #[derive(Clone, Debug, Default, Serialize, Deserialize)]
        #[serde(default)]
        pub struct ServicesStatus {
            $($(#[$in_status])* #[doc = stringify!($name)] pub $name: $name::Status,)*
        }
    };
}

// Each line maps a name to a service. The name is used for both the service's folder and its
// configuration table. An attribute on a line changes the service's key in `/status`.
services! {
    #[serde(flatten)]
    zookeeper: zookeeper::ZooKeeper,
    #[serde(rename = "kv")]
    etcd: etcd::Etcd,
    redis: redis::Redis,
    files: files::Files,
    jobs: jobs::JobService,
    guests: guests::Guests,
}

/// The Raft groups of all services.
pub(crate) fn groups() -> impl DoubleEndedIterator<Item = &'static ServiceGroup> {
    ALL.iter().flat_map(|service| service.groups())
}

/// Opens the ports of all enabled services.
pub(crate) fn open(node: &mut OpenContext<'_>) -> Result<Vec<Start>, ServeError> {
    ALL.iter().filter_map(|service| service.open(node).transpose()).collect()
}

/// The services that have started.
#[derive(Clone)]
pub(crate) struct Services(Rc<[Box<dyn Running>]>);

impl Services {
    /// Starts the services whose ports are open.
    pub(crate) fn start(
        opened: Vec<Start>,
        node: &mut StartContext<'_>,
    ) -> Result<Self, ServeError> {
        opened.into_iter().map(|start| start(node)).collect::<Result<_, _>>().map(Self)
    }

    /// Stops accepting clients.
    pub(crate) fn close(&self) {
        self.0.iter().for_each(|service| service.close());
    }

    /// Waits until all requests accepted by other threads have reached the control thread. Call
    /// this after `close`.
    pub(crate) async fn quiesce(&self) {
        for service in &*self.0 {
            service.quiesce().await;
        }
    }

    /// Waits briefly for the last replies to be sent.
    pub(crate) async fn flush(&self) {
        for service in &*self.0 {
            service.flush().await;
        }
    }

    /// Waits until this node has applied every acknowledged write. Returns false if the node could
    /// not catch up.
    pub(crate) async fn catch_up(&self) -> bool {
        for service in &*self.0 {
            if !service.catch_up().await {
                return false;
            }
        }
        true
    }

    /// Takes snapshots of the state that services keep outside their Raft groups. The snapshots are
    /// ordered by service, starting with the service that was added to Quorate most recently.
    pub(crate) async fn back_up(&self, status: &NodeStatus) -> io::Result<Vec<File>> {
        let mut files = Vec::new();
        for service in self.0.iter().rev() {
            files.extend(service.back_up(status).await?);
        }
        if files.len() < status.views.len() {
            return Err(io::Error::other(
                "a service of the cluster is off on this node; ask another node",
            ));
        }
        Ok(files)
    }

    /// Adds the services' metrics.
    pub(crate) async fn add_metrics(&self, status: &NodeStatus, metrics: &mut Metrics) {
        for service in &*self.0 {
            service.add_metrics(status, metrics).await;
        }
    }

    /// Applies an edit from the dashboard.
    pub(crate) async fn edit(&self, edit: &serde_json::Value, author: &Author) -> EditResult {
        let act = edit["act"].as_str().unwrap_or_default();
        let thing = act.rsplit_once('_').map_or("", |(_, thing)| thing);
        match self.0.iter().find_map(|service| service.edit(thing, edit, author)) {
            Some(made) => made.await,
            None => Err(EditError::Malformed(format!("no service knows the act `{act}`"))),
        }
    }
}
