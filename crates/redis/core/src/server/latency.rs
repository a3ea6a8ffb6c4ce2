//! The `LATENCY` command: a histogram of each command's durations, and the history of the commands
//! that took longer than `latency-monitor-threshold`.

use std::collections::VecDeque;

use quorate_keyspace::{Args, Reply};

use super::executor::Turn;
use super::local::{Handled, is};

/// The only event that is measured.
const EVENT: &str = "command";
const SAMPLES_MAX: usize = 160;
/// Each doubling of the duration is divided into `2^PRECISION_BITS` buckets.
const PRECISION_BITS: u32 = 3;

/// Counts durations in microseconds, to within an eighth.
#[derive(Clone, Default)]
pub(super) struct Histogram(Vec<u64>);

impl Histogram {
    #[inline]
    pub(super) fn add(&mut self, us: u64) {
        let shift = (us | 1).ilog2().saturating_sub(PRECISION_BITS);
        let bucket = ((shift as usize) << PRECISION_BITS) + (us >> shift) as usize;
        if self.0.len() <= bucket {
            self.0.resize(bucket + 1, 0);
        }
        self.0[bucket] += 1;
    }

    /// The upper bound of each bucket that is in use, with the cumulative count up to that bucket.
    fn cumulative(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().enumerate().filter(|(_, count)| **count > 0).scan(
            0,
            |sum, (bucket, count)| {
                let shift = (bucket >> PRECISION_BITS).saturating_sub(1);
                *sum += count;
                Some(((((bucket - (shift << PRECISION_BITS)) as u64 + 1) << shift) - 1, *sum))
            },
        )
    }

    pub(super) fn percentile(&self, percent: f64) -> u64 {
        let rank = (self.0.iter().sum::<u64>() as f64 * percent / 100.0).ceil() as u64;
        self.cumulative().find(|(_, count)| *count >= rank).map_or(0, |(us, _)| us)
    }

    /// Writes the cumulative counts at powers of two.
    fn write(&self, reply: &mut Reply) {
        let mut buckets =
            Vec::from_iter(self.cumulative().map(|(us, n)| (us.next_power_of_two(), n)));
        buckets.dedup_by(|later, earlier| {
            earlier.1 = if later.0 == earlier.0 { later.1 } else { earlier.1 };
            later.0 == earlier.0
        });
        reply.map(buckets.len());
        buckets
            .into_iter()
            .flat_map(<[u64; 2]>::from)
            .for_each(|it| reply.integer(it.cast_signed()));
    }
}

/// The slowest command of each second that has had a slow one.
#[derive(Default)]
pub(super) struct Spikes {
    /// The time of day in seconds and the duration in milliseconds, oldest first.
    samples: VecDeque<[i64; 2]>,
    longest_ms: i64,
}

impl Spikes {
    pub(super) fn add(&mut self, unix_s: i64, ms: i64) {
        let same_second = self.samples.pop_back_if(|last| last[0] == unix_s);
        self.samples.push_back([unix_s, same_second.map_or(ms, |last| ms.max(last[1]))]);
        self.samples.drain(..self.samples.len().saturating_sub(SAMPLES_MAX));
        self.longest_ms = self.longest_ms.max(ms);
    }

    fn report(&self) -> String {
        match self.samples.len() {
            0 => {
                "No command has taken longer than latency-monitor-threshold, or that is 0.\n".into()
            }
            count => format!(
                "{EVENT}: {count} latency spikes, the worst of {} ms. The duration of a write includes \
                 its replication. SLOWLOG GET shows the commands.\n",
                self.longest_ms
            ),
        }
    }

    fn graph(&self) -> String {
        let row = |[at, ms]: &[i64; 2]| {
            format!("{at} {ms:6} ms {}\n", "#".repeat((ms * 50 / self.longest_ms.max(1)) as usize))
        };
        let rows: String = self.samples.iter().map(row).collect();
        format!("{EVENT} - all time high {} ms\n{rows}", self.longest_ms)
    }
}

impl Turn<'_> {
    pub(super) fn latency(&mut self, verb: &str, args: Args<'_>) -> Handled {
        let statistics = &mut self.server.statistics;
        let reply = &mut self.connection.reply;
        let is_named = args.is_empty() || args.iter().any(|name| is(name, EVENT));
        let has_samples = is_named && !statistics.spikes.samples.is_empty();
        let spikes = &mut statistics.spikes;
        match verb {
            "doctor" => reply.verbatim(&spikes.report()),
            "graph" if has_samples => reply.verbatim(&spikes.graph()),
            "graph" => {
                return Err(format!(
                    "ERR No samples available for event '{}'",
                    args[0].escape_ascii()
                ));
            }
            "reset" => {
                reply.integer(has_samples.into());
                *spikes = if has_samples { Spikes::default() } else { std::mem::take(spikes) };
            }
            "latest" | "history" if !has_samples => reply.array(0),
            "latest" => {
                reply.array(1);
                reply.array(4);
                reply.bulk(EVENT.as_bytes());
                let latest = spikes.samples.back().into_iter().flatten();
                latest.chain([&spikes.longest_ms]).for_each(|number| reply.integer(*number));
            }
            "history" => {
                reply.array(spikes.samples.len());
                for sample in &spikes.samples {
                    reply.array(2);
                    sample.iter().for_each(|number| reply.integer(*number));
                }
            }
            _ => {
                let names = |name: &str| args.iter().any(|arg| is(arg, name));
                let is_wanted = |name: &str| {
                    args.is_empty()
                        || names(name)
                        || name.split_once('|').is_some_and(|it| names(it.0))
                };
                let used =
                    statistics.calls().filter(|(name, calls)| calls.count > 0 && is_wanted(name));
                let used = Vec::from_iter(used);
                reply.map(used.len());
                for (name, calls) in used {
                    reply.field(name).map(2);
                    reply.field("calls").integer(calls.count.cast_signed());
                    calls.durations.write(reply.field("histogram_usec"));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_at_most_an_eighth_too_high() {
        for us in (0..5_000).chain([1 << 40]) {
            let mut histogram = Histogram::default();
            [0, us, us, 1 << 50].into_iter().for_each(|us| histogram.add(us));
            assert!((us..=us + us / 8).contains(&histogram.percentile(50.0)), "{us}");
        }
    }
}
