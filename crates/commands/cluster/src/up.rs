//! `quorate up`: runs a cluster on this machine, with one child process per node.

mod announce;
mod enrolment;
mod listen;
mod roles;
pub(crate) mod s3;
mod secure;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::process::{CommandExt, parent_id};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use NotStarted::{Ended, Late};
use clap::Args;
use listen::Listen;
use quorate_cli::admin;
use quorate_cli::cluster::ports::{Layout, Shape};
use quorate_cli::cluster::{
    ClusterFile, DEFAULT_DIRECTORY, NodeEntry, Role, ask_status, is_enrolled, node_config,
    node_directory,
};
use quorate_cli::data_dir::{explain_data_dir, random_id, unwritable};
use quorate_cli::failure::{Done, Failure, Kind, print_message, print_result};
use quorate_cli::process::{Stop, interrupt, is_alive, send};
use quorate_contracts::{ClusterId, NodeId};
use quorate_management::roles::REMOVED;
use quorate_runtime::disk::{RESTORED_USERS, make_private_directory, write_privately};
use quorate_runtime::net::owner::set_owner_only;
use quorate_server::{
    DashboardEdits, DataDir, LockError, NodeStatus, ServeConfig, ServicesStatus, StoredLevel,
    absolute, lock_file,
};
use rustix::process::Signal;
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::apply::Declaration;
use crate::local_config::local_config;
use crate::playground::{ActionRequest, Playground, delay_file};
use crate::serve::{invalid_config, read_config};

/// Start a cluster on this machine and keep it running until Ctrl-C
#[derive(Args)]
#[command(after_help = "Examples:
  quorate up
  quorate up --secure                        with TLS and users, as `init` and `join` make it
  quorate up --nodes 1 --listen 0.0.0.0 --apply dev.toml      for the containers of an application
  quorate up --dir /tmp/demo --nodes 5 --port-offset 1000
  quorate up --workers 6 --racks 3           add nodes that store files and run jobs, without Raft state
  quorate up --edit                          allow editing znodes and keys in the dashboard
  quorate up --dir /tmp/play --playground    kill nodes and cut network links from a web page")]
pub struct Up {
    /// Cluster directory. If it already contains a cluster, that cluster restarts with its data
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DIRECTORY)]
    dir: PathBuf,

    /// Number of voters: 1, 3 or 5
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = nodes)]
    nodes: u16,

    /// Number of workers to start after the voters, at most 95. A restarted cluster can get more
    /// [default: as many as the directory has]
    #[arg(long, value_name = "N", conflicts_with = "playground")]
    #[arg(value_parser = clap::value_parser!(u16).range(..=i64::from(WORKERS_MAX)))]
    workers: Option<u16>,

    /// Spread the nodes evenly over this many racks, named r1, r2 and so on
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    racks: Option<u16>,

    /// Add this offset to every port number. Without this option, a free port is chosen whenever a
    /// default port is in use. With this option, startup fails if any of these ports is in use:
    /// ZooKeeper, etcd, member or admin
    #[arg(long, value_name = "K")]
    port_offset: Option<u16>,

    /// Configuration file to apply to every node (same TOML format as `serve --config`)
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// Also serve the fault-injection playground, where you can stop nodes, cut links and slow down
    /// disks during a consistency test
    #[arg(long)]
    playground: bool,

    /// Allow anyone with access to the dashboard to edit znodes and keys; with --secure, only admins
    #[arg(long)]
    edit: bool,

    /// Create the cluster as `init` and `join` do: with TLS on every port, users and an
    /// administrator's folder. It stays secure when it is restarted. A restored backup with
    /// users always starts this way
    #[arg(long)]
    secure: bool,

    #[command(flatten)]
    listen: Listen,

    /// Let every Unix user of this machine read and change all data through the ports. Without this
    /// option, --listen or --secure, they admit only this user and root
    #[arg(long, conflicts_with = "secure")]
    trust_local_users: bool,

    /// Create what this file declares, as `quorate apply` does, before the cluster is announced.
    /// QUORATE_APPLY can hold the file's text instead
    #[arg(long, value_name = "FILE")]
    apply: Option<PathBuf>,
}

