//! Runs one program after another on the same kernel. To the hypervisor, they are one guest that
//! never ends: it also pauses, and can be captured, while no program runs.
//!
//! A supervised state is a tag, the lifecycle, and a state as `state.rs` defines it.

use std::cell::RefCell;
use std::convert::Infallible;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use quorate_contracts::{WireFormat, WireReader};
use quorate_guests::{EXITED_WELL, Hash, Phase, Restart};
use quorate_kernel::Kernel;
use quorate_machine::{Hypervisor, Next, Output, Pause, Turn};

use crate::failure::{Exit, Failure};
use crate::lifecycle::{Cause, Lifecycle};
use crate::program::{Ending, Program};
use crate::recording::Start;
use crate::state::{decode_kernel, encode_kernel};

const SUPERVISED: u8 = 3;

/// Restarts and upgrades a guest's program.
pub struct ProgramSupervisor<'a> {
    /// The module, unless the start names another.
    pub module: Hash,
    /// When the program starts again.
    pub restart: Restart,
    /// Whether the guest's modules can be captured. An upgrade does not change this.
    pub can_capture: bool,
    /// Where to record each program. After a crash, the next start renames the file to `crash`.
    pub recording: Option<&'a Path>,
    /// Returns a compiled module.
    pub load: &'a dyn Fn(Hash) -> Result<Arc<Program>, Failure>,
}

impl ProgramSupervisor<'_> {
    /// Runs the guest on this thread, until this host cannot continue.
    pub fn run(
        &self,
        start: Start,
        hypervisor: Box<dyn Hypervisor>,
    ) -> Result<Infallible, Failure> {
        let (lifecycle, state) = self.split(start)?;
        let relay = SharedHypervisor(Rc::new(RefCell::new(Shared {
            hypervisor,
            lifecycle,
            outputs: Vec::new(),
            cause: None,
        })));
        let mut kernel = match decode_kernel(&state)? {
            Some(kernel) => {
                drop(state);
                kernel
            }
            None => self.run_program(&relay, state)?,
        };
        loop {
            let state = self.await_start(&mut relay.0.borrow_mut(), kernel)?;
            kernel = self.run_program(&relay, state)?;
        }
    }

    fn split(&self, start: Start) -> Result<(Lifecycle, Bytes), Failure> {
        let state = match start {
            Start::Boot(setup) => encode_kernel(&Kernel::new(setup), Vec::new()),
            Start::State(state) => state,
        };
        let mut input = WireReader::from_slice(&state);
        let lifecycle =
            input.skip_if(SUPERVISED).then(|| Lifecycle::decode(&mut input)).transpose()?;
        Ok((lifecycle.unwrap_or(Lifecycle::new(self.module)), state.slice_ref(input.rest())))
    }

    /// Runs turns without a program. Returns the state from which the next program starts.
    fn await_start(&self, shared: &mut Shared, mut kernel: Kernel) -> Result<Bytes, Failure> {
        loop {
            let pause = Pause {
                call: kernel.calls(),
                idle_until_ns: shared.lifecycle.start_ns,
                can_capture: self.can_capture,
                outputs: &mut Vec::new(),
                digest: &mut |_| kernel.digest(),
                has_listened: false,
                files: &|path| kernel.copy_files(path),
            };
            let mut turn = Turn::default();
            match shared.pause(pause, &mut turn) {
                Next::Capture => {
                    let state = encode_kernel(&kernel, shared.capture_buffer());
                    shared.hypervisor.captured(Ok(state));
                }
                Next::Halt => _ = self.stop(shared, &mut kernel, Ok(Exit::Halted))?,
                Next::Run => {
                    kernel.begin(&turn);
                    kernel.take_outputs(&mut shared.outputs);
                    if turn.time_ns >= shared.lifecycle.start_ns {
                        shared.lifecycle.start();
                        return Ok(encode_kernel(&kernel, Vec::new()));
                    }
                }
            }
        }
    }

    fn run_program(&self, relay: &SharedHypervisor, state: Bytes) -> Result<Kernel, Failure> {
        let program = (self.load)(relay.0.borrow().lifecycle.module())?;
        let Ending { outputs, result, store, .. } =
            program.run(Start::State(state), self.recording, Box::new(relay.clone()));
        let Some(store) = store else { return Err(result.expect_err("the state was unreadable")) };
        let mut kernel = store.into_data().kernel;
        let shared = &mut *relay.0.borrow_mut();
        shared.outputs.extend(outputs);
        let has_crashed = self.stop(shared, &mut kernel, result)?;
        if let Some(path) = self.recording
            && has_crashed
            && shared.lifecycle.condition.phase != Phase::Ended
        {
            _ = std::fs::rename(path, path.with_file_name("crash"));
        }
        Ok(kernel)
    }

    /// Handles a deterministic end of the program, which every replica sees alike. Returns whether it was a
    /// crash.
    fn stop(
        &self,
        shared: &mut Shared,
        kernel: &mut Kernel,
        result: Result<Exit, Failure>,
    ) -> Result<bool, Failure> {
        let cause = match result {
            Ok(Exit::Halted) => {
                shared.cause.take().ok_or(Failure::Host(Exit::Halted.to_string()))?
            }
            Ok(exit) => Cause::Ended(exit.reason()),
            Err(it @ (Failure::Trap(_) | Failure::Memory { .. } | Failure::Module(_))) => {
                Cause::Ended(it.to_string())
            }
            Err(local) => return Err(local),
        };
        let has_crashed = matches!(&cause, Cause::Ended(reason) if reason != EXITED_WELL);
        shared.lifecycle.stop(kernel, cause, self.restart)?;
        kernel.take_outputs(&mut shared.outputs);
        Ok(has_crashed)
    }
}

