//! `quorate bench kv`: a load generator for any server that speaks etcd's API.
//!
//! The benchmark runs on one thread. Each client is a task with its own connection.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use futures_util::future::try_join_all;
use quorate_cli::failure::{Done, Failure, print_message};
use quorate_cli::servers::{Endpoints, Servers};
use quorate_cli::units;
use quorate_client::kv::{Connection, StreamEvent};
use quorate_contracts::Random;
use quorate_etcd::http2::StreamId;
use quorate_etcd::messages::etcdserverpb as pb;
use rustc_hash::FxHashMap;
use serde_json::json;

use super::channel::{connect, connect_all, failed};
use super::load::{self, KEYS_MAX, Load, Measured, Pace, at};
use super::{block_on, kubernetes};

/// The number of concurrent puts per connection while the keys are being created.
const FILL_IN_FLIGHT: usize = 64;
/// The number of connections that create the keys.
const FILLERS: usize = 16;
/// The pause after a failed call.
const PAUSE: Duration = Duration::from_millis(100);

/// Measure reads and writes of keys
#[derive(Args)]
#[command(after_help = "Examples:
  quorate bench kv --clients 100
  quorate bench kv --clients 100 --kubernetes --size 2048 --keys 5000
  quorate bench kv --clients 1000 --reads 100 --serializable --json
  quorate bench kv --servers 127.0.0.1:2379 --clients 10 --rate 2000     send at a fixed rate
  quorate bench kv --servers zk1.example:2379 --tls                      see `quorate help credentials`")]
pub(crate) struct Kv {
    #[command(flatten)]
    servers: Servers,

    #[command(flatten)]
    load: Load,

    /// Value size
    #[arg(long, value_name = "SIZE", default_value = "256")]
    #[arg(value_parser = units::BYTES.parser::<usize>(..))]
    size: usize,

    /// Number of distinct keys
    #[arg(long, value_name = "K", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=KEYS_MAX))]
    keys: u64,

    /// Use serializable reads, which are served locally and may be stale
    #[arg(long)]
    serializable: bool,

    /// Act like Kubernetes: use long keys, write with conditional transactions, and watch all keys
    #[arg(long)]
    kubernetes: bool,
}

impl Kv {
    pub(super) fn run(&self) -> Result<Done, Failure> {
        let measured = block_on(self.drive(&self.servers.etcd()?))?;
        let more = json!({ "size": self.size, "keys": self.keys, "serializable": self.serializable, "kubernetes": self.kubernetes });
        Ok(self.load.report(more, &measured))
    }

    async fn drive(&self, servers: &Endpoints) -> io::Result<Measured> {
        let mut channels = connect_all(servers, self.load.clients).await?;
        fill(
            &mut channels,
            if self.kubernetes { kubernetes::key } else { key },
            self.keys,
            self.size,
        )
        .await?;
        let clients = channels.into_iter().enumerate().map(|(number, channel)| Client {
            channel,
            work: self.work(number as u64),
            in_flight: self.load.in_flight_max(),
            sent: FxHashMap::default(),
        });
        let measured = self.load.measure(clients, Client::run);
        if !self.kubernetes {
            return measured.await;
        }
        let mut watcher = connect(servers, 0).await?;
        tokio::select! {
            measured = measured => measured,
            error = kubernetes::watch(&mut watcher) => Err(error),
        }
    }

    fn work(&self, seed: u64) -> Work {
        Work {
            random: Random::new(seed),
            reads_ppm: self.load.reads * 10_000,
            keys: self.keys,
            value: vec![b'x'; self.size].into(),
            serializable: self.serializable,
            kubernetes: self.kubernetes,
        }
    }
}

