//! `quorate bench redis`: benchmarks SET and GET on any server that speaks the Redis protocol.
//!
//! The benchmark runs on one thread. Each client is a task with its own connection. Requests are
//! copied from templates and replies are parsed in place, so the generator leaves most of the CPU
//! to the servers.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use clap::Args;
use quorate_cli::failure::{Done, Failure, print_message};
use quorate_cli::resp::{Connection, Token, encode, number};
use quorate_cli::servers::{Endpoints, Servers};
use quorate_cli::units;
use quorate_contracts::Random;
use serde_json::json;
use tokio::time::timeout;

use super::block_on;
use super::load::{KEYS_MAX, Load, Measured, Pace, at, key};

/// The number of bytes that `--fill` sends in each batch.
const FILL_BYTES: usize = 1 << 20;
/// The pause after an error reply.
const PAUSE: Duration = Duration::from_millis(100);
/// How long to wait for the first reply, and for outstanding replies at the end of the run.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Measure SET and GET
#[derive(Args)]
#[command(after_help = "Examples:
  quorate bench redis --clients 50 --pipeline 32
  quorate bench redis --clients 50 --reads 100 --keys 100000 --fill --json
  quorate bench redis --servers 127.0.0.1:6379 --clients 50 --wait-replicas 2     wait for two Redis replicas

The benchmark overwrites keys that start with quorate-bench/. --in-flight sets the number of concurrent
pipelines per client. The latency reported for a command is the latency of its whole pipeline.
To authenticate, set REDISCLI_AUTH (password) and QUORATE_REDIS_USER (user name).")]
pub(crate) struct Redis {
    #[command(flatten)]
    servers: Servers,

    #[command(flatten)]
    load: Load,

    /// Number of commands per pipeline
    #[arg(long, value_name = "P", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pipeline: u32,

    /// Value size
    #[arg(long, visible_alias = "value-bytes", value_name = "SIZE", default_value = "100")]
    #[arg(value_parser = units::BYTES.parser::<usize>(..))]
    size: usize,

    /// Number of distinct keys
    #[arg(long, value_name = "K", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=KEYS_MAX))]
    keys: u64,

    /// Append `WAIT N 0` to each pipeline. WAIT is not counted as an operation
    #[arg(long = "wait-replicas", value_name = "N")]
    wait: Option<usize>,

    /// Wait with `WAITAOF 1 N 0` instead, until the server and those replicas have synced the writes
    #[arg(long, requires = "wait")]
    wait_synced: bool,

    /// Populate all keys through the first server before the benchmark starts
    #[arg(long)]
    fill: bool,
}

impl Redis {
    pub(super) fn run(&self) -> Result<Done, Failure> {
        let measured = block_on(self.drive(&self.servers.redis()?))?;
        let more = json!({"size": self.size, "keys": self.keys, "pipeline": self.pipeline, "wait": self.wait});
        Ok(self.load.report(more, &measured))
    }

    async fn drive(&self, servers: &Endpoints) -> io::Result<Measured> {
        let work = Rc::new(self.work());
        let mut clients = Vec::new();
        for number in 0..self.load.clients {
            clients.push(Client {
                connection: timeout(TIMEOUT, connect(servers, number)).await??,
                work: work.clone(),
                random: Random::new(number as u64),
                sent: VecDeque::new(),
                replies: 0,
                error: None,
            });
        }
        if self.fill
            && let Some(first) = clients.first_mut()
        {
            work.fill(&mut first.connection).await?;
        }
        let limit = Duration::from_secs(self.load.warmup + self.load.seconds) + TIMEOUT;
        let run = |client: Client, pace, measured| async move {
            timeout(limit, client.run(pace, measured)).await?
        };
        self.load.measure(clients, run).await
    }

    fn work(&self) -> Work {
        let wait = |count: &str| match self.wait_synced {
            true => encode(&["WAITAOF", "1", count, "0"]),
            false => encode(&["WAIT", count, "0"]),
        };
        Work {
            get: Template::new(&[b"GET", &key(0)]),
            set: Template::new(&[b"SET", &key(0), &vec![b'x'; self.size]]),
            wait: self.wait.map(|count| (count, wait(&count.to_string()))),
            replies: self.pipeline + self.wait.map_or(0, |_| if self.wait_synced { 3 } else { 1 }),
            reads_ppm: self.load.reads * 10_000,
            keys: self.keys,
            pipeline: self.pipeline,
            in_flight: self.load.in_flight_max(),
        }
    }
}

