//! The settings of a chain that change while it runs, and the default for `min_replicas`.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_chain::Published;
use quorate_roster::Roster;
use tokio::sync::watch;

use super::Chain;
use quorate_runtime::service::StartContext;
use quorate_runtime::threads::tasks::spawn_essential;

/// The settings of a chain that can change while it runs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct ChainLimits {
    /// Writes are refused while fewer replicas are serving. By default, they need two as soon as the
    /// cluster and the chain have grown to that.
    pub(crate) replicas_min: Option<usize>,
    /// The chain's length, if this node's configuration sets one.
    pub(crate) length: Option<u32>,
    /// Another node replaces a replica that has been out of the chain for this long.
    pub(crate) replace_after: Duration,
    /// The memory of the process. The chain's buffers are sized to fit when the process starts.
    pub(crate) memory_bytes: u64,
    /// The process is restarted if one round of its event loop takes longer.
    pub(crate) busy_max: Duration,
    /// The service's settings, for [`super::ReplicaContext::settings`].
    pub(crate) settings: Vec<u8>,
}

impl ChainLimits {
    /// The replicas that a write needs. `can_have_two` says whether the cluster has grown to that.
    pub(super) fn replicas_needed(&self, can_have_two: bool) -> usize {
        self.replicas_min.unwrap_or(if can_have_two && self.length != Some(1) { 2 } else { 1 })
    }
}

/// Whether the cluster has a second member. In one from `quorate init`, a member counts once it votes,
/// because it restarts on its way there.
pub(super) fn has_two_members(roster: &Roster, is_managed: bool) -> bool {
    roster.members.values().filter(|member| member.votes || !is_managed).count() > 1
}

/// Distinguishes a chain that still waits for its second replica from one that has lost it.
#[derive(Default)]
struct Growth {
    has_served_twice: bool,
}

impl Growth {
    /// `had_one` says whether the last complete placement had a single replica.
    fn has_ended(&mut self, may_need_two: bool, had_one: bool, serving: usize) -> bool {
        self.has_served_twice = may_need_two && (self.has_served_twice || serving > 1);
        may_need_two && (self.has_served_twice || !had_one)
    }
}

impl Chain {
    /// Changes the limits, also in the replica's process.
    pub(crate) fn set_limits(&self, limits: ChainLimits) {
        self.supervisor.limits.send_replace(limits);
    }

    /// Keeps the node's row and the replica's process in line with the limits and the cluster's size.
    pub(super) fn follow_limits(&self, node: &StartContext<'_>) {
        let supervisor = self.supervisor.clone();
        let is_managed = node.config.managed;
        let mut limits = supervisor.limits.subscribe();
        let mut route = self.route();
        let mut placement = node.placement.clone();
        let published = node.published.clone();
        let key = supervisor.name.key();
        let stored = supervisor.directory.stored();
        let row = move |limits: &ChainLimits| {
            let length_min = limits.replicas_needed(true) as u32;
            key.publish(Published { length: limits.length, length_min, stored })
        };
        let mut own = BTreeMap::new();
        publish(&published, &mut own, row(&limits.borrow()));
        spawn_essential("chain limits", async move {
            let mut growth = Growth::default();
            loop {
                let new = limits.borrow().clone();
                let cluster = placement.borrow().clone();
                publish(&published, &mut own, row(&new));
                let serving = supervisor.view().map_or(0, |view| view.serving().count());
                let may_need_two =
                    has_two_members(&cluster.roster, is_managed) && new.length != Some(1);
                let had_one = key.had_one_replica(&cluster);
                let needed = new.replicas_needed(growth.has_ended(may_need_two, had_one, serving));
                supervisor.set_limits(needed, &new);
                tokio::select! {
                    Ok(()) = limits.changed() => {}
                    Ok(()) = placement.changed() => {}
                    Ok(()) = route.changed() => {}
                    else => return,
                }
            }
        });
    }
}

type Entries = BTreeMap<String, String>;

/// Replaces the chain's `own` entries among those of all services.
fn publish(all: &watch::Sender<Entries>, own: &mut Entries, new: Entries) {
    if *own != new {
        all.send_modify(|all| {
            all.retain(|key, _| !own.contains_key(key));
            all.extend(new.clone());
        });
        *own = new;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_need_two_replicas_once_the_second_has_served() {
        let mut growth = Growth::default();
        for (step, may_need_two, had_one, serving, needs_two) in [
            ("one voter, and a replica on a worker", false, false, 2, false),
            ("one voter alone", false, true, 1, false),
            ("a second voter copies the data", true, true, 1, false),
            ("it serves", true, true, 2, true),
            ("it fails before the table has recorded it", true, true, 1, true),
            ("one voter is left", false, true, 1, false),
            ("another voter copies the data", true, true, 1, false),
        ] {
            assert_eq!(growth.has_ended(may_need_two, had_one, serving), needs_two, "{step}");
        }
        assert!(Growth::default().has_ended(true, false, 1), "a restart forgets nothing recorded");
    }
}
