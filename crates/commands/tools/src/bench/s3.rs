//! `quorate bench s3`: benchmarks PUT and GET on any server that speaks S3.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures_util::future::try_join_all;
use quorate_cli::failure::{Done, Failure, Kind, print_message};
use quorate_cli::s3::{Connection, Credentials};
use quorate_cli::servers::{Endpoints, Servers};
use quorate_cli::units;
use quorate_contracts::Random;
use serde_json::json;
use tokio::time::timeout;

use super::block_on;
use super::load::{KEYS_MAX, Load, Measured, Pace};

/// The pause after a failure.
const PAUSE: Duration = Duration::from_millis(100);
/// How long one request may take.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Measure PUT and GET
#[derive(Args)]
#[command(after_help = "Examples:
  . quorate-data/s3.env
  quorate bench s3 --clients 16
  quorate bench s3 --clients 16 --reads 100 --fill
  quorate bench s3 --size 300M --keys 1       multiply the operations by the size

The benchmark overwrites objects whose keys start with quorate-bench/, and creates the bucket if necessary.
It signs with AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION. Signatures do not cover the bodies.")]
pub(crate) struct S3 {
    #[command(flatten)]
    servers: Servers,

    #[command(flatten)]
    load: Load,

    /// Bucket for the objects
    #[arg(long, value_name = "NAME", default_value = "quorate-bench")]
    bucket: String,

    /// Object size
    #[arg(long, value_name = "SIZE", default_value = "1K")]
    #[arg(value_parser = units::BYTES.parser::<u64>(..=5 << 30))]
    size: u64,

    /// Number of distinct keys
    #[arg(long, value_name = "K", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=KEYS_MAX))]
    keys: u64,

    /// Write all objects before the benchmark starts. Without this, reading a missing one is an error
    #[arg(long)]
    fill: bool,
}

struct Work {
    bucket: String,
    body: Bytes,
    keys: u64,
    reads_ppm: u32,
}

impl S3 {
    pub(super) fn run(&self) -> Result<Done, Failure> {
        if self.load.in_flight > 1 {
            let cause = "an S3 connection carries one request at a time";
            return Err(Failure::new(
                Kind::Usage,
                "use --in-flight",
                cause,
                "raise --clients instead",
            ));
        }
        let measured = block_on(self.drive(&self.servers.s3()?, Credentials::from_environment()?))?;
        Ok(self.load.report(json!({"size": self.size, "keys": self.keys}), &measured))
    }

    async fn drive(&self, servers: &Endpoints, credentials: Credentials) -> io::Result<Measured> {
        // Use random data, because some servers compress objects.
        let mut random = Random::new(0);
        let mut body = vec![0; self.size as usize];
        for word in body.chunks_mut(8) {
            word.copy_from_slice(&random.next_u64().to_le_bytes()[..word.len()]);
        }
        let work = Rc::new(Work {
            bucket: self.bucket.clone(),
            body: body.into(),
            keys: self.keys,
            reads_ppm: self.load.reads * 10_000,
        });
        let connect = |at| Connection::new(servers, at, credentials.clone());
        timeout(TIMEOUT, connect(0).ensure_bucket(&self.bucket)).await??;
        let mut clients = Vec::from_iter((0..self.load.clients).map(connect));
        if self.fill {
            try_join_all(clients.iter_mut().map(|it| work.fill(it, self.load.clients))).await?;
        }
        self.load
            .measure(clients, |client, pace, measured| work.clone().run(client, pace, measured))
            .await
    }
}

impl Work {
    async fn send(&self, connection: &mut Connection, is_read: bool, key: u64) -> io::Result<()> {
        let (method, body) =
            if is_read { ("GET", Bytes::new()) } else { ("PUT", self.body.clone()) };
        let path = format!("/{}/quorate-bench/{key:08}", self.bucket);
        timeout(TIMEOUT, connection.call(method, &path, None, body)).await??.success().map(drop)
    }

    async fn fill(&self, connection: &mut Connection, clients: usize) -> io::Result<()> {
        for key in (connection.at as u64..self.keys).step_by(clients) {
            self.send(connection, false, key).await?;
        }
        Ok(())
    }

    async fn run(
        self: Rc<Self>,
        mut connection: Connection,
        mut pace: Pace,
        measured: Rc<RefCell<Measured>>,
    ) -> io::Result<()> {
        let mut random = Random::new(connection.at as u64);
        while let Some(due) = pace.wait().await {
            let result = self
                .send(&mut connection, random.chance_ppm(self.reads_ppm), random.below(self.keys))
                .await;
            measured.borrow_mut().answered(due, result.is_ok());
            if let Err(error) = result {
                print_message(&format!("a request failed: {error}"));
                tokio::time::sleep(PAUSE).await;
            }
        }
        Ok(())
    }
}
