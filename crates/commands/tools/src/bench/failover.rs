//! `quorate bench failover`: measures how long writes are unavailable when servers die, and checks
//! for lost writes. The user must kill the servers while the benchmark runs.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::Args;
use quorate_cli::failure::{Done, Failure, Kind, print_message, print_result};
use quorate_cli::servers::{Endpoints, Servers, unreached};
use quorate_cli::units;
use quorate_client::{Acl, Client, CreateMode, ErrorCode, Failure as Refused, Options};
use serde_json::json;
use tokio::time::sleep;

use super::kv_writer::KvWriter;
use crate::End;

/// The pause after a failed write.
const PAUSE: Duration = Duration::from_millis(5);

/// Measure the longest write outage during server failures and check for lost writes
#[derive(Args)]
#[command(after_help = "Examples:
  quorate bench failover --duration 20s      kill -9 a node while this runs
  quorate bench failover --servers 127.0.0.1:2182,127.0.0.1:2183 --json
  quorate bench failover --kv                use the etcd API
  quorate bench failover --servers zk1.example:2281,zk2.example:2281 --tls      see `quorate help credentials`")]
pub(crate) struct Failover {
    #[command(flatten)]
    servers: Servers,

    /// Use the etcd API instead of ZooKeeper, failing over to the next server after a 250 ms
    /// timeout
    #[arg(long)]
    kv: bool,

    /// How long to measure
    #[arg(long = "duration", value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = units::SECONDS.parser::<u64>(..))]
    seconds: u64,

    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The writer's observations.
#[derive(Default)]
struct Observations {
    acknowledged: Vec<u64>,
    unknown: u64,
    refused: u64,
    longest_gap: Duration,
    /// When the longest gap began, relative to the start of the run.
    gap_at: Duration,
}

impl Failover {
    pub(crate) fn run(&self) -> Result<Done, Failure> {
        let runtime = quorate_cli::process::runtime().map_err(|error| failed(&error))?;
        let (seen, lost) = if self.kv {
            runtime
                .block_on(self.measure_kv(self.servers.etcd()?))
                .map_err(|error| failed(&error))?
        } else {
            runtime.block_on(self.measure())?
        };
        self.report(&seen, &lost);
        Ok(if lost.is_empty() && !seen.acknowledged.is_empty() { Done::Yes } else { Done::No })
    }

    async fn measure(&self) -> Result<(Observations, Vec<u64>), Failure> {
        let Endpoints { addresses, tls } = self.servers.zookeeper()?;
        let client = Client::connect(&addresses, Options { tls, ..Options::default() })
            .await
            .map_err(|error| unreached(WHAT, &error, IF_DOWN))?;
        let root = format!("/quorate-failover-{}", std::process::id());
        create(&client, &root).await.map_err(|error| failed(&error))?;
        let write = async |number: u64| match create(&client, &format!("{root}/{number}")).await {
            Ok(()) => End::Returned(()),
            Err(Refused::Unknown(_)) => End::Unknown,
            Err(Refused::Refused(_)) => {
                sleep(PAUSE).await;
                End::Refused
            }
        };
        let seen = self.observe(write).await;
        let lost = lost(&client, &root, &seen).await.map_err(|error| failed(&error))?;
        if lost.is_empty() {
            remove(&client, &root).await.map_err(|error| failed(&error))?;
        }
        client.close().await.map_err(|error| failed(&error))?;
        Ok((seen, lost))
    }

    /// Writes one number after the other until the time is over.
    async fn observe(&self, mut write: impl AsyncFnMut(u64) -> End<()>) -> Observations {
        let mut seen = Observations::default();
        let start = Instant::now();
        let mut last = start;
        for number in 0.. {
            if start.elapsed() > Duration::from_secs(self.seconds) {
                break;
            }
            match write(number).await {
                End::Returned(()) => {
                    seen.acknowledged.push(number);
                    seen.close_gap(start, last);
                    last = Instant::now();
                }
                End::Unknown => seen.unknown += 1,
                End::Refused => seen.refused += 1,
            }
        }
        seen.close_gap(start, last);
        seen
    }

    async fn measure_kv(&self, servers: Endpoints) -> std::io::Result<(Observations, Vec<u64>)> {
        let mut writer = KvWriter::new(servers);
        let write = async |number: u64| {
            if writer.put(number).await.is_ok() {
                return End::Returned(());
            }
            sleep(PAUSE).await;
            End::Unknown
        };
        let seen = self.observe(write).await;
        let lost = seen.lost(&writer.written().await?);
        if lost.is_empty() {
            writer.remove().await?;
        }
        Ok((seen, lost))
    }

    fn report(&self, seen: &Observations, lost: &[u64]) {
        let gap_ms = seen.longest_gap.as_secs_f64() * 1000.0;
        if self.json {
            let report = json!({
                "acknowledged": seen.acknowledged.len(),
                "unknown": seen.unknown,
                "refused": seen.refused,
                "lost": lost,
                "longest_gap_ms": gap_ms,
                "gap_at_s": seen.gap_at.as_secs_f64(),
                "seconds": self.seconds,
            });
            return print_result(&report.to_string());
        }
        print_result(&format!(
            "{} writes acknowledged, {} of unknown outcome, {} refused\nlongest time without one: {gap_ms:.0} ms, from {:.1} s on",
            seen.acknowledged.len(),
            seen.unknown,
            seen.refused,
            seen.gap_at.as_secs_f64(),
        ));
        if lost.is_empty() {
            print_result("nothing acknowledged is lost");
        } else {
            print_message(&format!(
                "LOST: {} acknowledged writes, the first is number {}",
                lost.len(),
                lost[0]
            ));
        }
    }
}

impl Observations {
    /// Returns the writes that were acknowledged but are missing from `there`.
    fn lost(&self, there: &BTreeSet<u64>) -> Vec<u64> {
        self.acknowledged.iter().copied().filter(|number| !there.contains(number)).collect()
    }

    fn close_gap(&mut self, start: Instant, last: Instant) {
        if last.elapsed() > self.longest_gap {
            self.longest_gap = last.elapsed();
            self.gap_at = last.duration_since(start);
        }
    }
}

async fn create(client: &Client, path: &str) -> Result<(), Refused> {
    client.create(path, b"", CreateMode::Persistent, Acl::open()).await.map(drop)
}

/// Finds writes that were acknowledged but are missing from the cluster.
async fn lost(client: &Client, root: &str, seen: &Observations) -> Result<Vec<u64>, Refused> {
    client.sync(root).await?;
    let (names, _) = client.children(root).await?;
    let there: BTreeSet<u64> = names.iter().filter_map(|name| name.parse().ok()).collect();
    Ok(seen.lost(&there))
}

/// Deletes the benchmark's znodes using pipelined requests.
async fn remove(client: &Client, root: &str) -> Result<(), Refused> {
    let (names, _) = client.children(root).await?;
    for some in names.chunks(500) {
        let pending: Vec<_> =
            some.iter().map(|name| client.delete(&format!("{root}/{name}"), -1)).collect();
        for deleted in pending {
            match deleted.await {
                Err(error) if !error.is(ErrorCode::NoNode) => return Err(error),
                _ => {}
            }
        }
    }
    client.delete(root, -1).await
}

const WHAT: &str = "measure failover";
const IF_DOWN: &str = "are the servers running? choose them with --cluster or --servers";

fn failed(cause: &impl std::fmt::Display) -> Failure {
    Failure::new(Kind::Unreachable, WHAT, cause, IF_DOWN)
}
