//! The control thread's tasks for a master. They pass on the nodes and the settings, and tell the
//! workers to start.

use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;

use quorate_files::{FromVoter, Request};
use quorate_runtime::groups::GroupLink;
use quorate_runtime::members::{Link, LinkEvent};
use quorate_runtime::service::StartContext;
use quorate_runtime::threads::tasks::spawn_essential;

use crate::adapter::GROUP;
use crate::data_path::{FromDataThread, Shared, ToControl};
use crate::master_queue::MasterQueue;
use crate::namespace_budget::NamespaceBudget;
use crate::{Config, topology};

pub(super) fn follow_nodes(
    node: &StartContext<'_>,
    config: &Config,
    shared: &Arc<Shared>,
    queue: Arc<MasterQueue>,
) {
    let for_topology = shared.clone();
    topology::follow(node, move |topology| {
        for_topology.set_topology(topology.clone());
        queue.push(vec![Request::Topology(topology)]);
    });
    if config.redirect_to_workers {
        let mut placement = node.placement.clone();
        let shared = shared.clone();
        placement.mark_changed();
        spawn_essential("files redirects", async move {
            while placement.changed().await.is_ok() {
                shared.redirects().follow(&placement.borrow_and_update());
            }
        });
    }
}

pub(super) fn follow_settings(
    node: &StartContext<'_>,
    shared: Arc<Shared>,
    budget: NamespaceBudget,
    queue: Arc<MasterQueue>,
) {
    let level = node.level.clone();
    let tune = move |config: &Config, level| {
        let tuning = Box::new(config.tuning(level));
        queue.push(vec![Request::Limit(budget.limit(config)), Request::Tune(tuning)]);
    };
    spawn_essential("files settings", async move { shared.follow_settings(level, tune).await });
}

/// Opens the links to the workers. Their first message starts the file system on this node, and from
/// then on every worker is told to start.
pub(super) fn open_link(
    node: &mut StartContext<'_>,
    shared: Arc<Shared>,
    mut from_data_thread: FromDataThread,
) -> GroupLink {
    let own = Rc::new(OnceCell::<Link>::new());
    let group_waker = node.groups.group_waker(GROUP);
    let for_events = own.clone();
    let (for_group, link) =
        GroupLink::open(&node.links, GROUP, group_waker.clone(), move |event| match *event {
            LinkEvent::Connected(worker) => {
                shared.redirects().linked.insert(worker);
                if let Some(link) = for_events.get()
                    && shared.is_started()
                {
                    link.send(worker, &FromVoter::START);
                }
            }
            LinkEvent::Lost(worker) => _ = shared.redirects().linked.remove(&worker),
            LinkEvent::Message(..) => shared.needed.notify_one(),
        });
    own.get_or_init(|| link.clone());
    spawn_essential("files links", async move {
        while let Some(message) = from_data_thread.recv().await {
            match message {
                ToControl::Started => {
                    link.peers().into_iter().for_each(|it| _ = link.send(it, &FromVoter::START));
                }
                ToControl::Closed => group_waker.wake(),
                ToControl::Voter(..) => {}
            }
        }
    });
    for_group
}
