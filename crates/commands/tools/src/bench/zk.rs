//! `quorate bench zk`: a load generator for any server that speaks ZooKeeper's protocol.
//!
//! The benchmark runs on one thread, with one task per client. Each client pipelines its requests.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use clap::Args;
use quorate_cli::failure::{Done, Failure};
use quorate_cli::servers::{Endpoints, Servers};
use quorate_cli::units;
use quorate_client::Acl;
use quorate_contracts::Random;
use quorate_zookeeper::command::{CreateMode, Op};
use quorate_zookeeper::wire::{ConnectRequest, JuteReader, JuteWriter, ReplyHeader, opcode};
use serde_json::json;

use super::block_on;
use super::load::{Load, Measured, Pace, Period, at};
use super::zk_connection::Connection;

/// Measure reads and writes of znodes
#[derive(Args)]
#[command(after_help = "Examples:
  quorate bench zk --clients 100
  quorate bench zk --clients 24 --in-flight 32 --size 1024 --reads 90 --json
  quorate bench zk --clients 24 --rate 50000                    send at a fixed rate
  quorate bench zk --servers zk1.example:2281 --tls             see `quorate help credentials`")]
pub(crate) struct Zk {
    #[command(flatten)]
    servers: Servers,

    #[command(flatten)]
    load: Load,

    /// Value size
    #[arg(long, value_name = "SIZE", default_value = "100")]
    #[arg(value_parser = units::BYTES.parser::<usize>(..))]
    size: usize,

    /// Number of distinct znodes
    #[arg(long, value_name = "K", default_value_t = 100)]
    keys: u64,
}

const ROOT: &str = "/quorate-bench";
/// Settings for creating the znodes: the number of clients, the requests in flight per client, and
/// the timeout.
const FILLERS: u64 = 6;
const FILL_IN_FLIGHT: usize = 128;
const FILL_MAX: Duration = Duration::from_secs(3600);
/// The size of the read buffer, which is large enough to receive many replies in one system call.
const READ_BYTES: usize = 16 << 10;
/// The error code returned when a znode is left over from an earlier run.
const NODE_EXISTS: i32 = -110;

impl Zk {
    pub(super) fn run(&self) -> Result<Done, Failure> {
        let measured = block_on(self.measure(&self.servers.zookeeper()?))?;
        Ok(self.load.report(json!({ "size": self.size, "keys": self.keys }), &measured))
    }

    async fn measure(&self, servers: &Endpoints) -> io::Result<Measured> {
        fill(servers, self.keys, self.size).await?;
        if self.load.reads > 0 {
            // An earlier run may have left values of another size.
            write_each(servers, self.keys, self.size, set_data).await?;
        }
        let reads_ppm = self.load.reads * 10_000;
        let keys = self.keys.max(1);
        let mut clients = Vec::new();
        for number in 0..self.load.clients {
            let work = Work::Mixed { random: Random::new(number as u64), reads_ppm, keys };
            let in_flight = self.load.in_flight_max();
            clients.push(Client::connect(servers, number, work, in_flight, self.size).await?);
        }
        self.load.measure(clients, Client::run).await
    }
}

fn key(number: u64) -> String {
    format!("{ROOT}/k{number}")
}

/// Creates the first `keys` znodes, skipping any that already exist.
pub(super) async fn fill(servers: &Endpoints, keys: u64, size: usize) -> io::Result<()> {
    let period = Period { from: Instant::now(), until: Instant::now() + FILL_MAX };
    let measured = Rc::new(RefCell::new(Measured::new(period)?));
    let root = Client::connect(servers, 0, Work::CreateRoot { made: false }, 1, 0).await?;
    root.run(Pace::at_once(period), measured).await?;
    write_each(servers, keys, size, create).await
}

/// Encodes a request that writes this data to this path.
type Write = fn(&str, &[u8], &mut JuteWriter);

async fn write_each(servers: &Endpoints, keys: u64, size: usize, write: Write) -> io::Result<()> {
    let period = Period { from: Instant::now(), until: Instant::now() + FILL_MAX };
    let measured = Rc::new(RefCell::new(Measured::new(period)?));
    let mut tasks = Vec::new();
    for first in 0..FILLERS {
        let work = Work::Each { write, next: first, step: FILLERS, until: keys };
        let client = Client::connect(servers, first as usize, work, FILL_IN_FLIGHT, size).await?;
        let pace = Pace::at_once(period);
        let measured = measured.clone();
        tasks.push(tokio::task::spawn_local(client.run(pace, measured)));
    }
    for task in tasks {
        task.await.map_err(io::Error::other)??;
    }
    match measured.borrow().errors {
        0 => Ok(()),
        errors => Err(io::Error::other(format!("{errors} znodes were not written"))),
    }
}