struct Shared {
    hypervisor: Box<dyn Hypervisor>,
    lifecycle: Lifecycle,
    /// Outputs from before the current program, for the next pause.
    outputs: Vec<Output>,
    /// Why the supervisor has halted the program.
    cause: Option<Cause>,
}

impl Shared {
    fn pause(&mut self, mut pause: Pause<'_>, turn: &mut Turn) -> Next {
        let lifecycle = &mut self.lifecycle;
        if pause.has_listened {
            lifecycle.note_listening();
        }
        self.cause = lifecycle.overdue();
        if self.cause.is_some() {
            return Next::Halt;
        }
        if !std::mem::replace(&mut lifecycle.is_observed, true) {
            self.hypervisor.observe(&lifecycle.condition);
        }
        if !self.outputs.is_empty() {
            pause.outputs.splice(..0, self.outputs.drain(..));
        }
        pause.idle_until_ns = pause.idle_until_ns.min(lifecycle.deadline_ns());
        let next = self.hypervisor.pause(pause, turn);
        if next == Next::Run {
            lifecycle.now_ns = turn.time_ns;
            self.cause = turn.control.take().and_then(|control| lifecycle.control(control));
        }
        if self.cause.is_some() { Next::Halt } else { next }
    }

    fn capture_buffer(&mut self) -> Vec<u8> {
        let mut buffer = self.hypervisor.capture_buffer();
        buffer.push(SUPERVISED);
        self.lifecycle.append_to(&mut buffer);
        buffer
    }
}

/// The hypervisor that each program sees.
#[derive(Clone)]
struct SharedHypervisor(Rc<RefCell<Shared>>);

impl Hypervisor for SharedHypervisor {
    fn pause(&mut self, pause: Pause<'_>, turn: &mut Turn) -> Next {
        self.0.borrow_mut().pause(pause, turn)
    }

    fn preempt(&mut self, call: u64) -> bool {
        self.0.borrow_mut().hypervisor.preempt(call)
    }

    fn note_progress(&mut self) {
        self.0.borrow_mut().hypervisor.note_progress();
    }

    fn capture_buffer(&mut self) -> Vec<u8> {
        self.0.borrow_mut().capture_buffer()
    }

    fn captured(&mut self, state: Result<Bytes, String>) {
        self.0.borrow_mut().hypervisor.captured(state);
    }
}
