//! Three voters with many workers and chunks. A rack fails for good, the masters' leader crashes
//! during the repair, and the repair must complete on all remaining workers.
//!
//! The timers are the defaults. One byte stands for one MiB, in chunks and in rates, so a copy takes
//! as long as that of a full chunk. The network and the processors have no limits.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::{NodeId, Random, Time};
use quorate_files::{Config, Health, Reply, Request, Volume, file_name};
use quorate_namespace::{
    Caller, Change, ChunkId, Command, CreateOptions, Edit, Extent, FragmentHash, Layout,
};
use quorate_sim::{Cluster, WorldOptions};

use super::case::Case;
use super::deployment::{Deployment, Traffic};
use super::host::Host;
use super::stock::Stock;
use crate::report::ensure;
use crate::{Failure, guarded};

const VOTERS: u64 = 3;
const CHUNK_BYTES: u32 = 64;
const LAYOUT: Layout = Layout { data: 4, parity: 2 };
const CHUNKS_PER_FILE: u64 = 500;
const IDLE: Duration = Duration::from_secs(16);
const STEP_MAX: Duration = Duration::from_secs(3_600);
/// The cost per worker may grow by this factor when the cluster is four times as large.
const GROWTH_MAX: f64 = 1.25;

/// The size of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// The number of workers. It must be at least eight per rack.
    pub workers: u64,
    /// The number of racks, at least 2.
    pub racks: u64,
    /// The number of chunks. Each has three replicas.
    pub chunks: u64,
}

/// The control messages that one worker sends and receives per second.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rate {
    /// Their number.
    pub messages: f64,
    /// Their size.
    pub bytes: f64,
}

/// The bytes that a master needs for each chunk.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    /// The namespace's pages, which are on disk.
    pub namespace_bytes: u64,
    /// The locations, which are in memory.
    pub location_bytes: u64,
}

/// The measurements of a run. Times are simulated.
#[derive(Clone, Copy, Debug)]
pub struct Figures {
    /// The cluster.
    pub size: Size,
    /// A master's cost for a chunk with three replicas.
    pub copied: Cost,
    /// The same for a chunk in a stripe of 4+2.
    pub coded: Cost,
    /// The time from the start until the leader has all reports and has counted all chunks.
    pub loading: Duration,
    /// The traffic while nothing happens.
    pub idle: Rate,
    /// The traffic from the first copy to the last.
    pub repairing: Rate,
    /// The replicas that the failed rack held.
    pub lost: u64,
    /// The time from the first copy to the last. The repair starts a minute after the failure.
    pub repair: Duration,
    /// The fewest and the most chunks that a worker has copied.
    pub copies: (u64, u64),
    /// The most data connections that a worker had at once.
    pub connections: usize,
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { size, lost, copies, connections, .. } = self;
        writeln!(f, "{} workers in {} racks, {} chunks", size.workers, size.racks, size.chunks)?;
        for (form, Cost { namespace_bytes, location_bytes }) in
            [("copied", self.copied), ("coded", self.coded)]
        {
            writeln!(
                f,
                "  on a master, per {form} chunk: {namespace_bytes} bytes of namespace, {location_bytes} of locations"
            )?;
        }
        writeln!(f, "  all chunks reported and counted after {:.0} s", self.loading.as_secs_f64())?;
        for (when, Rate { messages, bytes }) in [("idle", self.idle), ("repairing", self.repairing)]
        {
            writeln!(
                f,
                "  {when}, per worker and second: {messages:.1} control messages, {bytes:.0} bytes"
            )?;
        }
        let seconds = self.repair.as_secs_f64();
        writeln!(
            f,
            "  {lost} lost replicas copied in {seconds:.0} s, {} to {} by each worker",
            copies.0, copies.1
        )?;
        write!(f, "  at most {connections} data connections on a worker")
    }
}

