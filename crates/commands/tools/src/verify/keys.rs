//! The workload for etcd's API, Redis' protocol and S3. Clients put unique values, read them, run
//! compare-and-swaps, and update several keys at once in transactions.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, Instant};

use quorate_checker::models::register::{Input, Output};
use quorate_checker::models::txn::Micro;
use quorate_checker::{ClientId, Value};
use quorate_cli::failure::{Failure, print_message};
use quorate_cli::servers::Endpoints;
use quorate_contracts::Random;

use super::grpc::{Answer, Unanswered};
use super::record::{AnsweredBy, End, Recorder};
use super::workload::{REST_MAX_US, Workload, unreachable};

/// The number of keys that transactions use. It is kept small to cause conflicts between
/// transactions.
const ACCOUNTS: u64 = 4;
/// The pause after a refused request.
const REFUSED_REST: Duration = Duration::from_millis(50);

/// The request timeout. It allows enough time for a replication chain to form or to replace a
/// member.
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type Answered<T> = Result<Answer<T>, Unanswered>;

/// The answer of a protocol without revisions.
pub(super) fn answer<T>(result: T) -> Answered<T> {
    Ok(Answer { result, revision: 0 })
}

/// Waits for I/O until the request times out.
pub(super) async fn in_time<T>(work: impl Future<Output = io::Result<T>>) -> Result<T, String> {
    let result = tokio::time::timeout(TIMEOUT, work).await.map_err(|_| "no answer in time")?;
    result.map_err(|error| error.to_string())
}

/// The operations that the workload needs from a protocol.
#[allow(async_fn_in_trait, reason = "only callers that know the type need `Send` futures")]
pub trait Client: 'static {
    /// Whether replies carry a revision. If so, the workload also issues serializable reads, which
    /// may be stale.
    const HAS_REVISIONS: bool;
    /// Whether several keys can be read and written at once.
    const HAS_TRANSACTIONS: bool = true;

    /// Creates a client that first connects to the server at index `first`.
    fn start_at(servers: &Endpoints, first: usize) -> Self;
    /// The current server.
    fn server(&self) -> &str;
    /// Reads a key. A serializable read is served from the server's local state and may be stale.
    async fn get(&mut self, key: &str, serializable: bool) -> Answered<Option<i64>>;
    /// Writes a key.
    async fn put(&mut self, key: &str, value: i64) -> Answered<()>;
    /// Compare-and-swap. Returns whether it succeeded.
    async fn swap(&mut self, key: &str, from: Option<i64>, to: i64) -> Answered<bool>;
    /// Performs the reads and then the writes in a single transaction. Returns the values that were
    /// read.
    async fn transact(
        &mut self,
        reads: &[String],
        writes: &[(String, i64)],
    ) -> Answered<Vec<Option<i64>>>;
    /// Deletes the run's keys, which all begin with `place`.
    async fn clear(&mut self, place: &str, keys: &[String]) -> Result<(), Unanswered>;
}

/// One client.
struct Worker<C> {
    id: ClientId,
    client: C,
    place: Arc<str>,
    keys: u64,
    recorder: Recorder,
    random: Random,
    /// The next value to write. Values are unique within a run.
    values: Arc<AtomicI64>,
    /// The last value seen for each key.
    seen: Vec<Option<i64>>,
}

/// Runs the workload.
pub(super) async fn work<C: Client>(
    workload: &Workload,
    recorder: &Recorder,
) -> Result<(), Failure> {
    let mut setup = Worker::<C>::new(workload, recorder, 0);
    setup.clear().await.map_err(|error| unreachable(&error))?;
    let end = Instant::now() + workload.duration;
    let worker =
        |id| Worker::<C> { values: setup.values.clone(), ..Worker::new(workload, recorder, id) };
    let tasks: Vec<_> =
        (1..=workload.clients).map(|id| tokio::task::spawn_local(worker(id).run(end))).collect();
    for task in tasks {
        task.await.map_err(|error| unreachable(&error))?;
    }
    Ok(())
}

/// Reads the final values, after all faults have ended.
pub(super) async fn read_final_values<C: Client>(
    workload: &Workload,
    recorder: &Recorder,
) -> Result<(), Failure> {
    let mut worker =
        Worker::<C> { id: ClientId(workload.clients + 1), ..Worker::new(workload, recorder, 0) };
    for key in 0..workload.keys {
        worker.read(key, false).await;
    }
    if C::HAS_TRANSACTIONS {
        worker.transact(&worker.accounts(), &[]).await;
    }
    if let Err(error) = worker.clear().await {
        print_message(&format!("cannot delete {}: {error}", worker.place));
    }
    Ok(())
}

impl<C: Client> Worker<C> {
    fn new(workload: &Workload, recorder: &Recorder, id: u64) -> Self {
        Self {
            id: ClientId(id),
            client: C::start_at(&workload.servers, id as usize),
            place: workload.place("").into(),
            keys: workload.keys,
            recorder: recorder.clone(),
            random: workload.random(id),
            values: Arc::new(AtomicI64::new(1)),
            seen: vec![None; workload.keys as usize],
        }
    }

    async fn clear(&mut self) -> Result<(), Unanswered> {
        let keys: Vec<_> = (0..self.keys).map(|key| self.key(key)).chain(self.accounts()).collect();
        self.client.clear(&self.place, &keys).await
    }

