//! A node's metrics for the last 24 hours, for the dashboard's charts. This module does no I/O, and the
//! caller passes in the node's uptime.

use std::collections::{BTreeMap, VecDeque};

use quorate_contracts::wire_format;

/// The number of single samples to keep, enough for five minutes.
pub const POINTS_MAX: usize = 150;
const MINUTE_MS: u64 = 60_000;
const MINUTES_MAX: usize = 24 * 60;

/// The values of each metric, oldest first. `None` is a step without a measurement.
pub(super) type Series = BTreeMap<String, Vec<Option<f32>>>;

/// A time range that ends now.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Range {
    /// The time that one value covers.
    pub step_ms: u64,
    /// The number of values. At most [`POINTS_MAX`] are returned.
    pub steps: u64,
}

wire_format!(struct Range { step_ms, steps });

/// The values of one sample or one minute, in the order of the metrics' names. A value that was not measured
/// is NaN.
pub(super) struct Point {
    pub(super) at_ms: u64,
    pub(super) values: Box<[f32]>,
}

/// Aggregates the values of one metric over time.
#[derive(Clone, Copy, Default)]
struct Summary {
    sum: f32,
    most: f32,
    count: u16,
}

impl Summary {
    fn add(&mut self, value: f32) {
        if !value.is_nan() {
            *self =
                Self { sum: self.sum + value, most: self.most.max(value), count: self.count + 1 };
        }
    }

    fn value(self, name: &str) -> Option<f32> {
        let mean = || self.sum / f32::from(self.count);
        (self.count > 0).then(|| if is_percentile(name) { self.most } else { mean() })
    }
}

/// Whether a metric is a percentile. Percentiles cannot be averaged or summed, so they are aggregated by
/// their maximum.
fn is_percentile(name: &str) -> bool {
    matches!(name, "p50" | "p99" | "fsync99")
}

#[derive(Default)]
pub(super) struct History {
    /// The metrics' names, in order of first appearance. The list is bounded, because each service has a
    /// fixed set of metrics.
    pub(super) names: Vec<String>,
    pub(super) samples: VecDeque<Point>,
    /// One point per minute. The last one is the current, incomplete minute.
    minutes: VecDeque<Point>,
    running_minute: Vec<Summary>,
}

impl History {
    pub(super) fn add(&mut self, at_ms: u64, figures: impl IntoIterator<Item = (String, f32)>) {
        let mut values = vec![f32::NAN; self.names.len()];
        for (name, value) in figures {
            match self.names.iter().position(|known| *known == name) {
                Some(at) => values[at] = value,
                None => {
                    self.names.push(name);
                    values.push(value);
                }
            }
        }
        let minute_ms = at_ms - at_ms % MINUTE_MS;
        if self.minutes.pop_back_if(|minute| minute.at_ms == minute_ms).is_none() {
            self.running_minute.clear();
        }
        self.running_minute.resize(values.len(), Summary::default());
        self.running_minute.iter_mut().zip(&values).for_each(|(summary, it)| summary.add(*it));
        let summaries = self.running_minute.iter().zip(&self.names);
        let minute = summaries.map(|(it, name)| it.value(name).unwrap_or(f32::NAN)).collect();
        push(&mut self.minutes, MINUTES_MAX, Point { at_ms: minute_ms, values: minute });
        push(&mut self.samples, POINTS_MAX, Point { at_ms, values: values.into() });
    }

    /// The time series in a range. It omits the services' metrics that were always 0.
    pub(super) fn series(&self, now_ms: u64, range: Range) -> Series {
        let steps = POINTS_MAX.min(range.steps as usize);
        let points = if range.step_ms < MINUTE_MS { &self.samples } else { &self.minutes };
        let mut all = vec![vec![Summary::default(); steps]; self.names.len()];
        for Point { at_ms, values } in points {
            let age = now_ms.saturating_sub(*at_ms) / range.step_ms.max(1);
            let Some(step) = steps.checked_sub(age as usize + 1) else { continue };
            all.iter_mut().zip(values).for_each(|(figure, value)| figure[step].add(*value));
        }
        let named = self.names.iter().zip(all);
        let used =
            named.filter(|(name, all)| !name.contains('.') || all.iter().any(|it| it.most > 0.0));
        used.map(|(name, all)| (name.clone(), all.iter().map(|it| it.value(name)).collect()))
            .collect()
    }
}

fn push(points: &mut VecDeque<Point>, count_max: usize, point: Point) {
    if points.len() >= count_max {
        points.pop_front();
    }
    points.push_back(point);
}

/// Adds one node's time series to the total of the other nodes.
pub(super) fn add_up(total: &mut Series, more: Series) {
    for (name, values) in more {
        let join = if is_percentile(&name) { f32::max } else { |a: f32, b: f32| a + b };
        let sums = total.entry(name).or_insert_with(|| vec![None; values.len()]);
        for (sum, value) in sums.iter_mut().zip(values) {
            *sum = sum.iter().copied().chain(value).reduce(join);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 60 * MINUTE_MS;

    fn figures(values: [f32; 3]) -> [(String, f32); 3] {
        let mut values = values.into_iter();
        ["cpu", "p99", "one.idle"].map(|name| (name.to_owned(), values.next().unwrap()))
    }

    #[test]
    fn a_day_is_kept_and_no_more() {
        let mut history = History::default();
        let end_ms = 30 * HOUR_MS;
        for at_ms in (0..end_ms).step_by(2_000) {
            history.add(at_ms, figures([(at_ms / HOUR_MS) as f32, f32::NAN, 0.0]));
        }
        assert_eq!((history.samples.len(), history.minutes.len()), (POINTS_MAX, MINUTES_MAX));
        let series = history.series(end_ms - 1, Range { step_ms: HOUR_MS, steps: 25 });
        let hours = (6..30u8).map(|hour| Some(f32::from(hour)));
        assert_eq!(series["cpu"], Vec::from_iter([None].into_iter().chain(hours)));
        assert_eq!(series["p99"], [None; 25]);
        assert!(!series.contains_key("one.idle"));
    }

    #[test]
    fn rates_are_averaged_over_time_and_summed_over_nodes_but_percentiles_keep_their_worst() {
        let mut history = History::default();
        history.add(2_000, figures([10.0, 100.0, 0.0]));
        history.add(4_000, figures([30.0, 900.0, 4.0]));
        let minute = history.series(5_000, Range { step_ms: MINUTE_MS, steps: 1 });
        let values = |series: &Series| Vec::from_iter(series.values().map(|it| it[0].unwrap()));
        assert_eq!(values(&minute), [20.0, 2.0, 900.0]);
        let mut total = minute.clone();
        add_up(&mut total, minute);
        assert_eq!(values(&total), [40.0, 4.0, 900.0]);
    }

    #[test]
    fn any_range_is_answered_with_a_bounded_series() {
        let mut history = History::default();
        history.add(2_000, figures([1.0; 3]));
        for (step_ms, steps, length) in [(0, 0, 0), (0, u64::MAX, POINTS_MAX), (u64::MAX, 1, 1)] {
            assert_eq!(history.series(9_000, Range { step_ms, steps })["cpu"].len(), length);
        }
    }
}