/// Runs a cluster of a quarter of this size and one of this size. Fails unless both are repaired,
/// and the control traffic per worker is about the same.
pub fn run(seed: u64, size: Size) -> Result<[Figures; 2], Failure> {
    let mut found = Vec::new();
    for size in [Size { workers: size.workers / 4, chunks: size.chunks / 4, ..size }, size] {
        guarded(|| measure(seed, size).map(|figures| found.push(figures)))?;
    }
    let [small, large] = [found[0], found[1]];
    for (few, many) in [(small.idle, large.idle), (small.repairing, large.repairing)] {
        let is_linear =
            many.messages <= few.messages * GROWTH_MAX && many.bytes <= few.bytes * GROWTH_MAX;
        ensure(is_linear, "control traffic grows linearly", || format!("\n{small}\n{large}"))?;
    }
    Ok([small, large])
}

fn config(rack: String) -> Config {
    let usual = Config::default();
    Config {
        rack,
        chunk_bytes: CHUNK_BYTES,
        repair_rate: usual.repair_rate >> 20,
        balance_rate: usual.balance_rate >> 20,
        // A scrub read counts as a whole block.
        scrub_rate: Some(4_096),
        ..usual
    }
}

/// The file of a chunk, as a chunkserver writes it.
fn model_file() -> Bytes {
    let mut case = Case::start(vec![Host::new(Config::default(), 1)], WorldOptions::production());
    case.put("/a", CHUNK_BYTES as usize);
    let volume = &mut case.site.host(NodeId(1)).volumes[0];
    volume.read(&file_name(ChunkId(1)), 0, 1 << 20).expect("the upload has made a chunk")
}

/// The workers of each replica. A chunk has one in one rack, and two in another.
fn replicas(size: Size, mut random: Random) -> impl Iterator<Item = (ChunkId, u64)> {
    (1..=size.chunks).flat_map(move |chunk| {
        let first = chunk % size.workers;
        let rack = (first + 1 + random.below(size.racks - 1)) % size.racks;
        let count = (size.workers - rack).div_ceil(size.racks);
        let second = random.below(count);
        let third = (second + 1 + random.below(count - 1)) % count;
        [first, rack + second * size.racks, rack + third * size.racks]
            .map(|it| (ChunkId(chunk), it))
    })
}

/// Worker `i` is in rack `i % racks`.
fn hosts(size: Size, files: impl Iterator<Item = (ChunkId, u64)>) -> Vec<Host> {
    let model = model_file();
    let mut stocks: Vec<Stock> = (0..size.workers).map(|_| Stock::new(model.clone())).collect();
    for (id, worker) in files {
        stocks[worker as usize].chunks.insert(id);
    }
    let voters = (0..VOTERS).map(|_| Host::new(config(String::new()), 0));
    let workers = (0..).zip(stocks).map(|(at, stock)| {
        let mut host = Host::worker(config(format!("r{}", at % size.racks)), 1);
        host.stock = Some(stock);
        host
    });
    voters.chain(workers).collect()
}

/// Creates the files through the log, before any data path has started.
fn create_files(run: &mut Run, chunks: u64) -> Result<(), Failure> {
    run.cluster.run_until(Time::from_millis(3_000))?;
    for first in (1..=chunks).step_by(CHUNKS_PER_FILE as usize) {
        let ids: Vec<ChunkId> =
            (first..=chunks).take(CHUNKS_PER_FILE as usize).map(ChunkId).collect();
        let extents =
            ids.iter().map(|&chunk| Extent { chunk, offset: 0, length: CHUNK_BYTES }).collect();
        let change = Change::Create { options: CreateOptions::default(), extents };
        let caller = Caller::superuser("u");
        let path = format!("/{first}");
        apply(run, vec![Command::Allocate { replication: 3 }; ids.len()])?;
        apply(run, vec![Edit { id: None, unix_ms: 0, caller, path, change }.into()])?;
        apply(run, vec![Command::Seal { chunks: ids }])?;
    }
    Ok(())
}

fn apply(Run { cluster, site, .. }: &mut Run, commands: Vec<Command>) -> Result<(), Failure> {
    let mut left = commands.len();
    let leader = cluster.leader().unwrap_or(NodeId(1));
    for command in commands {
        cluster.request(&site.masters, leader, Request::Change(0, command))?;
    }
    while left > 0 {
        cluster.run_until_mail(cluster.now() + STEP_MAX)?;
        for (_, reply) in site.masters.take_replies() {
            ensure(matches!(reply, Reply::Changed(_, Ok(_))), "files are created", || {
                format!("{reply:?}")
            })?;
            left -= 1;
        }
    }
    Ok(())
}