/// Generates a client's requests.
enum Work {
    /// Reads and writes of existing znodes.
    Mixed { random: Random, reads_ppm: u32, keys: u64 },
    /// Creates the parent znode.
    CreateRoot { made: bool },
    /// Writes every `step`th znode, starting at `next`.
    Each { write: Write, next: u64, step: u64, until: u64 },
}

impl Work {
    fn is_over(&self) -> bool {
        match self {
            Self::Mixed { .. } => false,
            Self::CreateRoot { made } => *made,
            Self::Each { next, until, .. } => next >= until,
        }
    }

    /// Encodes the next request into `packet`, which must already contain the xid.
    fn request(&mut self, data: &[u8], packet: &mut JuteWriter) {
        match self {
            Self::Mixed { random, reads_ppm, keys } => {
                let path = key(random.below(*keys));
                if random.chance_ppm(*reads_ppm) {
                    packet.int(opcode::GET_DATA);
                    packet.str(&path);
                    packet.bool(false);
                } else {
                    set_data(&path, data, packet);
                }
            }
            Self::CreateRoot { made } => {
                *made = true;
                create(ROOT, data, packet);
            }
            Self::Each { write, next, step, .. } => {
                write(&key(*next), data, packet);
                *next += *step;
            }
        }
    }
}

fn create(path: &str, data: &[u8], packet: &mut JuteWriter) {
    packet.int(opcode::CREATE);
    let acl = Acl::open().0;
    let mode = CreateMode::Persistent;
    Op::Create { path, data: Some(data), acl, mode }.encode_request(packet);
}

fn set_data(path: &str, data: &[u8], packet: &mut JuteWriter) {
    packet.int(opcode::SET_DATA);
    Op::SetData { path, data: Some(data), version: -1 }.encode_request(packet);
}

/// One benchmark client.
struct Client {
    connection: Connection,
    work: Work,
    in_flight: usize,
    data: Vec<u8>,
    next_xid: i32,
}

impl Client {
    /// Connects a client to its assigned server.
    async fn connect(
        servers: &Endpoints,
        number: usize,
        work: Work,
        in_flight: usize,
        size: usize,
    ) -> io::Result<Self> {
        let mut connection = Connection::new(servers.dial(number).await?, READ_BYTES);
        let hello =
            ConnectRequest { timeout_ms: 30_000, password: vec![0; 16], ..Default::default() };
        if connection.greet(&hello).await?.session == 0 {
            return Err(io::Error::other("no session"));
        }
        Ok(Self { connection, work, in_flight, data: vec![b'x'; size], next_xid: 1 })
    }

    async fn run(mut self, mut pace: Pace, measured: Rc<RefCell<Measured>>) -> io::Result<()> {
        let mut sent: VecDeque<Instant> = VecDeque::new();
        let mut out = Vec::new();
        loop {
            out.clear();
            while sent.len() < self.in_flight
                && !self.work.is_over()
                && let Some(due) = pace.take(Instant::now())
            {
                self.request(&mut out);
                sent.push_back(due);
            }
            if !out.is_empty() {
                self.connection.send(&out).await?;
            }
            let has_room = sent.len() < self.in_flight;
            let next = if has_room { pace.next() } else { None };
            if sent.is_empty() && next.is_none() {
                self.connection.send_header(self.next_xid, opcode::CLOSE_SESSION).await?;
                return self.connection.packet().await.map(drop);
            }
            let packet = tokio::select! {
                packet = self.connection.packet() => packet?,
                () = at(next) => continue,
            };
            // Handle all received replies before sending more.
            let mut packet = Some(packet);
            while let Some(bytes) = packet {
                let header =
                    ReplyHeader::decode(&mut JuteReader::new(&bytes)).map_err(io::Error::other)?;
                if let Some(due) = sent.pop_front() {
                    let ok = [0, NODE_EXISTS].contains(&header.error);
                    measured.borrow_mut().answered(due, ok);
                }
                packet = self.connection.packet_at_hand()?;
            }
        }
    }

    fn request(&mut self, out: &mut Vec<u8>) {
        let mut packet = JuteWriter::with_capacity(64 + self.data.len());
        packet.int(self.next_xid);
        self.next_xid = self.next_xid.checked_add(1).unwrap_or(1);
        self.work.request(&self.data, &mut packet);
        out.extend_from_slice(&packet.finish());
    }
}