fn nodes(text: &str) -> Result<u16, String> {
    match text {
        "1" | "3" | "5" => Ok(text.parse().unwrap_or(3)),
        _ => Err("a cluster has 1, 3 or 5 nodes that vote; add more with --workers".to_string()),
    }
}

/// With more nodes, the ranges of the default ports would overlap.
const WORKERS_MAX: u16 = 95;
/// How long nodes may take to start serving.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for every group to have a leader. After that, it is enough that clients are
/// served, and `quorate status` names the groups without a leader.
const ELECTIONS_TIMEOUT: Duration = Duration::from_secs(10);
/// This file exists while `up` runs, once it has announced the cluster.
const READY: &str = "ready";
const POLL: Duration = Duration::from_millis(20);

impl Up {
    /// Runs the command.
    pub fn run(self, note: Option<&str>) -> Result<Done, Failure> {
        // Evaluate this early. If the shell that started this process exits later, process 1 becomes the
        // parent, and would be mistaken for a supervisor.
        LazyLock::force(&IS_SUPERVISED);
        let declaration = Declaration::of_up(self.apply.as_deref())?;
        self.listen.check()?;
        let directory = self.make_directory()?;
        let _lock = lock(&directory)?;
        _ = std::fs::remove_file(directory.join(READY));
        let stored = ClusterFile::read(&directory).unwrap_or_default();
        let is_restored = node_directory(&directory, NodeId(1)).join(RESTORED_USERS).exists();
        if self.secure || is_restored || is_enrolled(&directory, NodeId(1)) {
            return secure::run(&self, &directory, &stored, declaration.as_ref(), note);
        }
        let mut base = match &self.config {
            Some(path) => read_config(path)?,
            None => ServeConfig::default(),
        };
        if self.edit {
            base.dashboard_edits = DashboardEdits::Everybody;
        }
        base.own.owner_only = !self.trust_local_users && self.listen.ip.is_none();
        set_owner_only(base.owner_only);
        require_admin_credentials(&base)?;
        let layout = self.choose_ports(&directory, &base, &stored)?;
        let mut cluster = self.prepare(&directory, &base, &layout, &stored)?;
        if let Some(address) = layout.conflict {
            let help = match self.listen.ip {
                Some(_) => "stop what listens there, or choose another --port-offset",
                None => "choose another --port-offset, or leave it out to get free ports",
            };
            return Err(Failure::new(
                Kind::Unreachable,
                format!("listen on {address}"),
                "the port is in use",
                help,
            ));
        }
        layout.moves.iter().for_each(|moved| print_message(moved));
        migrate(cluster.nodes.iter().map(|it| (it.id, node_directory(&directory, it.id))))?;
        let mut playground = self.open_playground(&directory, &cluster, &layout)?;
        let stop = handle_signals()?;
        let mut children = Children::default();
        for entry in &mut cluster.nodes {
            let child = start(&directory, entry.id, None)?;
            entry.pid = child.id();
            children.0.push((entry.id, child));
        }
        cluster.up_pid = Some(std::process::id());
        cluster.write(&directory)?;
        if children.wait_until_serving(&directory, &cluster.nodes, &stop)? {
            become_ready(&directory, declaration.as_ref())?;
            print_result(&announce::text(&directory, &cluster, &layout));
            self.listen.warning().as_deref().into_iter().chain(note).for_each(print_message);
            if let Some(playground) = &playground {
                playground.begin()?;
                print_result(&format!("Playground: {}", playground.url));
            }
            monitor_nodes(&directory, &mut children, &mut playground, &stop)?;
        }
        stop_all(&directory, children)?;
        Ok(Done::Yes)
    }

