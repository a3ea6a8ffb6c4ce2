//! Moves replicas off draining nodes. It only asks for moves, as an operator does: the primary drops
//! its backup once the target has answered, and steps down once the target is its backup. So a drain
//! cannot lose a guest's state, even if it names a dead target.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, Time};

use crate::hosts::{Guests, Hosted, Hosts};
use crate::registry::{Action, Command};

/// How soon a move is proposed again if the record does not show it.
const REPEAT: Duration = Duration::from_millis(500);
/// The timeout for the first target. It doubles with each further target, because the guest's state may be
/// large.
const FIRST_TARGET_TIMEOUT: Duration = Duration::from_secs(5);
const DOUBLINGS_MAX: u32 = 6;

/// The leader's moves in progress, by guest.
#[derive(Debug, Default)]
pub(crate) struct Drains(BTreeMap<String, Drain>);

#[derive(Debug)]
struct Drain {
    /// The target that was last proposed.
    target: Option<NodeId>,
    /// The number of targets that were given up.
    failures: u32,
    give_up_at: Time,
    check_at: Time,
}

impl Drains {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.0.values().map(|drain| drain.check_at).min()
    }

    /// Returns the commands to propose.
    pub(crate) fn advance(&mut self, now: Time, guests: &Guests, hosts: &Hosts) -> Vec<Command> {
        self.0.retain(|name, _| guests.contains_key(name));
        let mut commands = Vec::new();
        for (name, guest @ Hosted { record, .. }) in guests {
            let mut replicas = record.view.members.iter();
            let action = if record.has_replicas() && replicas.any(|it| hosts.is_draining(it.node)) {
                let new = Drain {
                    target: None,
                    failures: 0,
                    give_up_at: now + FIRST_TARGET_TIMEOUT,
                    check_at: now,
                };
                self.0.entry(name.clone()).or_insert(new).advance(now, guest, hosts)
            } else {
                let own = self.0.remove(name).and_then(|drain| drain.target);
                own.filter(|own| record.target == Some(*own)).map(|_| Action::Move(None))
            };
            commands.extend(action.map(|action| Command { name: name.clone(), action }));
        }
        commands
    }
}

impl Drain {
    fn advance(&mut self, now: Time, guest: &Hosted, hosts: &Hosts) -> Option<Action> {
        if now < self.check_at {
            return None;
        }
        self.check_at = now + REPEAT;
        if self.give_up_at <= now {
            self.failures += u32::from(guest.record.target.is_some());
            self.give_up_at = now + FIRST_TARGET_TIMEOUT * (1 << self.failures.min(DOUBLINGS_MAX));
        } else if guest.record.target.is_some() {
            return None;
        }
        self.target = Some(self.choose(guest, hosts)?);
        Some(Action::Move(self.target))
    }

    /// Prefers the backup, which has the state already.
    fn choose(&self, Hosted { record, hosts: all }: &Hosted, hosts: &Hosts) -> Option<NodeId> {
        let backup = record.backup().map(|it| it.node).filter(|node| hosts.accepts(*node));
        let is_free = |node: &NodeId| record.view.members.iter().all(|it| it.node != *node);
        let spares: Vec<_> =
            all.iter().copied().filter(|node| is_free(node) && hosts.accepts(*node)).collect();
        // Start at a place that depends on the guest, so that a node's guests spread out.
        let turn = record.spec.id.wrapping_add(self.failures.into());
        backup.or_else(|| Some(spares[turn.checked_rem(spares.len() as u64)? as usize]))
    }
}
