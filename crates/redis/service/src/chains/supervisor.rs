//! Runs a replica's process while the replica is placed on this node or has files here. Passes its
//! messages on, restarts it when it ends, and deletes its files once it has left for good. The decisions
//! are those of `quorate_chain::ProcessLifecycle`.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::rc::Rc;
use std::time::Duration;

pub(super) use quorate_chain::ProcessLifecycle;
use quorate_chain::{
    Assignment, Deletion, Exit, LifecycleAction, Needs, Placer, PlacerConfig, Verdict,
};
use quorate_contracts::NodeId;
use quorate_node::clock::{Reading, Source};
use quorate_views::{Epoch, View, ViewServerRequest, ViewUpdate};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tokio::process::{Child, Command};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;

use super::backups::SnapshotRequest;
use super::certificates::Peers;
use super::marker::{MarkerFile, Operation};
use super::protocol::{MemberNotice, NodeMessage, Report, Start};
use super::{
    ChainLimits, ChainName, ChainObserver, ChainRoute, Directory, ProcessStatus, RowStatus,
};
use quorate_runtime::cluster::views::ViewService;
use quorate_runtime::members::LinkEvent;
use quorate_runtime::net::child::{ChildSocket, socket_pair};
use quorate_runtime::net::{Accepted, Port};
use quorate_runtime::os::{MemoryUse, boot_clock, cluster_time, cpu_ms_of};
use quorate_runtime::status::NodeStatus;
use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_runtime::threads::tasks::spawn_blocking;

/// The number of fatal operations that a new process is told.
const FATAL_MAX: usize = 16;

/// Work for the node's event loop.
pub(super) enum Task {
    /// Tell the other nodes.
    Announce(MemberNotice),
    MarkUsed,
    /// The table, the view or the process has changed.
    Refresh,
    Link(LinkEvent),
}

pub(super) struct ReplicaSupervisor {
    /// The chain of the service, and the name of this chain's view. They differ for a named instance.
    pub(super) name: ChainName,
    pub(super) chain: String,
    pub(super) arguments: Vec<String>,
    pub(super) start: RefCell<Start>,
    pub(super) lock: Rc<OwnedFd>,
    pub(super) limits: watch::Sender<ChainLimits>,
    pub(super) views: ViewService,
    pub(super) directory: Directory,
    pub(super) is_worker: bool,
    pub(super) tasks: RequestQueue<Task>,
    pub(super) observer: Box<dyn ChainObserver>,
    /// Signalled when a replica must start, and when the node stops.
    pub(super) changed: Notify,
    pub(super) stopped: Notify,
    pub(super) route: watch::Sender<ChainRoute>,
    pub(super) placer: RefCell<Placer>,
    pub(super) lifecycle: RefCell<ProcessLifecycle>,
    pub(super) state: RefCell<State>,
}

/// The settings that every new process receives, and the state of the current process.
#[derive(Default)]
pub(super) struct State {
    pub(super) listeners: Vec<Rc<OwnedFd>>,
    /// Whether the service has named instances. The node then accepts all clients itself.
    shares_ports: bool,
    /// Whether clients must wait, because the node has just started and may have a stale list of users.
    awaits_users: bool,
    /// The epoch in which the replica was last told to step down.
    stepped_down_in: Option<Epoch>,
    /// Whether the process stops because of the placement, which is no fault.
    is_restart_planned: bool,
    /// Whether the chain's instance is gone.
    is_abandoned: bool,
    /// The nodes that the replica connects to.
    pub(super) members: BTreeMap<NodeId, String>,
    /// The assignment that the process was last told.
    assignment: Option<Assignment>,
    /// The epoch in the last update.
    epoch: Option<Epoch>,
    pub(super) level: u32,
    /// The cluster time that the process was last told.
    time: Option<Reading>,
    certificates: BTreeMap<Peers, Vec<Rc<OwnedFd>>>,
    users: Option<Rc<OwnedFd>>,
    fatal: VecDeque<Operation>,
    /// Members' connections that wait for a process.
    connections: BTreeMap<NodeId, Vec<Rc<OwnedFd>>>,
    backups: BTreeMap<u64, SnapshotRequest>,
    last_backup: u64,
    link: Option<Rc<ChildSocket>>,
    process: ProcessStatus,
    /// The CPU time of all earlier processes and of the current one, as last read.
    cpu_ms: (u64, u64),
}

