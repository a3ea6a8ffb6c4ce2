//! The threads of a replica.
//!
//! On the primary, the guest's thread does the I/O between its turns, so a request needs no context
//! switch. The second thread takes over the I/O only during a long turn. On a backup, the second
//! thread receives and acknowledges entries and relays output, while the guest's thread replays the
//! log.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{Incarnation, NodeId, Time};
use quorate_guests::{Condition, Hash, Spec};
use quorate_machine::{CLOCK_STEP, Hypervisor, Next, Output, Pause, Turn};
use quorate_replication::{Poll, Replica, TICK};
use rustix::time::ClockId;

use crate::control;
use crate::disk::format::decode_checkpoint;
use crate::replica_io::{Compiled, Launch, Mail, ReplicaIo};
use crate::system::{Poller, now, random, read_clock};

/// How often a busy primary polls for input.
const BUSY_POLL: Duration = Duration::from_micros(200);
/// How often the second thread checks whether the primary is in a long turn.
const LONG_TURN_CHECK_INTERVAL: Duration = Duration::from_millis(25);
/// A backup batches entries for this long, to avoid one context switch per entry.
const REPLAY_BATCH: Duration = Duration::from_millis(2);
const NO_POISON: &str = "a panic ends the process";

/// The hypervisor of a replicated guest. It ends the process when the replica halts or the node is gone.
#[derive(Clone)]
pub struct Host {
    replica_io: Arc<Mutex<ReplicaIo>>,
    changed: Arc<Condvar>,
    /// Set when the guest waits, reads or answers. The watchdog clears it.
    has_progressed: Arc<AtomicBool>,
    preemption: Preemption,
}

/// Which reading of the clock ends the running turn.
#[derive(Clone, Copy)]
enum Preemption {
    /// On the primary, the first one after this time.
    After(Time),
    /// On a backup, the one in the log.
    At(Option<u64>),
}

impl Host {
    /// Starts a spare for the node that is connected to standard input, and returns the guest's
    /// settings and the modules to compile.
    pub fn connect(node: u64) -> io::Result<(Self, Spec, Receiver<Hash>)> {
        ignore_stop_signals();
        let (compiler, modules) = channel();
        fail_stop();
        let poller = Poller::new()?;
        let update = control::connect(&poller)?;
        let spec = update.0.spec.clone();
        let incarnation = Incarnation(u64::from_be_bytes(random()?));
        let mut replica_io = ReplicaIo::new(
            Replica::new(NodeId(node), incarnation, random()?),
            poller.clone(),
            compiler,
        )?;
        replica_io.update(update);
        let host = Self {
            replica_io: Arc::new(Mutex::new(replica_io)),
            changed: Arc::default(),
            has_progressed: Arc::default(),
            preemption: Preemption::At(None),
        };
        let second = host.clone();
        let cpu_seconds = spec.cpu_seconds;
        std::thread::Builder::new().name("links".into()).spawn(move || {
            second.serve_until_primary(&poller);
            second.watch_long_turns(cpu_seconds)
        })?;
        Ok((host, spec, modules))
    }

    /// Keeps the guest in this directory. Call this before any module is reported as compiled.
    pub fn use_disk(&self, path: PathBuf) -> io::Result<()> {
        self.lock().use_disk(path)
    }

    /// Returns a function through which any thread can report a compiled module.
    pub fn compilation_reporter(&self) -> impl Fn(Hash, Compiled) + Clone + use<> {
        let send = self.lock().mailbox.sender();
        move |module, code| send(Mail::Compiled(module, code))
    }

    /// After [`Launch::Boot`], continues from an exported checkpoint. Returns the state to run.
    pub fn import(&self, image: &Bytes) -> io::Result<Bytes> {
        let checkpoint = decode_checkpoint(image)?;
        self.lock().replica.import(&checkpoint).map_err(io::Error::other)?;
        Ok(checkpoint.state)
    }

    /// The module in the guest's record.
    pub fn module(&self) -> Hash {
        self.lock().modules[0].expect("the first order is an update")
    }

    /// Waits until this replica is needed.
    pub fn await_launch(&self) -> Launch {
        let mut replica_io = self.lock();
        loop {
            match replica_io.launch.take() {
                Some(launch) => return launch,
                None => replica_io = self.changed.wait(replica_io).expect(NO_POISON),
            }
        }
    }

