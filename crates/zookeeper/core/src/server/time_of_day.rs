//! Command timestamps, which become the `ctime` and `mtime` of znodes.
//!
//! The server that receives a request adds a timestamp to the resulting command. Clocks differ
//! between servers, so the leader clamps each timestamp before appending the command:
//!
//! ```text
//! time of the command before it  <=  time of a command  <=  the leader's own clock
//! ```
//!
//! Timestamps therefore never decrease in zxid order, even when the leader changes. If the two
//! bounds conflict, the lower bound takes precedence, unless it is more than [`AHEAD_MAX_MS`] ahead
//! of the leader's clock. Without this exception, one badly wrong clock could freeze all timestamps
//! for years.
//!
//! Session timeouts use a separate clock (`liveness`).

use bytes::BytesMut;
use quorate_contracts::{PROPOSAL_HEADER_BYTES, Proposal, Time};

use crate::codec::{TIME_BYTES, time_of};

/// How far timestamps in the log may be ahead of the leader's clock. If they are further ahead, an
/// earlier leader's clock is assumed to have been wrong.
const AHEAD_MAX_MS: i64 = 24 * 3_600 * 1_000;

/// A wall clock that is set once a second and extrapolated in between.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TimeOfDay {
    /// The time to which the clock was last set, in Unix milliseconds, or 0 if it was never set.
    unix_ms: i64,
    set: Time,
}

impl TimeOfDay {
    pub(super) fn set(now: Time, unix_ms: i64) -> Self {
        Self { unix_ms, set: now }
    }

    /// The current time in Unix milliseconds, or 0 if the clock was never set.
    pub(super) fn unix_ms(self, now: Time) -> i64 {
        if self.unix_ms == 0 { 0 } else { self.unix_ms + now.since(self.set).as_millis() as i64 }
    }
}

/// Clamps a proposal's timestamp. The lower bound is `newest`, the timestamp of the previous
/// command. The upper bound is `now`, the time on the leader's clock.
pub(super) fn clamp_timestamp(proposal: Proposal, newest: i64, now: i64) -> Proposal {
    let Some(made) = time_of(proposal.command()) else { return proposal };
    let newest = if newest - now > AHEAD_MAX_MS { i64::MIN } else { newest };
    let time = made.min(now).max(newest);
    if time == made { proposal } else { with_time(proposal, time) }
}

/// Replaces a command's timestamp, copying the bytes only if they are shared.
fn with_time(proposal: Proposal, unix_ms: i64) -> Proposal {
    let data = proposal.into_data();
    let mut data = data.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
    data[PROPOSAL_HEADER_BYTES..][TIME_BYTES].copy_from_slice(&unix_ms.to_be_bytes());
    Proposal::from_data(data.freeze()).expect("it has its header still")
}

#[cfg(test)]
mod tests {
    use quorate_contracts::{NodeId, RequestId};

    use super::*;
    use crate::command::{Attachment, Body, Command, SessionId};

    const DAY_MS: i64 = 24 * 3_600 * 1_000;

    fn made(unix_ms: i64) -> Proposal {
        let body = Body::Expire { session: SessionId(7), attachment: Attachment(2) };
        let command = Command { unix_ms, body };
        Proposal::encode(NodeId(1), RequestId(3), |out| command.encode(out))
    }

    #[test]
    fn the_time_of_day_advances_between_clock_updates() {
        let clock = TimeOfDay::set(Time::from_millis(500), 9_000);
        assert_eq!(clock.unix_ms(Time::from_millis(1_499)), 9_999);
        assert_eq!(TimeOfDay::default().unix_ms(Time::from_millis(5)), 0);
    }

    /// ZK-1: timestamps never decrease or run ahead of the leader's clock. Adjusting a timestamp
    /// leaves the rest of the command unchanged.
    #[test]
    fn a_timestamp_is_clamped_between_the_previous_one_and_the_leaders_clock() {
        let now = 100 * DAY_MS;
        for (what, made_at, newest, expected) in [
            ("in order", now - 5, now - 9, now - 5),
            ("taken by a server whose clock is behind", now - 50, now - 9, now - 9),
            ("taken by a server whose clock is ahead", now + 50, now - 9, now),
            ("an earlier leader's clock was ahead", now, now + 70, now + 70),
            ("an earlier leader's clock was wrong by years", now, now + 999 * DAY_MS, now),
        ] {
            let proposal = clamp_timestamp(made(made_at), newest, now);
            assert_eq!(proposal, made(expected), "{what}");
        }
    }

    #[test]
    fn restamping_a_shared_proposal_leaves_other_copies_unchanged() {
        let mine = made(10);
        let theirs = made(10);
        let held = mine.clone();
        assert_eq!((clamp_timestamp(mine, 20, 30), held), (made(20), theirs));
    }
}
