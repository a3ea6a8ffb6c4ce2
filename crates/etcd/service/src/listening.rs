//! Starts the request handlers and accepts clients, on the group's own thread.

use std::rc::Rc;

use quorate_runtime::cluster::users::{Lobby, UserWatch};
use quorate_runtime::net::Port;
use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_runtime::threads::tasks::spawn_essential;
use quorate_runtime::threads::{Jobs, Remote};
use tokio::sync::{Notify, oneshot};

use super::api::{Api, NodeInfo, Shared};
use super::group_handle::GroupHandle;
use super::listen;
use super::message::GroupMessage;
use super::relay::ThreadProxy;

/// The inputs for starting the request handlers.
pub(super) struct Handlers {
    /// The etcd port, if this member has one. A member without a port still replicates the data.
    pub(super) port: Option<Port>,
    pub(super) info: NodeInfo,
    pub(super) shared: Shared,
    /// The handle and job queue of each connection thread. Without such threads, there is one entry, for
    /// the group's thread.
    pub(super) apis: Vec<(Remote<Api>, Jobs<Api>)>,
    pub(super) has_connection_threads: bool,
    pub(super) names_users: bool,
    pub(super) users: UserWatch,
    pub(super) lobby: Option<Lobby>,
    /// Completes when the node stops accepting clients.
    pub(super) closed: oneshot::Receiver<()>,
}

impl Handlers {
    /// Starts the handlers, and accepts clients once `serving` is notified.
    pub(super) fn listen(self, adapter: &RequestQueue<GroupMessage>, serving: Rc<Notify>) {
        let mut apis = Vec::new();
        for (api, jobs) in self.apis {
            let info = self.info.clone();
            let shared = self.shared.clone();
            if self.has_connection_threads {
                let relay = ThreadProxy::new(adapter.clone());
                let create = || Api::new(GroupHandle::new(relay.attach()), info, shared);
                jobs.serve_on_thread("etcd conns", create);
            } else {
                let api = Api::new(GroupHandle::new(adapter.clone()), info, shared);
                spawn_essential("etcd's handlers", jobs.serve(api));
            }
            apis.push(api);
        }
        let Some(port) = self.port else { return };
        spawn_essential("etcd's port", async move {
            let accept = async {
                serving.notified().await;
                self.users.ready().await;
                listen::accept(apis, port, self.names_users, self.lobby).await;
            };
            tokio::select! {
                () = accept => {}
                _ = self.closed => {}
            }
        });
    }
}
