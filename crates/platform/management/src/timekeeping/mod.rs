//! Drives a node's [`Timekeeper`], and gives its time to the whole process (`os::unix_ms`).

mod stored;

use std::cell::RefCell;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{GroupId, Malformed, NodeId, Time, WireFormat};
use quorate_node::Event;
use quorate_node::clock::{Clocks, Message, NotConfirmed, Reading, TOLERANCE, Timekeeper};
use quorate_runtime::disk::DataDir;
use quorate_runtime::groups::{Administered, Inbox, Incoming, Shared};
use quorate_runtime::members::{KnownMembers, Link, LinkEvent, Links};
use quorate_runtime::os::{boot_clock, cluster_time, random_u64, read_clocks, set_cluster_time};
use quorate_runtime::status::{ClockStatus, NodeStatus};
use quorate_runtime::threads::event_loop::RequestQueue;
use quorate_runtime::threads::tasks::{spawn_blocking, spawn_local};
use thiserror::Error;
use tokio::sync::Mutex;

/// The group id reserved for the time's heartbeats.
const CLOCK: GroupId = GroupId(u64::MAX - 2);
/// A correction of at least this size is announced to the groups at once. They learn of a smaller one within
/// a second.
const STEP_MIN: Duration = Duration::from_millis(50);

/// Why the time was not confirmed.
#[derive(Debug, Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum ConfirmError {
    #[error("this node is not a voter")]
    NotAVoter,
    #[error("the clocks of the voters that this node reaches do not agree")]
    NotAgreed,
    #[error("the cluster's time is more than a day from that date")]
    OtherTime,
    #[error("the time is confirmed, but this node cannot store that: {0}")]
    NotStored(io::Error),
}

/// A node's timekeeper and its file.
pub struct ClusterClock {
    keeper: RefCell<Timekeeper>,
    file: PathBuf,
    /// Keeps the writes of the file in order.
    writing: Mutex<()>,
}

impl ClusterClock {
    /// Accepts a jump of cluster time, if the new time is close to `unix_ms`. The other nodes learn of that
    /// from their next heartbeats.
    pub async fn confirm(&self, unix_ms: i64) -> Result<(), ConfirmError> {
        let now = boot_clock();
        self.keeper.borrow_mut().confirm(now, unix_ms).map_err(|refusal| match refusal {
            NotConfirmed::NotAVoter => ConfirmError::NotAVoter,
            NotConfirmed::NotAgreed => ConfirmError::NotAgreed,
            NotConfirmed::OtherTime => ConfirmError::OtherTime,
        })?;
        tracing::info!(unix_ms, "an operator has confirmed the cluster's time");
        self.publish();
        let unstored = self.keeper.borrow_mut().take_unstored(now);
        self.store(unstored).await.map_err(ConfirmError::NotStored)
    }

    /// Publishes cluster time to the whole process. Returns whether the time has jumped.
    fn publish(&self) -> bool {
        let new = self.keeper.borrow().reading();
        let old = cluster_time();
        if old == Some(new) {
            return false;
        }
        set_cluster_time(Some(new));
        log_jump(old, new);
        old.is_none_or(|old| !old.time.is_within(STEP_MIN, new.time))
    }

    async fn store(&self, unstored: Option<quorate_node::clock::Stored>) -> io::Result<()> {
        let _turn = self.writing.lock().await;
        let Some(unstored) = unstored else { return Ok(()) };
        let file = self.file.clone();
        spawn_blocking(move || stored::write(&file, unstored)).await?
    }
}

fn log_jump(old: Option<Reading>, new: Reading) {
    match (old.and_then(|old| old.before_jump()), new.before_jump()) {
        (None, Some(before)) => tracing::error!(
            jump_s = new.time.lead_ms(before) / 1_000,
            "the cluster's time has jumped: no file expires until the clocks return, or until `quorate clock confirm`"
        ),
        (Some(_), None) => tracing::info!("the cluster's time is trusted again: files expire"),
        _ => {}
    }
}

/// Sends and receives the heartbeats on the control thread.
pub(crate) struct Timekeeping {
    pub(crate) clock: Rc<ClusterClock>,
    known: KnownMembers,
    link: Link,
    /// The messages that have arrived on links.
    arrivals: RequestQueue<(NodeId, Bytes)>,
    /// The keeper's deadline, on the clock of the control thread.
    due: Option<Time>,
    is_wall_wrong: bool,
}