    fn make_directory(&self) -> Result<PathBuf, Failure> {
        let failed = |error: io::Error| {
            let what = format!("use the directory {}", self.dir.display());
            Failure::new(Kind::Data, what, error, "choose a writable directory with --dir")
        };
        let directory = absolute(&self.dir);
        if let Some(node) = directory.ancestors().find(|path| DataDir::is_formatted(path)) {
            let what = format!("start a cluster in {}", directory.display());
            let cause = format!("{} is the data directory of a node", node.display());
            let help =
                "`quorate serve` runs one node; give `up` the directory above it, or a new one";
            return Err(Failure::new(Kind::Usage, what, cause, help));
        }
        // An existing directory may contain unrelated files, so its mode is left alone, and only the nodes'
        // own directories are made private.
        if !directory.exists() {
            make_private_directory(&directory).map_err(failed)?;
        }
        directory.canonicalize().map_err(failed)
    }

    /// Starts the playground's web server and relays, which must be running before the nodes start.
    /// If the playground is disabled, removes any disk delays left over from an earlier run.
    fn open_playground(
        &self,
        directory: &Path,
        cluster: &ClusterFile,
        layout: &Layout,
    ) -> Result<Option<Playground>, Failure> {
        for node in &cluster.nodes {
            let file = delay_file(directory, node.id);
            let done = match self.playground {
                true => std::fs::write(&file, "0"),
                false => match std::fs::remove_file(&file) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                    _ => Ok(()),
                },
            };
            done.map_err(|error| {
                let what = format!("change {}", file.display());
                Failure::new(Kind::Data, what, error, "is the directory writable?")
            })?;
        }
        layout
            .playground()
            .map(|page| Playground::open(directory, &cluster.nodes, page))
            .transpose()
    }

    fn choose_ports(
        &self,
        directory: &Path,
        base: &ServeConfig,
        stored: &ClusterFile,
    ) -> Result<Layout, Failure> {
        let shape = Shape {
            nodes: self.nodes,
            workers: self.workers.unwrap_or(stored.workers),
            offset: self.port_offset,
            zookeeper_tls: base.services.zookeeper.tls.is_some(),
            playground: self.playground,
            member_port: stored_member_port(directory, &stored.nodes),
            listen: self.listen.ip,
        };
        Layout::choose(&shape).ok_or_else(|| {
            let what = format!("make a cluster in {}", directory.display());
            let cause =
                format!("--port-offset {} leads beyond port 65535", self.port_offset.unwrap_or(0));
            Failure::new(Kind::Usage, what, cause, "choose a smaller offset")
        })
    }

    /// The nodes, with their ports and racks.
    fn entries(&self, layout: &Layout, stored: &ClusterFile) -> Vec<NodeEntry> {
        let mut entries = layout.entries();
        for (index, entry) in entries.iter_mut().enumerate() {
            let rack = self.racks.map(|racks| format!("r{}", index % usize::from(racks) + 1));
            entry.rack = rack.or_else(|| stored.nodes.get(index)?.rack.clone());
        }
        entries
    }

    /// Creates the data directories for a new cluster, and writes every node's configuration.
    fn prepare(
        &self,
        directory: &Path,
        base: &ServeConfig,
        layout: &Layout,
        stored: &ClusterFile,
    ) -> Result<ClusterFile, Failure> {
        let what = format!("make a cluster in {}", directory.display());
        if self.playground && (base.member_tls.is_some() || base.services.etcd.tls.is_some()) {
            let cause = "it does not work with `member_tls` or `etcd.tls`";
            let help = "leave out `member_tls` and `etcd.tls`, or --playground";
            return Err(Failure::new(Kind::Usage, "open the playground", cause, help));
        }
        let mut entries = self.entries(layout, stored);
        let workers = self.workers.unwrap_or(stored.workers);
        if workers < stored.workers || (workers > 0 && self.playground) {
            let cause = format!("it holds a cluster with {} workers", stored.workers);
            let help =
                "start it without --workers and --playground, or make a new one with another --dir";
            return Err(Failure::new(Kind::Usage, &what, cause, help));
        }
        let is_formatted = |id: &NodeId| DataDir::is_formatted(&node_directory(directory, *id));
        let is_founder = |id: &NodeId| !is_worker(directory, *id);
        let there = (1..=9).map(NodeId).filter(is_formatted).filter(is_founder).count();
        if there != 0 && there != usize::from(self.nodes) {
            let cause = format!("it holds a cluster of {there} nodes, not {}", self.nodes);
            let help = format!(
                "start it with --nodes {there}, or make a new one with another --dir; \
                 `quorate node add` and `remove` change the members of a running cluster"
            );
            return Err(Failure::new(Kind::Usage, &what, cause, help));
        }
        let cluster = match DataDir::identity_of(&node_directory(directory, NodeId(1))) {
            Ok(identity) => identity.cluster,
            Err(_) => ClusterId(random_id(&what)?),
        };
        let mut base = base.clone();
        base.services.files.s3.keys = Some(s3::prepare(directory, &base, &entries[0])?);
        for entry in &entries {
            let node = node_directory(directory, entry.id);
            // Opening the directory fails if the node is already running outside `quorate up`. This
            // prevents overwriting the configuration of a running node.
            let usable =
                match there == 0 || (entry.role == Role::Worker && !is_formatted(&entry.id)) {
                    true => DataDir::format(&node, cluster, entry.id),
                    false => DataDir::open(&node, entry.id).map(drop),
                };
            usable.map_err(|error| explain_data_dir(&what, error))?;
            make_private_directory(&node).map_err(|error| unwritable(&node, error))?;
            if there == 0 {
                StoredLevel::NEWEST.write(&node).map_err(|error| explain_data_dir(&what, error))?;
            }
            let mut config = local_config(&base, directory, entry, &entries);
            self.listen.open_ports(&mut config);
            config.check().map_err(|error| invalid_config(&what, error))?;
            let text = toml::to_string(&config).unwrap_or_default();
            // The settings from `--config` may contain passwords.
            write_privately(&node_config(directory, entry.id), text.as_bytes()).map_err(
                |error| Failure::new(Kind::Data, &what, error, "is the directory writable?"),
            )?;
        }
        // The configurations hold only the initial roles, which the data directories override. So keep the
        // stored roles.
        entries.iter_mut().zip(&stored.nodes).for_each(|(entry, old)| entry.role = old.role);
        Ok(ClusterFile { nodes: entries, workers, ..ClusterFile::default() })
    }
}

