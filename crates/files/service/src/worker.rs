//! Stands in for the master on a worker, and connects the data thread to the worker's links.

use std::sync::Arc;

use quorate_contracts::WireFormat;
use quorate_files::FromVoter;
use quorate_runtime::catalog::query::PendingQuery;
use quorate_runtime::groups::RemoteGroup;
use quorate_runtime::members::LinkEvent;
use quorate_runtime::service::StartContext;
use quorate_runtime::status::NodeStatus;
use quorate_runtime::threads::tasks::spawn_essential;

use super::adapter::GROUP;
use super::data_path::{Command, FromDataThread, Shared, ToControl};
use super::queries::HandleRequest;
use super::status::Status;
use super::topology;
use crate::file_system::FileSystem;

struct Worker {
    shared: Arc<Shared>,
    file_system: FileSystem,
    address: String,
}

pub(super) fn start(
    node: &mut StartContext<'_>,
    address: String,
    shared: Arc<Shared>,
    mut outgoing: FromDataThread,
    file_system: FileSystem,
) {
    let for_topology = shared.clone();
    topology::follow(node, move |topology| for_topology.set_topology(topology));
    let for_link = shared.clone();
    let link = node.open_link(GROUP, move |event| match event {
        LinkEvent::Message(..) if !for_link.is_started() => for_link.needed.notify_one(),
        _ if !for_link.is_started() => {}
        LinkEvent::Connected(voter) => for_link.send(Command::VoterConnected(voter)),
        LinkEvent::Lost(voter) => for_link.send(Command::VoterLost(voter)),
        LinkEvent::Message(voter, bytes) => match FromVoter::from_bytes(&bytes) {
            Ok(message) => for_link.send(Command::VoterSent(voter, message)),
            Err(error) => tracing::warn!(%voter, %error, "cannot read a voter's message for files"),
        },
    });
    let for_task = shared.clone();
    let waker = node.inbox.requests(GROUP);
    spawn_essential("files links", async move {
        while let Some(message) = outgoing.recv().await {
            match message {
                ToControl::Started => {
                    link.peers()
                        .into_iter()
                        .for_each(|it| for_task.send(Command::VoterConnected(it)));
                }
                ToControl::Voter(voter, message) => _ = link.send(voter, &message),
                ToControl::Closed => {
                    waker.push(());
                    waker.take();
                }
            }
        }
    });
    node.groups.add_remote(GROUP, Worker { shared, file_system, address });
}

impl RemoteGroup for Worker {
    fn report(&self, node: &mut NodeStatus) {
        let state = self.shared.state(true, self.shared.is_started());
        let mut status = Status { state, address: self.address.clone(), ..Status::default() };
        status.count_own(&self.shared.activity());
        status.add_activity(&self.shared.activity());
        node.services.set(status);
    }

    fn query(&mut self, mut pending: PendingQuery) {
        pending.answer(|HandleRequest| self.shared.is_started().then(|| self.file_system.clone()));
    }

    fn is_busy(&self) -> bool {
        self.shared.activity().connections > 0
    }
}
