//! Executes the service's actions and reports their results.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use quorate_contracts::NodeId;
use quorate_jobs::api::TaskFailure;
use quorate_jobs::task::{Assignment, Segment, TaskOrder};
use quorate_jobs::{Action, AttemptId, Ending, Event, Request};
use quorate_runtime::threads::supervision::catch_panic;
use quorate_runtime::threads::tasks::spawn_local;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::file_outages::OutageWatch;
use super::launcher::Launcher;
use super::process::Process;
use super::restarts::Reports;
use super::setup::Setup;
use super::transfer::{FetchError, fetch_segments};
use super::usage::extra_memory;

/// The segments that a reduce task has fetched, and its most recent fetch from each node.
#[derive(Default)]
struct Input {
    segments: Vec<Segment>,
    fetches: BTreeMap<NodeId, JoinHandle<()>>,
}

pub(super) struct Attempts {
    setup: Arc<Setup>,
    reports: Arc<Reports>,
    launcher: Launcher,
    inputs: RefCell<BTreeMap<AttemptId, Input>>,
    /// For each attempt, a notifier that stops its process.
    stops: RefCell<BTreeMap<AttemptId, Rc<Notify>>>,
}

pub(super) fn failed(message: impl Into<String>) -> Event {
    Event::Ended(Ending::Failed(TaskFailure::new(message)))
}

impl Attempts {
    pub(super) fn new(setup: Arc<Setup>, reports: Arc<Reports>) -> Self {
        let (launcher, inputs, stops) = Default::default();
        Self { setup, reports, launcher, inputs, stops }
    }

    pub(super) fn act(self: &Rc<Self>, action: Action) {
        match action {
            Action::Fetch { reduce, node, maps } => {
                let fetch = spawn_local(self.clone().fetch(reduce, node, maps));
                self.inputs.borrow_mut().entry(reduce).or_default().fetches.insert(node, fetch);
            }
            Action::Run(assignment) => {
                let input = self.inputs.borrow_mut().remove(&assignment.id).unwrap_or_default();
                let stop = self.stops.borrow_mut().entry(assignment.id).or_default().clone();
                spawn_local(self.clone().run(*assignment, input.segments, stop));
            }
            Action::Stop(id) => self.stop(id),
            Action::Release(job) => self.setup.folders.release(job),
        }
    }

    fn stop(&self, id: AttemptId) {
        if let Some(stop) = self.stops.borrow().get(&id) {
            stop.notify_one();
        }
        if let Some(input) = self.inputs.borrow_mut().remove(&id) {
            input.fetches.values().for_each(JoinHandle::abort);
            self.setup.folders.discard(self.setup.folders.attempt(id));
        }
    }

    fn report(&self, id: AttemptId, event: Event) {
        self.reports.send(Request::Event(id, event));
    }

    async fn fetch(self: Rc<Self>, reduce: AttemptId, node: NodeId, maps: Vec<AttemptId>) {
        let mut segments = Vec::new();
        let fetched = catch_panic(fetch_segments(&self.setup, reduce, node, maps, &mut segments));
        match fetched.await.unwrap_or_else(|cause| Err(FetchError::Here(cause))) {
            Err(FetchError::Here(cause)) => return self.report(reduce, failed(cause)),
            Err(FetchError::Busy) => return self.report(reduce, Event::Deferred { node }),
            Err(FetchError::Source(error)) => {
                tracing::info!(%reduce, node = node.0, %error, "cannot fetch map output")
            }
            Ok(()) => {}
        }
        self.report(reduce, Event::Fetched { node, count: segments.len() });
        segments.retain(|segment| segment.length > 0);
        self.inputs.borrow_mut().entry(reduce).or_default().segments.extend(segments);
    }

    async fn run(self: Rc<Self>, assignment: Assignment, segments: Vec<Segment>, stop: Rc<Notify>) {
        let id = assignment.id;
        let executed = catch_panic(self.execute(assignment, segments, &stop)).await;
        let event = match executed.unwrap_or_else(|cause| Err(io::Error::other(cause))) {
            Ok(ending) => Event::Ended(ending),
            Err(error) => {
                failed(format!("node {} cannot run the task: {error}", self.setup.node.0))
            }
        };
        self.stops.borrow_mut().remove(&id);
        self.report(id, event);
        self.setup.folders.discard(self.setup.folders.attempt(id));
    }

    async fn execute(
        &self,
        assignment: Assignment,
        mut segments: Vec<Segment>,
        stop: &Notify,
    ) -> io::Result<Ending> {
        let id = assignment.id;
        let setup = &*self.setup;
        let file_system = setup.file_system.as_ref().ok_or_else(|| {
            io::Error::other(
                "its file service is off; configure `[files]`, or set `slots = 0` in `[jobs]`",
            )
        })?;
        let access = async {
            let watch = OutageWatch::begin(&**file_system).await;
            file_system.grant(&assignment.user).await.map(|grant| (watch, grant))
        };
        let (watch, grant) = tokio::select! {
            access = access => access?,
            () = stop.notified() => return Ok(Ending::Stopped),
        };
        segments.sort_by_key(|segment| segment.map);
        let memory_bytes =
            extra_memory(setup, &assignment).unwrap_or(setup.limits().slot_memory_bytes());
        let order = TaskOrder {
            assignment,
            file_system: format!("http://{}", grant.address),
            token: grant.token.clone(),
            folder: setup.folders.attempt(id).join("work"),
            shared: setup.folders.job(id.job).join("shared"),
            map_output: setup.folders.attempt(id).join("output"),
            segments,
            memory_bytes,
        };
        let progress = |share| self.report(id, Event::Progress(share));
        let ending = Process::run(setup, &self.launcher, &order, stop, &progress).await?;
        setup.folders.write_back_output(id, setup.limits().unwritten_bytes()).await;
        tokio::select! {
            biased;
            ending = watch.judge(id, ending) => Ok(ending),
            () = stop.notified() => Ok(Ending::Stopped),
        }
    }
}
