//! The playground's clients. They run puts, reads and compare-and-swaps on a few keys through the
//! nodes' ordinary etcd ports. A client switches to another node when its current one does not
//! answer.

use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use quorate_checker::models::register::{Input, Output};
use quorate_checker::{ClientId, Nanos, Value};
use quorate_cli_tools::{Answer, Client, End, KvClient, ended, history_value};
use quorate_contracts::Random;
use quorate_runtime::threads::sync::lock;
use quorate_server::unix_ms;

use super::Shared;
use super::batches::{Batches, Number, Open};
use super::judge::{self, Case};

const CLIENTS: u64 = 6;
/// The number of keys per batch. It is kept small to cause contention between clients.
const KEYS: u64 = 3;
/// The maximum random pause between a client's operations. The pauses keep the load light.
const REST_MAX_MS: u64 = 20;
/// The request timeout. It is short, because a batch cannot be checked until all of its operations
/// have ended.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a refused request.
const REFUSED_REST: Duration = Duration::from_millis(200);
/// How often to poll for batches to check.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The prefix of all keys. Each run appends its own name, which sorts after the names of earlier
/// runs.
const PLACE: &str = "quorate-playground/";
/// The number of batches between compactions, which keep the store from growing indefinitely.
const COMPACT_EVERY: u64 = 30;

/// State shared by the clients.
#[derive(Clone)]
struct Load {
    servers: Arc<[String]>,
    batches: Arc<Mutex<Batches>>,
    /// The next value to write. Values are unique within a run.
    values: Arc<AtomicI64>,
    start: Instant,
    place: Arc<str>,
}

/// Starts the clients on one thread and the checker on another.
pub(super) fn begin(
    servers: Vec<String>,
    directory: Arc<Path>,
    shared: Shared,
) -> std::io::Result<()> {
    let (cases, to_judge) = channel();
    let load = Load {
        servers: servers.into(),
        batches: Arc::default(),
        values: Arc::new(AtomicI64::new(1)),
        start: Instant::now(),
        place: format!("{PLACE}{:016}/", unix_ms()).into(),
    };
    let runtime = quorate_cli::process::runtime()?;
    let thread = |name: &str| std::thread::Builder::new().name(name.to_owned());
    thread("judge").spawn(move || judge::run(&to_judge, &directory, &shared))?;
    thread("clients").spawn(move || runtime.block_on(load.run(cases)))?;
    Ok(())
}

impl Load {
    async fn run(self, cases: Sender<Case>) {
        let mut cleaner = KvClient::new(&self.servers, 0);
        // Delete the keys left by earlier runs. The range excludes this run's keys, so the delete
        // is harmless even if it is applied late.
        let _ = cleaner.delete_range(PLACE, &self.place).await;
        for id in 1..=CLIENTS {
            tokio::spawn(Worker::new(&self, id).run());
        }
        tokio::spawn(self.clone().submit(cases.clone()));
        self.read_a_last_time(cleaner, &cases).await;
    }

    fn now(&self) -> Nanos {
        Nanos(u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    /// Sends completed batches to the checker.
    async fn submit(self, cases: Sender<Case>) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            for (number, history) in lock(&self.batches).take_ready(self.now()) {
                if cases.send(Case { number, history, last: false }).is_err() {
                    return;
                }
            }
        }
    }

    /// Reads the keys of each old batch one last time, resubmits the batch to the checker, and
    /// deletes the keys.
    async fn read_a_last_time(self, mut cleaner: KvClient, cases: &Sender<Case>) {
        let mut reader = Worker::new(&self, CLIENTS + 1);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let (due, late) = {
                let batches = lock(&self.batches);
                (batches.due(self.now()), batches.is_late())
            };
            let Some(number) = due else { continue };
            let mut all = true;
            for key in 0..KEYS {
                all &= !reader.read(number, key).await;
            }
            if !all && !late {
                continue;
            }
            let history = lock(&self.batches).forget(number);
            if cases.send(Case { number, history, last: true }).is_err() {
                return;
            }
            if let Ok(deleted) = cleaner.delete_all(&format!("{}{}/", self.place, number.0)).await
                && number.0 % COMPACT_EVERY == 0
            {
                // A failure is harmless, because the next compaction also discards these revisions.
                let _ = cleaner.compact(deleted.revision).await;
            }
        }
    }
}

