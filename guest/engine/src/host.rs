//! Serves a guest's host calls, and calls the hypervisor at each pause.

use bytes::Bytes;
use quorate_kernel::{Kernel, Step};
use quorate_machine::{Hypervisor, Next, Output, Pause, Turn};
use wasmtime::{Caller, Extern, Memory, Result, TypedFunc, Val};
use xxhash_rust::xxh3::xxh3_64;

use crate::failure::{Exit, Failure};
use crate::limits::Limits;
use crate::recorder::Recorder;

/// How much memory one digest covers.
const DIGEST_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    Running,
    UnwindingForHypervisor,
    UnwindingForRecorder,
    Rewinding,
    /// The guest's allocator is running within a host call.
    Allocating,
}

pub(crate) struct Host {
    pub(crate) kernel: Kernel,
    pub(crate) phase: Phase,
    pub(crate) limits: Limits,
    instrumented: bool,
    hypervisor: Box<dyn Hypervisor>,
    recorder: Option<Recorder>,
    memory: Option<Memory>,
    allocator: Option<TypedFunc<(u32, u32, u32, u32), u32>>,
    outputs: Vec<Output>,
    turn: Turn,
}

/// The properties of an import that matter to the engine.
#[derive(Clone, Copy)]
pub(crate) struct ImportProperties {
    pub(crate) unwinds: bool,
    pub(crate) reads_clock: bool,
}

pub(crate) fn host_call(
    caller: &mut Caller<'_, Host>,
    ImportProperties { unwinds, reads_clock }: ImportProperties,
    attempt: impl Fn(&mut Kernel, &mut [u8]) -> Step,
) -> Result<u64> {
    match caller.data().phase {
        Phase::Rewinding => {
            caller.data_mut().phase = Phase::Running;
            set_active(caller, false)?;
        }
        Phase::Allocating => {
            return Err(Failure::Trap("`cabi_realloc` made a host call".into()).into());
        }
        _ => {}
    }
    let (mut memory, mut host) = memory_of(caller)?.data_and_store_mut(&mut *caller);
    if reads_clock && host.kernel.can_preempt() && host.hypervisor.preempt(host.kernel.calls()) {
        host.kernel.preempt();
    }
    loop {
        match host.await_turn(memory, unwinds && host.instrumented)? {
            Next::Run => {}
            Next::Capture => return set_active(caller, true).map(|()| 0),
            Next::Halt => return Err(Exit::Halted.into()),
        }
        let step = attempt(&mut host.kernel, memory);
        if host.kernel.take_progress() {
            host.hypervisor.note_progress();
        }
        match step {
            Step::Return(errno) => return Ok(errno.into()),
            Step::Value(value) => return Ok(value),
            Step::Trap(name) => {
                return Err(Failure::Trap(format!(
                    "it called `{name}` with a bad argument, or has too many handles"
                ))
                .into());
            }
            Step::Allocate(align, bytes) => {
                allocate(caller, align, bytes)?;
                (memory, host) = memory_of(caller)?.data_and_store_mut(&mut *caller);
            }
            Step::Exit(code) => return Err(Exit::Code(code).into()),
            Step::Pause => {}
        }
    }
}

fn allocate(caller: &mut Caller<'_, Host>, align: u32, bytes: u32) -> Result<()> {
    let known = caller.data_mut().allocator.take();
    let allocator =
        known.or_else(|| caller.get_export("cabi_realloc")?.into_func()?.typed(&*caller).ok());
    let allocator =
        allocator.ok_or_else(|| Failure::Module("it does not export `cabi_realloc`".into()))?;
    caller.data_mut().phase = Phase::Allocating;
    let address = allocator.call(&mut *caller, (0, 0, align, bytes))?;
    let host = caller.data_mut();
    host.phase = Phase::Running;
    host.allocator = Some(allocator);
    host.kernel.allocated(address);
    Ok(())
}

/// The memory is looked up on first use, because a start section makes host calls before the
/// instance exists.
fn memory_of(caller: &mut Caller<'_, Host>) -> Result<Memory, Failure> {
    if caller.data().memory.is_none() {
        caller.data_mut().memory = caller.get_export("memory").and_then(Extern::into_memory);
    }
    caller.data().memory.ok_or_else(|| Failure::Module("its entry point is an import".into()))
}