/// Creates the first `keys` keys.
pub(super) async fn fill(
    channels: &mut [Connection],
    key: fn(u64) -> Bytes,
    keys: u64,
    size: usize,
) -> io::Result<()> {
    let each = channels.len().min(FILLERS);
    let value = Bytes::from(vec![b'x'; size]);
    let fillers = channels.iter_mut().take(each).enumerate().map(|(first, channel)| {
        let mut numbers = (first as u64..keys).step_by(each);
        let value = value.clone();
        async move {
            let mut in_flight = 0;
            loop {
                while in_flight < FILL_IN_FLIGHT
                    && let Some(number) = numbers.next()
                {
                    let begun = channel.begin(PUT, &put(key(number), value.clone()), true);
                    begun.ok_or_else(|| io::Error::other("the server accepts no calls"))?;
                    in_flight += 1;
                }
                if in_flight == 0 {
                    return Ok(());
                }
                if let StreamEvent::End(_, outcome) = channel.next().await? {
                    outcome.map_err(failed)?;
                    in_flight -= 1;
                }
            }
        }
    });
    try_join_all(fillers).await.map(drop)
}

const PUT: &str = "/etcdserverpb.KV/Put";
const TXN: &str = "/etcdserverpb.KV/Txn";
const RANGE: &str = "/etcdserverpb.KV/Range";

pub(super) fn key(number: u64) -> Bytes {
    Bytes::copy_from_slice(&load::key(number))
}

fn put(key: Bytes, value: Bytes) -> pb::PutRequest {
    pb::PutRequest { key, value, ..Default::default() }
}

/// Generates a client's requests.
struct Work {
    random: Random,
    reads_ppm: u32,
    keys: u64,
    value: Bytes,
    serializable: bool,
    kubernetes: bool,
}

impl Work {
    /// Begins the next call.
    fn begin(&mut self, channel: &mut Connection) -> Option<StreamId> {
        let number = self.random.below(self.keys);
        let key = if self.kubernetes { kubernetes::key(number) } else { key(number) };
        if self.random.chance_ppm(self.reads_ppm) {
            let serializable = self.serializable;
            let range = pb::RangeRequest { key, serializable, ..Default::default() };
            channel.begin(RANGE, &range, true)
        } else if self.kubernetes {
            channel.begin(TXN, &kubernetes::update(put(key, self.value.clone())), true)
        } else {
            channel.begin(PUT, &put(key, self.value.clone()), true)
        }
    }
}

/// One benchmark client.
struct Client {
    channel: Connection,
    work: Work,
    in_flight: usize,
    /// Calls in flight, with their start times.
    sent: FxHashMap<StreamId, Instant>,
}

impl Client {
    async fn run(mut self, mut pace: Pace, measured: Rc<RefCell<Measured>>) -> io::Result<()> {
        loop {
            while self.sent.len() < self.in_flight
                && let Some(due) = pace.take(Instant::now())
            {
                match self.work.begin(&mut self.channel) {
                    Some(stream) => drop(self.sent.insert(stream, due)),
                    None => {
                        print_message(
                            "a call failed: the server's limit of concurrent calls is reached",
                        );
                        measured.borrow_mut().answered(due, false);
                    }
                }
            }
            let has_room = self.sent.len() < self.in_flight;
            let next = if has_room { pace.next() } else { None };
            if self.sent.is_empty() && next.is_none() {
                return Ok(());
            }
            let came = tokio::select! {
                came = self.channel.next() => came?,
                () = at(next) => continue,
            };
            if !self.take(came, &measured)? {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    /// Handles `came` and any other events that have already arrived, before the client sends more
    /// requests. Returns whether all completed calls succeeded.
    fn take(&mut self, came: StreamEvent, measured: &RefCell<Measured>) -> io::Result<bool> {
        let mut came = Some(came);
        let mut good = true;
        while let Some(one) = came {
            if let StreamEvent::End(stream, outcome) = one
                && let Some(due) = self.sent.remove(&stream)
            {
                measured.borrow_mut().answered(due, outcome.is_ok());
                if let Err(error) = outcome.map_err(failed) {
                    print_message(&format!("a call failed: {error}"));
                    good = false;
                }
            }
            came = self.channel.try_next()?;
        }
        Ok(good)
    }
}
