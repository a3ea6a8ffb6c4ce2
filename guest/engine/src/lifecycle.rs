//! Decides when a guest's program restarts, and whether an upgrade stays. It is part of the
//! replicated state, so it depends only on the log.

use bytes::Bytes;
use quorate_contracts::{Malformed, wire_format};
use quorate_guests::{
    Condition, Control, EXITED_WELL, Hash, Leb128, NOT_LISTENING, Phase, Restart,
};
use quorate_kernel::Kernel;

const SECOND_NS: u64 = 1_000_000_000;
/// The delay before a restart doubles between these limits.
const DELAY_NS_MIN: u64 = SECOND_NS / 10;
const DELAY_NS_MAX: u64 = 30 * SECOND_NS;
/// A program that has run for this long gets the shortest delay again.
const STABLE_NS: u64 = 10 * SECOND_NS;
/// How long a new module may take before it first waits for a client.
const TRIAL_NS: u64 = 60 * SECOND_NS;

/// An upgrade whose module has not waited for a client yet. No client has seen its changes.
struct Trial {
    id: u64,
    module: Hash,
    /// The files from before the upgrade.
    files: Bytes,
}

wire_format!(Leb128: struct Trial { id, module, files });

/// Why a program stops running.
pub(crate) enum Cause {
    Ended(String),
    Upgrade(u64, Hash),
}

#[derive(Default)]
pub(crate) struct Lifecycle {
    pub(crate) condition: Condition,
    /// The time of the latest turn.
    pub(crate) now_ns: u64,
    /// When the program has started, or will start.
    pub(crate) start_ns: u64,
    delay_ns: u64,
    trial: Option<Trial>,
    has_ever_listened: bool,
    /// Whether the hypervisor knows the condition.
    pub(crate) is_observed: bool,
}

wire_format!(Leb128: struct Lifecycle { condition, now_ns, start_ns, delay_ns, trial, has_ever_listened; is_observed });

impl Lifecycle {
    pub(crate) fn new(module: Hash) -> Self {
        Self { condition: Condition { module, ..Condition::default() }, ..Self::default() }
    }

    /// The module that runs, or will run next.
    pub(crate) fn module(&self) -> Hash {
        self.trial.as_ref().map_or(self.condition.module, |trial| trial.module)
    }

    pub(crate) fn deadline_ns(&self) -> u64 {
        self.trial.as_ref().map_or(u64::MAX, |_| self.start_ns + TRIAL_NS)
    }

    pub(crate) fn overdue(&self) -> Option<Cause> {
        (self.now_ns >= self.deadline_ns())
            .then(|| Cause::Ended("it did not wait for a client within 60 s".into()))
    }

    fn enter(&mut self, phase: Phase) {
        self.condition.phase = phase;
        self.is_observed = false;
    }

    pub(crate) fn start(&mut self) {
        self.start_ns = self.now_ns;
        self.enter(if self.trial.is_some() { Phase::Upgrading } else { Phase::Starting });
    }

    pub(crate) fn note_listening(&mut self) {
        if let Some(Trial { id, module, .. }) = self.trial.take() {
            self.condition.module = module;
            self.condition.upgraded = Some((id, None));
        }
        if self.condition.phase != Phase::Listening {
            self.has_ever_listened = true;
            self.enter(Phase::Listening);
        }
    }

    /// Applies a request. Returns a cause if the program must stop.
    pub(crate) fn control(&mut self, control: Control) -> Option<Cause> {
        self.is_observed = false;
        match control {
            Control::Interrupt(number, cause) => {
                self.condition.interrupts = number;
                Some(Cause::Ended(cause))
            }
            Control::Upgrade(id, Ok(module)) => Some(Cause::Upgrade(id, module)),
            Control::Upgrade(id, Err(cause)) => {
                self.condition.upgraded = Some((id, Some(cause)));
                None
            }
        }
    }

    /// Cleans up after the program, and decides what runs next.
    pub(crate) fn stop(
        &mut self,
        kernel: &mut Kernel,
        cause: Cause,
        restart: Restart,
    ) -> Result<(), Malformed> {
        if kernel.has_listened() {
            self.note_listening();
        }
        kernel.end_program();
        match (cause, self.trial.take()) {
            (Cause::Upgrade(id, module), _) => {
                self.trial = Some(Trial { id, module, files: kernel.save_files().into() });
                self.start();
            }
            (Cause::Ended(reason), Some(trial)) => {
                kernel.restore_files(&trial.files)?;
                self.condition.upgraded = Some((trial.id, Some(reason)));
                self.start();
            }
            (Cause::Ended(reason), None) => self.end(kernel, reason, restart),
        }
        Ok(())
    }

    fn end(&mut self, kernel: &mut Kernel, reason: String, restart: Restart) {
        let has_failed = reason != EXITED_WELL;
        let needs_advice = has_failed && !self.has_ever_listened;
        self.condition.last_exit =
            Some(if needs_advice { format!("{reason}; {NOT_LISTENING}") } else { reason });
        if restart == Restart::No || (restart == Restart::OnFailure && !has_failed) {
            kernel.refuse_clients();
            self.start_ns = u64::MAX;
            return self.enter(Phase::Ended);
        }
        let was_stable = self.now_ns.saturating_sub(self.start_ns) >= STABLE_NS;
        self.delay_ns =
            if was_stable { 0 } else { 2 * self.delay_ns }.clamp(DELAY_NS_MIN, DELAY_NS_MAX);
        self.start_ns = self.now_ns + self.delay_ns;
        self.condition.crashes += 1;
        self.enter(Phase::Restarting);
    }
}
