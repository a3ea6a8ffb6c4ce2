//! The protocol-independent part of a run: clients, faults and final reads.

use std::time::Duration;

use quorate_cli::failure::{Failure, Kind};
use quorate_cli::servers::{self, Endpoints};
use quorate_client::ConnectError;
use quorate_contracts::Random;
use tokio::runtime::LocalOptions;

use super::faults::Faults;
use super::grpc::KvClient;
use super::record::{Recorded, Recorder};
use super::redis::RedisClient;
use super::s3::S3Client;
use super::{Api, keys, zookeeper};

/// The maximum random pause between a client's operations. Clients pause because this is not a load
/// test.
pub(super) const REST_MAX_US: u64 = 4000;

/// The parameters of a run.
pub(super) struct Workload {
    pub(super) api: Api,
    pub(super) servers: Endpoints,
    pub(super) clients: u64,
    pub(super) keys: u64,
    pub(super) duration: Duration,
    pub(super) seed: u64,
}

impl Workload {
    pub(super) fn run(&self, faults: Option<Faults>) -> Result<Recorded, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build_local(LocalOptions::default())
            .map_err(|error| unreachable(&error))?;
        let recorder = Recorder::new();
        let faults = faults.map(|faults| faults.begin(recorder.clone(), self.duration));
        let done = runtime.block_on(self.work(&recorder));
        // Restore all paused or killed nodes, even if the workload failed.
        let made = faults.map(|faults| faults.finish()).transpose();
        done?;
        let made = made?.unwrap_or(0);
        runtime.block_on(self.read_final_values(&recorder))?;
        recorder.with(|recorded| recorded.faults = made);
        Ok(recorder.take())
    }

    async fn work(&self, recorder: &Recorder) -> Result<(), Failure> {
        match self.api {
            Api::Zookeeper => zookeeper::work(self, recorder).await,
            Api::Etcd => keys::work::<KvClient>(self, recorder).await,
            Api::Redis => keys::work::<RedisClient>(self, recorder).await,
            Api::S3 => keys::work::<S3Client>(self, recorder).await,
        }
    }

    async fn read_final_values(&self, recorder: &Recorder) -> Result<(), Failure> {
        match self.api {
            Api::Zookeeper => zookeeper::read_final_values(self, recorder).await,
            Api::Etcd => keys::read_final_values::<KvClient>(self, recorder).await,
            Api::Redis => keys::read_final_values::<RedisClient>(self, recorder).await,
            Api::S3 => keys::read_final_values::<S3Client>(self, recorder).await,
        }
    }

    /// The random generator of one client.
    pub(super) fn random(&self, client: u64) -> Random {
        Random::new(self.seed).derive(&format!("client {client}"))
    }

    /// Returns a key prefix that is unique to this run.
    pub(super) fn place(&self, before: &str) -> String {
        format!("{before}quorate-verify-{}", std::process::id())
    }
}

/// The text for error messages: the action that failed, and advice for the user.
const WHAT: &str = "verify the cluster";
const IF_DOWN: &str = "are the servers running? choose them with --cluster or --servers";

pub(super) fn unreachable(cause: &impl std::fmt::Display) -> Failure {
    Failure::new(Kind::Unreachable, WHAT, cause, IF_DOWN)
}

/// Builds the failure to report when a session cannot be opened.
pub(super) fn unreached(error: &ConnectError) -> Failure {
    servers::unreached(WHAT, error, IF_DOWN)
}
