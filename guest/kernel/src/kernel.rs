//! The kernel's state, and the rules that end a turn.

use quorate_contracts::wire_format;
use quorate_guests::Abi;
use quorate_machine::{Event, Origin, Output, Turn};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::abi::{Errno, Outcome, Stop};
use crate::descriptors::{Descriptors, Object};
use crate::files::{Files, ROOT};
use crate::network::Network;
use crate::preview2::Handles;

/// A guest that never blocks must still see time pass, get input and release output. A turn
/// therefore also ends when its work reaches this budget. A host call costs 1.
const TURN_BUDGET: u64 = 4096;
/// The extra cost of a call that suggests a busy wait: reading the clock, or getting `EAGAIN`.
const SPIN_COST: u64 = 16;
/// The number of output bytes that cost one unit of work.
const BYTES_PER_COST: u64 = 64;

/// Everything that determines a run, besides the module and the turns.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Setup {
    /// The version of the kernel's behaviour.
    pub abi: Abi,
    /// The arguments, starting with the program's name.
    pub args: Vec<String>,
    /// The environment, as `NAME=value`.
    pub env: Vec<String>,
    /// The guest's memory limit. Its files have a separate quota of the same size.
    pub memory_bytes: u64,
    /// Whether descriptor 4 leads to an upstream server.
    pub upstream: bool,
    /// The random seed and the start time.
    pub origin: Origin,
}
wire_format!(struct Setup { abi, args, env, memory_bytes, upstream, origin });

/// The result of a host call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// The call returns this `errno`.
    Return(u32),
    /// The turn is over. Repeat the call after [`Kernel::begin`].
    Pause,
    /// The guest has exited with this code.
    Exit(u32),
    /// A function of preview 2 returns this value, if it has one.
    Value(u64),
    /// Call the guest's allocator with this alignment and size, pass the address to
    /// [`Kernel::allocated`], and repeat the call.
    Allocate(u32, u32),
    /// The guest has misused the function with this name.
    Trap(&'static str),
}

/// The state that the current host call keeps between attempts.
#[derive(Default)]
pub(crate) struct Attempt {
    /// When the call first paused.
    pub(crate) waiting_since_ns: Option<u64>,
    /// How many bytes a blocking transfer has completed so far.
    pub(crate) moved: u64,
    /// The memory that the guest has allocated for the result, and how many of these addresses the
    /// current attempt has taken. A call never pauses once it has allocated.
    pub(crate) allocations: Vec<u64>,
    pub(crate) allocations_used: usize,
}
wire_format!(struct Attempt { waiting_since_ns, moved; allocations, allocations_used });

/// The state of a guest outside its module.
pub struct Kernel {
    pub(crate) setup: Setup,
    pub(crate) handles: Handles,
    pub(crate) descriptors: Descriptors,
    pub(crate) network: Network,
    pub(crate) files: Files,
    pub(crate) now_ns: u64,
    pub(crate) random_blocks: u64,
    pub(crate) attempt: Attempt,
    calls: u64,
    idle_until_ns: Option<u64>,
    /// A running hash of everything that the guest has written.
    written: u64,
    /// The work done in this turn, which counts against [`TURN_BUDGET`].
    work: u64,
    /// The number of polls that have returned in this turn.
    pub(crate) polls: u64,
    pub(crate) printed: Vec<u8>,
}
wire_format!(struct Kernel {
    setup, handles, descriptors, network, files, now_ns, random_blocks, attempt, calls, idle_until_ns, written;
    work, polls, printed
});

impl Kernel {
    /// Creates the kernel for a guest that has not made any host calls yet.
    pub fn new(setup: Setup) -> Self {
        let mut files = Files::new(setup.memory_bytes);
        if setup.abi == Abi::V2 {
            // This fails only if the quota has no room for one name.
            _ = files
                .resolve(ROOT, b"tmp", false)
                .and_then(|it| files.create(it, true, setup.origin.unix_ns));
        }
        Self {
            descriptors: Descriptors::initial(),
            handles: Handles::default(),
            network: Network::default(),
            files,
            setup,
            now_ns: 0,
            random_blocks: 0,
            attempt: Attempt::default(),
            calls: 0,
            idle_until_ns: None,
            written: 0,
            work: 0,
            polls: 0,
            printed: Vec::new(),
        }
    }

    /// Closes the descriptors of a program that has ended, and prepares those of the next one. The
    /// files stay, and so do the clients that have not been accepted.
    pub fn end_program(&mut self) {
        self.handles = Handles::default();
        _ = self.files.open(ROOT);
        for object in
            std::mem::replace(&mut self.descriptors, Descriptors::initial()).into_objects()
        {
            match object {
                Object::Connection(id) => self.network.close(id),
                Object::Inode(inode) => _ = self.files.close(inode),
                Object::Console | Object::Listener | Object::Upstream => {}
            }
        }
        self.attempt = Attempt::default();
        self.idle_until_ns = None;
        self.network.listener_closed = false;
        self.network.has_listened = false;
    }

