//! `quorate bench`: load generators for any server that speaks the ZooKeeper, etcd, Redis or S3
//! protocol.

mod channel;
mod create;
mod failover;
mod groups;
mod kubernetes;
mod kv;
mod kv_writer;
mod load;
mod redis;
mod s3;
mod sessions;
mod watch;
mod zk;
mod zk_connection;

use std::future::Future;
use std::io;

use clap::Subcommand;
use quorate_cli::failure::{Done, Failure, Kind};
use quorate_cli::servers::next_step;
use quorate_client::is_distrust;
use quorate_runtime::os::raise_open_files;
use tokio::runtime::{LocalOptions, LocalRuntime};

/// Benchmark a running cluster
#[derive(Subcommand)]
#[allow(private_interfaces, reason = "the binary only parses and runs it")]
#[command(after_help = "Example:\n  quorate bench kv --clients 100 --duration 30s")]
pub enum Bench {
    /// Benchmark setData and getData on any ZooKeeper-compatible server
    Zk(zk::Zk),
    /// Benchmark Put and Range on any etcd-compatible server
    Kv(kv::Kv),
    /// Benchmark SET and GET on any Redis-compatible server
    Redis(redis::Redis),
    /// Benchmark PUT and GET on any S3-compatible server
    S3(s3::S3),
    /// Measure watch latency on any etcd-compatible server
    Watch(watch::Watch),
    /// Create znodes or keys in bulk and report throughput and memory per item
    #[command(subcommand)]
    Create(create::Create),
    /// Measure the longest write outage during server failures and check for lost writes
    Failover(failover::Failover),
    /// Kill the leader and measure how quickly sessions reconnect
    Sessions(sessions::Sessions),
    /// Measure the overhead of idle Raft groups in a temporary cluster
    Groups(groups::Groups),
}

impl Bench {
    /// Whether the benchmark starts or kills the processes of a cluster on this machine.
    pub fn is_local(&self) -> bool {
        matches!(self, Self::Sessions(_) | Self::Groups(_))
    }

    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        // Raise the open-file limit, because each client needs its own connection.
        raise_open_files();
        match self {
            Self::Zk(load) => load.run(),
            Self::Kv(load) => load.run(),
            Self::Redis(load) => load.run(),
            Self::S3(load) => load.run(),
            Self::Watch(watch) => watch.run(),
            Self::Create(create) => create.run(),
            Self::Failover(failover) => failover.run(),
            Self::Sessions(sessions) => sessions.run(),
            Self::Groups(groups) => groups.run(),
        }
    }
}

/// Runs a benchmark to completion on this thread.
fn block_on<T>(load: impl Future<Output = io::Result<T>>) -> Result<T, Failure> {
    runtime()?.block_on(load).map_err(|error| failed(&error))
}

/// A single-threaded runtime.
fn runtime() -> Result<LocalRuntime, Failure> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build_local(LocalOptions::default()).map_err(|error| failed(&error))
}

fn failed(error: &io::Error) -> Failure {
    let help = "are the servers running? choose them with --cluster or --servers, and add --tls if they use TLS";
    let help = next_step(is_distrust(error), help);
    Failure::new(Kind::Unreachable, "run the load", error, help)
}