/// Migrates the data directories that need it. Fails without migrating any if a node is running outside
/// `quorate up`.
fn migrate(nodes: impl Iterator<Item = (NodeId, PathBuf)>) -> Result<(), Failure> {
    let failed = |id: NodeId, error| explain_data_dir(&format!("start node {}", id.0), error);
    let locked = nodes.map(|(id, path)| DataDir::open(&path, id).map_err(|it| failed(id, it)));
    for data_dir in locked.collect::<Result<Vec<_>, _>>()? {
        let id = data_dir.identity().node;
        if let Some(level) = data_dir.migrate().map_err(|it| failed(id, it))? {
            print_message(&format!("node {} is migrated from format level {level}", id.0));
        }
    }
    Ok(())
}

fn become_ready(directory: &Path, declaration: Option<&Declaration>) -> Result<(), Failure> {
    if let Some(declaration) = declaration {
        quorate_cli::target::select(Some(directory.display().to_string()));
        declaration.apply(false, false)?;
    }
    let marker = directory.join(READY);
    std::fs::write(&marker, "").map_err(|error| unwritable(&marker, error))
}

fn handle_signals() -> Result<Stop, Failure> {
    Stop::install_handlers([SIGINT, SIGTERM]).map_err(|error| {
        Failure::new(Kind::Data, "listen for Ctrl-C", error, "is there enough memory?")
    })
}

/// Whether a node was first started as a worker.
fn is_worker(directory: &Path, id: NodeId) -> bool {
    ServeConfig::read(&node_config(directory, id)).is_ok_and(|config| config.is_worker())
}

/// Returns the first node's member port if the nodes have stored a member list, which they do after
/// a membership change. Nodes connect to the addresses in that list, so the member ports must not
/// change.
fn stored_member_port(directory: &Path, nodes: &[NodeEntry]) -> Option<u16> {
    let is_stored =
        nodes.iter().any(|node| node_directory(directory, node.id).join("members.json").exists());
    if is_stored { nodes.first().map(|node| node.member.port()) } else { None }
}