    /// Disconnects waiting and future clients, until the next [`Self::end_program`].
    pub fn refuse_clients(&mut self) {
        self.network.close_listener();
    }

    /// Whether the program has looked for a client since the kernel was created or loaded.
    pub fn has_listened(&self) -> bool {
        self.network.has_listened
    }

    /// Returns whether the guest has read from or written to a connection since the last call.
    pub fn take_progress(&mut self) -> bool {
        std::mem::take(&mut self.network.has_progressed)
    }

    /// Whether the turn may end before the current call, so that it reads a newer time.
    pub fn can_preempt(&self) -> bool {
        self.setup.abi == Abi::V2 && self.attempt.waiting_since_ns.is_none()
    }

    /// Ends the turn before the current call.
    pub fn preempt(&mut self) {
        self.step(|_| Err(Stop::Wait(0)));
    }

    /// The setup that the run started with.
    pub fn setup(&self) -> &Setup {
        &self.setup
    }

    /// The ordinal of the current host call.
    pub fn calls(&self) -> u64 {
        self.calls
    }

    /// The size of the guest's files.
    pub fn file_bytes(&self) -> u64 {
        self.files.used
    }

    /// During a pause, the time until which the guest has nothing to do.
    pub fn idle_until_ns(&self) -> Option<u64> {
        self.idle_until_ns
    }

    /// Hashes the guest's progress and everything that it has written to connections, files and the
    /// console.
    pub fn digest(&self) -> u64 {
        let parts = [self.calls, self.now_ns, self.random_blocks, self.written, self.files.used];
        xxh3_64(parts.map(u64::to_le_bytes).as_flattened())
    }

    /// Moves the pending outputs to `outputs`. They are not part of the saved state.
    pub fn take_outputs(&mut self, outputs: &mut Vec<Output>) {
        self.network.flush();
        outputs.append(&mut self.network.outputs);
        if !self.printed.is_empty() {
            outputs.push(Output::Print(std::mem::take(&mut self.printed).into()));
        }
    }

    /// Takes the result of [`Step::Allocate`].
    pub fn allocated(&mut self, address: u32) {
        self.attempt.allocations.push(address.into());
    }

    /// Ends a pause.
    pub fn begin(&mut self, turn: &Turn) {
        self.idle_until_ns = None;
        self.work = 0;
        self.polls = 0;
        self.now_ns = self.now_ns.max(turn.time_ns);
        for event in &turn.events {
            match event {
                Event::Reseeded(seed) => self.setup.origin.seed = *seed,
                event => self.network.apply(event),
            }
        }
    }

    /// Makes one attempt at a host call.
    pub(crate) fn step(&mut self, call: impl FnOnce(&mut Self) -> Outcome) -> Step {
        let outcome = if self.work >= TURN_BUDGET { Err(Stop::Wait(0)) } else { call(self) };
        match outcome {
            Ok(()) => self.complete(0, 1),
            Err(Stop::Failed(Errno::Again)) => self.complete(Errno::Again as u32, SPIN_COST),
            Err(Stop::Failed(errno)) => self.complete(errno as u32, 1),
            Err(Stop::Allocate(align, bytes)) => Step::Allocate(align, bytes),
            Err(Stop::Exit(code)) => Step::Exit(code),
            Err(Stop::Wait(until_ns)) => {
                self.attempt.waiting_since_ns.get_or_insert(self.now_ns);
                self.idle_until_ns = Some(until_ns);
                Step::Pause
            }
        }
    }

    fn complete(&mut self, errno: u32, cost: u64) -> Step {
        self.attempt = Attempt::default();
        self.calls += 1;
        self.work += cost;
        Step::Return(errno)
    }

    /// Advances the clock by a nanosecond, so that no two readings are equal.
    pub(crate) fn read_clock(&mut self) -> u64 {
        self.work += SPIN_COST;
        self.now_ns = self.now_ns.saturating_add(1);
        self.now_ns
    }

    pub(crate) fn unix_ns(&self) -> u64 {
        self.setup.origin.unix_ns.saturating_add(self.now_ns)
    }

    pub(crate) fn note_written(&mut self, bytes: &[u8]) {
        self.written = xxh3_64_with_seed(&xxh3_64(bytes).to_le_bytes(), self.written);
        self.work += bytes.len() as u64 / BYTES_PER_COST;
    }
}
