//! Decides when to return freed memory to the system. That briefly blocks all allocation, so it happens only
//! after the data has shrunk substantially.

/// The smallest decrease that justifies returning memory.
const DECREASE_BYTES_MIN: u64 = 8 << 20;

/// Tracks the total memory that the services use.
#[derive(Default)]
pub(super) struct Trimming {
    /// The peak usage since memory was last returned.
    peak: u64,
    last: u64,
    /// The samples to wait before returning memory once more.
    again_in: u8,
}

impl Trimming {
    /// Takes a sample, and says whether to return memory now.
    pub(super) fn is_due(&mut self, used: u64) -> bool {
        let is_falling = used + DECREASE_BYTES_MIN <= std::mem::replace(&mut self.last, used);
        self.peak = self.peak.max(used);
        if !is_falling && self.peak - used >= DECREASE_BYTES_MIN.max(self.peak / 4) {
            // A snapshot or the log's tail may still reference the deleted data, so schedule a second trim.
            self.peak = used;
            self.again_in = 15;
            return true;
        }
        let is_due = self.again_in == 1;
        self.again_in = self.again_in.saturating_sub(1);
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The samples at which memory is returned.
    fn due(mib: &[u64]) -> Vec<usize> {
        let mut trimming = Trimming::default();
        let samples = mib.iter().chain(std::iter::repeat_n(mib.last().unwrap(), 50)).enumerate();
        samples.filter(|(_, mib)| trimming.is_due(**mib << 20)).map(|(at, _)| at).collect()
    }

    #[test]
    fn memory_is_returned_once_a_large_decrease_has_ended() {
        assert_eq!(due(&[10, 400, 200, 20, 20]), [4, 19]);
        assert_eq!(due(&[1_000, 900, 1_000, 900]), [0; 0]);
        assert_eq!(due(&[7, 0, 7, 0]), [0; 0]);
    }
}