/// Locks the directory, so that only one `quorate up` process can use it at a time.
fn lock(directory: &Path) -> Result<File, Failure> {
    let what = format!("start a cluster in {}", directory.display());
    lock_file(&directory.join("up.lock")).map_err(|error| match error {
        LockError::Held(pid) => {
            let cause = format!("`quorate up` is already running there, as process {pid}");
            Failure::new(Kind::Data, what, cause, "stop it first, or use another --dir")
        }
        LockError::Io(error) => {
            Failure::new(Kind::Data, what, error, "choose a writable directory with --dir")
        }
    })
}

/// Starts a node's process, which logs to a file in its data directory. The node exits when the
/// process with pid `lives_for` exits. `None` stands for the current process, and `Some(0)` lets
/// the node run independently.
pub(crate) fn start(
    directory: &Path,
    id: NodeId,
    lives_for: Option<u32>,
) -> Result<Child, Failure> {
    let what = format!("start node {}", id.0);
    let failed = |error: io::Error| {
        Failure::new(
            Kind::Data,
            &what,
            error,
            "is the directory writable, and is there enough memory?",
        )
    };
    let log = File::options()
        .create(true)
        .append(true)
        .open(node_directory(directory, id).join("node.log"))
        .map_err(failed)?;
    let mut command = Command::new(std::env::current_exe().map_err(failed)?);
    command
        .arg("serve")
        .arg("--config")
        .arg(node_config(directory, id))
        // Use a separate process group, so that Ctrl-C reaches only `quorate up`, which then stops
        // the nodes itself.
        .process_group(0)
        .stdin(Stdio::null())
        .stdout(log.try_clone().map_err(failed)?)
        .stderr(log);
    // A node started without `quorate up` must outlive the shell that started it, so omit
    // `--die-with` in that case.
    if lives_for != Some(0) {
        command.arg("--die-with").arg(lives_for.unwrap_or_else(std::process::id).to_string());
    }
    let delay = delay_file(directory, id);
    if delay.exists() {
        command.arg("--disk-delay-file").arg(delay);
    }
    command.spawn().map_err(failed)
}

/// Whether a node is ready to be announced. `waited` is the time since it started.
fn is_ready(status: &NodeStatus, waited: Duration) -> bool {
    let is_led = status.leaderless().next().is_none() || waited > ELECTIONS_TIMEOUT;
    (status.is_ready() && is_led) || status.rejections.iter().any(|(_, why)| why == REMOVED)
}

/// The nodes that `up` started.
#[derive(Default)]
struct Children(Vec<(NodeId, Child)>);

impl Children {
    /// Waits until all nodes are serving requests. Returns false if a signal arrives first.
    fn wait_until_serving(
        &mut self,
        directory: &Path,
        nodes: &[NodeEntry],
        stop: &Stop,
    ) -> Result<bool, Failure> {
        let began = Instant::now();
        for entry in nodes {
            // Check the pid, because a node from another cluster may be listening on this port.
            while !ask_status::<ServicesStatus>(entry.admin)
                .is_ok_and(|status| is_ready(&status, began.elapsed()) && status.pid == entry.pid)
            {
                if stop.is_wanted() {
                    return Ok(false);
                }
                if let Some((id, status)) = self.ended() {
                    return Err(did_not_start(directory, id, Ended(status)));
                }
                if began.elapsed() > TIMEOUT {
                    return Err(did_not_start(directory, entry.id, Late));
                }
                std::thread::sleep(POLL);
            }
        }
        Ok(true)
    }

    /// Restarts a node and returns its pid.
    fn start(&mut self, directory: &Path, id: NodeId) -> Result<u32, String> {
        let in_words = |failure: Failure| failure.cause().to_owned();
        let child = start(directory, id, None).map_err(in_words)?;
        let pid = child.id();
        self.0.push((id, child));
        ClusterFile::set_pid(directory, id, pid).map_err(in_words)?;
        Ok(pid)
    }

