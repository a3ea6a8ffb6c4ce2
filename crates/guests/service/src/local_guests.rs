//! This node's guests and their shared state. Everything here runs on the control thread.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use quorate_contracts::{GroupId, NodeId, RequestId};
use quorate_guests::{
    Action, Command, Durability, Greeting, Hash, Order, Phase, Record, ReplicaStats, Request, Spec,
};
use quorate_runtime::cluster::level::ClusterLevel;
use quorate_runtime::members::{Certified, Connector, PlacementWatch};
use quorate_runtime::net::Channel;
use quorate_runtime::threads::event_loop::RequestQueue;
use tokio::sync::watch;

use super::budget::Budget;
use super::config::Config;
use super::process::Process;
use super::routes::Logs;
use super::status::{GuestStatus, Status};

/// The Raft group of the registry.
pub const GROUP: GroupId = GroupId(7);
const DIAL_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long a node that shuts down waits for its replicas' checkpoints.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const CONSOLE_BYTES_MAX: usize = 256 << 10;
/// A problem is removed from the status if it does not recur for this long.
const PROBLEM_SHOWN: Duration = Duration::from_secs(10);

pub(super) struct LocalGuests {
    pub(super) config: Config,
    pub(super) budget: Budget,
    pub(super) directory: PathBuf,
    pub(super) connector: Connector,
    pub(super) level: ClusterLevel,
    pub(super) certified: Option<Rc<Certified>>,
    pub(super) queue: RequestQueue<Request>,
    pub(super) last_request: Cell<RequestId>,
    pub(super) placement: PlacementWatch,
    pub(super) guests: RefCell<BTreeMap<String, Rc<Guest>>>,
    pub(super) is_owner_only: bool,
    pub(super) stop_deadline: OnceCell<Instant>,
}

impl LocalGuests {
    /// Asks all replicas to write a checkpoint and exit. Returns the time until which to wait for them.
    pub(super) fn stop(&self) -> Instant {
        for guest in self.guests.borrow().values() {
            guest.replica.borrow().iter().for_each(|replica| replica.try_order(&Order::Stop));
        }
        *self.stop_deadline.get_or_init(|| Instant::now() + STOP_TIMEOUT)
    }

    pub(super) fn node(&self) -> NodeId {
        self.connector.identity().node
    }

    pub(super) fn address_of(&self, node: NodeId) -> Option<String> {
        self.placement.borrow().addresses().remove(&node)
    }

    /// Opens an authenticated connection to another node.
    pub(super) async fn dial(&self, to: NodeId, greeting: &Greeting) -> io::Result<Channel> {
        let address = self.address_of(to).ok_or(io::ErrorKind::NotFound)?;
        let channel =
            tokio::time::timeout(DIAL_TIMEOUT, self.connector.connect(to, &address)).await??;
        // A process keeps its link for as long as the other end answers, even from a removed node.
        if let Some(certified) = &self.certified {
            certified.watch(to, &channel)?;
        }
        channel.write_all(&greeting.to_padded()).await?;
        Ok(channel)
    }

    pub(super) fn guest(&self, name: &str) -> Option<Rc<Guest>> {
        self.guests.borrow().get(name).cloned()
    }

    /// The directory that holds the guest's module, its state, its machine code and its recording.
    pub(super) fn directory_of(&self, name: &str, spec: &Spec) -> PathBuf {
        self.directory.join(format!("{name}.{:016x}", spec.id))
    }

    pub(super) fn propose(&self, name: &str, action: Action) -> RequestId {
        self.request(|id| Request::Propose(id, Command { name: name.into(), action }))
    }

    pub(super) fn request(&self, request: impl FnOnce(RequestId) -> Request) -> RequestId {
        self.last_request.update(RequestId::next);
        self.queue.push(request(self.last_request.get()));
        self.last_request.get()
    }

    pub(super) fn status(&self) -> Status {
        let all = self.guests.borrow().values().map(|guest| guest.status()).collect();
        Status { listen: self.config.listen, all }
    }
}

#[derive(Default)]
pub(super) struct Guest {
    pub(super) name: String,
    pub(super) directory: PathBuf,
    pub(super) record: watch::Sender<Record>,
    /// The nodes that run a replica or may be asked to. `record` announces their changes too.
    pub(super) hosts: RefCell<Vec<NodeId>>,
    pub(super) replica: RefCell<Option<Rc<Process>>>,
    pub(super) stats: RefCell<ReplicaStats>,
    pub(super) address: RefCell<Option<String>>,
    problem: RefCell<Option<(Instant, String)>>,
    /// The guest's most recent output, and the offset at which it starts.
    console: RefCell<(usize, VecDeque<u8>)>,
}

