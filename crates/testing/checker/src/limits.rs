//! Resource limits. Checking linearizability is NP-complete, so some histories cannot be decided in reasonable time.

/// The resource limits of a check. If one is reached, the answer is "unknown".
#[derive(Clone, Copy)]
pub struct Limits<'a> {
    /// The maximum number of model steps across all parts. Ten million steps take about a second.
    pub steps_max: u64,
    /// The approximate memory limit across all parts, in bytes.
    pub bytes_max: usize,
    /// A callback that the checker calls periodically. If it returns `true`, the check stops. Use
    /// it to implement a timeout.
    pub expired: &'a dyn Fn() -> bool,
}

impl Default for Limits<'_> {
    /// By default, there is no time limit and memory is limited to 2 GiB.
    fn default() -> Self {
        Self { steps_max: u64::MAX, bytes_max: 2 << 30, expired: &|| false }
    }
}

impl Limits<'_> {
    /// The default limits, plus a step limit.
    pub fn steps(steps_max: u64) -> Self {
        Self { steps_max, ..Self::default() }
    }
}
