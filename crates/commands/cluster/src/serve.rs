//! `quorate serve` and `quorate format`: run and initialize a production node.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use clap::Args;
use quorate_cli::data_dir::{as_owner_of, explain_data_dir, random_id};
use quorate_cli::failure::{Done, Failure, Kind, print_result};
use quorate_contracts::{ClusterId, NodeId};
use quorate_runtime::threads::supervision::{
    continue_after_restart, flush_backtraces, install_panic_hook,
};
use quorate_server::{
    ConfigError, DataDir, Ended, ServeConfig, ServeError, Stop, StoredLevel, ZooCfg, absolute,
    raise_open_files,
};
use signal_hook::consts::{SIGINT, SIGTERM};
use tokio::signal::unix::{SignalKind, signal};

use crate::restart::Restart;

/// Run one node. On SIGTERM, the node transfers leadership and then stops. On SIGINT, it stops
/// immediately
#[derive(Args, Default)]
#[command(after_help = "Examples:
  quorate serve --config /etc/quorate/serve.toml
  quorate serve --zoo-cfg /etc/zookeeper/conf/zoo.cfg    use an existing ZooKeeper configuration

Members on different hosts should authenticate each other. Generate a secret, copy it to every node, and set its path in
`member_secret_file`:
  (umask 077; head -c 32 /dev/urandom | base64 > member.secret)")]
pub struct Serve {
    /// Configuration file (TOML; docs/reference/settings.md lists the keys)
    #[arg(long, value_name = "FILE", required_unless_present = "zoo_cfg")]
    config: Option<PathBuf>,

    /// Read the configuration from a ZooKeeper zoo.cfg file. Ignored settings are logged
    #[arg(long, value_name = "FILE", conflicts_with = "config")]
    zoo_cfg: Option<PathBuf>,

    /// Wait to be added to an existing cluster (same as `join = true` in the configuration)
    #[arg(long)]
    join: bool,

    /// Only check the configuration and the files that it names. The node may be running
    #[arg(long)]
    check: bool,

    /// Exit when the given process exits (used by `quorate up`)
    #[arg(long, value_name = "PID", hide = true)]
    die_with: Option<u32>,

    /// Delay each log sync by the number of milliseconds in this file (used by
    /// `quorate up --playground`)
    #[arg(long, value_name = "FILE", hide = true)]
    disk_delay_file: Option<PathBuf>,
}

/// Initialize a node's data directory
#[derive(Args)]
#[command(
    after_help = "Example:\n  quorate format --dir /var/lib/quorate --cluster-id 5f3a09c1 --node 2\n\nFormatting the first node prints a new cluster ID. Pass it as --cluster-id when formatting the other nodes."
)]
pub struct Format {
    /// Data directory to initialize
    #[arg(long, value_name = "DIR", required_unless_present = "zoo_cfg")]
    dir: Option<PathBuf>,

    /// Cluster ID in hexadecimal [default: generate and print a new ID]
    // The field has the name of the global flag, so `--cluster` is unknown here, and clap suggests this one.
    #[arg(long = "cluster-id", value_name = "HEX")]
    cluster: Option<String>,

    /// Node ID
    #[arg(long, value_name = "ID", required_unless_present = "zoo_cfg")]
    node: Option<u64>,

    /// Read the data directory and node ID from a ZooKeeper configuration (dataDir, myid)
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dir", "node"])]
    zoo_cfg: Option<PathBuf>,
}

impl Serve {
    /// The command with only a configuration file.
    pub(crate) fn of(config: PathBuf) -> Self {
        Self { config: Some(config), ..Self::default() }
    }

