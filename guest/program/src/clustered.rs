//! The commands for a guest in a cluster: its replica and its edges.

use std::error::Error;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::thread;

use bytes::Bytes;
use clap::Args;
use quorate_engine::{Exit, ProgramSupervisor, Setup, Start};
use quorate_guests::{CONTROL_VERSION, Durability, Hash, Spec, Tree};
use quorate_host::{Certificate, Host, Launch, run_member_edge, run_remote_edge};

use crate::local::{Outcome, read};
use crate::programs::Programs;

#[derive(Args)]
struct Control {
    /// Version of the control protocol that the node uses
    #[arg(long)]
    control: u32,
}

impl Control {
    fn check(&self) -> Result<(), &'static str> {
        let mismatch =
            "quorate and quorate-guest are of different versions; install both from one release";
        if self.control == CONTROL_VERSION { Ok(()) } else { Err(mismatch) }
    }
}

#[derive(Args)]
pub(crate) struct Replica {
    node: u64,
    name: String,
    directory: PathBuf,
    #[command(flatten)]
    control: Control,
}

impl Replica {
    pub(crate) fn run(self) -> Outcome {
        self.control.check()?;
        let (host, spec, modules) = Host::connect(self.node)?;
        let Err(error) = self.serve(&host, &spec, modules);
        host.refuse(error.to_string())
    }

    fn serve(
        &self,
        host: &Host,
        spec: &Spec,
        modules: Receiver<Hash>,
    ) -> Result<std::convert::Infallible, Box<dyn Error>> {
        let programs = Arc::new(Programs::new(self.directory.clone(), spec.clone()));
        let can_capture = programs.load(spec.module)?.can_capture();
        if can_capture && spec.durability() != Durability::Memory {
            host.use_disk(self.directory.join("state"))
                .map_err(|error| format!("cannot open the guest's state on disk: {error}"))?;
        }
        let shared = programs.clone();
        let report = host.compilation_reporter();
        thread::spawn(move || {
            for module in modules {
                let programs = shared.clone();
                let report = report.clone();
                thread::spawn(move || report(module, programs.prepare(module, can_capture)));
            }
        });
        let start = self.await_start(host, spec)?;
        let hypervisor = Box::new(host.clone());
        let recording = spec.is_recorded.then(|| self.directory.join("recording"));
        let recording = recording.as_deref();
        let load = &|module| programs.load(module);
        let Some(options) = &spec.options else {
            let ending = load(spec.module)?.run(start, recording, hypervisor);
            host.clone().finish(
                ending.outputs,
                ending.result.map_or_else(|it| it.to_string(), Exit::reason),
            )
        };
        let module = host.module();
        let restart = options.restart;
        Ok(ProgramSupervisor { module, restart, can_capture, recording, load }
            .run(start, hypervisor)?)
    }

    fn await_start(&self, host: &Host, spec: &Spec) -> Result<Start, Box<dyn Error>> {
        let setup = match host.await_launch() {
            Launch::Restore(state) => return Ok(Start::State(state)),
            Launch::Boot(origin) => Setup {
                abi: spec.abi(),
                args: [vec![self.name.clone()], spec.arguments.clone()].concat(),
                env: spec.environment.clone(),
                memory_bytes: spec.memory_mib << 20,
                upstream: !spec.upstream.is_empty(),
                origin,
            },
        };
        let Some((hash, _)) = spec.image() else { return Ok(Start::Boot(setup)) };
        let image = Bytes::from(read(&self.directory.join(spec.file_name(hash)))?);
        Ok(match image.first() {
            Some(&Tree::TAG) => Start::with_files(setup, &Tree::from_image(&image)?)?,
            _ => Start::State(host.import(&image)?),
        })
    }
}

#[derive(Args)]
pub(crate) struct NodeEdge {
    listen: SocketAddr,
    certificate: Option<PathBuf>,
    key: Option<PathBuf>,
    #[arg(long)]
    owner_only: bool,
    #[command(flatten)]
    control: Control,
}

impl NodeEdge {
    pub(crate) fn run(self) -> Outcome {
        self.control.check()?;
        run_member_edge(
            self.listen,
            self.certificate.zip(self.key).map(|(chain, key)| Certificate::new(chain, key)),
            self.owner_only,
        )?;
        Ok(std::process::ExitCode::FAILURE)
    }
}

#[derive(Args)]
pub(crate) struct Edge {
    /// Name of the guest
    name: String,
    /// Address to listen on for client connections
    listen: SocketAddr,
    /// Addresses of all nodes, as set in the `[guests]` section of their configuration
    #[arg(required = true)]
    nodes: Vec<String>,
}

impl Edge {
    pub(crate) fn run(self) -> Outcome {
        let Self { name, listen, nodes } = self;
        let Err(error) = run_remote_edge(listen, &name, &nodes, |primary| match primary {
            Some(node) => eprintln!("carrying {listen} to {name} at {node}"),
            None => eprintln!("looking for {name} at {}", nodes.join(", ")),
        });
        Err(error.into())
    }
}