/// How a process has ended.
struct Ended {
    reason: String,
    exit: Exit,
    operation: Option<Operation>,
}

impl ReplicaSupervisor {
    /// Creates the supervisor of a named instance's chain. It copies the node-wide settings from `self`, the
    /// supervisor of the service's own chain.
    pub(super) fn sibling(
        &self,
        chain: &str,
        start: Start,
        tasks: RequestQueue<Task>,
        observer: Box<dyn ChainObserver>,
    ) -> Self {
        let directory = Directory::of_instance(start.data_dir(), self.name.name, chain);
        let limits = self.limits.borrow().clone();
        let placer = Placer::new(PlacerConfig {
            chain: self.name.key(),
            node: start.credentials.node,
            is_worker: self.is_worker,
            had_files: directory.exists(),
            replace_after: limits.replace_after,
        });
        let State { level, certificates, users, .. } = &*self.state.borrow();
        let certificates = certificates.clone();
        let state = State { level: *level, certificates, users: users.clone(), ..State::default() };
        Self {
            name: self.name,
            chain: chain.into(),
            arguments: self.arguments.clone(),
            start: RefCell::new(start),
            lock: self.lock.clone(),
            limits: watch::Sender::new(limits),
            views: self.views.clone(),
            lifecycle: RefCell::new(ProcessLifecycle::new(directory.is_being_deleted())),
            directory,
            is_worker: self.is_worker,
            tasks,
            observer,
            changed: Notify::new(),
            stopped: Notify::new(),
            route: watch::Sender::new(placer.route().clone()),
            placer: RefCell::new(placer),
            state: RefCell::new(state),
        }
    }

    pub(super) fn send(&self, order: &NodeMessage) {
        self.state.borrow().link.iter().for_each(|link| link.send(order, Vec::new()));
    }

    /// Sends an order that may be lost.
    pub(super) fn offer(&self, order: &NodeMessage) {
        self.state.borrow().link.iter().for_each(|link| link.offer(order, Vec::new()));
    }

    pub(super) fn pass_connection(&self, member: NodeId, fds: Vec<OwnedFd>) {
        let fds = fds.into_iter().map(Rc::new).collect();
        let mut state = self.state.borrow_mut();
        match &state.link {
            Some(link) => link.offer(&NodeMessage::Connection(member), fds),
            // No replica is placed here, so drop the connection. If the member's table is newer than this
            // node's, the member dials again.
            None if state.assignment.is_some() && !self.placer.borrow().must_run() => {}
            None => _ = state.connections.insert(member, fds),
        }
        self.tasks.push(Task::MarkUsed);
    }

    pub(super) fn pass_gateway(&self, socket: Rc<OwnedFd>) {
        if let Some(link) = &self.state.borrow().link {
            link.offer(&NodeMessage::Gateway, vec![socket]);
        }
    }

    /// Returns false if no process could serve the client now.
    pub(super) fn pass_client(&self, client: &Accepted) -> bool {
        let state = self.state.borrow();
        let Some(link) = &state.link else { return false };
        let has_all_data = state.process.memory_limit_bytes.is_some();
        let is_ending = state.is_restart_planned || self.lifecycle.borrow().is_stopping();
        if !self.route.borrow().is_local || !has_all_data || is_ending || !link.is_being_read() {
            return false;
        }
        let Ok(socket) = client.duplicate() else { return false };
        link.send(&NodeMessage::Client(client.peer.to_string()), vec![Rc::new(socket)]);
        true
    }