    /// Runs the command. The node's child processes get `log_arguments`.
    pub fn run(self, log_arguments: &[&str]) -> Result<Done, Failure> {
        let source = match &self.zoo_cfg {
            Some(path) => Source::ZooCfg(absolute(path)),
            None => Source::Toml(absolute(self.config.as_deref().unwrap_or(Path::new("")))),
        };
        if self.check {
            return source.check().map(|()| Done::Yes);
        }
        let mut config = source.read()?;
        config.join |= self.join;
        config.disk_delay_file.clone_from(&self.disk_delay_file);
        config.log_arguments = log_arguments.iter().map(ToString::to_string).collect();
        raise_open_files();
        let parent = self.die_with;
        if let Some(parent) = parent {
            end_with(parent);
        }
        let span = tracing::info_span!("node", n = config.node.0);
        let _entered = span.enter();
        install_panic_hook(|_| false);
        continue_after_restart();
        let began = Instant::now();
        let restart = Restart::prepare();
        let is_signalled = Arc::new(AtomicBool::new(false));
        let ended =
            quorate_server::serve(&config, restart.check(source), stop(parent, &is_signalled));
        flush_backtraces();
        let ended = ended.map_err(|error| explain(&config, error))?;
        if ended != Ended::Stopped && !is_signalled.load(Ordering::Relaxed) {
            let what = format!("restart node {}", config.node.0);
            let error = restart.execute(ended, began.elapsed());
            return Err(Failure::new(Kind::Data, what, error, "start it again"));
        }
        Ok(Done::Yes)
    }
}

/// The file that configures a node.
pub(crate) enum Source {
    Toml(PathBuf),
    ZooCfg(PathBuf),
}

impl Source {
    fn read(&self) -> Result<ServeConfig, Failure> {
        match self {
            Self::Toml(path) => read_config(path),
            Self::ZooCfg(path) => read_zoo_cfg(path),
        }
    }

    /// The option of `quorate serve` that names it.
    pub(crate) fn option(&self) -> (&'static str, &Path) {
        match self {
            Self::Toml(path) => ("--config", path),
            Self::ZooCfg(path) => ("--zoo-cfg", path),
        }
    }

    /// Runs the startup checks, except that it neither binds the ports nor locks the data directory.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        let config = self.read()?;
        let explained = |error| explain(&config, error);
        config.check().map_err(|error| explained(error.into()))?;
        let owner =
            DataDir::identity_of(&config.data_dir).map_err(|error| explained(error.into()))?.node;
        if owner == config.node {
            return StoredLevel::read(&config.data_dir)
                .map(drop)
                .map_err(|it| explained(it.into()));
        }
        let cause = format!("{} belongs to node {}", config.data_dir.display(), owner.0);
        Err(explained(ConfigError::Invalid(cause).into()))
    }
}

/// Runs the Redis replica of the node that has started this process.
pub fn run_redis_replica() -> Result<Done, Failure> {
    quorate_server::run_redis_replica().map(|()| Done::Yes).map_err(|error| {
        let help = "only a node can run this command, and it restarts the process by itself";
        Failure::new(Kind::Data, "run the Redis replica", error, help)
    })
}

impl Format {
    /// Runs the command.
    pub fn run(self) -> Result<Done, Failure> {
        let (dir, node) = match &self.zoo_cfg {
            Some(path) => {
                let config = read_zoo_cfg(path)?;
                (config.own.data_dir, config.own.node)
            }
            None => (self.dir.clone().unwrap_or_default(), NodeId(self.node.unwrap_or_default())),
        };
        let dir = absolute(&dir);
        let what = format!("make {} a data directory", dir.display());
        let cluster = self.cluster(&what)?;
        let format = || DataDir::format(&dir, ClusterId(cluster), node);
        as_owner_of(&dir, || format().map_err(|error| explain_data_dir(&what, error)))?;
        print_result(&format!("{} is node {} of cluster {cluster:x}", dir.display(), node.0));
        Ok(Done::Yes)
    }

    fn cluster(&self, what: &str) -> Result<u64, Failure> {
        match &self.cluster {
            Some(text) => u64::from_str_radix(text, 16).map_err(|error| {
                let help = "--cluster-id takes up to 16 hexadecimal digits";
                Failure::new(Kind::Usage, what, error, help)
            }),
            None => random_id(what),
        }
    }
}

