//! `quorate verify`: runs a workload against a cluster, optionally with faults, and checks the history.

mod faults;
pub(crate) mod grpc;
mod judge;
pub(crate) mod keys;
pub(crate) mod record;
mod redis;
mod s3;
mod workload;
mod zookeeper;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use quorate_cli::failure::{Done, Failure, print_message};
use quorate_cli::s3::Credentials;
use quorate_cli::servers::Servers;
use quorate_cli::units;

use faults::Faults;
use workload::Workload;

/// Run a consistency test against a live cluster (see also `check`)
#[derive(Args)]
#[command(after_help = "Examples:
  quorate verify --duration 20s                   test the local cluster without faults
  quorate verify --duration 60s --faults local    kill and pause nodes during the test
  quorate verify --servers zk1:2181,zk2:2181      test any ZooKeeper (writes only under /quorate-verify-*)
  quorate verify --api etcd                       test the local cluster's etcd API
  quorate verify --api etcd --servers e1:2379     test any etcd (writes only quorate-verify-* keys)
  quorate verify --api redis                      test the Redis API (reads the password from REDISCLI_AUTH)
  quorate verify --api s3                         test S3 in the bucket quorate-verify (reads the key from AWS_*)
  quorate verify --servers zk1:2281 --tls         see `quorate help credentials`

Checks for ZooKeeper: reads after `sync`, writes and conditional writes are linearizable; sequential znode numbers increase; plain
reads meet ZooKeeper's guarantees (FIFO order, read your writes, monotonic reads), even when a client switches servers.
Checks for etcd: reads, puts and compare-and-swap are linearizable; each response matches the state at its revision; transactions on several
keys are strictly serializable; serializable reads return valid but possibly stale data.
Checks for Redis: GET, SET and compare-and-swap with WATCH are linearizable; MULTI/EXEC is strictly serializable.
Checks for S3: GET, PUT, and PUT with If-Match or If-None-Match are linearizable.
Exit codes: 0 passed, 1 consistency violation, 2 undecided, 69 no server reachable.")]
pub struct Verify {
    #[command(flatten)]
    servers: Servers,

    /// Client protocol to test
    #[arg(long, value_name = "API", default_value = "zookeeper")]
    api: Api,

    /// How long the clients run
    #[arg(long = "duration", value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = units::SECONDS.parser::<u64>(..))]
    seconds: u64,

    /// Number of clients, each with its own session
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=1000))]
    clients: u64,

    /// Number of distinct znodes or keys
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=10000))]
    keys: u64,

    /// Kill and pause nodes during the test, one at a time
    #[arg(long, value_name = "MODE", default_value = "none")]
    faults: FaultSource,

    /// Directory of the local cluster, for --faults local
    #[arg(long, value_name = "DIR", default_value = "quorate-data")]
    dir: PathBuf,

    /// Random seed for the workload. Timing still varies between runs
    #[arg(long, value_name = "S", default_value_t = 1)]
    seed: u64,

    /// Stop checking after this long and report "undecided"
    #[arg(long, value_name = "DURATION", default_value = "1m")]
    #[arg(value_parser = units::SECONDS.parser::<u64>(..))]
    timeout: u64,

    /// Write an HTML timeline of the register operations to this file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,

    /// Save the register operations as JSON lines for `quorate check`
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The cluster's protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Api {
    /// ZooKeeper protocol
    Zookeeper,
    /// etcd key-value API
    Etcd,
    /// Redis protocol
    Redis,
    /// S3 objects
    S3,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum FaultSource {
    /// No faults
    None,
    /// Kill, restart, pause and resume the nodes of the local cluster in --dir
    Local,
}

impl Verify {
    /// Whether the test kills the processes of a cluster on this machine.
    pub fn is_local(&self) -> bool {
        self.faults == FaultSource::Local
    }

    /// Runs the command.
    pub fn run(&self) -> Result<Done, Failure> {
        let faults = match self.faults {
            FaultSource::None => None,
            FaultSource::Local => Some(Faults::prepare(&self.dir, self.seed)?),
        };
        let workload = Workload {
            api: self.api,
            servers: match self.api {
                Api::Zookeeper => self.servers.zookeeper()?,
                Api::Etcd => self.servers.etcd()?,
                Api::Redis => self.servers.redis()?,
                Api::S3 => Credentials::from_environment().and_then(|_| self.servers.s3())?,
            },
            clients: self.clients,
            keys: self.keys,
            duration: Duration::from_secs(self.seconds),
            seed: self.seed,
        };
        print_message(&format!(
            "{} clients, {} keys, {} s{}",
            self.clients,
            self.keys,
            self.seconds,
            if faults.is_some() { ", with faults" } else { "" }
        ));
        let began = Instant::now();
        let recorded = workload.run(faults)?;
        if recorded.acknowledged() == 0 {
            return Err(workload::unreachable(&"no operation was answered"));
        }
        judge::judge(self, &recorded, began.elapsed())
    }
}