    pub(super) fn pass_certificates(&self, peers: Peers, copies: Vec<Rc<OwnedFd>>) {
        let mut state = self.state.borrow_mut();
        state
            .link
            .iter()
            .for_each(|link| link.send(&NodeMessage::Certificates(peers), copies.clone()));
        state.certificates.insert(peers, copies);
    }

    pub(super) fn pass_users(&self, file: Rc<OwnedFd>) {
        let mut state = self.state.borrow_mut();
        state.link.iter().for_each(|link| link.send(&NodeMessage::Users, vec![file.clone()]));
        state.users = Some(file);
    }

    pub(super) fn pass_update(&self, update: &ViewUpdate) {
        if let Some(views) = &update.views {
            let epoch = views.get(&self.chain).map(|view| view.epoch);
            if std::mem::replace(&mut self.state.borrow_mut().epoch, epoch) != epoch {
                self.tasks.push(Task::Refresh);
            }
        }
        let Some(update) = self.views.part_for(&self.chain, update) else { return };
        // An update renews the lease, so it is sent only once the cluster time is known. A node that has not
        // heard the voters' clocks yet would expire keys by its own clock.
        let time = cluster_time();
        if std::mem::replace(&mut self.state.borrow_mut().time, time) != time {
            time.into_iter().for_each(|time| self.send(&NodeMessage::Time(time)));
        }
        if time.is_none_or(|time| time.source != Source::Alone) {
            self.offer(&NodeMessage::Update(update));
        }
    }

    pub(super) fn level(&self) -> u32 {
        self.state.borrow().level
    }

    pub(super) fn set_level(&self, level: u32) {
        self.state.borrow_mut().level = level;
        self.send(&NodeMessage::Level(level));
    }

    /// Passes on new limits, if they differ.
    pub(super) fn set_limits(&self, replicas_min: usize, limits: &ChainLimits) {
        if self.start.borrow_mut().set_limits(replicas_min, limits) {
            self.send(&NodeMessage::Limits(Box::new(self.start.borrow().clone())));
        }
        self.observer.set_replicas_min(replicas_min);
    }

    pub(super) fn set_shares_ports(&self, shares_ports: bool) {
        if std::mem::replace(&mut self.state.borrow_mut().shares_ports, shares_ports)
            != shares_ports
        {
            self.send(&NodeMessage::Accept(self.accepts()));
            self.changed.notify_one();
        }
    }

    pub(super) fn set_awaits_users(&self, awaits_users: bool) {
        self.state.borrow_mut().awaits_users = awaits_users;
        self.send(&NodeMessage::Accept(self.accepts()));
    }

    /// Whether the process accepts the clients on the ports.
    pub(super) fn accepts(&self) -> bool {
        let State { shares_ports, awaits_users, .. } = *self.state.borrow();
        self.route.borrow().is_local && !shares_ports && !awaits_users
    }

    /// Restarts the process gracefully if it is the head of the view with this epoch. It then joins
    /// again as the tail.
    pub(super) fn step_down(&self, epoch: Epoch) {
        let own = self.start.borrow().credentials.node;
        let is_head = |view: View| view.epoch == epoch && view.members[0].node == own;
        if self.has_process()
            && self.view().is_some_and(is_head)
            && self.state.borrow_mut().stepped_down_in.replace(epoch) != Some(epoch)
        {
            tracing::info!(
                chain = self.chain,
                "the head steps down, because this node has more heads than others"
            );
            self.state.borrow_mut().is_restart_planned = true;
            self.send(&NodeMessage::Stop);
        }
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.state.borrow().is_abandoned
    }

    /// Ends the process at once, and starts no other.
    pub(super) fn abandon(&self) {
        self.state.borrow_mut().is_abandoned = true;
        self.state.borrow_mut().process.last_end = None;
        self.stop();
        // The id is known only until the process has been reaped, so no other process can have it.
        let pid = self.state.borrow().process.pid.and_then(|pid| Pid::from_raw(pid.cast_signed()));
        pid.inspect(|pid| _ = kill_process(*pid, Signal::KILL));
    }