/// Reads a `zoo.cfg` file, and warns about settings that behave differently in Quorate.
pub(crate) fn read_zoo_cfg(path: &Path) -> Result<ServeConfig, Failure> {
    let ZooCfg { config, warnings } = ZooCfg::read(path).map_err(|error| {
        let what = format!("use the configuration {}", path.display());
        let help = "docs/running/configuration.md, \"A zoo.cfg\", lists the keys";
        Failure::new(Kind::Config, what, error, help)
    })?;
    warnings.iter().for_each(|warning| tracing::warn!("{}: {warning}", path.display()));
    Ok(config)
}

pub(crate) fn read_config(path: &Path) -> Result<ServeConfig, Failure> {
    let what = format!("use the configuration {}", path.display());
    ServeConfig::read(path).map_err(|error| invalid_config(&what, error))
}

pub(crate) fn invalid_config(what: &str, cause: impl Display) -> Failure {
    Failure::new(Kind::Config, what, cause, "docs/reference/settings.md lists the keys")
}

/// Asks the kernel to kill this process when its parent dies, even if the parent is killed with
/// SIGKILL. This does nothing if `parent` is not the direct parent, as is the case after
/// `quorate node start`. `stop` then detects the exit by polling.
fn end_with(parent: u32) {
    if rustix::process::getppid()
        .is_none_or(|pid| pid.as_raw_nonzero().get().unsigned_abs() != parent)
    {
        return;
    }
    let signal = rustix::process::Signal::KILL;
    if let Err(error) = rustix::process::set_parent_process_death_signal(Some(signal)) {
        tracing::warn!(%error, "cannot set the parent-death signal");
    }
}

/// Returns on SIGTERM or SIGINT, or when `parent` has exited. `is_signalled` also records a signal
/// that arrives later, while the node stops to change its role.
async fn stop(parent: Option<u32>, is_signalled: &Arc<AtomicBool>) -> Stop {
    let (Ok(mut terminate), Ok(mut interrupt)) =
        (signal(SignalKind::terminate()), signal(SignalKind::interrupt()))
    else {
        return std::future::pending().await;
    };
    for signal in [SIGINT, SIGTERM] {
        _ = signal_hook::flag::register(signal, is_signalled.clone());
    }
    let orphaned = async {
        let Some(parent) = parent else { return std::future::pending().await };
        while quorate_cli::process::is_alive(parent) {
            tokio::time::sleep(std::time::Duration::from_millis(500)).await;
        }
    };
    let stop = tokio::select! {
        _ = terminate.recv() => Stop::Graceful,
        _ = interrupt.recv() => Stop::Immediate,
        () = orphaned => Stop::Immediate,
    };
    tracing::info!(?stop, "stopping");
    stop
}

fn explain(config: &ServeConfig, error: ServeError) -> Failure {
    let what = format!("run node {}", config.node.0);
    match error {
        ServeError::Config(error @ ConfigError::Unreadable { .. }) => {
            let help =
                "the configuration refers to it: does it exist, and can the node's user read it?";
            Failure::new(Kind::Config, what, error, help)
        }
        ServeError::Config(error) => invalid_config(&what, error),
        error if error.is_shortage() => {
            let help = "the disk is fine: raise the limits on open files or memory; `quorate doctor` shows them";
            Failure::new(Kind::Config, what, error, help)
        }
        ServeError::DataDir(error) => explain_data_dir(&what, error),
        ServeError::Open { .. } => {
            let help = "nothing was changed; `quorate log verify` shows all damage; see \
                        docs/running/disks.md, \"A damaged segment\"";
            Failure::new(Kind::Data, what, error, help)
        }
        ServeError::Listen { .. } => {
            let help = "is the port in use? stop the process that uses it, or choose another port in the configuration";
            Failure::new(Kind::Unreachable, what, error, help)
        }
        ServeError::DiskFailed(reason) => {
            let help = "the node stopped because its disk failed: check the disk, then start the \
                        node again";
            Failure::new(Kind::Data, what, reason, help)
        }
        ServeError::Io(error) => {
            Failure::new(Kind::Data, what, error, "check the disk and the limits")
        }
    }
}
