//! The arguments, pacing and measurements that all benchmarks share.
//!
//! In a *closed loop*, each client waits for a reply before sending its next request, so a stalled
//! server receives fewer requests. In an *open loop* (`--rate`), requests follow a fixed schedule,
//! and latency is measured from each request's scheduled time. This avoids coordinated omission.

use std::cell::RefCell;
use std::future::{Future, pending};
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use clap::Args;
use hdrhistogram::Histogram;
use quorate_cli::failure::{Done, print_message, print_result};
use quorate_cli::process::{cpu_seconds, resident_bytes};
use quorate_cli::units;
use serde_json::{Map, Value, json};

/// The number of digits in the numeric part of a key.
const KEY_DIGITS: usize = 8;
/// The maximum number of distinct keys.
pub(super) const KEYS_MAX: u64 = 10_u64.pow(KEY_DIGITS as u32);

/// Builds the key with the given number. This avoids `format!`, which would take a tenth of the
/// load generator's CPU time.
pub(super) fn key(number: u64) -> [u8; 22] {
    let mut key = *b"quorate-bench/00000000";
    let mut rest = number;
    for digit in key.iter_mut().rev().take(KEY_DIGITS) {
        *digit += (rest % 10) as u8;
        rest /= 10;
    }
    key
}

/// Options that control the generated load
#[derive(Args)]
pub(super) struct Load {
    /// Number of clients (one connection each)
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(super) clients: usize,

    /// Number of concurrent requests per client
    #[arg(long, value_name = "M", default_value_t = 1)]
    pub(super) in_flight: usize,

    /// Percentage of reads
    #[arg(long, value_name = "PERCENT", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=100))]
    pub(super) reads: u32,

    /// Total requests per second (open loop). Latency is measured from the scheduled send time
    /// [default: unlimited]
    #[arg(long, value_name = "R", conflicts_with = "in_flight", value_parser = clap::value_parser!(u64).range(1..))]
    pub(super) rate: Option<u64>,

    /// How long to measure
    #[arg(long = "duration", value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = units::SECONDS.parser::<u64>(1..))]
    pub(super) seconds: u64,

    /// How long to run before measuring
    #[arg(long, value_name = "DURATION", default_value = "2s")]
    #[arg(value_parser = units::SECONDS.parser::<u64>(..))]
    pub(super) warmup: u64,

    /// Comma-separated server PIDs, for reporting CPU time and memory usage
    #[arg(long, value_delimiter = ',', value_name = "PID")]
    pub(super) pids: Vec<u32>,

    /// Print JSON
    #[arg(long)]
    pub(super) json: bool,
}

impl Load {
    /// How many requests a client may have in flight. In an open loop, clients keep sending without
    /// waiting for replies.
    pub(super) fn in_flight_max(&self) -> usize {
        if self.rate.is_some() { usize::MAX } else { self.in_flight.max(1) }
    }

    /// Returns the measurement period for a run that starts now. The period begins after the
    /// warm-up.
    pub(super) fn period(&self) -> Period {
        let from = Instant::now() + Duration::from_secs(self.warmup);
        Period { from, until: from + Duration::from_secs(self.seconds) }
    }

    /// Returns the request schedule for one sender. The senders' start times are staggered evenly.
    pub(super) fn pace(&self, number: usize, senders: usize, period: Period) -> Pace {
        let Some(rate) = self.rate else {
            return Pace { due: Instant::now(), every: None, period };
        };
        let every = Duration::from_secs_f64(senders as f64 / rate as f64);
        let due = Instant::now() + every.mul_f64(number as f64 / senders as f64);
        Pace { due, every: Some(every), period }
    }

    /// Runs each client in its own task and on its own schedule, and collects the measurements.
    pub(super) async fn measure<C, F>(
        &self,
        clients: impl IntoIterator<Item = C>,
        run: impl Fn(C, Pace, Rc<RefCell<Measured>>) -> F,
    ) -> io::Result<Measured>
    where
        F: Future<Output = io::Result<()>> + 'static,
    {
        let period = self.period();
        let measured = Rc::new(RefCell::new(Measured::new(period)?));
        let mut tasks = Vec::new();
        for (number, client) in clients.into_iter().enumerate() {
            let pace = self.pace(number, self.clients, period);
            tasks.push(tokio::task::spawn_local(run(client, pace, measured.clone())));
        }
        account(measured.clone(), period, self.pids.clone()).await;
        for task in tasks {
            if let Err(error) = task.await.map_err(io::Error::other)? {
                print_message(&format!("a client ended early: {error}"));
                measured.borrow_mut().errors += 1;
            }
        }
        Rc::into_inner(measured)
            .map(RefCell::into_inner)
            .ok_or_else(|| io::Error::other("a client is still running"))
    }

