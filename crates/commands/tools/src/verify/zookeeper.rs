//! The ZooKeeper workload. Each client has its own session. It writes unique values, reads with and without `sync`,
//! writes conditionally, and creates sequential znodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use quorate_checker::models::register::{Input, Output};
use quorate_checker::{ClientId, Value};
use quorate_cli::failure::{Failure, print_message};
use quorate_cli::servers::Endpoints;
use quorate_client::{Acl, Client, CreateMode, ErrorCode, Failure as Refused, Options, Stat};
use quorate_contracts::Random;

use super::keys::name;
use super::record::{End, Recorder};
use super::workload::{REST_MAX_US, Workload, unreachable, unreached};

/// A request counts as refused if no server accepts it within this time.
const TIMEOUT: Duration = Duration::from_secs(10);

/// How many times cleanup is retried after a lost connection.
const CLEANING_REPEATS: usize = 3;

/// One client.
struct Worker {
    id: ClientId,
    client: Client,
    root: Arc<str>,
    keys: u64,
    recorder: Recorder,
    random: Random,
    /// The next value to write. Values are unique within a run.
    values: Arc<AtomicI64>,
    /// The last value and version seen for each key.
    seen: Vec<Option<(i64, i32)>>,
}

/// Runs the workload.
pub(super) async fn work(workload: &Workload, recorder: &Recorder) -> Result<(), Failure> {
    let setup = connect(workload, 0).await?;
    let root: Arc<str> = workload.place("/").into();
    set_up(&setup, &root, workload.keys).await.map_err(|error| unreachable(&error))?;
    let values = Arc::new(AtomicI64::new(1));
    let mut workers = Vec::new();
    for id in 1..=workload.clients {
        workers.push(Worker {
            id: ClientId(id),
            client: connect(workload, id as usize).await?,
            root: root.clone(),
            keys: workload.keys,
            recorder: recorder.clone(),
            random: workload.random(id),
            values: values.clone(),
            seen: vec![None; workload.keys as usize],
        });
    }
    let end = Instant::now() + workload.duration;
    let tasks: Vec<_> = workers.into_iter().map(|worker| tokio::spawn(worker.run(end))).collect();
    for task in tasks {
        task.await.map_err(|error| unreachable(&error))?;
    }
    let _ = setup.close().await;
    Ok(())
}

/// After all faults have ended, looks for lost znodes and reads the final values.
pub(super) async fn read_final_values(
    workload: &Workload,
    recorder: &Recorder,
) -> Result<(), Failure> {
    let root = &workload.place("/");
    let client = connect(workload, 0).await?;
    let id = ClientId(workload.clients + 1);
    for key in 0..workload.keys {
        read_strictly(&client, id, root, key, recorder).await;
    }
    client.sync(root).await.map_err(|error| unreachable(&error))?;
    let (names, _) =
        client.children(&format!("{root}/seq")).await.map_err(|error| unreachable(&error))?;
    let there: std::collections::BTreeSet<_> =
        names.iter().filter_map(|name| number_of(name)).collect();
    recorder.with(|recorded| {
        let acknowledged = recorded.sequence.operations().iter().filter_map(|o| o.outcome.output());
        recorded.lost = acknowledged.copied().filter(|number| !there.contains(number)).collect();
    });
    let mut cleaned = clean_up(&client, root, &names, workload.keys).await;
    for _ in 0..CLEANING_REPEATS {
        if matches!(cleaned, Err(Refused::Unknown(_))) {
            cleaned = clean_up(&client, root, &names, workload.keys).await;
        }
    }
    if let Err(error) = cleaned {
        print_message(&format!("cannot delete {root}: {error}"));
    }
    let _ = client.close().await;
    Ok(())
}

/// Opens a session. The client library tries the servers in random order.
async fn connect(workload: &Workload, first: usize) -> Result<Client, Failure> {
    let Endpoints { mut addresses, tls } = workload.servers.clone();
    let count = addresses.len().max(1);
    addresses.rotate_left(first % count);
    let options = Options { patience: TIMEOUT, tls, ..Options::default() };
    Client::connect(&addresses, options).await.map_err(|error| unreached(&error))
}