    /// Removes and returns a node that has exited.
    fn ended(&mut self) -> Option<(NodeId, ExitStatus)> {
        let found = self.0.iter_mut().enumerate().find_map(|(at, (id, child))| {
            child.try_wait().ok().flatten().map(|status| (at, *id, status))
        });
        let (at, id, status) = found?;
        self.0.remove(at);
        Some((id, status))
    }
}

/// Stops the nodes on every exit path of `quorate up`. A node that does not stop in time is killed.
impl Drop for Children {
    fn drop(&mut self) {
        for (_, child) in &self.0 {
            interrupt(child.id());
            // Resume the node in case it is paused, so that it can handle the stop signal.
            send(child.id(), Signal::CONT);
        }
        let end = Instant::now() + Duration::from_secs(5);
        for (_, child) in &mut self.0 {
            while child.try_wait().is_ok_and(|status| status.is_none()) {
                if Instant::now() > end {
                    let _ = child.kill();
                }
                std::thread::sleep(POLL);
            }
        }
    }
}

/// Nodes that were restarted by `quorate node start`. They are not child processes of `quorate up`,
/// but are monitored in the same way.
#[derive(Default)]
struct Adopted(BTreeMap<NodeId, u32>);

impl Adopted {
    fn look(&mut self, directory: &Path, children: &Children) {
        let Ok(cluster) = ClusterFile::read(directory) else { return };
        for node in &cluster.nodes {
            let own = children.0.iter().any(|(_, child)| child.id() == node.pid);
            if !own && is_alive(node.pid) && self.0.insert(node.id, node.pid) != Some(node.pid) {
                print_message(&format!("node {} is back, as process {}", node.id.0, node.pid));
            }
        }
        self.0.retain(|id, pid| {
            let alive = is_alive(*pid);
            if !alive {
                print_message(&format!("node {} ended", id.0));
            }
            alive
        });
    }
}

/// The reason why a node failed to start.
pub(crate) enum NotStarted {
    /// The node's process exited.
    Ended(ExitStatus),
    /// The node did not start serving in time.
    Late,
}

/// Builds a failure message from the last lines of the node's log. If the node exited with a data
/// or configuration error, the failure uses the same exit code.
pub(crate) fn did_not_start(directory: &Path, id: NodeId, why: NotStarted) -> Failure {
    let (kind, cause) = match why {
        Ended(status) => {
            let kind = match status.code() {
                Some(74) => Kind::Data,
                Some(78) => Kind::Config,
                _ => Kind::Unreachable,
            };
            (kind, format!("it ended with {status}"))
        }
        Late => (Kind::Unreachable, "it does not serve after 60 s".to_string()),
    };
    let log = node_directory(directory, id).join("node.log");
    let text = std::fs::read_to_string(&log).unwrap_or_default();
    let last: Vec<&str> = text.lines().rev().take(4).collect();
    let last: Vec<&str> = last.into_iter().rev().collect();
    let cause = format!("{cause}; its log ends with:\n    {}", last.join("\n    "));
    let help = format!("the whole log is {}", log.display());
    Failure::new(kind, format!("start node {}", id.0), cause, help)
}

/// Checks that `up` has the credentials to poll the nodes' admin ports.
fn require_admin_credentials(base: &ServeConfig) -> Result<(), Failure> {
    let guarded = base.admin_access.as_ref().is_some_and(|access| !access.anyone_may_look);
    let missing = match () {
        () if base.admin_tls.is_some() && !admin::speaks_tls() => "QUORATE_ADMIN_CA is not set",
        () if guarded && !admin::has_credentials() => "QUORATE_ADMIN_TOKEN_FILE is not set",
        () => return Ok(()),
    };
    let help = "see `quorate help credentials` for TLS and tokens";
    Err(Failure::new(Kind::Usage, "read the nodes' status", missing, help))
}

/// Waits for the next action requested from the playground. Never returns if there is no
/// playground.
async fn next(playground: &mut Option<Playground>) -> Option<ActionRequest> {
    match playground {
        Some(playground) => playground.order().await,
        None => std::future::pending().await,
    }
}