    /// Prints the results.
    pub(super) fn report(&self, more: Value, measured: &Measured) -> Done {
        if self.json {
            let mut line = self.as_json(measured);
            line.extend(more.as_object().cloned().unwrap_or_default());
            print_result(&Value::Object(line).to_string());
        } else {
            print_result(&self.in_words(measured));
        }
        if measured.errors == 0 { Done::Yes } else { Done::No }
    }

    fn as_json(&self, measured: &Measured) -> Map<String, Value> {
        let at = |quantile| measured.at(quantile);
        let line = json!({
            "clients": self.clients, "in_flight": self.in_flight, "reads_percent": self.reads, "rate": self.rate,
            "seconds": self.seconds, "operations": measured.answers,
            "operations_per_second": measured.per_second(),
            "p50_ms": at(0.5), "p95_ms": at(0.95), "p99_ms": at(0.99), "p999_ms": at(0.999), "max_ms": at(1.0),
            "errors": measured.errors, "generator_cpu_seconds": measured.generator_cpu,
            "servers_cpu_seconds": measured.servers_cpu, "servers_resident_bytes": measured.servers_resident,
        });
        line.as_object().cloned().unwrap_or_default()
    }

    fn in_words(&self, measured: &Measured) -> String {
        let at = |quantile| measured.at(quantile);
        let each = match self.rate {
            Some(rate) => format!("{rate} requests a second"),
            None => format!("{} in flight each", self.in_flight),
        };
        let mut text = format!(
            "{} clients, {each}, {} % reads, {} s\n{:.0} operations a second; p50 {:.2} ms, p95 {:.2} ms, \
             p99 {:.2} ms, p99.9 {:.2} ms; {} errors\nprocessor time of the load itself: {:.2} s",
            self.clients,
            self.reads,
            self.seconds,
            measured.per_second(),
            at(0.5),
            at(0.95),
            at(0.99),
            at(0.999),
            measured.errors,
            measured.generator_cpu,
        );
        if !self.pids.is_empty() {
            let per_operation = 1e6 * measured.servers_cpu / measured.answers.max(1) as f64;
            let resident =
                measured.servers_resident.iter().max().copied().unwrap_or_default() >> 20;
            text += &format!(
                "\nof the servers: {:.2} s, {per_operation:.1} us an operation; the largest has {resident} MiB in memory",
                measured.servers_cpu
            );
        }
        text
    }
}

/// The measurement period.
#[derive(Clone, Copy, Debug)]
pub(super) struct Period {
    pub(super) from: Instant,
    pub(super) until: Instant,
}

impl Period {
    fn covers(self, time: Instant) -> bool {
        (self.from..self.until).contains(&time)
    }
}

/// The schedule on which one sender issues its requests.
#[derive(Clone, Debug)]
pub(super) struct Pace {
    due: Instant,
    every: Option<Duration>,
    period: Period,
}

impl Pace {
    /// Creates a closed-loop schedule, in which the next request is always due immediately.
    pub(super) fn at_once(period: Period) -> Self {
        Self { due: period.from, every: None, period }
    }

    /// Adjusts the schedule for sending `size` requests at a time. The overall request rate stays
    /// the same.
    pub(super) fn in_batches(self, size: u32) -> Self {
        let due = self.due + self.due.saturating_duration_since(Instant::now()) * (size - 1);
        Self { due, every: self.every.map(|every| every * size), ..self }
    }

    /// If a request is due, advances the schedule and returns the start time for measuring that
    /// request's latency.
    pub(super) fn take(&mut self, now: Instant) -> Option<Instant> {
        let due = if self.every.is_some() { self.due } else { now };
        if due > now || due >= self.period.until {
            return None;
        }
        self.due += self.every.unwrap_or_default();
        Some(due)
    }

    /// Returns the time at which the next request is due. Returns `None` in a closed loop or when
    /// the run is over.
    pub(super) fn next(&self) -> Option<Instant> {
        self.every.map(|_| self.due).filter(|due| *due < self.period.until)
    }

    /// Waits until the next request is due. Returns `None` when the run is over.
    pub(super) async fn wait(&mut self) -> Option<Instant> {
        if let Some(due) = self.next() {
            tokio::time::sleep_until(due.into()).await;
        }
        self.take(Instant::now())
    }
}

/// Sleeps until `time`, or forever if it is `None`.
pub(super) async fn at(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time.into()).await,
        None => pending().await,
    }
}

