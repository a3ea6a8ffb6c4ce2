//! Decides what a spare does if the view lists an earlier process of its node, or no replica at all. A node
//! runs one replica at a time, so that earlier process is dead.
//!
//! The disk of each node in the view holds every change that clients have seen, so either node may recover
//! the guest. A replica that is still running is preferred, because it keeps the connections.

use quorate_guests::Durability;
use quorate_views::{Epoch, Member};

use crate::context::{Context, Effect};

/// How long to wait for an answer from the other node in the view.
const PROBE_TICKS: u32 = 50;

#[derive(Default)]
pub(crate) struct Spare {
    /// The epoch of the checkpoint on this node's disk.
    pub(crate) stored: Option<Epoch>,
    /// Why the disk cannot be used.
    pub(crate) damage: Option<String>,
    /// The ticks since the other replica was last known to run.
    silence: u32,
    is_loading: bool,
}

fn is_listed(cx: &Context) -> bool {
    cx.record.view.members.iter().any(|member| member.node == cx.own.node)
}

fn other(cx: &Context) -> Option<Member> {
    cx.record.view.members.iter().copied().find(|member| member.node != cx.own.node)
}

impl Spare {
    fn can_recover(&self, cx: &Context) -> bool {
        is_listed(cx) && self.stored.is_some() && self.damage.is_none()
    }

    /// A deposed primary must not overwrite a disk that a newer view relies on.
    pub(crate) fn accepts_transfer(&self, epoch: Epoch) -> bool {
        self.stored <= Some(epoch)
    }

    pub(crate) fn tick(&mut self, cx: &mut Context) {
        self.silence = if self.can_recover(cx) { self.silence + 1 } else { 0 };
        match other(cx) {
            Some(other) if self.can_recover(cx) => cx.effects.push(Effect::Dial(other.node)),
            None if cx.code.is_some() && !self.can_recover(cx) && self.has_lost_state(cx) => {
                let cause = self.damage.as_deref().unwrap_or("its checkpoint is missing");
                cx.effects.push(Effect::Warn(format!(
                    "cannot recover the guest from the only current copy: {cause}. Restore it from a backup, or stop it and run it again"
                )));
            }
            _ => {}
        }
    }

    /// Handles the other node's answer. If both replicas are dead, the primary's node goes first.
    pub(crate) fn probed(&mut self, cx: &Context, is_running: bool) {
        if is_running {
            self.silence = 0;
        } else if cx.record.primary().is_some_and(|it| it.node == cx.own.node) {
            self.silence = PROBE_TICKS;
        }
    }

    fn has_lost_state(&self, cx: &Context) -> bool {
        cx.record.is_durable() || self.damage.is_some()
    }

    pub(crate) fn reconcile(&mut self, cx: &mut Context) {
        // The disk is opened once the module is compiled.
        if cx.code.is_none() && cx.record.spec.durability() != Durability::Memory {
            return;
        }
        match other(cx) {
            other if self.can_recover(cx) => {
                let is_due = other.is_none() || self.silence >= PROBE_TICKS;
                if is_due && !std::mem::replace(&mut self.is_loading, true) {
                    cx.effects.push(Effect::Load(cx.epoch()));
                }
            }
            Some(other) if is_listed(cx) => cx.propose_view(&[other]),
            None if cx.code.is_some() && !self.has_lost_state(cx) => cx.propose_view(&[cx.own]),
            _ => {}
        }
    }
}
