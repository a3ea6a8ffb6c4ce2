//! `quorate bench watch`: measures how long it takes for watchers to be notified of a write.
//!
//! A writer updates one key at a fixed rate, using the current time as the value. Each watcher
//! compares that timestamp with the time at which the event arrives. The writer and the watchers
//! run in one process, so they share a clock.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Args;
use prost::Message;
use quorate_cli::failure::{Done, Failure, print_message};
use quorate_cli::servers::{Endpoints, Servers};
use quorate_cli::units;
use quorate_client::kv::{Connection, StreamEvent};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::watch_request::RequestUnion;
use serde_json::json;

use super::block_on;
use super::channel::{call, connect, connect_all, failed};
use super::load::{Load, Measured, Period, account};

/// How long to wait for events after the last write.
const TIMEOUT: Duration = Duration::from_secs(10);
const KEY: &[u8] = b"quorate-bench-watched";

/// Measure how long a write takes to reach the watchers of its key
#[derive(Args)]
#[command(after_help = "Examples:
  quorate bench watch --watchers 1000
  quorate bench watch --watchers 10000 --connections 100 --writes 5 --json
  quorate bench watch --servers zk1.example:2379 --tls          see `quorate help credentials`")]
pub(crate) struct Watch {
    #[command(flatten)]
    servers: Servers,

    /// Number of watchers (one stream each)
    #[arg(long, value_name = "N", default_value_t = 1000)]
    watchers: usize,

    /// Number of connections shared by the watchers
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    connections: u64,

    /// Writes per second
    #[arg(long, value_name = "R", default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
    writes: u64,

    /// How long to measure
    #[arg(long = "duration", value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = units::SECONDS.parser::<u64>(1..))]
    seconds: u64,

    /// Comma-separated server PIDs, for reporting CPU time and memory usage
    #[arg(long, value_delimiter = ',', value_name = "PID")]
    pids: Vec<u32>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Watch {
    pub(super) fn run(&self) -> Result<Done, Failure> {
        let load = Load {
            clients: self.watchers,
            in_flight: 1,
            reads: 0,
            rate: Some(self.writes),
            seconds: self.seconds,
            warmup: 1,
            pids: self.pids.clone(),
            json: self.json,
        };
        let (measured, missed) = block_on(self.drive(&self.servers.etcd()?, &load))?;
        if missed != 0 {
            print_message(&format!("{missed} events did not arrive within {TIMEOUT:?}"));
        }
        let more =
            json!({ "watchers": self.watchers, "connections": self.connections, "missed": missed });
        let done = load.report(more, &measured);
        Ok(if missed == 0 { done } else { Done::No })
    }

    async fn drive(&self, servers: &Endpoints, load: &Load) -> io::Result<(Measured, u64)> {
        let mut channels = connect_all(servers, self.connections as usize).await?;
        let count = channels.len();
        let each = self.watchers / channels.len();
        for (number, channel) in channels.iter_mut().enumerate() {
            watch(channel, each + usize::from(number < self.watchers % count)).await?;
        }
        let mut writer = connect(servers, 0).await?;
        let period = load.period();
        let start = Instant::now();
        let measured = Rc::new(RefCell::new(Measured::new(period)?));
        let heard = Rc::new(RefCell::new(0));
        let watchers: Vec<_> = channels
            .into_iter()
            .map(|channel| {
                let heard = heard.clone();
                let measured = measured.clone();
                tokio::task::spawn_local(listen(channel, start, heard, measured))
            })
            .collect();
        let accounting =
            tokio::task::spawn_local(account(measured.clone(), period, self.pids.clone()));
        let written = write(&mut writer, load, period, start).await?;
        let missed = wait_for_events(&heard, written * self.watchers as u64).await;
        watchers.iter().for_each(tokio::task::JoinHandle::abort);
        for watcher in watchers {
            drop(watcher.await); // the watcher has been told to stop
        }
        accounting.await.map_err(io::Error::other)?;
        let measured = Rc::into_inner(measured).map(RefCell::into_inner);
        Ok((measured.ok_or_else(|| io::Error::other("a watcher is still running"))?, missed))
    }
}

/// Opens watches on a channel, and waits until all are created.
async fn watch(channel: &mut Connection, watches: usize) -> io::Result<()> {
    let create = pb::WatchCreateRequest { key: KEY.into(), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    for _ in 0..watches {
        let begun = channel.begin("/etcdserverpb.Watch/Watch", &create, false);
        begun
            .ok_or_else(|| io::Error::other("the server takes no more watches on a connection"))?;
    }
    for _ in 0..watches {
        if let StreamEvent::End(_, outcome) = channel.next().await? {
            let why = outcome.err().map_or_else(String::new, |error| failed(error).to_string());
            return Err(io::Error::other(format!("a watch was refused: {why}")));
        }
    }
    Ok(())
}

/// Writes the key repeatedly until the measurement period ends. Returns the number of writes.
async fn write(
    channel: &mut Connection,
    load: &Load,
    period: Period,
    start: Instant,
) -> io::Result<u64> {
    let mut pace = load.pace(0, 1, period);
    let mut written = 0;
    while pace.wait().await.is_some() {
        let now = u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
        let value = Bytes::copy_from_slice(&now.to_be_bytes());
        let put = pb::PutRequest { key: KEY.into(), value, ..Default::default() };
        call(channel, "/etcdserverpb.KV/Put", &put).await?;
        written += 1;
    }
    Ok(written)
}

async fn listen(
    mut channel: Connection,
    start: Instant,
    heard: Rc<RefCell<u64>>,
    measured: Rc<RefCell<Measured>>,
) {
    while let Ok(StreamEvent::Message(_, message)) = channel.next().await {
        let Ok(response) = pb::WatchResponse::decode(message) else { break };
        for kv in response.events.iter().filter_map(|event| event.kv.as_ref()) {
            let sent = kv.value.first_chunk().map_or(0, |nanos| u64::from_be_bytes(*nanos));
            measured.borrow_mut().answered(start + Duration::from_nanos(sent), true);
            *heard.borrow_mut() += 1;
        }
    }
}

/// Waits for the expected events, and returns the number that did not arrive.
async fn wait_for_events(heard: &RefCell<u64>, expected: u64) -> u64 {
    let end = Instant::now() + TIMEOUT;
    while *heard.borrow() < expected && Instant::now() < end {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    expected.saturating_sub(*heard.borrow())
}