impl Worker {
    async fn run(mut self, end: Instant) {
        while Instant::now() < end {
            let key = self.random.below(self.keys);
            match self.random.below(100) {
                0..30 => self.read_plainly(key).await,
                30..45 => {
                    let seen =
                        read_strictly(&self.client, self.id, &self.root, key, &self.recorder).await;
                    self.seen[key as usize] = seen.or(self.seen[key as usize]);
                }
                45..60 => self.write(key).await,
                60..75 => self.swap(key).await,
                75..90 => self.write_then_read(key).await,
                _ => self.create().await,
            }
            tokio::time::sleep(Duration::from_micros(self.random.below(REST_MAX_US))).await;
        }
        let _ = self.client.close().await;
    }

    /// Reads without `sync`.
    async fn read_plainly(&mut self, key: u64) {
        let open = self.recorder.invoke(self.id, &name(key), Input::Read, true);
        let answer = self.client.get_data(&path(&self.root, key)).await;
        let end = seen_in(&answer);
        self.recorder.end(&open, &end, self.client.server());
        self.remember(key, &answer);
    }

    async fn write(&mut self, key: u64) {
        let (value, open) = self.begin_write(key);
        let answer =
            self.client.set_data(&path(&self.root, key), value.to_string().as_bytes(), -1).await;
        let end = ended(&answer, |_| Output::Done);
        self.recorder.end(&open, &end, self.client.server());
        if let Ok(stat) = answer {
            self.seen[key as usize] = Some((value, stat.version));
        }
    }

    /// Writes a key if its version has not changed since the last read. Because values are unique,
    /// this is equivalent to a compare-and-swap on the value.
    async fn swap(&mut self, key: u64) {
        let Some((from, version)) = self.seen[key as usize] else {
            return self.read_plainly(key).await;
        };
        let value = self.values.fetch_add(1, Ordering::Relaxed);
        let cas = Input::Cas(value_of(from), Value::Int(value));
        let open = self.recorder.invoke(self.id, &name(key), cas, false);
        let answer = self
            .client
            .set_data(&path(&self.root, key), value.to_string().as_bytes(), version)
            .await;
        let end = match &answer {
            Err(error) if error.is(ErrorCode::BadVersion) => End::Returned(Output::Swapped(false)),
            answer => ended(answer, |_| Output::Swapped(true)),
        };
        self.recorder.end(&open, &end, self.client.server());
        self.seen[key as usize] = answer.ok().map(|stat: Stat| (value, stat.version));
    }

    /// Pipelines a write and a read. The read must see that write or a newer one (FIFO).
    async fn write_then_read(&mut self, key: u64) {
        let path = path(&self.root, key);
        let (value, write) = self.begin_write(key);
        let writing = self.client.set_data(&path, value.to_string().as_bytes(), -1);
        let read = self.recorder.invoke(self.id, &name(key), Input::Read, true);
        let reading = self.client.get_data(&path);
        let written = writing.await;
        self.recorder.end(&write, &ended(&written, |_| Output::Done), self.client.server());
        let answer = reading.await;
        self.recorder.end(&read, &seen_in(&answer), self.client.server());
        self.remember(key, &answer);
    }

    async fn create(&mut self) {
        let op = self.recorder.create(self.id);
        let path = format!("{}/seq/n-", self.root);
        let answer =
            self.client.create(&path, b"", CreateMode::PersistentSequential, Acl::open()).await;
        let end = match answer {
            Ok((path, _)) => number_of(&path).map_or(End::Unknown, End::Returned),
            Err(Refused::Refused(_)) => End::Refused,
            Err(Refused::Unknown(_)) => End::Unknown,
        };
        self.recorder.created(op, &end, self.client.server());
    }

    fn begin_write(&self, key: u64) -> (i64, super::record::Open) {
        let value = self.values.fetch_add(1, Ordering::Relaxed);
        (value, self.recorder.invoke(self.id, &name(key), Input::Write(Value::Int(value)), false))
    }

