//! Where fencing tokens continue after a restore or a recovery has lost the latest ones.
//!
//! Nothing records how far the lost history went, or whether the same backup was restored before.
//! So the tokens continue at the Unix time in microseconds. A group issues fewer than a million a
//! second, and therefore never overtakes the clock. The tokens stay below 2^53 until the year 2255.
//!
//! Log entries depend on this rule, so a change to it is a new format.

/// The token at which a counter continues, if `last` is the latest one that has survived.
pub fn token_after_loss(last: i64, unix_ms: u64) -> i64 {
    let clock = 0_i64.saturating_add_unsigned(unix_ms).saturating_mul(1_000).max(1);
    // A counter that is ahead of the clock, as after an import, still jumps further each time.
    if last < clock { clock } else { last.saturating_add(clock) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    #[test]
    fn tokens_rise_through_restores_of_any_earlier_state() {
        let mut saved = vec![7];
        let mut issued = 1_000_000_000;
        for round in 0..100 {
            let start = token_after_loss(saved[round * 7 % saved.len()], NOW_MS + round as u64);
            assert!(start > issued, "round {round}: {start} after {issued}");
            saved.push(start + 1);
            issued = start + 999;
        }
        assert!(issued < 1 << 53);
    }

    #[test]
    fn a_counter_ahead_of_the_clock_jumps_further_at_each_restore() {
        let last = 1 << 54;
        assert!(token_after_loss(last, 0) > last);
        assert_eq!(token_after_loss(last, NOW_MS + 1) - token_after_loss(last, NOW_MS), 1_000);
    }
}
