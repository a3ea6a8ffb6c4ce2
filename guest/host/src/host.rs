//! The threads of a replica.
//!
//! On the primary, the guest's thread does the I/O between its turns, so a request needs no context
//! switch. The second thread takes over the I/O only during a long turn. On a backup, the second
//! thread receives and acknowledges entries and relays output, while the guest's thread replays the
//! log.

use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{Incarnation, NodeId, Time};
use quorate_guests::Spec;
use quorate_machine::{Hypervisor, Next, Output, Pause, Turn};
use quorate_replication::{Poll, Replica, TICK};
use rustix::time::ClockId;

use crate::control;
use crate::replica_io::{Launch, ReplicaIo};
use crate::system::{Poller, Ticker, now, random, read_clock};

/// How often a busy primary polls for input.
const BUSY_POLL: Duration = Duration::from_micros(200);
/// How often the second thread checks whether the primary is in a long turn.
const STAND_IN: Duration = Duration::from_millis(25);
/// A backup batches entries for this long, to avoid one context switch per entry.
const REPLAY_BATCH: Duration = Duration::from_millis(2);
const NO_POISON: &str = "a panic ends the process";

/// The hypervisor of a replicated guest. It ends the process when the replica halts or the node is gone.
#[derive(Clone)]
pub struct Host {
    replica_io: Arc<Mutex<ReplicaIo>>,
    changed: Arc<Condvar>,
}

impl Host {
    /// Starts a spare for the node that is connected to standard input, and returns the guest's
    /// settings.
    pub fn connect(node: u64) -> io::Result<(Self, Spec)> {
        fail_stop();
        let poller = Poller::new()?;
        let update = control::connect(&poller)?;
        let (spec, incarnation) =
            (update.0.spec.clone(), Incarnation(u64::from_be_bytes(random()?)));
        let mut replica_io = ReplicaIo::new(
            Replica::new(NodeId(node), incarnation, random()?),
            poller.clone(),
            Ticker::start(&poller)?,
        );
        replica_io.update(update);
        let host = Self { replica_io: Arc::new(Mutex::new(replica_io)), changed: Arc::default() };
        let (second, cpu_seconds) = (host.clone(), spec.cpu_seconds);
        std::thread::Builder::new().name("links".into()).spawn(move || {
            second.serve_until_primary(&poller);
            second.stand_in(cpu_seconds)
        })?;
        Ok((host, spec))
    }

    /// Reports the hash of the machine code, and waits until this replica is needed.
    pub fn await_launch(&self, code: u64) -> Launch {
        let mut replica_io = self.lock();
        replica_io.replica.compiled(code);
        replica_io.act();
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
            let (outputs, digest) = (&mut outputs, &mut |_| 0);
            let pause = Pause {
                call: u64::MAX,
                idle_until_ns: u64::MAX,
                can_capture: false,
                outputs,
                digest,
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
    fn stand_in(&self, cpu_seconds: u64) -> ! {
        let mut busy = (u64::MAX, Time::ZERO);
        loop {
            std::thread::sleep(STAND_IN);
            let Ok(mut replica_io) = self.replica_io.try_lock() else { continue };
            let cpu = read_clock(ClockId::ProcessCPUTime);
            if replica_io.progress != busy.0 {
                busy = (replica_io.progress, cpu);
                continue;
            }
            if cpu.since(busy.1).as_secs() >= cpu_seconds {
                replica_io.replica.abort(format!(
                    "it computed for {cpu_seconds} s without waiting for input, and may be in an endless loop. Raise --cpu if it needs longer"
                ));
            }
            replica_io.poll(Some(Duration::ZERO));
        }
    }
}

impl Hypervisor for Host {
    fn pause(&mut self, mut pause: Pause<'_>, turn: &mut Turn) -> Next {
        let (mut replica_io, mut time) = (self.lock(), now());
        replica_io.progress += u64::from(pause.idle_until_ns > 0);
        replica_io.is_guest_asleep = false;
        loop {
            match (replica_io.pause(time, &mut pause, turn), replica_io.replica.is_primary()) {
                (Poll::Capture, _) => return Next::Capture,
                (Poll::Run, is_primary) => {
                    if is_primary && time.since(replica_io.polled_at) >= BUSY_POLL {
                        replica_io.poll(Some(Duration::ZERO));
                    }
                    replica_io.progress += turn.events.len() as u64;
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
                    (replica_io.is_guest_asleep, time) = (true, now());
                }
            }
        }
    }

    fn capture_buffer(&mut self) -> Vec<u8> {
        self.lock().reserve.take()
    }

    fn captured(&mut self, state: Result<Bytes, String>) {
        let mut replica_io = self.lock();
        replica_io.replica.set_time(now());
        replica_io.replica.captured(state);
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