    async fn run(mut self, end: Instant) {
        while Instant::now() < end {
            let key = self.random.below(self.keys);
            let refused = match self.random.below(100) {
                0..30 => self.read(key, false).await,
                30..45 => self.read(key, C::HAS_REVISIONS).await,
                45..65 => self.write(key).await,
                80.. if C::HAS_TRANSACTIONS => self.run_transaction().await,
                _ => self.swap(key).await,
            };
            if refused {
                tokio::time::sleep(REFUSED_REST).await;
            }
            tokio::time::sleep(Duration::from_micros(self.random.below(REST_MAX_US))).await;
        }
    }

    /// Reads a key, and returns true if the read failed and was recorded as refused. The other
    /// operations report refusals in the same way.
    async fn read(&mut self, key: u64, serializable: bool) -> bool {
        let open = self.recorder.invoke(self.id, &name(key), Input::Read, serializable);
        let answer = self.client.get(&self.key(key), serializable).await;
        let end = match &answer {
            Ok(found) => End::Returned(Output::Value(history_value(found.result))),
            // Record a failed read as refused, because it reveals nothing about the key.
            Err(_) => End::Refused,
        };
        self.recorder.end(&open, &end, self.by(&answer));
        if let Ok(found) = &answer {
            self.seen[key as usize] = found.result;
        }
        answer.is_err()
    }

    async fn write(&mut self, key: u64) -> bool {
        let value = self.new_value();
        let write = Input::Write(Value::Int(value));
        let open = self.recorder.invoke(self.id, &name(key), write, false);
        let answer = self.client.put(&self.key(key), value).await;
        self.recorder.end(&open, &ended(&answer, |()| Output::Done), self.by(&answer));
        if answer.is_ok() {
            self.seen[key as usize] = Some(value);
        }
        answer.is_err()
    }

    async fn swap(&mut self, key: u64) -> bool {
        let from = self.seen[key as usize];
        let to = self.new_value();
        let cas = Input::Cas(history_value(from), Value::Int(to));
        let open = self.recorder.invoke(self.id, &name(key), cas, false);
        let answer = self.client.swap(&self.key(key), from, to).await;
        self.recorder.end(
            &open,
            &ended(&answer, |swapped| Output::Swapped(*swapped)),
            self.by(&answer),
        );
        match &answer {
            Ok(Answer { result: true, .. }) => self.seen[key as usize] = Some(to),
            _ => return self.read(key, false).await,
        }
        false
    }

    /// Runs a transaction that reads two keys and writes to zero, one or both of them.
    async fn run_transaction(&mut self) -> bool {
        let from = self.random.below(ACCOUNTS);
        let to = (from + 1 + self.random.below(ACCOUNTS - 1)) % ACCOUNTS;
        let keys = [self.account(from), self.account(to)];
        let writes = self.random.below(3) as usize;
        let writes: Vec<_> =
            keys[..writes].iter().map(|key| (key.clone(), self.new_value())).collect();
        self.transact(&keys, &writes).await
    }

    async fn transact(&mut self, reads: &[String], writes: &[(String, i64)]) -> bool {
        let reading = reads.iter().map(|key| Micro::Read(key.as_str().into()));
        let writing =
            writes.iter().map(|(key, value)| Micro::Write(key.as_str().into(), Value::Int(*value)));
        let op = self.recorder.transact(self.id, reading.chain(writing).collect());
        let answer = self.client.transact(reads, writes).await;
        let end = match &answer {
            Err(_) if writes.is_empty() => End::Refused,
            answer => ended(answer, |seen| seen.iter().copied().map(history_value).collect()),
        };
        self.recorder.transacted(op, &end, self.by(&answer));
        answer.is_err()
    }

    fn new_value(&self) -> i64 {
        self.values.fetch_add(1, Ordering::Relaxed)
    }

    fn key(&self, key: u64) -> String {
        format!("{}/{}", self.place, name(key))
    }

    fn account(&self, number: u64) -> String {
        format!("{}/account{number}", self.place)
    }

    fn accounts(&self) -> Vec<String> {
        (0..ACCOUNTS).map(|number| self.account(number)).collect()
    }

    fn by<T>(&self, answer: &Result<Answer<T>, Unanswered>) -> AnsweredBy<'_> {
        let position = match answer {
            Ok(answer) if C::HAS_REVISIONS => Some(answer.revision),
            _ => None,
        };
        AnsweredBy { server: Some(self.client.server()), position }
    }
}

/// Converts a call's result to the outcome that is recorded in the history.
pub fn ended<T, O>(answer: &Result<Answer<T>, Unanswered>, output: impl FnOnce(&T) -> O) -> End<O> {
    match answer {
        Ok(answer) => End::Returned(output(&answer.result)),
        Err(Unanswered::Refused(_)) => End::Refused,
        Err(Unanswered::Unknown(_)) => End::Unknown,
    }
}

/// Converts the result of a read to a history value.
pub fn history_value(found: Option<i64>) -> Value {
    found.map_or(Value::Nil, Value::Int)
}

/// The name of a key in the history.
pub(super) fn name(key: u64) -> String {
    format!("r{key}")
}
