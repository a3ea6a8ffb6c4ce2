//! Drives `quorate_manager` on the control thread: passes it the node's state and events, and carries out its
//! effects.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the inputs, and the tasks that other parts of the node start |
//! | `effects` | calls, proposals, files and backups |
//! | `queries` | answers questions about this node |
//! | `signing` | the node's key and the authority |
//! | `links` | the connections between workers and voters |

mod effects;
mod links;
mod queries;
mod signing;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::pending;
use std::panic::resume_unwind;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_contracts::{NodeId, Process, Time};
use quorate_manager::inputs::{Config, Observation};
use quorate_manager::{ConnectionId, Done, Event, Manager, Task, duties};
use quorate_node::clock::Source;
use quorate_roster::{NotChanged, Registration, Roster};
use quorate_runtime::budget::Budgets;
use quorate_runtime::cluster::membership::MembershipHandle;
use quorate_runtime::cluster::records::{QUEUE_MAX, Requests};
use quorate_runtime::disk::DataDir;
use quorate_runtime::members::{Connection, Connector, Links};
use quorate_runtime::net::TRANSFERS;
use quorate_runtime::os::{boot_clock, cluster_time, unix_ms};
use quorate_runtime::service::Services;
use quorate_runtime::threads::supervision::catch_panic;
use quorate_runtime::threads::tasks::{keep_running, spawn_essential, spawn_local};
use tokio::sync::{Notify, Semaphore, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

use crate::addresses::AddressFiles;
use crate::backups::Site;
use crate::calls::MemberClient;
use crate::enrolment::TlsFolder;
use crate::lending::Lending;
use crate::roles::RestartCheck;

pub(crate) use queries::NodeLookups;
pub use quorate_manager::Node;

/// An idle node confirms its copy of the users this often, so that the copy is recent if the node is
/// partitioned.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The parts of a node that its manager works with.
pub(crate) struct Parts {
    pub(crate) client: MemberClient,
    pub(crate) membership: MembershipHandle,
    pub(crate) services: Services,
    pub(crate) budgets: Budgets,
    pub(crate) lending: Lending,
    pub(crate) links: Links,
    /// Connects on the lane for links.
    pub(crate) connector: Connector,
    pub(crate) data_dir: Rc<DataDir>,
    pub(crate) disk_reserve_bytes: u64,
    /// The files that `quorate init` or `join` has created, if any.
    pub(crate) enrolment: Option<(TlsFolder, AddressFiles)>,
    pub(crate) backups: Site,
    pub(crate) check_restart: RestartCheck,
    /// The node's own description for the placement table. The next field holds the values that its services
    /// publish.
    pub(crate) registration: Registration,
    pub(crate) published: watch::Receiver<BTreeMap<String, String>>,
    pub(crate) level: watch::Sender<u32>,
    /// Why each voter refuses this worker.
    pub(crate) refusals: Rc<RefCell<BTreeMap<NodeId, String>>>,
    pub(crate) restart: Rc<Notify>,
    /// The channel for the roster that changes this node's role. The node then restarts in the new role.
    pub(crate) new_role: watch::Sender<Option<Roster>>,
}

/// Runs the manager of a running node.
pub struct ManagerDriver {
    node: Parts,
    manager: RefCell<Manager>,
    started: Instant,
    has_new_deadline: Notify,
    registration: RefCell<Arc<Registration>>,
    demand_changes: Cell<u64>,
    connections: RefCell<BTreeMap<ConnectionId, Rc<Connection>>>,
    accepted: Cell<u64>,
    backup: Cell<Option<JoinHandle<()>>>,
}

impl Parts {
    fn registration(&self) -> Arc<Registration> {
        let mut registration = self.registration.clone();
        registration.published.extend(self.published.borrow().clone());
        Arc::new(registration)
    }

    fn observe(&self, registration: Arc<Registration>, demand_changes: u64) -> Observation {
        let known = &self.client.members;
        Observation {
            placement: known.placement(),
            records: known.records(),
            registration,
            stuck_at: *self.membership.watch_stuck_at().borrow(),
            demand_changes,
            heard: known.heard(),
            linked: self.links.peers().into_iter().collect(),
            applicants: known.applicants(),
            unix_s: unix_ms() / 1_000,
            is_time_agreed: cluster_time().is_none_or(|it| it.source == Source::Agreed),
            is_stopping: TRANSFERS.is_stopping(),
        }
    }
}

impl ManagerDriver {
    /// Starts the manager's duties, and serves the node's requests about records.
    pub(crate) fn start(
        config: Config,
        lookups: NodeLookups,
        node: Parts,
        requests: Requests,
    ) -> Rc<Self> {
        let duties = duties(&config);
        let is_worker = config.is_worker;
        let registration = node.registration();
        let state = node.observe(registration.clone(), 0);
        let driver = Rc::new(Self {
            node,
            manager: Manager::new(Time::ZERO, config, Box::new(lookups), state).into(),
            started: Instant::now(),
            has_new_deadline: Notify::new(),
            registration: registration.into(),
            demand_changes: Cell::new(0),
            connections: RefCell::default(),
            accepted: Cell::new(0),
            backup: Cell::new(None),
        });
        driver.manage_members();
        if is_worker {
            spawn_essential("voters that may connect", links::allow_members(driver.clone()));
        }
        spawn_essential("management", driver.clone().follow_changes());
        spawn_essential("record edits", driver.clone().serve_records(requests));
        for duty in duties {
            let driver = driver.clone();
            keep_running(duty.name, move || driver.run(async move |node| (duty.run)(node).await));
        }
        if driver.node.client.users.is_enforced() {
            let driver = driver.clone();
            keep_running("lease on the users", move || driver.clone().renew_lease());
        }
        driver
    }

    /// Whether `quorate init` has created the cluster.
    pub fn is_enrolled(&self) -> bool {
        self.node.enrolment.is_some()
    }

    /// Starts a task in the manager, and returns a future for its result. Dropping the future cancels the
    /// task. If the task panics, the future does too.
    pub fn run<T: 'static, W: AsyncFnOnce(&Node) -> T + 'static>(
        self: &Rc<Self>,
        work: W,
    ) -> impl Future<Output = T> + use<T, W> {
        let (answer, answered) = oneshot::channel();
        self.input(Some(Event::Run(Task::new(async move |node| {
            let cancelled = node.until(|| answer.is_closed());
            if let Some(result) = node.unless(cancelled, catch_panic(work(node))).await {
                _ = answer.send(result);
            }
        }))));
        // Keep the driver alive. The manager drops a task only when the driver is dropped, so the answer must
        // arrive.
        let driver = self.clone();
        async move {
            let result = answered.await.expect("the driver is alive");
            drop(driver);
            result.unwrap_or_else(|cause| resume_unwind(Box::new(cause)))
        }
    }

    /// Passes the node's state and an event to the manager, and carries out the effects.
    fn input(self: &Rc<Self>, event: Option<Event>) {
        let state =
            self.node.observe(self.registration.borrow().clone(), self.demand_changes.get());
        let deadline = self.deadline();
        let now = Time::ZERO + self.started.elapsed();
        let effects = self.manager.borrow_mut().handle(now, state, event);
        if self.deadline() != deadline {
            self.has_new_deadline.notify_one();
        }
        effects.into_iter().for_each(|effect| self.perform(effect));
    }

    /// Does the work of an effect in a task of its own, and passes the result to the manager.
    fn finish<T: 'static>(
        self: &Rc<Self>,
        done: Done<T>,
        work: impl AsyncFnOnce(&Parts) -> T + 'static,
    ) -> JoinHandle<()> {
        let driver = self.clone();
        spawn_local(async move {
            // Call the manager even after a panic, so that it notices that `done` was dropped.
            let finished = catch_panic(async { done.with(work(&driver.node).await) }).await;
            driver.input(finished.ok().map(Event::Finished));
        })
    }

    fn deadline(&self) -> Option<Instant> {
        self.manager.borrow().deadline().map(|(at, _)| self.started + at.since(Time::ZERO))
    }

    /// Wakes the manager at its deadline, and after each change that it may wait for.
    async fn follow_changes(self: Rc<Self>) {
        let mut placement = self.node.client.members.watch();
        let mut records = self.node.client.members.watch_records();
        let mut stuck_at = self.node.membership.watch_stuck_at();
        let mut published = self.node.published.clone();
        loop {
            let deadline = async {
                match self.deadline() {
                    Some(at) => sleep_until(at).await,
                    None => pending().await,
                }
            };
            tokio::select! {
                () = self.has_new_deadline.notified() => continue,
                () = deadline => {}
                Ok(()) = placement.changed() => {}
                Ok(()) = records.changed() => {}
                Ok(()) = stuck_at.changed() => {}
                Ok(()) = published.changed() => *self.registration.borrow_mut() = self.node.registration(),
                () = self.node.budgets.demand_changed() => self.demand_changes.update(|it| it + 1),
            }
            self.input(None);
        }
    }

    /// Passes every change of the members that a client asks for to the manager.
    fn manage_members(self: &Rc<Self>) {
        // Use a weak reference to avoid a cycle: the driver owns the handle that stores this closure.
        let driver = Rc::downgrade(self);
        self.node.membership.set_manager(Box::new(move |change, goal| {
            let driver = driver.upgrade().ok_or(NotChanged::Refused("the node is stopping"));
            Box::pin(async move {
                driver?.run(async move |node| node.change_members(change, goal).await).await
            })
        }));
    }

    async fn serve_records(self: Rc<Self>, mut requests: Requests) {
        let slots = Arc::new(Semaphore::new(QUEUE_MAX));
        while let Ok(slot) = slots.clone().acquire_owned().await
            && let Some((request, answer)) = requests.recv().await
        {
            let reply = self.run(async move |node| node.serve_records(request).await);
            spawn_local(async move { drop((answer.send(reply.await), slot)) });
        }
    }

    async fn renew_lease(self: Rc<Self>) {
        let lease = self.node.client.users.lease();
        loop {
            let began = boot_clock();
            lease.record(began, self.run(async |node| node.check_users().await).await);
            _ = timeout(IDLE_CHECK_INTERVAL, lease.wanted()).await;
        }
    }
}
