//! `quorate bench create`: creates many small entries and measures the time and memory per entry.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use quorate_cli::failure::{Done, Failure, print_result};
use quorate_cli::process::resident_bytes;
use quorate_cli::servers::{Endpoints, Servers};
use quorate_cli::units;
use serde_json::json;

use super::channel::connect_all;
use super::{block_on, kv, zk};

/// The number of connections used to create keys.
const CONNECTIONS: usize = 6;
/// How long to wait before measuring memory, so that the servers can free their request buffers.
const SETTLE: Duration = Duration::from_secs(3);

/// Create znodes or keys in bulk and report throughput and memory per item
#[derive(Subcommand)]
#[command(after_help = "Example:\n  quorate bench create kv --count 100000")]
pub(crate) enum Create {
    /// Create znodes on any ZooKeeper-compatible server
    Zk(Count),
    /// Create keys on any etcd-compatible server
    Kv(Count),
}

/// What to create, and how many
#[derive(Args)]
#[command(after_help = "Examples:
  quorate bench create zk --count 1000000
  quorate bench create kv --count 100000 --size 1024 --pids 4711,4712,4713 --json
  quorate bench create zk --servers zk1.example:2281 --tls      see `quorate help credentials`")]
pub(crate) struct Count {
    #[command(flatten)]
    servers: Servers,

    /// Number of znodes or keys
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    count: u64,

    /// Value size
    #[arg(long, value_name = "SIZE", default_value = "100")]
    #[arg(value_parser = units::BYTES.parser::<usize>(..))]
    size: usize,

    /// Comma-separated server PIDs, for reporting memory usage before and after the run
    #[arg(long, value_delimiter = ',', value_name = "PID")]
    pids: Vec<u32>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Create {
    pub(super) fn run(&self) -> Result<Done, Failure> {
        let (Self::Zk(count) | Self::Kv(count)) = self;
        let before = count.resident();
        let began = Instant::now();
        match self {
            Self::Zk(_) => {
                block_on(zk::fill(&count.servers.zookeeper()?, count.count, count.size))?;
            }
            Self::Kv(_) => block_on(count.keys(&count.servers.etcd()?))?,
        }
        let took = began.elapsed();
        if !count.pids.is_empty() {
            std::thread::sleep(SETTLE);
        }
        count.report(took, before, count.resident());
        Ok(Done::Yes)
    }
}

impl Count {
    async fn keys(&self, servers: &Endpoints) -> std::io::Result<()> {
        kv::fill(&mut connect_all(servers, CONNECTIONS).await?, kv::key, self.count, self.size)
            .await
    }

    /// Returns the highest resident memory usage among the servers, in bytes.
    fn resident(&self) -> u64 {
        self.pids.iter().map(|pid| resident_bytes(*pid)).max().unwrap_or_default()
    }

    fn report(&self, took: Duration, before: u64, after: u64) {
        let per_second = self.count as f64 / took.as_secs_f64();
        let each = after.saturating_sub(before) / self.count;
        if self.json {
            let line = json!({
                "count": self.count, "size": self.size, "seconds": took.as_secs_f64(), "per_second": per_second,
                "resident_before": before, "resident_after": after, "bytes_each": each,
            });
            return print_result(&line.to_string());
        }
        print_result(&format!(
            "{} in {:.1} s: {per_second:.0} a second",
            self.count,
            took.as_secs_f64()
        ));
        if !self.pids.is_empty() {
            let before = before >> 20;
            let after = after >> 20;
            print_result(&format!(
                "the largest server grew from {before} to {after} MiB: {each} B for each"
            ));
        }
    }
}
