//! Runs the production chain driver on a simulated disk.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use quorate_chain::{ChainEnvironment, LogDirectory, Notice, Reason, Transfer};
use quorate_contracts::{ClusterId, Incarnation, LogIndex, NodeId, Random, Time};
use quorate_sim::{DiskFaults, Lane, SimDisk};
use quorate_storage::{Completion, Disk, Identity, Operation};
use quorate_views::{Epoch, Nonce, ViewServerRequest};

use super::clients::{ChainClients, MessageOf, ReplyOf, RequestOf};

/// The maximum latency of an operation that syncs, and of one that does not.
const SYNC_MAX: Duration = Duration::from_millis(4);
const CACHED_MAX: Duration = Duration::from_micros(100);
const LANES: [Lane; 2] = [Lane::Log, Lane::Background];

/// A replica's directory, which outlives the replica.
pub(super) struct Volume {
    pub(super) disk: SimDisk,
    pub(super) incarnation: Incarnation,
    /// Whether a replica has created the directory, and whether the last replica has left the chain
    /// permanently.
    pub(super) has_files: bool,
    pub(super) has_retired: bool,
    /// Whether a deletion of the directory may fail.
    pub(super) deletions_fail: bool,
    /// Extra latency for each sync.
    pub(super) slower_by: Duration,
    /// The number of syncs of the log.
    pub(super) syncs: u64,
    /// The reasons that the replicas in this directory have reported to the operator.
    pub(super) reasons: Vec<Reason>,
    /// The epoch that a replica here has last proposed to change.
    pub(super) proposed_from: Option<Epoch>,
    pub(super) transfers: Vec<Transfer>,
    pub(super) disk_notices: usize,
    /// The number of replicas that have started here.
    starts: u64,
    random: Random,
}

pub(super) type SharedVolume = Rc<RefCell<Volume>>;

impl Volume {
    pub(super) fn new(random: Random) -> SharedVolume {
        Rc::new(RefCell::new(Self {
            disk: SimDisk::new(DiskFaults::default(), random.derive("disk")),
            incarnation: Incarnation::FOUNDER,
            has_files: false,
            has_retired: false,
            deletions_fail: false,
            slower_by: Duration::ZERO,
            syncs: 0,
            reasons: Vec::new(),
            proposed_from: None,
            transfers: Vec::new(),
            disk_notices: 0,
            starts: 0,
            random,
        }))
    }

    /// Replaces the directory with an empty one.
    pub(super) fn wipe(&mut self) {
        self.disk = SimDisk::new(DiskFaults::default(), Random::new(self.random.next_u64()));
        self.incarnation.0 += 1;
        self.has_files = false;
    }

    /// Cuts the power, and flips a bit in the log's last batch. Recovery mistakes that for a torn write.
    pub(super) fn damage_last_batch(&self, is_in_header: bool) {
        // Simulate a power loss first. If only the process had died, the next sync would overwrite the
        // damage.
        self.disk.crash();
        let offset = if is_in_header { 8 } else { 72 };
        let mut segments = self.disk.batches();
        segments.retain(|(_, batches)| !batches.is_empty());
        let (file, batches) = segments.pop().expect("the log has a batch");
        assert!(self.disk.rot(&file, batches[batches.len() - 1] + offset, 0));
    }

    /// On a full disk, no file can grow.
    pub(super) fn fill(&self, is_full: bool) {
        self.disk.set_capacity(if is_full { 0 } else { u64::MAX });
    }

    fn draw_latency(&mut self, operation: &Operation) -> Duration {
        let syncs = matches!(operation, Operation::Write { sync: true, .. });
        let (max, more) =
            if syncs { (SYNC_MAX, self.slower_by) } else { (CACHED_MAX, Duration::ZERO) };
        self.syncs += u64::from(operation.is_log_append());
        Duration::from_nanos(self.random.between(1, max.as_nanos() as u64)) + more
    }
}

/// A finished backup.
pub(super) struct Backup {
    /// The last entry that the replica had applied when the backup was requested.
    pub(super) through: LogIndex,
    pub(super) file: io::Result<Vec<u8>>,
}

/// An output of a replica.
pub(super) enum Effect<C: ChainClients> {
    Send(NodeId, MessageOf<C>),
    Reply(ReplyOf<C>),
    Views(ViewServerRequest),
    Backup(Backup),
    /// The replica has started or ended.
    Running(bool),
}