    fn remember(&mut self, key: u64, answer: &Result<(bytes::Bytes, Stat), Refused>) {
        if let Ok((data, stat)) = answer {
            self.seen[key as usize] = number_in(data).map(|value| (value, stat.version));
        }
    }
}

/// Pipelines a `sync` and a read, and returns the result of the read. The read must see all earlier
/// writes.
async fn read_strictly(
    client: &Client,
    id: ClientId,
    root: &str,
    key: u64,
    recorder: &Recorder,
) -> Option<(i64, i32)> {
    let path = path(root, key);
    let open = recorder.invoke(id, &name(key), Input::Read, false);
    let server = client.server().map(str::to_owned);
    let synced = client.sync(&path);
    let read = client.get_data(&path);
    let synced = synced.await;
    let answer = read.await;
    // If the session switched servers between the `sync` and the read, the result may be stale and
    // must be ignored.
    let stayed = synced.is_ok() && client.server().map(str::to_owned) == server;
    let end = if stayed { seen_in(&answer) } else { End::Refused };
    recorder.end(&open, &end, server.as_deref());
    let (data, stat) = answer.ok()?;
    Some((number_in(&data)?, stat.version))
}

/// Converts the result of a read to an outcome for the history. A failed read reveals nothing about
/// the znode.
fn seen_in(answer: &Result<(bytes::Bytes, Stat), Refused>) -> End<Output> {
    match answer {
        Ok((data, _)) => {
            let value = number_in(data)
                .map_or_else(|| Value::from(String::from_utf8_lossy(data).as_ref()), value_of);
            End::Returned(Output::Value(value))
        }
        Err(_) => End::Refused,
    }
}

/// Converts a znode's number to a value of the model. A znode starts at 0, whereas the model's register
/// starts without a value.
fn value_of(number: i64) -> Value {
    if number == 0 { Value::Nil } else { Value::Int(number) }
}

fn ended<T>(answer: &Result<T, Refused>, output: impl FnOnce(&T) -> Output) -> End<Output> {
    match answer {
        Ok(answer) => End::Returned(output(answer)),
        Err(Refused::Refused(_)) => End::Refused,
        Err(Refused::Unknown(_)) => End::Unknown,
    }
}

async fn set_up(client: &Client, root: &str, keys: u64) -> Result<(), Refused> {
    let create = |path: String| async move {
        client.create(&path, b"0", CreateMode::Persistent, Acl::open()).await.map(drop)
    };
    create(root.to_owned()).await?;
    create(format!("{root}/seq")).await?;
    for key in 0..keys {
        create(path(root, key)).await?;
    }
    Ok(())
}

async fn clean_up(client: &Client, root: &str, names: &[String], keys: u64) -> Result<(), Refused> {
    for names in names.chunks(500) {
        let deleted: Vec<_> =
            names.iter().map(|name| client.delete(&format!("{root}/seq/{name}"), -1)).collect();
        for deleted in deleted {
            gone(deleted.await)?;
        }
    }
    gone(client.delete(&format!("{root}/seq"), -1).await)?;
    for key in 0..keys {
        gone(client.delete(&path(root, key), -1).await)?;
    }
    gone(client.delete(root, -1).await)
}

/// Treats a delete as successful if the znode does not exist, because an earlier attempt may
/// already have deleted it.
fn gone(deleted: Result<(), Refused>) -> Result<(), Refused> {
    match deleted {
        Err(error) if error.is(ErrorCode::NoNode) => Ok(()),
        deleted => deleted,
    }
}

fn path(root: &str, key: u64) -> String {
    format!("{root}/{}", name(key))
}

fn number_in(data: &[u8]) -> Option<i64> {
    std::str::from_utf8(data).ok()?.parse().ok()
}

/// The number at the end of a sequential znode's name.
fn number_of(path: &str) -> Option<u64> {
    path.rsplit_once("n-")?.1.parse().ok()
}
