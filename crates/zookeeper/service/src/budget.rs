//! Derives the service's limits from its share of the node's resources, and reports their use.

use quorate_runtime::budget::{Budgets, Meter, Share, Sizing, Unit};
use quorate_zookeeper::limits::{Limit, LimitUse, Limits};

use crate::{Config, DESCRIPTOR};

pub(crate) const SIZING: Sizing = Sizing::PACED;
/// The memory of a session, and of the leader's timer for it.
const SESSION_BYTES: u64 = 512;
/// The memory that a connection may use without reserving it: a read buffer, small replies and a few
/// watches.
const CONNECTION_BYTES: u64 = 32 << 10;

/// All limits of the service on this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    pub(crate) limits: Limits,
    /// The memory for large requests. Queued small requests have a separate limit of the same size.
    pub(crate) request_bytes: u64,
    pub(crate) connections: u64,
}

impl Budget {
    pub(crate) fn new(config: &Config, share: Share) -> Self {
        let memory = share.memory_bytes;
        let or = |set: u64, derived: u64| if set == 0 { derived.max(1) } else { set };
        let descriptors = share.descriptors as u64;
        let limits = Limits {
            data_bytes: or(config.data_bytes_max, SIZING.data_bytes(share)),
            sessions: or(config.sessions_max, memory / 16 / SESSION_BYTES),
            ephemerals_per_session: config.ephemerals_per_session_max,
            work_ms: config.request_work_ms_max,
            watch_bytes: or(config.watch_bytes_max, memory / 8),
            reply_bytes: or(config.reply_bytes_max, memory / 5),
        };
        let connections = or(config.connections_max as u64, memory / CONNECTION_BYTES);
        Self {
            limits,
            request_bytes: or(config.request_bytes_max, memory / 8),
            connections: connections.min(descriptors),
        }
    }
}

/// The key of `[zookeeper]` that sets a limit.
fn key(limit: Limit) -> &'static str {
    match limit {
        Limit::Data => "data_bytes_max",
        Limit::Sessions => "sessions_max",
        Limit::Ephemerals => "ephemerals_per_session_max",
        Limit::Work => "request_work_ms_max",
        Limit::Watches => "watch_bytes_max",
        Limit::Replies => "reply_bytes_max",
    }
}

/// The meters of the limits that `quorate_zookeeper` enforces, in the order of [`Limit::ALL`].
pub(crate) struct Meters([Meter; Limit::ALL.len()]);

impl Meters {
    pub(crate) fn new(budgets: &Budgets, limits: &Limits) -> Self {
        Self(Limit::ALL.map(|limit| {
            let is_bytes = matches!(limit, Limit::Data | Limit::Watches | Limit::Replies);
            let unit = if is_bytes { Unit::Bytes } else { Unit::Count };
            budgets.meter(DESCRIPTOR.name, limit.name(), unit, limits.of(limit))
        }))
    }

    /// Updates the meters, and logs new refusals, because the protocol cannot tell a client why it
    /// was refused. This is called once a second.
    pub(crate) fn update(&self, uses: &[LimitUse]) {
        for (meter, &LimitUse { limit, used, max, refusals }) in self.0.iter().zip(uses) {
            let refused = refusals.saturating_sub(meter.status().refusals);
            let key = key(limit);
            if refused > 0 {
                tracing::warn!(
                    refused,
                    "ZooKeeper clients have reached a limit: `{key}` of `[zookeeper]` is {max}"
                );
            }
            meter.set(used);
            meter.set_limit(max);
            meter.set_refusals(refusals);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_follow_the_share_unless_they_are_set() {
        let share = Share::new(70_000_000, 240);
        let Budget { limits, request_bytes, connections } = Budget::new(&Config::default(), share);
        let memory = limits.data_bytes + limits.watch_bytes + limits.reply_bytes + request_bytes;
        assert!(memory + limits.sessions * SESSION_BYTES <= share.memory_bytes);
        assert_eq!((limits.data_bytes, connections), (28_000_000, 240));

        let config = Config { data_bytes_max: 1 << 30, connections_max: 9, ..Config::default() };
        let budget = Budget::new(&config, share);
        assert_eq!((budget.limits.data_bytes, budget.connections), (1 << 30, 9));
    }
}
