//! `quorate guest run`: uploads a module, and waits until the guest is protected.

use std::fs::File;
use std::io::{self, Read};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use quorate_cli::failure::{Done, Failure, Kind, say, tell};
use quorate_contracts::WireFormat;
use quorate_guests::{EXITED_WELL, MODULE_BYTES_MAX, Spec};
use quorate_server::random_u64;
use ring::digest::{SHA256, digest};

use super::target::{Target, placement};
use crate::status::guests::Survey;

/// How long to wait for a guest to start. Compiling a large module can take minutes on a small
/// machine.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// How long to keep waiting for a guest to start while no node is compiling its module.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Args)]
#[command(after_help = "Examples:
  quorate guest run chat chat.wasm --port 7000
  quorate guest run search search.wasm --port 8000 --upstream 10.0.0.1:6379,10.0.0.2:6379 -- --title Docs

The guest accepts client connections on file descriptor 3.
To connect to its upstream server, it calls `accept` on file descriptor 4.")]
pub(crate) struct Run {
    #[command(flatten)]
    target: Target,

    /// WebAssembly module to run (WASI preview 1)
    module: PathBuf,

    /// Port on which every node listens for the guest's clients. In a local cluster, node 1 uses
    /// PORT, node 2 uses PORT+1, and so on
    #[arg(long)]
    port: u16,

    /// Memory limit in MiB
    #[arg(long, value_name = "MIB", default_value_t = 256)]
    memory: u64,

    /// Terminate the guest if it computes for this many seconds without waiting for input
    #[arg(long, value_name = "SECONDS", default_value_t = 10)]
    cpu: u64,

    /// Environment variable (repeatable)
    #[arg(long, value_name = "NAME=VALUE")]
    env: Vec<String>,

    /// Upstream server that the guest may connect to. If it has several addresses, separate them
    /// with commas
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    upstream: Vec<String>,

    /// Record the run for `quorate guest replay`. Each replica saves its recording under guests/ in
    /// its node's data directory
    #[arg(long)]
    record: bool,

    /// Arguments to pass to the guest
    #[arg(last = true)]
    arguments: Vec<String>,
}

impl Run {
    pub(super) fn run(self) -> Result<Done, Failure> {
        let what = format!("run {}", self.module.display());
        let (spec, module) = self.read().map_err(|error| {
            Failure::new(Kind::BadInput, &what, error, "give the path of a .wasm file")
        })?;
        spec.check().map_err(|rule| {
            Failure::new(Kind::Usage, &what, rule, "see `quorate guest run --help`")
        })?;
        let (_, answer) =
            self.target.call("run", ("PUT", ""), &[spec.encoded(), module].concat())?;
        let mut progress_at = Instant::now();
        let verdict = self.target.wait(START_TIMEOUT, |guest, is_alone| {
            if guest.reports.values().any(|report| report.role == "compiling") {
                progress_at = Instant::now();
            }
            // Ignore records with a lower epoch, because they describe an earlier guest with the
            // same name.
            let is_current = Some(guest.record.epoch) >= answer["epoch"].as_u64();
            let verdict = is_current.then(|| self.judge(guest, is_alone)).flatten();
            verdict.or((progress_at.elapsed() > STALL_TIMEOUT)
                .then(|| Err(self.not_ready(guest.problems().next()))))
        })?;
        tell(&verdict.unwrap_or_else(|| Err(self.not_ready(None)))?);
        Ok(Done::Yes)
    }

    fn read(&self) -> io::Result<(Spec, Vec<u8>)> {
        let mut module = Vec::new();
        if File::open(&self.module)?.take(MODULE_BYTES_MAX as u64 + 1).read_to_end(&mut module)?
            > MODULE_BYTES_MAX
        {
            return Err(io::Error::other("the file exceeds 64 MiB"));
        }
        let spec = Spec {
            id: random_u64()?,
            module: digest(&SHA256, &module).as_ref().try_into().map_err(io::Error::other)?,
            port: self.port,
            memory_mib: self.memory,
            cpu_seconds: self.cpu,
            arguments: self.arguments.clone(),
            environment: self.env.clone(),
            upstream: self.upstream.clone(),
            is_recorded: self.record,
        };
        Ok((spec, module))
    }

    fn judge(&self, guest: &Survey<'_>, is_alone: bool) -> Option<Result<String, Failure>> {
        let (record, name) = (guest.record, &self.target.name);
        let logs = format!("`quorate guest logs {name}` shows its output");
        match record.ended.as_deref() {
            Some(EXITED_WELL) => return Some(Ok(format!("{name} has finished; {logs}"))),
            Some(reason) => {
                return Some(Err(Failure::new(
                    Kind::Refused,
                    format!("run the guest {name}"),
                    reason,
                    logs,
                )));
            }
            None => {}
        }
        let is_placed = record.backup.is_some() || (is_alone && record.primary.is_some());
        let has_ports =
            guest.reports.values().all(|it| it.address.is_some() || it.problem.is_some());
        (is_placed && has_ports && !guest.addresses().is_empty()).then(|| {
            guest.problems().for_each(|problem| say(&format!("warning: {problem}")));
            Ok(placement(guest))
        })
    }

    fn not_ready(&self, problem: Option<String>) -> Failure {
        let problem = problem.unwrap_or("it has no backup".into());
        self.target.failure(
            Kind::Unknown,
            "run",
            &format!("the guest exists, but is not ready: {problem}"),
        )
    }
}