    /// Passes on the placer's decisions. `members` are the nodes that the replica connects to.
    pub(super) fn follow(&self, members: BTreeMap<NodeId, String>) {
        let placer = self.placer.borrow();
        let assignment = placer.assignment().cloned();
        if self.state.borrow().members != members {
            self.send(&NodeMessage::Members(members.clone()));
        }
        if self.state.borrow().assignment != assignment {
            self.send(&NodeMessage::Assign(assignment.clone()));
        }
        let mut state = self.state.borrow_mut();
        if placer.must_run() {
            self.changed.notify_one();
        } else if assignment.is_some() && state.link.is_none() {
            (state.connections, state.backups) = Default::default();
        }
        state.assignment = assignment;
        state.members = members;
        let route = placer.route();
        self.route.send_if_modified(|known| std::mem::replace(known, route.clone()) != *route);
    }

    /// Whether this node has a replica, or is about to start one.
    pub(super) fn has_replica(&self) -> bool {
        self.placer.borrow().must_run() || self.directory.exists()
    }

    pub(super) fn pass_fatal(&self, operation: Operation) {
        // Ignore duplicates, which arise because every voter forwards a worker's notice.
        if self.state.borrow().fatal.contains(&operation) {
            return;
        }
        self.send(&NodeMessage::Fatal(operation));
        let fatal = &mut self.state.borrow_mut().fatal;
        if fatal.len() == FATAL_MAX {
            fatal.pop_front();
        }
        fatal.push_back(operation);
    }

    /// Asks for a snapshot. The request is dropped if the process ends first.
    pub(super) fn back_up(&self, request: SnapshotRequest) {
        let mut state = self.state.borrow_mut();
        state.last_backup += 1;
        let number = state.last_backup;
        state.link.iter().for_each(|link| link.send(&NodeMessage::BackUp(number), Vec::new()));
        state.backups.retain(|_, it| !it.answer.is_closed());
        state.backups.insert(number, request);
        self.tasks.push(Task::MarkUsed);
    }

    /// Closes the ports, and tells the process to leave the chain and exit.
    pub(super) fn stop(&self) {
        self.send(&NodeMessage::Stop);
        self.state.borrow_mut().listeners.clear();
        self.lifecycle.borrow_mut().stop();
        self.stopped.notify_one();
    }

    pub(super) fn has_process(&self) -> bool {
        self.state.borrow().link.is_some()
    }

    /// The chain's view, if this node follows it. A worker does so only while its replica runs.
    pub(super) fn view(&self) -> Option<View> {
        let view = self.views.latest(&self.chain)?;
        if self.is_worker && !self.has_process() { None } else { Some(view) }
    }

    /// Adds the service's status, and the process's use of resources to that of the node.
    pub(super) fn report(&self, status: &mut NodeStatus) {
        let view = self.view();
        let mut state = self.state.borrow_mut();
        if let Some(pid) = state.process.pid {
            state.cpu_ms.1 = state.cpu_ms.1.max(cpu_ms_of(pid));
            state.process.resident_bytes = MemoryUse::of(pid).anonymous;
        }
        status.cpu_ms += state.cpu_ms.0 + state.cpu_ms.1;
        status.resident_bytes += state.process.resident_bytes;
        let row = state.assignment.as_ref().map(|row| RowStatus {
            replicas: row.length,
            placed: row.nodes.iter().copied().collect(),
            missing: view.map(|view| row.missing_from(&view)).unwrap_or_default(),
        });
        self.observer.report(&state.process, &row.unwrap_or_default(), status);
    }

