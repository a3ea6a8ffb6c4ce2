//! `quorate guest run`: uploads a module, and waits until the guest is protected.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use quorate_cli::failure::{Done, Failure, Kind, print_message, print_result};
use quorate_cli::units;
use quorate_contracts::WireFormat;
use quorate_guests::{
    Abi, Durability, EXITED_WELL, Hash, MODULE_BYTES_MAX, Options, ReplicaRole, Restart, Spec,
};
use quorate_server::health::GuestSurvey;
use quorate_server::{guests_api, random_u64};
use ring::digest::{SHA256, digest};

use super::target::{Target, placement};
use crate::status::guests::warnings;

/// How long to wait for a guest to start. Compiling a large module can take minutes on a small
/// machine.
const START_TIMEOUT: Duration = Duration::from_secs(600);
/// How long to keep waiting for a guest to start while no node is compiling its module.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait for a running guest to start accepting clients before printing a warning.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args)]
#[command(after_help = "Examples:
  quorate guest run chat chat.wasm --port 7000
  quorate guest run search search.wasm --port 8000 --upstream 10.0.0.1:6379,10.0.0.2:6379 -- --title Docs

A guest for WASI preview 2 binds and connects as usual. One for preview 1 accepts clients on file
descriptor 3, and connects to its upstream server by calling `accept` on file descriptor 4.")]
pub(crate) struct Run {
    #[command(flatten)]
    target: Target,

    /// WebAssembly module to run (WASI preview 1 or 2)
    module: PathBuf,

    /// Port on which every node listens for the guest's clients. In a local cluster, node 1 uses
    /// PORT, node 2 uses PORT+1, and so on
    #[arg(long)]
    port: u16,

    /// Memory limit. A bare number is in MiB
    #[arg(long, value_name = "SIZE", default_value = "256M")]
    #[arg(value_parser = units::MEBIBYTES.parser::<u64>(..))]
    memory: u64,

    /// Terminate the guest if it computes for this long without waiting, reading or answering
    #[arg(long, value_name = "DURATION", default_value = "10s")]
    #[arg(value_parser = units::SECONDS.parser::<u64>(..))]
    cpu: u64,

    /// What survives the loss of both replicas: everything that clients have seen, all but the last
    /// second, or nothing [default: always]
    #[arg(long, value_name = "MODE", value_parser = ["always", "everysec", "memory"])]
    durability: Option<String>,

    /// When to start the program again, with its files. A policy other than `no` implies --record
    #[arg(long, value_name = "POLICY", value_parser = ["no", "on-failure", "always"], default_value = "no")]
    restart: String,

    /// Directory whose content is copied to the root of the guest's file system
    #[arg(long, value_name = "DIR")]
    files: Option<PathBuf>,

    /// Delete the files of a guest of this name that has ended. `quorate guest upgrade` keeps them
    #[arg(long)]
    discard_files: bool,

    /// Terminate TLS with the certificate in each node's `[guests.certificates.NAME]`. Without a
    /// name, use `node`, which `quorate init` configures
    #[arg(long, value_name = "NAME", num_args = 0..=1, require_equals = true, default_missing_value = "node", value_parser = super::target::name)]
    tls: Option<String>,

    /// Begin each connection with a line that gives the client's address (PROXY protocol, version 1)
    #[arg(long)]
    proxy_protocol: bool,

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

pub(super) fn hash(bytes: &[u8]) -> Hash {
    digest(&SHA256, bytes).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Returns a random id for the request, and the module.
pub(super) fn read_module(path: &Path) -> Result<(u64, Vec<u8>), Failure> {
    let read = || {
        let mut module = Vec::new();
        match File::open(path)?.take(MODULE_BYTES_MAX as u64 + 1).read_to_end(&mut module)? {
            ..=MODULE_BYTES_MAX => Ok((random_u64()?, module)),
            _ => Err(io::Error::other("the file exceeds 64 MiB")),
        }
    };
    read().map_err(|error| {
        Failure::new(
            Kind::BadInput,
            format!("run {}", path.display()),
            error,
            "give the path of a .wasm file",
        )
    })
}

impl Run {
    pub(super) fn run(self) -> Result<Done, Failure> {
        let what = format!("run {}", self.module.display());
        let (spec, files) = self.read()?;
        spec.check().map_err(|rule| {
            Failure::new(Kind::Usage, &what, rule, "see `quorate guest run --help`")
        })?;
        let call = guests_api::RUN.at(&self.target.name).query(super::consent(self.discard_files));
        let call = call.body([spec.encoded(), files].concat());
        let (_, answer) = self.target.call("run", call)?;
        let mut progress_at = Instant::now();
        let verdict = self.target.wait(START_TIMEOUT, |guest, is_alone| {
            if guest.reports.values().any(|report| report.role == ReplicaRole::Compiling) {
                progress_at = Instant::now();
            }
            // Ignore records with a lower epoch, because they describe an earlier guest with the
            // same name.
            let is_current = Some(guest.record.epoch) >= answer.epoch;
            let is_settled =
                guest.record.phase.as_deref().is_some_and(|phase| {
                    phase != "starting" || progress_at.elapsed() > LISTEN_TIMEOUT
                });
            let is_due = is_current && (is_settled || guest.record.ended.is_some());
            let verdict = is_due.then(|| self.judge(guest, is_alone)).flatten();
            verdict.or((progress_at.elapsed() > STALL_TIMEOUT)
                .then(|| Err(self.not_ready(guest.problems().next()))))
        })?;
        print_result(&verdict.unwrap_or_else(|| Err(self.not_ready(None)))?);
        Ok(Done::Yes)
    }

    fn options(&self, image: Option<&[u8]>) -> Options {
        let mut weaker = [Durability::Everysec, Durability::Memory].into_iter();
        Options {
            abi: Abi::V2,
            durability: weaker
                .find(|it| Some(it.name()) == self.durability.as_deref())
                .unwrap_or(Durability::Always),
            restart: match &*self.restart {
                "on-failure" => Restart::OnFailure,
                "always" => Restart::Always,
                _ => Restart::No,
            },
            image: image.map(|image| (hash(image), image.len() as u64)),
            tls: self.tls.clone(),
            proxy_protocol: self.proxy_protocol,
        }
    }

    /// Returns the settings, and the module followed by any image.
    fn read(&self) -> Result<(Spec, Vec<u8>), Failure> {
        let (id, module) = read_module(&self.module)?;
        let tree = self.files.as_deref().map(super::files::read).transpose();
        let tree = tree.map_err(|error| {
            Failure::new(
                Kind::BadInput,
                "read the guest's files",
                error,
                "give --files a directory",
            )
        })?;
        let image = tree.map(|tree| tree.to_image());
        let spec = Spec {
            id,
            module: hash(&module),
            port: self.port,
            memory_mib: self.memory,
            cpu_seconds: self.cpu,
            arguments: self.arguments.clone(),
            environment: self.env.clone(),
            upstream: self.upstream.clone(),
            is_recorded: self.record || self.restart != "no",
            options: Some(self.options(image.as_deref()).into()),
        };
        Ok((spec, [module, image.unwrap_or_default()].concat()))
    }

    fn judge(&self, guest: &GuestSurvey<'_>, is_alone: bool) -> Option<Result<String, Failure>> {
        let record = guest.record;
        let name = &self.target.name;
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
            warnings(guest)
                .chain(guest.problems())
                .for_each(|problem| print_message(&format!("warning: {problem}")));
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
