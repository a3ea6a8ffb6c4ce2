//! A replica with a guest that needs no engine, driven as `quorate-host` drives the real one.

use quorate_contracts::{Incarnation, NodeId, Time, WireFormat};
use quorate_guests::{Action, Condition, Leb128, Peer};
use quorate_machine::{Origin, Output, Pause, Turn};
use quorate_replication::{Effect, Poll, Replica};

use crate::disk::Disk;
use crate::network::Network;

/// A deterministic program. Its encoding is its state.
pub trait Guest: WireFormat<Leb128> {
    /// Its state before the first turn.
    fn boot(origin: Origin) -> Self;
    /// The number of host calls so far.
    fn calls(&self) -> u64;
    /// When it needs its next turn, if no event arrives.
    fn idle_until_ns(&self) -> u64;
    /// A hash of its state.
    fn digest(&self) -> u64;
    /// Runs one turn.
    fn run(&mut self, turn: &Turn, out: &mut Vec<Output>);
}

/// Why a process has ended.
pub enum Exit {
    /// The replica has ended itself, perhaps because of a fault.
    Halted(Option<String>),
    /// The process was killed because its `fuse` counted down to zero.
    Killed,
}

/// A replica and its guest.
pub struct Process<G> {
    /// The protocol.
    pub replica: Replica,
    /// Distinguishes it from earlier processes on its node.
    pub incarnation: Incarnation,
    /// The guest, once it runs.
    pub guest: Option<G>,
    /// The proposals that it has yet to send to the registry.
    pub proposals: Vec<Action>,
    /// How long a turn takes.
    pub turn_ms: u64,
    /// It is paused until this time.
    pub frozen_until_ms: u64,
    /// The process is killed after this many more inputs, turns and effects.
    pub fuse: u64,
    /// Whether it reports its guest's condition.
    pub is_supervised: bool,
    node: NodeId,
    outputs: Vec<Output>,
    busy_until_ms: u64,
    /// Each process has its own clock.
    clock_offset_ms: u64,
}

impl<G: Guest> Process<G> {
    /// Starts a process without a guest.
    pub fn start(node: NodeId, network: &mut Network) -> Self {
        let incarnation = Incarnation(network.random.next_u64());
        network.listening.push(node);
        Self {
            replica: Replica::new(node, incarnation, [incarnation.0 as u8; 32]),
            incarnation,
            guest: None,
            proposals: Vec::new(),
            turn_ms: network.random.below(2),
            frozen_until_ms: 0,
            fuse: u64::MAX,
            is_supervised: false,
            node,
            outputs: Vec::new(),
            busy_until_ms: 0,
            clock_offset_ms: network.random.below(1_000_000),
        }
    }

    /// Does the work of one millisecond.
    pub fn step(
        &mut self,
        network: &mut Network,
        disk: &mut Disk,
        can_capture: bool,
    ) -> Result<(), Exit> {
        let local_ms = network.now_ms + self.clock_offset_ms;
        // Clocks differ in rate too, by up to 1 %.
        self.replica
            .set_time(Time::from_nanos(local_ms * (1_000_000 + self.incarnation.0 % 10_000)));
        while let Some((link, event)) = network.receive(self.node) {
            self.burn()?;
            self.replica.link(link, event);
        }
        if local_ms.is_multiple_of(100) {
            self.replica.compiled(1);
            self.replica.tick();
        }
        disk.step(network.now_ms, &mut self.replica);
        self.execute(network, disk)?;
        while network.now_ms >= self.busy_until_ms && self.run_guest(network, can_capture) {
            self.burn()?;
            self.execute(network, disk)?;
        }
        self.execute(network, disk)
    }

    fn launch(&mut self, guest: G) {
        self.guest = Some(guest);
        if self.is_supervised {
            self.replica.observe(Condition::default());
        }
    }

    fn burn(&mut self) -> Result<(), Exit> {
        self.fuse = self.fuse.checked_sub(1).ok_or(Exit::Killed)?;
        Ok(())
    }

    /// Returns whether the guest did anything.
    fn run_guest(&mut self, network: &mut Network, can_capture: bool) -> bool {
        let Some(guest) = &mut self.guest else { return false };
        let outputs = &mut self.outputs;
        let digest = &mut |_| guest.digest();
        let mut turn = Turn::default();
        let mut pause = Pause {
            call: guest.calls(),
            idle_until_ns: guest.idle_until_ns(),
            can_capture,
            outputs,
            digest,
            has_listened: true,
            files: &|_| None,
        };
        match self.replica.pause(&mut pause, &mut turn) {
            Poll::Run => guest.run(&turn, &mut self.outputs),
            Poll::Capture => self.replica.captured(Ok(guest.encoded().into())),
            Poll::Wait(_) => return false,
        }
        self.busy_until_ms = network.now_ms + if network.one_in(100) { 30 } else { self.turn_ms };
        true
    }

    fn execute(&mut self, network: &mut Network, disk: &mut Disk) -> Result<(), Exit> {
        for effect in self.replica.effects().collect::<Vec<_>>() {
            self.burn()?;
            match effect {
                Effect::Send(link, message) => network.send(link, &message),
                Effect::Close(link) => network.close(link),
                Effect::Dial(to) => network.dial(self.node, Peer::Member(self.node), to),
                Effect::Propose(action) => self.proposals.push(action),
                Effect::Boot(origin) => self.launch(G::boot(origin)),
                Effect::Restore(state) => {
                    self.launch(G::from_slice(&state).expect("a state decodes"))
                }
                Effect::Store(write) => disk.submit(write, network),
                Effect::Load(epoch) => {
                    self.replica.recover(epoch, disk.synced.clone().ok_or("it is empty".into()))
                }
                Effect::Export(_) => unreachable!("no export was requested"),
                Effect::Warn(text) => panic!("No warnings: {text}"),
                Effect::Halt(fault) => return Err(Exit::Halted(fault)),
            }
        }
        Ok(())
    }
}