/// Whether a container's first process or a service manager has started this process. Those restart
/// a command only if it exits.
static IS_SUPERVISED: LazyLock<bool> = LazyLock::new(|| parent_id() == 1);

/// Monitors the nodes and reports any that exit, until a shutdown is requested. Under a supervisor,
/// it fails once no node is left.
fn monitor_nodes(
    directory: &Path,
    children: &mut Children,
    playground: &mut Option<Playground>,
    stop: &Stop,
) -> Result<(), Failure> {
    let runtime = quorate_cli::process::runtime().map_err(|error| {
        Failure::new(Kind::Data, "monitor the nodes", error, "check the limit of open files")
    })?;
    runtime.block_on(async {
        let mut tick = tokio::time::interval(Duration::from_millis(100));
        let mut adopted = Adopted::default();
        let mut roles = roles::RoleWatch::default();
        while !stop.is_wanted() {
            tokio::select! {
                Some(order) = next(playground) => {
                    let done = order.act.perform(directory, |id| children.start(directory, id));
                    let _ = order.answer.send(done);
                }
                _ = tick.tick() => {
                    let ended = Vec::from_iter(std::iter::from_fn(|| children.ended()));
                    adopted.look(directory, children);
                    let is_empty = children.0.is_empty() && adopted.0.is_empty();
                    if is_empty && *IS_SUPERVISED && playground.is_none() && !stop.is_wanted() {
                        return Err(no_node_left(directory, ended.last()));
                    }
                    for (NodeId(id), status) in ended {
                        print_message(&format!("node {id} ended with {status}; start it again with\n  \
                            quorate node start {id} --dir {}", announce::quoted(directory)));
                    }
                    roles.refresh(directory);
                }
            }
        }
        Ok(())
    })
}

/// Removes the files' marks of a running cluster, and builds the failure to report. If `up` started the last
/// node, the failure explains why that node exited.
fn no_node_left(directory: &Path, last: Option<&(NodeId, ExitStatus)>) -> Failure {
    _ = std::fs::remove_file(directory.join(READY));
    _ = ClusterFile::update(directory, |cluster| cluster.up_pid = None);
    let mut cause = "no node is left".to_owned();
    if let Some(&(id, status)) = last {
        let end = did_not_start(directory, id, Ended(status));
        cause += &format!(". Node {} was the last: {}", id.0, end.cause());
    }
    let help = "repeat the command: the nodes start with their data";
    Failure::new(Kind::Unreachable, "keep the cluster running", cause, help)
}

/// Stops all nodes, including those that `quorate node start` restarted.
fn stop_all(directory: &Path, children: Children) -> Result<(), Failure> {
    _ = std::fs::remove_file(directory.join(READY));
    print_message("stopping");
    let own: Vec<u32> = children.0.iter().map(|(_, child)| child.id()).collect();
    drop(children);
    let cluster = ClusterFile::read(directory)?;
    let adopted = cluster.nodes.iter().map(|node| node.pid).filter(|pid| !own.contains(pid));
    for pid in adopted.filter(|pid| is_alive(*pid)) {
        interrupt(pid);
    }
    ClusterFile::update(directory, |cluster| cluster.up_pid = None)
}

#[cfg(test)]
mod tests {
    use quorate_server::GroupStatus;

    use super::*;

    /// Otherwise `quorate status` would fail right after `quorate up` has announced the cluster.
    #[test]
    fn a_node_is_announced_once_every_group_has_a_leader() {
        let node = |leader| {
            let groups = vec![GroupStatus { leader, ..Default::default() }];
            let mut status = NodeStatus { groups, ..Default::default() };
            status.services.zookeeper.clients.serving = true;
            status.services.etcd.clients.serving = true;
            status
        };
        assert!(is_ready(&node(Some(NodeId(1))), Duration::ZERO));
        assert!(!is_ready(&node(None), Duration::ZERO));
        assert!(is_ready(&node(None), TIMEOUT));
    }
}