impl Guest {
    pub(super) fn new(name: String, directory: PathBuf, record: Record) -> Rc<Self> {
        Rc::new(Self { name, directory, record: watch::Sender::new(record), ..Self::default() })
    }

    /// The modules and the image that the record names.
    pub(super) fn files(&self) -> Vec<Hash> {
        let record = self.record.borrow();
        record.needed_files().chain(record.supervision.upgrade.map(|it| it.1)).collect()
    }

    pub(super) fn path_of(&self, hash: Hash) -> PathBuf {
        self.directory.join(self.record.borrow().spec.file_name(hash))
    }

    pub(super) fn problem(&self) -> Option<String> {
        self.problem.borrow().clone().filter(|(at, _)| at.elapsed() < PROBLEM_SHOWN).map(|it| it.1)
    }

    pub(super) fn complain(&self, problem: String) {
        if self.problem().as_ref() != Some(&problem) {
            tracing::warn!(guest = self.name, problem, "a guest has a problem on this node");
        }
        self.problem.replace(Some((Instant::now(), problem)));
    }

    pub(super) fn print(&self, bytes: &[u8]) {
        let (start, console) = &mut *self.console.borrow_mut();
        console.extend(bytes);
        *start += console.drain(..console.len().saturating_sub(CONSOLE_BYTES_MAX)).len();
    }

    /// Returns the guest's output from `offset` onwards, along with the offset of the end of the
    /// output.
    pub(super) fn logs(&self, offset: usize) -> Logs {
        let (start, console) = &*self.console.borrow();
        let bytes: Vec<u8> = console.iter().skip(offset.saturating_sub(*start)).copied().collect();
        let text = String::from_utf8_lossy(&bytes);
        let next = start + console.len();
        Logs { text: text.into(), next, ended: self.record.borrow().ended.clone() }
    }

    pub(super) fn status(&self) -> GuestStatus {
        let record = self.record.borrow();
        let stats = self.stats.borrow();
        let [primary, backup] = if record.ended.is_none() {
            [record.primary(), record.backup()].map(|member| member.map(|it| it.node))
        } else {
            [None, None]
        };
        let condition = record.condition();
        let wanted = record.spec.durability();
        let is_uncapturable =
            condition.is_some() && !record.is_durable() && wanted != Durability::Memory;
        let upgraded = condition.and_then(|it| it.upgraded.clone());
        GuestStatus {
            durability: if is_uncapturable { Durability::Memory } else { wanted }.name().into(),
            warning: is_uncapturable.then(|| UNCAPTURABLE.into()),
            phase: condition.map(|it| phase_name(it.phase).into()),
            observed_turn: record.supervision.observed.as_ref().map_or(0, |it| it.at.1),
            recoveries: record.supervision.recoveries,
            crashes: condition.map_or(0, |it| it.crashes),
            last_exit: condition.and_then(|it| it.last_exit.clone()),
            upgraded: upgraded.as_ref().map(|it| it.0),
            upgrade_error: upgraded.and_then(|it| it.1),
            unprotected: stats.unprotected.clone(),
            name: self.name.clone(),
            epoch: record.view.epoch.0,
            primary,
            backup,
            failovers: record.failovers,
            restarts: record.restarts,
            ended: record.ended.clone(),
            address: self.address.borrow().clone(),
            problem: self.problem(),
            pid: self.replica.borrow().as_ref().and_then(|process| process.id),
            role: stats.role,
            turns: stats.turns,
            connections: stats.connections,
            lag_us: stats.lag_us,
            gate_bytes: stats.gate_bytes,
            log_bytes: stats.log_bytes,
            pause_us: stats.pause_us,
        }
    }
}

const UNCAPTURABLE: &str = "its state cannot be captured, so it runs with `--durability memory`; `quorate-guest solo` says why";

fn phase_name(phase: Phase) -> &'static str {
    match phase {
        Phase::Starting => "starting",
        Phase::Listening => "listening",
        Phase::Restarting => "restarting",
        Phase::Upgrading => "upgrading",
        Phase::Ended => "ended",
    }
}
