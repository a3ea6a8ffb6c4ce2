//! Lowers `maxmemory` while the resident memory of the head's process is close to its limit. The lower limit
//! is replicated in the entries, so all replicas evict or refuse alike.

/// The data stops growing when the process uses this percentage of its memory.
const HIGH_PERCENT: u64 = 90;
/// The data may grow again when the usage has fallen to this percentage.
pub const LOW_PERCENT: u64 = 85;

#[derive(Default)]
pub(super) struct Pressure {
    percent: u64,
    /// The size of the data when the pressure began.
    baseline_bytes: Option<usize>,
}

impl Pressure {
    pub(super) fn set(&mut self, percent: u64, used: usize) {
        self.percent = percent.min(100);
        self.baseline_bytes = match percent {
            ..=LOW_PERCENT => None,
            HIGH_PERCENT.. => self.baseline_bytes.or(Some(used)),
            _ => self.baseline_bytes,
        };
    }

    /// The effective `maxmemory`. An eviction frees pages only after a defragmentation, so at most a quarter
    /// of the data is given up. The result is at least an eighth of `configured`, because so little data
    /// cannot be the cause of the pressure.
    pub(super) fn ceiling(&self, configured: usize) -> usize {
        let Some(baseline_bytes) = self.baseline_bytes else { return configured };
        let over = self.percent.saturating_sub(HIGH_PERCENT);
        let range = 100 - HIGH_PERCENT;
        (baseline_bytes - baseline_bytes / 4 / range as usize * over as usize)
            .clamp(configured / 8, configured)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ceiling_follows_the_real_memory_and_does_not_chase_evictions() {
        let mut pressure = Pressure::default();
        for (percent, used, ceiling) in [
            (89, 800, 1_000),
            (90, 800, 800),
            (95, 800, 700),
            (95, 700, 700),
            (150, 700, 600),
            (87, 600, 800),
            (85, 600, 1_000),
            (99, 10, 125),
        ] {
            pressure.set(percent, used);
            assert_eq!(pressure.ceiling(1_000), ceiling, "{used} bytes at {percent}%");
        }
    }
}
