//! A latency histogram, used to compute percentiles.
//!
//! There are four buckets per power of two, so values are accurate to within 25%. Counts are
//! cumulative: to get the last minute's percentiles, subtract the counts from a minute ago.
//!
//! The caller measures the durations; this module has no clock.

use std::time::Duration;

/// The buckets cover up to 2^26 microseconds, about a minute. Longer durations go into the last bucket.
const BUCKETS: usize = 100;

/// Counts of durations, in microseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
#[serde(from = "Sparse", into = "Sparse")]
pub struct Histogram {
    counts: [u64; BUCKETS],
    sum_us: u64,
}

/// The form in JSON, which has only the [buckets that are in use](Histogram::counts).
#[derive(serde::Serialize, serde::Deserialize)]
struct Sparse {
    counts: Vec<(u64, u64)>,
    sum_us: u64,
}

impl From<Histogram> for Sparse {
    fn from(histogram: Histogram) -> Self {
        Self { counts: histogram.counts().collect(), sum_us: histogram.sum_us }
    }
}

impl From<Sparse> for Histogram {
    fn from(Sparse { counts, sum_us }: Sparse) -> Self {
        Self::of_counts(&counts, sum_us)
    }
}

impl Default for Histogram {
    fn default() -> Self {
        Self { counts: [0; BUCKETS], sum_us: 0 }
    }
}

impl Histogram {
    /// The histogram with these [`Self::counts`].
    pub fn of_counts(counts: &[(u64, u64)], sum_us: u64) -> Self {
        let mut histogram = Self { sum_us, ..Self::default() };
        for (end, count) in counts {
            histogram.counts[bucket(end.saturating_sub(1))] = *count;
        }
        histogram
    }

    /// Records a duration.
    pub fn add(&mut self, took: Duration) {
        self.add_us(u64::try_from(took.as_micros()).unwrap_or(u64::MAX));
    }

    /// Records a duration in microseconds.
    #[inline]
    pub fn add_us(&mut self, us: u64) {
        self.counts[bucket(us)] += 1;
        self.sum_us = self.sum_us.saturating_add(us);
    }

    /// Combines each count, and the sum, with that of another histogram.
    pub(crate) fn combine(mut self, other: &Self, by: fn(u64, u64) -> u64) -> Self {
        self.counts.iter_mut().zip(other.counts).for_each(|(own, other)| *own = by(*own, other));
        Self { sum_us: by(self.sum_us, other.sum_us), ..self }
    }

    /// The number of samples.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// The sum of all samples, in microseconds.
    pub fn sum_us(&self) -> u64 {
        self.sum_us
    }

    /// Returns an upper bound on a quantile, in microseconds, or 0 if there are no samples. `share`
    /// selects the quantile and ranges from 0 to 1. The result is accurate to within 25%.
    pub fn quantile_us(&self, share: f64) -> u64 {
        let wanted = ((self.count() as f64 * share).ceil() as u64).max(1);
        let mut seen = 0;
        let reached = self.counts().find(|(_, count)| {
            seen += count;
            seen >= wanted
        });
        reached.map_or(0, |(end, _)| end)
    }

    /// Returns the non-empty buckets in ascending order. Each item holds the bucket's exclusive
    /// upper bound in microseconds and its sample count.
    pub fn counts(&self) -> impl Iterator<Item = (u64, u64)> {
        let counted = self.counts.iter().enumerate().filter(|(_, count)| **count > 0);
        counted.map(|(bucket, count)| (end(bucket), *count))
    }
}

/// Returns the bucket index for a duration. Below 4 us, each microsecond has its own bucket. For
/// longer durations, the three most significant bits select the bucket.
#[inline]
fn bucket(us: u64) -> usize {
    if us < 4 {
        return us as usize;
    }
    let doubling = us.ilog2() as usize;
    let quarter = (us >> (doubling - 2)) as usize & 3;
    ((doubling - 1) * 4 + quarter).min(BUCKETS - 1)
}

/// The exclusive upper bound of a bucket, in microseconds.
fn end(bucket: usize) -> u64 {
    match bucket {
        0..4 => bucket as u64 + 1,
        _ => (bucket as u64 % 4 + 5) << (bucket / 4 - 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every duration lies within the bounds of its bucket.
    #[test]
    fn bucket_bounds_are_within_25_percent_of_the_duration() {
        for us in (0..4_000).chain([65_535, 65_536, 1_000_000, 59_999_999]) {
            let at = bucket(us);
            assert!(us < end(at), "{us} us in bucket {at}, which ends at {}", end(at));
            assert!(at == 0 || us >= end(at - 1), "{us} us in bucket {at} is too short for it");
            assert!(end(at) <= us + us / 4 + 1, "bucket {at} is too wide for {us} us");
        }
    }

    #[test]
    fn durations_beyond_the_range_count_in_the_last_bucket() {
        let mut histogram = Histogram::default();
        for took in [Duration::from_micros(250), Duration::from_micros(255), Duration::MAX] {
            histogram.add(took);
        }
        assert_eq!(histogram.counts().collect::<Vec<_>>(), [(256, 2), (1 << 26, 1)]);
    }

    #[test]
    fn quantiles_are_bucket_upper_bounds() {
        let mut histogram = Histogram::default();
        assert_eq!((histogram.quantile_us(0.5), histogram.count()), (0, 0));
        (0..98).for_each(|_| histogram.add(Duration::from_micros(3)));
        (0..2).for_each(|_| histogram.add(Duration::from_micros(1_000)));
        assert_eq!((histogram.count(), histogram.sum_us()), (100, 2_294));
        let quantiles = [0.0, 0.5, 0.98, 0.99, 1.0].map(|share| histogram.quantile_us(share));
        assert_eq!(quantiles, [4, 4, 4, 1_024, 1_024]);
    }
}