/// The combined measurements of all clients.
pub(super) struct Measured {
    /// The latencies of all requests scheduled within the measurement period. Replies that arrive
    /// after the period are included, so that a stall at the end of the run is not missed.
    latencies_us: Histogram<u64>,
    /// The number of successful replies received during the measurement period.
    answers: u64,
    pub(super) errors: u64,
    period: Period,
    generator_cpu: f64,
    servers_cpu: f64,
    servers_resident: Vec<u64>,
}

impl Measured {
    /// Creates an empty set of measurements. The histogram records latencies of up to ten minutes
    /// with three significant digits.
    pub(super) fn new(period: Period) -> io::Result<Self> {
        let latencies_us =
            Histogram::new_with_bounds(1, 600_000_000, 3).map_err(io::Error::other)?;
        Ok(Self {
            latencies_us,
            answers: 0,
            errors: 0,
            period,
            generator_cpu: 0.0,
            servers_cpu: 0.0,
            servers_resident: Vec::new(),
        })
    }

    /// Records a reply. Errors are counted even if they occur outside the measurement period.
    pub(super) fn answered(&mut self, due: Instant, ok: bool) {
        self.answered_batch(due, ok, 1);
    }

    /// Records the replies to requests that were sent together. A batch with errors counts as one error.
    pub(super) fn answered_batch(&mut self, due: Instant, ok: bool, size: u64) {
        let now = Instant::now();
        self.errors += u64::from(!ok);
        self.answers += size * u64::from(ok && self.period.covers(now));
        if ok && self.period.covers(due) {
            let us = u64::try_from(now.duration_since(due).as_micros()).unwrap_or(u64::MAX);
            self.latencies_us.saturating_record_n(us.max(1), size);
        }
    }

    fn per_second(&self) -> f64 {
        self.answers as f64 / (self.period.until - self.period.from).as_secs_f64()
    }

    /// The latency at a quantile, in milliseconds.
    fn at(&self, quantile: f64) -> f64 {
        self.latencies_us.value_at_quantile(quantile) as f64 / 1e3
    }
}

/// Records the resource usage of the servers and of this process during the period.
pub(super) async fn account(measured: Rc<RefCell<Measured>>, period: Period, servers: Vec<u32>) {
    let own = [std::process::id()];
    tokio::time::sleep_until(period.from.into()).await;
    let before = (cpu_seconds(&own), cpu_seconds(&servers));
    tokio::time::sleep_until(period.until.into()).await;
    let mut measured = measured.borrow_mut();
    measured.generator_cpu = cpu_seconds(&own) - before.0;
    measured.servers_cpu = cpu_seconds(&servers) - before.1;
    measured.servers_resident = servers.iter().map(|pid| resident_bytes(*pid)).collect();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(rate: Option<u64>) -> Load {
        Load {
            clients: 2,
            in_flight: 1,
            reads: 0,
            rate,
            seconds: 1,
            warmup: 0,
            pids: Vec::new(),
            json: false,
        }
    }

    /// At a total rate of ten requests per second, two senders take turns, and each sends a request
    /// every 200 ms.
    #[test]
    fn an_open_loop_keeps_its_schedule_when_it_falls_behind() {
        let load = load(Some(10));
        let period = load.period();
        let mut first = load.pace(0, 2, period);
        let second = load.pace(1, 2, period);
        let began = first.next().expect("it is paced");
        let apart = second.next().expect("it is paced").duration_since(began);
        assert!(apart >= Duration::from_millis(100), "{apart:?}");
        let late = began + Duration::from_millis(450);
        let due: Vec<u128> = std::iter::from_fn(|| first.take(late))
            .map(|due| due.duration_since(began).as_millis())
            .collect();
        assert_eq!(due, [0, 200, 400], "none is left out");
        assert_eq!(
            first.take(period.until + Duration::from_secs(9)).map(|due| due < period.until),
            Some(true)
        );
    }

    #[test]
    fn a_closed_loop_sends_without_delay_until_the_period_ends() {
        let load = load(None);
        let period = load.period();
        let mut pace = load.pace(0, 2, period);
        assert_eq!(pace.take(period.from), Some(period.from));
        assert_eq!(pace.take(period.until), None);
        assert_eq!(pace.next(), None);
    }

    #[test]
    fn latency_is_recorded_for_a_reply_that_arrives_after_the_period() {
        let from = Instant::now();
        let period = Period { from, until: from + Duration::from_millis(1) };
        let mut measured = Measured::new(period).expect("the bounds are right");
        std::thread::sleep(Duration::from_millis(20));
        measured.answered(from, true);
        measured.answered(period.until, true);
        assert_eq!((measured.latencies_us.len(), measured.answers), (1, 0));
        assert!(measured.at(0.99) >= 20.0, "{}", measured.at(0.99));
    }
}