/// The environment of one driver.
pub(super) struct Machine<C: ChainClients> {
    config: quorate_chain::Config,
    /// The chain's number, which keeps its nonces distinct from those of the node's other replicas.
    chain: u64,
    volume: SharedVolume,
    /// When the operation in progress on each lane finishes.
    busy_until: [Option<Time>; 2],
    completions: Vec<Completion>,
    /// The time of day minus the local time, in milliseconds.
    wall_offset_ms: i64,
    pub(super) requests: Vec<RequestOf<C>>,
    pub(super) effects: Vec<Effect<C>>,
}

impl<C: ChainClients> Machine<C> {
    pub(super) fn new(
        config: quorate_chain::Config,
        chain: usize,
        volume: SharedVolume,
        wall_offset_ms: i64,
    ) -> Self {
        Self {
            config,
            chain: chain as u64,
            volume,
            busy_until: [None; 2],
            completions: Vec::new(),
            wall_offset_ms,
            requests: Vec::new(),
            effects: Vec::new(),
        }
    }

    /// When the next disk operation finishes.
    pub(super) fn deadline(&self) -> Option<Time> {
        self.busy_until.into_iter().flatten().min()
    }

    /// Runs the disk operations whose latency has passed.
    pub(super) fn finish_operations(&mut self, now: Time) {
        for (lane, until) in LANES.into_iter().zip(&mut self.busy_until) {
            if until.take_if(|until| *until <= now).is_some() {
                self.completions.extend(self.volume.borrow().disk.execute(lane));
            }
        }
    }

    /// Starts the next disk operation on each idle lane.
    pub(super) fn start_operations(&mut self, now: Time) {
        let mut volume = self.volume.borrow_mut();
        for (lane, until) in LANES.into_iter().zip(&mut self.busy_until) {
            if until.is_none() {
                *until = volume.disk.next(lane).map(|next| now + volume.draw_latency(&next));
            }
        }
    }
}

impl<C: ChainClients> ChainEnvironment for Machine<C> {
    type Service = C::Service;
    type Disk = SimDisk;
    type Requests = Vec<RequestOf<C>>;
    type Backup = LogIndex;

    fn must_sync(command: &[u8]) -> bool {
        C::must_sync(command)
    }

    fn open_directory(&mut self) -> io::Result<LogDirectory<SimDisk>> {
        (self.busy_until, self.completions) = Default::default();
        let mut volume = self.volume.borrow_mut();
        let node = self.config.node;
        volume.has_files = true;
        let identity = Identity { cluster: ClusterId(1), node, incarnation: volume.incarnation };
        Ok(LogDirectory { disk: volume.disk.clone(), identity, path: node.to_string() })
    }

    fn quarantine(&mut self, _: &str) -> io::Result<()> {
        self.volume.borrow_mut().wipe();
        Ok(())
    }

    fn take_completions(&mut self) -> Vec<Completion> {
        std::mem::take(&mut self.completions)
    }

    fn start_service(&mut self) -> io::Result<(C::Service, Nonce)> {
        let mut volume = self.volume.borrow_mut();
        volume.starts += 1;
        let generation = volume.starts << 16 | self.config.node.0 << 8 | self.chain;
        Ok((C::service(&self.config, generation), Nonce(generation << 32)))
    }

    fn is_busy(service: &C::Service) -> bool {
        C::is_busy(service)
    }

    fn take_requests(&mut self) -> Self::Requests {
        std::mem::take(&mut self.requests)
    }

    fn reply(&mut self, reply: ReplyOf<C>) {
        self.effects.push(Effect::Reply(reply));
    }

    fn send(&mut self, to: NodeId, message: MessageOf<C>) {
        self.effects.push(Effect::Send(to, message));
    }

    fn ask_views(&mut self, request: ViewServerRequest) {
        if let ViewServerRequest::Change(change) = &request {
            self.volume.borrow_mut().proposed_from = Some(change.from);
        }
        self.effects.push(Effect::Views(request));
    }

    fn finish_backup(&mut self, through: LogIndex, file: &str) {
        let file = self.volume.borrow().disk.read_at(file, 0, usize::MAX);
        self.effects.push(Effect::Backup(Backup { through, file }));
    }

    fn notice(&self, notice: Notice<'_>) {
        let mut volume = self.volume.borrow_mut();
        match notice {
            Notice::ViewProposed(reason) => volume.reasons.push(reason),
            Notice::Transfer(transfer) => volume.transfers.push(transfer),
            Notice::SnapshotAbandoned(_) | Notice::DiskFull(_) => volume.disk_notices += 1,
            _ => {}
        }
    }

    fn unix_ms(&self, now: Time) -> i64 {
        self.wall_offset_ms + (now.as_nanos() / 1_000_000).cast_signed()
    }
}