    /// Keeps a process running whenever one is needed, until the node stops.
    pub(super) async fn supervise(self: Rc<Self>) {
        // Another replica may keep the node's lease alive, so a replica without files must leave its
        // view. One with files stays while it loads them: after a total outage, it may be the only one
        // with the last writes.
        if !self.directory.exists() {
            self.views.ended(&self.chain);
        }
        loop {
            match self.next_action() {
                LifecycleAction::Idle => self.wait_until_needed().await,
                LifecycleAction::Start => self.start_and_watch().await,
                LifecycleAction::Watch => {
                    unreachable!("a process is reaped before the next chore")
                }
                LifecycleAction::Pause { until, is_long } => {
                    self.pause(until.since(boot_clock()), is_long).await
                }
                LifecycleAction::Delete(deletion) => self.delete_files(deletion).await,
                LifecycleAction::Exit => return,
            }
        }
    }

    fn next_action(&self) -> LifecycleAction {
        let must_run = self.placer.borrow().must_run();
        self.lifecycle
            .borrow()
            .next_action(boot_clock(), Needs { must_run, has_files: self.directory.exists() })
    }

    async fn start_and_watch(&self) {
        self.lifecycle.borrow_mut().started(boot_clock());
        let ended = self.run_process().await.unwrap_or_else(|error| Ended {
            reason: format!("it could not be started: {error}"),
            exit: Exit::Failed,
            operation: None,
        });
        let delay = self.lifecycle.borrow_mut().ended(boot_clock(), ended.exit);
        match ended.exit {
            Exit::Retired => self.record_retirement(),
            _ if self.state.borrow().is_abandoned => self.forget_process(),
            Exit::Graceful if self.state.borrow().is_restart_planned => self.forget_process(),
            Exit::Graceful | Exit::Failed => self.record_end(ended, delay),
        }
        // Even without a delay, the removal of the replica is sent before the next process starts.
        tokio::time::sleep(Duration::ZERO).await;
    }

    /// Copies of the ports, for the time in which no process accepts.
    fn ports(&self) -> Vec<io::Result<Port>> {
        let port = |listener: &Rc<OwnedFd>| Port::new(listener.try_clone()?.into(), "clients");
        self.state.borrow().listeners.iter().map(port).collect()
    }

    /// Waits until there is something to do, and reports the first client meanwhile.
    async fn wait_until_needed(&self) {
        let mut clients = JoinSet::new();
        let shares_ports = self.state.borrow().shares_ports;
        if self.state.borrow().assignment.is_none() && !shares_ports {
            for port in self.ports() {
                clients.spawn_local(async { port?.wait_for_client().await });
            }
        }
        while self.next_action() == LifecycleAction::Idle
            && self.state.borrow().shares_ports == shares_ports
        {
            tokio::select! {
                Some(_) = clients.join_next() => self.tasks.push(Task::MarkUsed),
                () = self.changed.notified() => {}
                () = self.stopped.notified() => {}
            }
        }
    }