/// One client.
struct Worker {
    load: Load,
    id: ClientId,
    client: KvClient,
    random: Random,
    /// The last value seen for each key of a batch.
    seen: (Number, [Option<i64>; KEYS as usize]),
}

impl Worker {
    fn new(load: &Load, id: u64) -> Self {
        Self {
            load: load.clone(),
            id: ClientId(id),
            client: KvClient::new(&load.servers, id as usize).within(TIMEOUT),
            random: Random::new(id),
            seen: (Number::default(), [None; KEYS as usize]),
        }
    }

    async fn run(mut self) {
        loop {
            let number = Number::at(self.load.now());
            if self.seen.0 != number {
                self.seen = (number, [None; KEYS as usize]);
            }
            let key = self.random.below(KEYS);
            let refused = match self.random.below(100) {
                0..45 => self.read(number, key).await,
                45..75 => self.write(number, key).await,
                _ => self.swap(number, key).await,
            };
            let rest = Duration::from_millis(self.random.below(REST_MAX_MS));
            tokio::time::sleep(if refused { REFUSED_REST } else { rest }).await;
        }
    }

    /// Reads a key. Like the other operations, this returns true if the call failed.
    async fn read(&mut self, number: Number, key: u64) -> bool {
        let open = self.invoke(number, key, Input::Read);
        let answer = self.client.get(&self.path(number, key), false).await;
        // Record a failed read as refused, because it reveals nothing about the key.
        let end = answer.as_ref().map_or(End::Refused, |found| {
            End::Returned(Output::Value(history_value(found.result)))
        });
        self.end(open, &end);
        if let Ok(found) = &answer {
            self.see(number, key, found.result);
        }
        answer.is_err()
    }

    async fn write(&mut self, number: Number, key: u64) -> bool {
        let value = self.new_value();
        let open = self.invoke(number, key, Input::Write(Value::Int(value)));
        let answer = self.client.put(&self.path(number, key), value).await;
        self.end(open, &ended(&answer, |()| Output::Done));
        if answer.is_ok() {
            self.see(number, key, Some(value));
        }
        answer.is_err()
    }

    async fn swap(&mut self, number: Number, key: u64) -> bool {
        let from = self.seen.1[key as usize];
        let to = self.new_value();
        let open = self.invoke(number, key, Input::Cas(history_value(from), Value::Int(to)));
        let answer = self.client.swap(&self.path(number, key), from, to).await;
        self.end(open, &ended(&answer, |swapped| Output::Swapped(*swapped)));
        match answer {
            Ok(Answer { result: true, .. }) => self.see(number, key, Some(to)),
            Ok(_) => return self.read(number, key).await,
            Err(_) => return true,
        }
        false
    }

    fn invoke(&self, number: Number, key: u64, op: Input) -> Open {
        let mut batches = lock(&self.load.batches);
        batches.invoke(number, self.id, self.load.now(), &name(number, key), op)
    }

    fn end(&self, open: Open, end: &End<Output>) {
        let mut batches = lock(&self.load.batches);
        batches.end(open, self.load.now(), end);
    }

    fn see(&mut self, number: Number, key: u64, value: Option<i64>) {
        if self.seen.0 == number {
            self.seen.1[key as usize] = value;
        }
    }

    fn path(&self, number: Number, key: u64) -> String {
        format!("{}{}", self.load.place, name(number, key))
    }

    fn new_value(&self) -> i64 {
        self.load.values.fetch_add(1, Ordering::Relaxed)
    }
}

fn name(number: Number, key: u64) -> String {
    format!("{}/r{key}", number.0)
}
