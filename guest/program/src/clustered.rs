//! The commands for a guest in a cluster: its replica and its edges.

use std::env::var_os;
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use quorate_engine::{Exit, Program, Setup, Start};
use quorate_guests::{CONTROL_VERSION, EXITED_WELL};
use quorate_host::{Host, Launch, run_member_edge, run_remote_edge};

use crate::local::{Outcome, read};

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
        (self.control == CONTROL_VERSION).then_some(()).ok_or(mismatch)
    }
}

#[derive(Args)]
pub(crate) struct Replica {
    node: u64,
    name: String,
    module: PathBuf,
    #[command(flatten)]
    control: Control,
}

impl Replica {
    pub(crate) fn run(self) -> Outcome {
        self.control.check()?;
        let (host, spec) = Host::connect(self.node)?;
        let cache = var_os("QUORATE_GUEST_CACHE").filter(|path| !path.is_empty());
        let cache = cache.map_or(self.module.with_file_name("cache"), PathBuf::from);
        let program = match Program::compile(&read(&self.module)?, Some(&cache)) {
            Ok(program) => program,
            Err(failure) => host.refuse(failure.to_string()),
        };
        let start = match host.await_launch(program.code_hash()) {
            Launch::Restore(state) => Start::State(state),
            Launch::Boot(origin) => Start::Boot(Setup {
                args: [vec![self.name], spec.arguments].concat(),
                env: spec.environment,
                memory_bytes: spec.memory_mib << 20,
                upstream: !spec.upstream.is_empty(),
                origin,
            }),
        };
        let recording = spec.is_recorded.then(|| self.module.with_file_name("recording"));
        let ending = program.run(start, recording.as_deref(), Box::new(host.clone()));
        let reason = match ending.result {
            Ok(Exit::Code(0) | Exit::Halted) => EXITED_WELL.into(),
            Ok(Exit::Code(code)) => format!("it exited with code {code}"),
            Err(failure) => failure.to_string(),
        };
        host.finish(ending.outputs, reason)
    }
}

#[derive(Args)]
pub(crate) struct NodeEdge {
    listen: SocketAddr,
    #[command(flatten)]
    control: Control,
}

impl NodeEdge {
    pub(crate) fn run(self) -> Outcome {
        self.control.check()?;
        run_member_edge(self.listen)?;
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