    async fn pause(&self, delay: Duration, is_long: bool) {
        let mut refusals = JoinSet::new();
        if is_long && self.accepts() {
            for port in self.ports().into_iter().flatten() {
                refusals.spawn_local(port.accept(drop));
            }
        }
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            () = self.stopped.notified() => {}
        }
    }

    /// Runs one process, and returns when it has been reaped.
    async fn run_process(&self) -> io::Result<Ended> {
        let (own, theirs) = socket_pair()?;
        let marker = MarkerFile::create()?;
        let link = Rc::new(ChildSocket::new(own)?);
        let memory = Rc::new(marker.share()?);
        // This path works even after an upgrade has replaced the program's file.
        let mut command = Command::new("/proc/self/exe");
        let mut child =
            Reaped(command.arg0("quorate").args(&self.arguments).stdin(theirs).spawn()?);
        // The command holds the child's end of the socket.
        drop(command);
        self.send_initial_state(link.clone(), memory, child.0.id());
        let mut reason = None;
        let mut has_retired = false;
        while let Some((report, mut fds)) = link.receive().await {
            has_retired |= matches!(report, Report::Retired);
            if let Some(failure) = self.handle(report, fds.pop()) {
                reason.get_or_insert(failure);
                _ = child.0.start_kill();
            }
        }
        _ = child.0.start_kill();
        let status = child.0.wait().await?;
        let reason = reason.unwrap_or_else(|| self.explain(status));
        let exit = match status.success() {
            _ if has_retired => Exit::Retired,
            true => Exit::Graceful,
            false => Exit::Failed,
        };
        Ok(Ended { reason, exit, operation: marker.read() })
    }

    /// Sends a new process its initial settings and state.
    fn send_initial_state(&self, link: Rc<ChildSocket>, marker: Rc<OwnedFd>, pid: Option<u32>) {
        let accepts = self.accepts();
        let mut state = self.state.borrow_mut();
        state.is_restart_planned = false;
        state.time = cluster_time();
        state.time.iter().for_each(|time| link.send(&NodeMessage::Time(*time), Vec::new()));
        for (peers, copies) in &state.certificates {
            link.send(&NodeMessage::Certificates(*peers), copies.clone());
        }
        let fds = [self.lock.clone(), marker].into_iter().chain(state.listeners.iter().cloned());
        link.send(&NodeMessage::Start(Box::new(self.start.borrow().clone())), fds.collect());
        state.users.iter().for_each(|file| link.send(&NodeMessage::Users, vec![file.clone()]));
        let known = [
            NodeMessage::Members(state.members.clone()),
            NodeMessage::Level(state.level),
            NodeMessage::Assign(state.assignment.clone()),
        ];
        let fatal = state.fatal.iter().copied().map(NodeMessage::Fatal);
        let backups = state.backups.keys().copied().map(NodeMessage::BackUp);
        let orders = known.into_iter().chain(fatal).chain(backups);
        orders.for_each(|order| link.send(&order, Vec::new()));
        link.send(&NodeMessage::Accept(accepts), Vec::new());
        for (member, fds) in std::mem::take(&mut state.connections) {
            link.send(&NodeMessage::Connection(member), fds);
        }
        state.link = Some(link);
        state.process.pid = pid;
    }

    /// Returns a reason if the process must end.
    fn handle(&self, report: Report, fd: Option<OwnedFd>) -> Option<String> {
        let name = &self.chain;
        match report {
            Report::Ask(ask) => self.views.forward(name, ViewServerRequest::Ask(ask)),
            Report::Change(change) => self.views.forward(name, ViewServerRequest::Change(change)),
            Report::Status { memory_limit, status } => {
                self.state.borrow_mut().process.memory_limit_bytes = memory_limit;
                self.lifecycle.borrow_mut().set_serving(memory_limit.is_some());
                self.observer.receive(&status);
            }
            Report::LongRound { millis, is_working } => {
                return self.check_long_round(Duration::from_millis(millis), is_working);
            }
            Report::Retired => {}
            Report::PlacedAgain => self.state.borrow_mut().is_restart_planned = true,
            Report::BackupBegun(number) => {
                self.state.borrow().backups.get(&number)?.has_begun.set(true)
            }
            Report::Backup { number, error } => {
                let error = error.unwrap_or_else(|| "the node has too many open files".into());
                let file = fd.map(File::from).ok_or_else(|| io::Error::other(error));
                _ = self.state.borrow_mut().backups.remove(&number)?.answer.send(file);
            }
            Report::Failed(reason) => return Some(reason),
        }
        None
    }

    /// Returns a reason if the process must end.
    fn check_long_round(&self, length: Duration, is_working: bool) -> Option<String> {
        let name = self.name.name;
        let busy_max = self.limits.borrow().busy_max;
        let verdict = Verdict::of(length, is_working, busy_max);
        if verdict == Verdict::Busy {
            self.views.busy(&self.chain);
            self.tasks.push(Task::Announce(MemberNotice::Busy));
        }
        let seconds = busy_max.as_secs();
        (verdict == Verdict::Overdue).then(|| {
            format!(
                "it was killed after {seconds} s in one step (`max_busy_seconds` of `[{name}]`)"
            )
        })
    }

    fn explain(&self, status: ExitStatus) -> String {
        let name = self.name.name;
        let limit = self.state.borrow().process.memory_limit_bytes;
        match (status.signal().and_then(Signal::from_named_raw), limit) {
            _ if status.success() => "it was asked to stop".into(),
            (Some(Signal::KILL), _) => {
                "it was killed (SIGKILL), by an operator or by the kernel for lack of memory".into()
            }
            (Some(Signal::ABORT), Some(limit)) if self.chain != name => {
                format!("it aborted, probably at its memory limit of {limit} bytes")
            }
            (Some(Signal::ABORT), Some(limit)) => format!(
                "it aborted, probably at its memory limit of {limit} bytes (`memory_bytes` of \
                 `[budget.{name}]`)"
            ),
            _ => format!("it ended with {status}"),
        }
    }

    fn record_end(&self, Ended { reason, exit, operation }: Ended, delay: Duration) {
        let service = &self.chain;
        let mut state = self.state.borrow_mut();
        let pid = state.process.pid;
        let delay_ms = delay.as_millis();
        if !self.lifecycle.borrow().is_stopping() {
            tracing::error!(
                service,
                pid,
                reason,
                delay_ms,
                "the replica's process has ended; restarting it"
            );
        } else if exit != Exit::Graceful {
            tracing::warn!(service, pid, reason, "the replica's process did not stop gracefully");
        }
        let restarts = state.process.restarts + 1;
        state.process = ProcessStatus { restarts, last_end: Some(reason), ..Default::default() };
        drop(state);
        if let Some(operation) = operation {
            tracing::error!(service, operation = ?operation.0, "the process ended during a command, which will not be retried");
            self.pass_fatal(operation);
        }
        // The members learn of a fatal operation first, since the removal makes one of them the head.
        operation
            .into_iter()
            .for_each(|it| self.tasks.push(Task::Announce(MemberNotice::Fatal(it))));
        self.forget_process();
    }

    fn forget_process(&self) {
        let mut state = self.state.borrow_mut();
        state.link = None;
        state.cpu_ms = (state.cpu_ms.0 + state.cpu_ms.1, 0);
        state.process.pid = None;
        state.backups.clear();
        drop(state);
        self.tasks.push(Task::Refresh);
        self.views.ended(&self.chain);
        self.observer.reset();
    }

    fn record_retirement(&self) {
        let service = &self.chain;
        tracing::info!(service, "the replica has moved to another node; deleting its files");
        let restarts = self.state.borrow().process.restarts;
        self.state.borrow_mut().process = ProcessStatus { restarts, ..Default::default() };
        self.forget_process();
    }

    async fn delete_files(&self, deletion: Deletion) {
        let directory = self.directory.clone();
        let delete = move || match deletion {
            Deletion::Replica => directory.delete(),
            Deletion::Leftovers => directory.finish_deleting(),
        };
        let outcome = spawn_blocking(delete).await.unwrap_or(Ok(()));
        if let Err(error) = &outcome {
            let service = &self.chain;
            tracing::error!(service, %error, "cannot delete the files of a replica that has moved");
        }
        self.lifecycle.borrow_mut().deleted(boot_clock(), outcome.is_ok());
    }
}

/// A child that is killed and awaited when it is dropped, so that it never outlives its node.
struct Reaped(Child);

impl Drop for Reaped {
    fn drop(&mut self) {
        if let Some(pid) = self.0.id().and_then(|pid| Pid::from_raw(pid.cast_signed())) {
            _ = self.0.start_kill();
            _ = waitid(WaitId::Pid(pid), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT);
        }
    }
}