/// Connects and waits until the server answers reads. The wait is needed because Quorate forms its
/// replication chain only when the first client connects.
async fn connect(servers: &Endpoints, number: usize) -> io::Result<Connection> {
    let mut connection = Connection::open(servers, number).await?;
    connection.call(&[&b"EXISTS"[..], &key(0)]).await?.map_err(io::Error::other)?;
    Ok(connection)
}

/// A pre-encoded command with a placeholder for the key, which is its first argument.
struct Template {
    before_key: Vec<u8>,
    after_key: Vec<u8>,
}

impl Template {
    fn new(words: &[&[u8]]) -> Self {
        let bytes = encode(words);
        let key_end = encode(&words[..2]).len() - "\r\n".len();
        Self {
            before_key: bytes[..key_end - words[1].len()].into(),
            after_key: bytes[key_end..].into(),
        }
    }

    fn append(&self, number: u64, out: &mut BytesMut) {
        out.extend_from_slice(&self.before_key);
        out.extend_from_slice(&key(number));
        out.extend_from_slice(&self.after_key);
    }
}

/// The commands that all clients send.
struct Work {
    get: Template,
    set: Template,
    /// The replica count for `WAIT`, and the encoded command.
    wait: Option<(usize, Vec<u8>)>,
    /// The tokens that answer a pipeline. `WAITAOF` returns an array of two counts.
    replies: u32,
    reads_ppm: u32,
    keys: u64,
    pipeline: u32,
    in_flight: usize,
}

impl Work {
    async fn fill(&self, connection: &mut Connection) -> io::Result<()> {
        let mut unanswered = 0;
        for number in 0..self.keys {
            self.set.append(number, &mut connection.output);
            unanswered += 1;
            if connection.output.len() >= FILL_BYTES || number + 1 == self.keys {
                for _ in 0..std::mem::take(&mut unanswered) {
                    connection.receive().await?.map_err(io::Error::other)?;
                }
            }
        }
        Ok(())
    }

    fn append_pipeline(&self, random: &mut Random, out: &mut BytesMut) {
        for _ in 0..self.pipeline {
            let command = if random.chance_ppm(self.reads_ppm) { &self.get } else { &self.set };
            command.append(random.below(self.keys), out);
        }
        if let Some((_, wait)) = &self.wait {
            out.extend_from_slice(wait);
        }
    }

    /// Checks the reply at position `index` in a pipeline. Returns an error message if the command
    /// failed.
    fn error(&self, index: u32, reply: &Token) -> Option<String> {
        match (reply, &self.wait) {
            (Token::Error(text), _) => Some(String::from_utf8_lossy(text).into()),
            (Token::Text(count), Some((wanted, _)))
                if index + 1 == self.replies && number(count) < Some(*wanted) =>
            {
                Some(format!("fewer than {wanted} replicas confirmed the writes"))
            }
            _ => None,
        }
    }
}

struct Client {
    connection: Connection,
    work: Rc<Work>,
    random: Random,
    /// The scheduled send time of each pipeline that is still waiting for replies.
    sent: VecDeque<Instant>,
    /// The number of replies received so far for the oldest pipeline, and the first error among
    /// them.
    replies: u32,
    error: Option<String>,
}

impl Client {
    async fn run(mut self, pace: Pace, measured: Rc<RefCell<Measured>>) -> io::Result<()> {
        let mut pace = pace.in_batches(self.work.pipeline);
        loop {
            while self.sent.len() < self.work.in_flight
                && let Some(due) = pace.take(Instant::now())
            {
                self.work.append_pipeline(&mut self.random, &mut self.connection.output);
                self.sent.push_back(due);
            }
            if self.sent.is_empty() && pace.next().is_none() {
                return Ok(());
            }
            tokio::select! {
                biased;
                exchanged = self.connection.exchange() => exchanged?,
                () = at(pace.next()) => continue,
            }
            if let Some(error) = self.take_replies(&measured)? {
                print_message(&format!("a command failed: {error}"));
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Records the completed pipelines. If any of them failed, returns an error message.
    fn take_replies(&mut self, measured: &RefCell<Measured>) -> io::Result<Option<String>> {
        let work = &self.work;
        let mut error = None;
        while let Some(reply) = self.connection.take_token()? {
            self.error = self.error.take().or_else(|| work.error(self.replies, &reply));
            let is_refused = self.replies == work.pipeline && matches!(reply, Token::Error(_));
            self.replies += 1;
            if (self.replies == work.replies || is_refused)
                && let Some(due) = self.sent.pop_front()
            {
                measured.borrow_mut().answered_batch(
                    due,
                    self.error.is_none(),
                    work.pipeline.into(),
                );
                self.replies = 0;
                error = self.error.take().or(error);
            }
        }
        Ok(error)
    }
}
