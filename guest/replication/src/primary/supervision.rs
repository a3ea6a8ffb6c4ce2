//! Carries the registry's requests into the log, and the program's condition back to the registry.

use quorate_guests::{Action, Control, Observation, Phase};

use crate::context::{Context, Effect};

/// How long the replicas may take to fetch and compile a new module.
const PREPARE_TICKS: u32 = 6_000;
/// How long the last output of a guest may take to reach its clients.
pub(crate) const LINGER_TICKS: u32 = 100;

#[derive(Default)]
pub(super) struct Supervision {
    /// Why the program must be interrupted.
    pub(super) runaway: Option<String>,
    upgrade_ticks: u32,
    ended_ticks: u32,
}

impl Supervision {
    /// The next request for the supervisor. `is_ready` tells whether the partner has this machine code.
    pub(super) fn control(&self, cx: &Context, is_ready: impl Fn(u64) -> bool) -> Option<Control> {
        let (_, condition) = cx.condition.as_ref()?;
        if let Some((number, cause)) = cx.pending_interrupt() {
            return Some(Control::Interrupt(*number, cause.clone()));
        }
        let (id, module) = cx.record.supervision.upgrade?;
        let module = match cx.prepared() {
            _ if condition.phase == Phase::Upgrading || condition.has_finished(id) => return None,
            Some(Ok(code)) if is_ready(*code) => Ok(module),
            Some(Err(cause)) => Err(cause.clone()),
            _ if self.upgrade_ticks < PREPARE_TICKS => return None,
            _ => Err("the replicas did not fetch and compile the module within 10 minutes".into()),
        };
        Some(Control::Upgrade(id, module))
    }

    /// The condition is an output, so it is reported only if it arose within the first `safe` turns.
    pub(super) fn tick(&mut self, cx: &mut Context, safe: u64, is_drained: bool) {
        let Some((turns, condition)) = &cx.condition else { return };
        self.upgrade_ticks = cx.record.supervision.upgrade.map_or(0, |_| self.upgrade_ticks + 1);
        self.ended_ticks =
            if condition.phase == Phase::Ended { self.ended_ticks.saturating_add(1) } else { 0 };
        if let Some(cause) = self.runaway.take() {
            let action = Action::Interrupt(cx.epoch(), condition.interrupts + 1, cause);
            cx.effects.push(Effect::Propose(action));
        }
        let is_lingering = !is_drained && (1..LINGER_TICKS).contains(&self.ended_ticks);
        let is_safe = *turns <= safe && cx.journal.has_synced(*turns);
        if is_safe && !is_lingering && cx.record.condition() != Some(condition) {
            let at = (cx.epoch(), *turns);
            let is_durable = cx.journal.is_on();
            let observation = Observation { at, is_durable, condition: condition.clone() };
            cx.effects.push(Effect::Propose(Action::Observe(observation.into())));
        }
    }
}