fn set_active(caller: &mut Caller<'_, Host>, active: bool) -> Result<()> {
    let flag = caller.get_export(quorate_unwind::ACTIVE).and_then(Extern::into_global);
    flag.expect("the module is instrumented").set(caller, Val::I32(active.into()))
}

impl Host {
    pub(crate) fn new(
        kernel: Kernel,
        instrumented: bool,
        recorder: Option<Recorder>,
        hypervisor: Box<dyn Hypervisor>,
    ) -> Self {
        let phase = Phase::Running;
        let outputs = Vec::new();
        let turn = Turn::default();
        let limits = Limits {
            memory_bytes: kernel.setup().memory_bytes,
            abi: kernel.setup().abi,
            deferred: instrumented,
            is_instantiated: false,
        };
        Self {
            kernel,
            limits,
            phase,
            instrumented,
            hypervisor,
            recorder,
            memory: None,
            allocator: None,
            outputs,
            turn,
        }
    }

    /// Waits for the next turn. Returns immediately if the kernel is not paused.
    fn await_turn(&mut self, memory: &[u8], can_capture: bool) -> Result<Next, Failure> {
        while let Some(idle_until_ns) = self.kernel.idle_until_ns() {
            self.kernel.take_outputs(&mut self.outputs);
            if can_capture && self.recorder.as_ref().is_some_and(Recorder::wants_state) {
                self.phase = Phase::UnwindingForRecorder;
                return Ok(Next::Capture);
            }
            let call = self.kernel.calls();
            let outputs = &mut self.outputs;
            let digest = &mut |part| self.kernel.digest() ^ memory_digest(memory, part);
            self.turn.call = call;
            let has_listened = self.kernel.has_listened();
            let files = &|path: &str| self.kernel.copy_files(path);
            let pause =
                Pause { call, idle_until_ns, can_capture, outputs, digest, has_listened, files };
            match self.hypervisor.pause(pause, &mut self.turn) {
                Next::Run => self.begin_turn()?,
                Next::Halt => return Ok(Next::Halt),
                Next::Capture if can_capture => {
                    self.phase = Phase::UnwindingForHypervisor;
                    return Ok(Next::Capture);
                }
                Next::Capture => {
                    self.hypervisor.captured(Err("the guest cannot be unwound at this call".into()))
                }
            }
        }
        Ok(Next::Run)
    }

    fn begin_turn(&mut self) -> Result<(), Failure> {
        if self.turn.call != self.kernel.calls() {
            return Err(Failure::Diverged { logged: self.turn.call, reached: self.kernel.calls() });
        }
        if let Some(recorder) = &mut self.recorder {
            recorder.append(&self.turn);
        }
        self.kernel.begin(&self.turn);
        self.turn.events.clear();
        Ok(())
    }

    pub(crate) fn capture_buffer(&mut self) -> Vec<u8> {
        match self.phase {
            Phase::UnwindingForHypervisor => self.hypervisor.capture_buffer(),
            _ => Vec::new(),
        }
    }

    /// Passes a captured state to the recorder or the hypervisor, whichever asked for it.
    pub(crate) fn deliver(&mut self, state: Bytes) {
        match (std::mem::replace(&mut self.phase, Phase::Rewinding), &mut self.recorder) {
            (Phase::UnwindingForRecorder, Some(recorder)) => recorder.restart(state),
            _ => self.hypervisor.captured(Ok(state)),
        }
    }

    /// Completes the recording, and returns the last outputs.
    pub(crate) fn finish(&mut self) -> Vec<Output> {
        self.recorder = None;
        self.kernel.take_outputs(&mut self.outputs);
        std::mem::take(&mut self.outputs)
    }
}

fn memory_digest(memory: &[u8], part: u64) -> u64 {
    let mut parts = memory.chunks(DIGEST_BYTES);
    parts.nth(part as usize % parts.len().max(1)).map_or(0, xxh3_64) ^ memory.len() as u64
}