    /// Reports that the module cannot run.
    pub fn refuse(self, reason: String) -> ! {
        loop {
            self.lock().replica.abort(reason.clone());
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    /// Delivers the last outputs of a guest that has ended, and reports the reason.
    pub fn finish(mut self, mut outputs: Vec<Output>, reason: String) -> ! {
        self.lock().replica.end(reason);
        loop {
            let outputs = &mut outputs;
            let digest = &mut |_| 0;
            let pause = Pause {
                call: u64::MAX,
                idle_until_ns: u64::MAX,
                can_capture: false,
                outputs,
                digest,
                has_listened: false,
                files: &|_| None,
            };
            self.pause(pause, &mut Turn::default());
        }
    }

    fn lock(&self) -> MutexGuard<'_, ReplicaIo> {
        self.replica_io.lock().expect(NO_POISON)
    }

    fn serve_until_primary(&self, poller: &Poller) {
        let mut events = Vec::new();
        loop {
            let mut replica_io = self.lock();
            replica_io.handle(&events);
            if replica_io.is_guest_asleep {
                self.changed.notify_one();
            }
            if replica_io.replica.is_primary() {
                return;
            }
            drop(replica_io);
            poller.wait(None, &mut events);
        }
    }

    /// Keeps the links alive during a long turn, and ends a guest that exceeds its CPU limit.
    fn watch_long_turns(&self, cpu_seconds: u64) -> ! {
        let mut busy_since = read_clock(ClockId::ProcessCPUTime);
        loop {
            std::thread::sleep(LONG_TURN_CHECK_INTERVAL);
            let Ok(mut replica_io) = self.replica_io.try_lock() else { continue };
            let cpu = read_clock(ClockId::ProcessCPUTime);
            if self.has_progressed.swap(false, Ordering::Relaxed) {
                busy_since = cpu;
            }
            if cpu.since(busy_since).as_secs() >= cpu_seconds {
                replica_io.replica.interrupt(format!(
                    "it computed for {cpu_seconds} s without waiting, reading or answering, and may be in an endless loop. Raise --cpu if it needs longer"
                ));
            }
            if now().since(replica_io.polled_at) >= LONG_TURN_CHECK_INTERVAL {
                replica_io.poll(Some(Duration::ZERO));
            }
        }
    }
}

impl Hypervisor for Host {
    fn pause(&mut self, mut pause: Pause<'_>, turn: &mut Turn) -> Next {
        let mut replica_io = self.replica_io.lock().expect(NO_POISON);
        let mut time = now();
        if pause.idle_until_ns > 0 {
            self.has_progressed.store(true, Ordering::Relaxed);
        }
        replica_io.is_guest_asleep = false;
        loop {
            match (replica_io.pause(time, &mut pause, turn), replica_io.replica.is_primary()) {
                (Poll::Capture, _) => return Next::Capture,
                (Poll::Run, is_primary) => {
                    if is_primary && time.since(replica_io.polled_at) >= BUSY_POLL {
                        replica_io.poll(Some(Duration::ZERO));
                    }
                    if turn.control.is_some() {
                        self.has_progressed.store(true, Ordering::Relaxed);
                    }
                    self.preemption = match is_primary {
                        true => Preemption::After(time + CLOCK_STEP),
                        false => Preemption::At(turn.preempted_at),
                    };
                    return Next::Run;
                }
                (Poll::Wait(until), true) => {
                    replica_io
                        .poll(until.map(|until| until.since(time)).filter(|wait| *wait <= TICK));
                    time = replica_io.polled_at;
                }
                (Poll::Wait(_), false) if replica_io.is_guest_asleep => {
                    replica_io = self.changed.wait(replica_io).expect(NO_POISON);
                    time = now();
                }
                (Poll::Wait(_), false) => {
                    replica_io =
                        self.changed.wait_timeout(replica_io, REPLAY_BATCH).expect(NO_POISON).0;
                    replica_io.is_guest_asleep = true;
                    time = now();
                }
            }
        }
    }

    fn preempt(&mut self, call: u64) -> bool {
        match self.preemption {
            Preemption::At(logged) => logged == Some(call),
            Preemption::After(time) if now() < time => false,
            Preemption::After(_) => {
                self.lock().replica.preempt(call);
                true
            }
        }
    }

    fn note_progress(&mut self) {
        self.has_progressed.store(true, Ordering::Relaxed);
    }

    fn observe(&mut self, condition: &Condition) {
        self.lock().replica.observe(condition.clone());
    }

    fn capture_buffer(&mut self) -> Vec<u8> {
        self.lock().reserve.take()
    }

    fn captured(&mut self, state: Result<Bytes, String>) {
        let mut replica_io = self.lock();
        replica_io.replica.set_time(now());
        replica_io.replica.captured(state);
        replica_io.act();
    }
}

/// Ignores stop signals, which a terminal or systemd sends to the node's children too. The node stops the
/// replica itself, so that it can write a checkpoint first.
#[expect(unsafe_code)]
fn ignore_stop_signals() {
    for signal in [libc::SIGINT, libc::SIGTERM] {
        // SAFETY: no handler is installed.
        unsafe { libc::signal(signal, libc::SIG_IGN) };
    }
}

/// A replica with one dead thread would look alive, so a panic ends the process. Also raises the
/// OOM score, so that the kernel kills the replica rather than its node if memory runs out.
fn fail_stop() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        std::process::exit(101);
    }));
    _ = std::fs::write("/proc/self/oom_score_adj", "500");
}
