//! Rate-limits log lines about refused connections, so that a peer cannot fill the disk. Each kind
//! of refusal is logged at most once a minute, together with the number of times it was repeated.

use std::collections::HashMap;
use std::hash::Hash;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// How long to suppress a message after it has been logged.
const SUPPRESS_FOR: Duration = Duration::from_secs(60);
/// The maximum number of (address, reason) pairs to track. Once the limit is reached, new pairs are
/// not logged until old ones expire.
const KNOWN_MAX: usize = 1_000;

/// The recently logged refusals, by peer and kind.
#[derive(Debug)]
pub(crate) struct LogRateLimit<Kind>(HashMap<(IpAddr, Kind), LastLogged>);

impl<Kind> Default for LogRateLimit<Kind> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

#[derive(Debug)]
struct LastLogged {
    at: Instant,
    /// The number of repeats suppressed since the refusal was last logged.
    suppressed: u64,
}

impl<Kind: Eq + Hash> LogRateLimit<Kind> {
    /// Records a refusal. If it should be logged, returns the number of suppressed repeats.
    pub(crate) fn admit(&mut self, now: Instant, peer: IpAddr, kind: Kind) -> Option<u64> {
        let key = (peer, kind);
        if let Some(logged) = self.0.get_mut(&key).filter(|logged| now < logged.at + SUPPRESS_FOR) {
            logged.suppressed += 1;
            return None;
        }
        if !self.0.contains_key(&key) && self.0.len() >= KNOWN_MAX {
            self.0.retain(|_, logged| now < logged.at + SUPPRESS_FOR);
            if self.0.len() >= KNOWN_MAX {
                return None;
            }
        }
        let before = self.0.insert(key, LastLogged { at: now, suppressed: 0 });
        Some(before.map_or(0, |logged| logged.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: u8 = 1;
    const STRANGER: u8 = 2;

    /// RPC-8: refusals are logged, but cannot flood the log.
    #[test]
    fn refusals_are_logged_once_a_minute_per_host_and_reason() {
        let mut limit = LogRateLimit::default();
        let began = Instant::now();
        let peer = |n: u32| IpAddr::from(n.to_be_bytes());
        let at = |seconds| began + Duration::from_secs(seconds);
        assert_eq!(limit.admit(at(0), peer(1), SECRET), Some(0));
        for _ in 0..500 {
            assert_eq!(limit.admit(at(59), peer(1), SECRET), None);
        }
        assert_eq!(limit.admit(at(59), peer(1), STRANGER), Some(0), "another reason");
        assert_eq!(limit.admit(at(59), peer(2), SECRET), Some(0), "another host");
        assert_eq!(limit.admit(at(60), peer(1), SECRET), Some(500));
        let admitted = (3..5_000).filter_map(|n| limit.admit(at(61), peer(n), STRANGER));
        assert_eq!(admitted.count(), KNOWN_MAX - 3);
        assert_eq!(limit.admit(at(200), peer(4_999), STRANGER), Some(0));
        assert!(limit.0.len() < 10, "what is long past is forgotten");
    }
}