impl Timekeeping {
    /// Reads the stored time. Call this before the services start, so that none sees a wrong clock.
    pub(crate) fn start(
        data_dir: &DataDir,
        known: KnownMembers,
        inbox: &Inbox,
        links: &Links,
    ) -> io::Result<Self> {
        let file = data_dir.path().join(stored::NAME);
        let node = data_dir.identity().node;
        let last = stored::read(&file)?;
        let clocks = read_clocks();
        let mut keeper = Timekeeper::new(node, stored::boot_id(), random_u64()?, last, clocks);
        // A sole voter reaches agreement in this first step. In a larger cluster, the node has no connections
        // yet.
        keeper.wake(clocks, known.roster().voters());
        let keeper = RefCell::new(keeper);
        let clock = Rc::new(ClusterClock { keeper, file, writing: Mutex::new(()) });
        clock.publish();
        let arrivals = inbox.requests(CLOCK);
        let queue = arrivals.clone();
        let link = links.open(CLOCK, move |event| {
            if let LinkEvent::Message(from, body) = event {
                queue.push((from, body));
            }
        });
        // This starts the heartbeats.
        inbox.push(Incoming::Requests(CLOCK));
        Ok(Self { clock, known, link, arrivals, due: None, is_wall_wrong: false })
    }

    fn receive(&self, from: NodeId, body: &Bytes, shared: &Shared) -> Result<(), Malformed> {
        let message = Message::from_bytes(body)?;
        let reply = self.clock.keeper.borrow_mut().receive(read_clocks(), from, message);
        reply.into_iter().for_each(|reply| self.send(from, reply, shared));
        Ok(())
    }

    fn send(&self, to: NodeId, message: Message, shared: &Shared) {
        if !self.link.send(to, &message) {
            shared.members.push(to, CLOCK, &message);
        }
    }

    /// Polls the voters for their time if that is due, and publishes the result.
    fn reconcile(&mut self, now: Time, shared: &mut Shared) {
        let clocks = read_clocks();
        if self.clock.keeper.borrow().deadline() <= clocks.now {
            let asks = self.clock.keeper.borrow_mut().wake(clocks, self.known.roster().voters());
            asks.into_iter().for_each(|(to, ask)| self.send(to, ask, shared));
        }
        self.due = Some(now + self.clock.keeper.borrow().deadline().since(clocks.now));
        shared.has_time_stepped |= self.clock.publish();
        self.log_wall_clock(clocks);
        let unstored = self.clock.keeper.borrow_mut().take_unstored(clocks.now);
        if unstored.is_some() {
            let clock = self.clock.clone();
            spawn_local(async move {
                if let Err(error) = clock.store(unstored).await {
                    tracing::warn!(%error, "cannot store the cluster's time; a restart begins with an older one");
                }
            });
        }
    }

    fn log_wall_clock(&mut self, Clocks { wall, .. }: Clocks) {
        let time = self.clock.keeper.borrow().reading().time;
        let is_wrong = !wall.is_within(TOLERANCE, time);
        match (std::mem::replace(&mut self.is_wall_wrong, is_wrong), is_wrong) {
            (false, true) => tracing::warn!(
                ahead_s = wall.lead_ms(time) / 1_000,
                "this host's clock differs from the cluster's time, which the node uses instead"
            ),
            (true, false) => tracing::info!("this host's clock shows the cluster's time again"),
            _ => {}
        }
    }
}

impl Administered for Timekeeping {
    fn report(&self, status: &mut NodeStatus) {
        status.clock = ClockStatus::new(cluster_time(), read_clocks());
    }
}

impl quorate_node::Hosted<Shared> for Timekeeping {
    fn id(&self) -> GroupId {
        CLOCK
    }

    fn deadline(&self) -> Option<Time> {
        self.due
    }

    fn step(&mut self, now: Time, event: Event, shared: &mut Shared) {
        if !matches!(event, Event::Wake | Event::Requests) {
            return;
        }
        for (from, body) in self.arrivals.take() {
            if self.receive(from, &body, shared).is_err() {
                self.link.close(from);
            }
        }
        self.reconcile(now, shared);
    }

    fn received(
        &mut self,
        now: Time,
        from: NodeId,
        body: &Bytes,
        shared: &mut Shared,
    ) -> Result<(), Malformed> {
        self.receive(from, body, shared)?;
        self.reconcile(now, shared);
        Ok(())
    }
}