struct Run {
    cluster: Cluster,
    site: Deployment,
    connections: usize,
}

impl Run {
    /// Creates the files in the namespace. Their chunks must already be on the hosts' disks.
    fn new(seed: u64, hosts: Vec<Host>, chunks: u64) -> Result<Self, Failure> {
        let Case { cluster, site, .. } = Case::create(seed, hosts, WorldOptions::production());
        let mut run = Self { cluster, site, connections: 0 };
        create_files(&mut run, chunks)?;
        Ok(run)
    }

    /// Whether the leader has counted this many chunks, and none lacks a replica or a fragment.
    fn has_counted(&self, chunks: u64) -> bool {
        self.health()
            .is_some_and(|it| (it.census.chunks, it.census.under_replicated) == (chunks, 0))
    }

    fn cost(&self, chunks: u64) -> Cost {
        let leader =
            self.cluster.leader().and_then(|it| self.cluster.replica(&self.site.masters, it));
        let leader = leader.expect("it has counted");
        Cost {
            namespace_bytes: leader.machine().namespace().total_bytes() / chunks,
            location_bytes: leader.service().location_bytes() / chunks,
        }
    }

    fn health(&self) -> Option<Health> {
        self.site.health(&self.cluster, self.cluster.leader()?).filter(|health| !health.loading)
    }

    fn workers(&self) -> impl Iterator<Item = &Host> {
        self.site.hosts.values().filter(|host| host.is_worker && host.driver.is_some())
    }

    /// The number of chunks that each running worker has copied.
    fn copies(&self) -> impl Iterator<Item = u64> {
        let drivers = self.workers().flat_map(|host| &host.driver);
        drivers.map(|driver| driver.counters().copied_bytes / u64::from(CHUNK_BYTES))
    }

    fn wait_for(&mut self, property: &str, holds: impl Fn(&Self) -> bool) -> Result<Time, Failure> {
        let end = self.cluster.now() + STEP_MAX;
        while !holds(self) {
            let now = self.cluster.now();
            if now >= end {
                return Err(Failure::liveness(
                    property,
                    format!("{:?}", self.health().map(|it| it.census)),
                ));
            }
            self.site.run_until(&mut self.cluster, now + Duration::from_millis(500))?;
            let counts =
                self.workers().flat_map(|host| &host.driver).map(|it| it.connection_count());
            self.connections = counts.fold(self.connections, usize::max);
        }
        Ok(self.cluster.now())
    }

    fn rate(&self, (began, before): (Time, Traffic)) -> Rate {
        let seconds = self.cluster.now().since(began).as_secs_f64() * self.workers().count() as f64;
        let Traffic { messages, bytes } = self.site.control;
        Rate {
            messages: (messages - before.messages) as f64 / seconds,
            bytes: (bytes - before.bytes) as f64 / seconds,
        }
    }

    /// The chunks that lack a replica or a second rack, by the workers' disks.
    fn unsafe_chunks(&self, chunks: u64) -> usize {
        let racks_left =
            self.workers().map(|host| &host.config.rack).collect::<std::collections::BTreeSet<_>>();
        let mut found = vec![(0, None, racks_left.len() == 1); chunks as usize];
        for host in self.workers() {
            for chunk in host.stock.iter().flat_map(|stock| &stock.chunks) {
                let (replicas, rack, is_spread) = &mut found[chunk.0 as usize - 1];
                *replicas += 1;
                *is_spread |= *rack.get_or_insert(&host.config.rack) != &host.config.rack;
            }
        }
        found.iter().filter(|(replicas, _, is_spread)| *replicas < 3 || !is_spread).count()
    }
}

/// Measures a cluster in which every chunk is a stripe. Its fragments hold dummy bytes, so no repair is run.
fn measure_stripes(seed: u64, size: Size) -> Result<Cost, Failure> {
    let width = LAYOUT.width() as u64;
    let fragment = |number: u64| ChunkId(size.chunks + 1 + number);
    let fragments = (0..size.chunks * width).map(|it| (fragment(it), it % size.workers));
    let mut run = Run::new(seed, hosts(size, fragments), size.chunks)?;
    let hashes = vec![FragmentHash([7; 32]); LAYOUT.width()];
    for first in (0..size.chunks).step_by(CHUNKS_PER_FILE as usize) {
        let numbers = (first..size.chunks).take(CHUNKS_PER_FILE as usize);
        let begin = |it| Command::BeginStripe { chunk: ChunkId(it + 1), layout: LAYOUT };
        apply(&mut run, numbers.clone().map(begin).collect())?;
        let commit =
            |it| Command::CommitStripe { first: fragment(it * width), hashes: hashes.clone() };
        apply(&mut run, numbers.map(commit).collect())?;
    }
    run.wait_for("all fragments are reported", |run| run.has_counted(size.chunks))?;
    Ok(run.cost(size.chunks))
}

fn measure(seed: u64, size: Size) -> Result<Figures, Failure> {
    let coded = measure_stripes(seed, size)?;
    let hosts = hosts(size, replicas(size, Random::new(seed).derive("stock")));
    let mut run = Run::new(seed, hosts, size.chunks)?;

    let started = run.cluster.now();
    let loaded = run.wait_for("all chunks are reported", |run| run.has_counted(size.chunks))?;
    let copied = run.cost(size.chunks);
    let before =
        (run.wait_for("time passes", |run| run.cluster.now() >= loaded + IDLE)?, run.site.control);
    run.wait_for("time passes", |run| run.cluster.now() >= before.0 + IDLE)?;
    let idle = run.rate(before);

    let mut lost = 0;
    for worker in (VOTERS + 1..=VOTERS + size.workers).step_by(size.racks as usize).map(NodeId) {
        lost += run.site.host(worker).stock.take().map_or(0, |stock| stock.chunks.len() as u64);
        run.cluster.crash(worker, true);
    }
    let failed = run.cluster.now();
    run.wait_for("time passes", |run| {
        run.cluster.now() >= failed + Config::default().dead_after * 9 / 10
    })?;
    let earlier: u64 = run.copies().sum();
    let has_copied = |count| move |run: &Run| run.copies().sum::<u64>() > earlier + count;
    let before = (run.wait_for("repair starts", has_copied(0))?, run.site.control);
    run.wait_for("repair goes on", has_copied(lost / 3))?;
    let old_leader = run.cluster.leader().unwrap_or(NodeId(1));
    run.cluster.crash(old_leader, true);
    run.wait_for("a new leader is elected", |run| run.cluster.leader().is_some())?;
    run.cluster.restart(old_leader);
    // The count of copies is only a cheap precondition for the full check. It has some slack, because a lost
    // replica needs no copy if it was surplus after a move.
    let is_nearly_done = has_copied(lost - lost / 100 - 1);
    let is_repaired = |run: &Run| is_nearly_done(run) && run.unsafe_chunks(size.chunks) == 0;
    let repair = run.wait_for("repair completes", is_repaired)?.since(before.0);
    let repairing = run.rate(before);
    run.wait_for("the leader sees the repair", |run| run.has_counted(size.chunks))?;

    let copies = (run.copies().min().unwrap_or(0), run.copies().max().unwrap_or(0));
    let share = lost / run.workers().count() as u64;
    ensure(copies.0 >= share / 4 && copies.1 <= share * 2 + 4, "all workers repair", || {
        format!("each should copy about {share} chunks, and they have copied from {copies:?}")
    })?;
    let loading = loaded.since(started);
    let connections = run.connections;
    Ok(Figures { size, copied, coded, loading, idle, repairing, lost, repair, copies, connections })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_rack_is_repaired_with_traffic_that_grows_linearly() {
        run(1, Size { workers: 48, racks: 4, chunks: 2_400 })
            .unwrap_or_else(|failure| panic!("{}: {}", failure.property, failure.what));
    }
}
