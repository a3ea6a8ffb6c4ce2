//! Finds the node that `init` or `join` has made on this host, and the folder with which its Unix
//! user and root administer the cluster.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_http1::{Client, Server, head};
use quorate_management::api::HEALTH;
use quorate_runtime::disk::DataDir;
use serde::Deserialize;

use super::trust::Caller;
use super::{USER_FILE, processes};
use crate::admin::{INSTALLED_CONFIG, local_addresses};
use crate::cluster::{ClusterFile, NODE_CONFIG};
use crate::failure::{Failure, Kind};

/// Where `init` and `join` put a node, without the package and with it.
pub(super) const DEFAULT_DIRECTORY: &str = "quorate-node";
const PACKAGE_DIRECTORY: &str = "/var/lib/quorate";
/// The folders in a node's directory: the host's administrator, and the cluster's first one.
const FOLDERS: [&str; 2] = ["local", "admin"];
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const WHAT: &str = "find a cluster";
const ASK_FOR_A_FOLDER: &str =
    "name a user's folder with --cluster; `quorate user add` on a voter's host makes one";

/// A node that `init` or `join` has made.
struct Node {
    directory: PathBuf,
    cluster: Option<u64>,
}

impl Node {
    fn of(config: &Path) -> Option<Self> {
        #[derive(Deserialize)]
        struct Config {
            managed: bool,
            data_dir: PathBuf,
        }
        let path = config.canonicalize().ok()?;
        let config: Config = toml::from_str(&quorate_bulk::text::read(&path).ok()?).ok()?;
        if !config.managed {
            return None;
        }
        let beside = path.parent()?;
        let data = beside.join(config.data_dir);
        // The configuration may be a copy, outside the node's directory.
        let directory =
            data.parent().filter(|it| !is_node(beside) && is_node(it)).unwrap_or(beside);
        let cluster = DataDir::identity_of(&data).ok().map(|identity| identity.cluster.0);
        Some(Self { directory: directory.into(), cluster })
    }
}

/// Whether this is a node's directory, or one that the caller may not enter.
pub(super) fn is_node(directory: &Path) -> bool {
    let config = directory.join(NODE_CONFIG);
    !directory.join(USER_FILE).exists() && (config.exists() || is_closed(&config))
}

fn is_closed(file: &Path) -> bool {
    std::fs::File::open(file).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
}

/// The administrator's folder in a node's directory.
pub(super) fn folder_of(directory: &Path) -> Result<PathBuf, Failure> {
    let mut folders = FOLDERS.iter().map(|name| directory.join(name));
    if folders.clone().any(|folder| is_closed(&folder.join(USER_FILE))) {
        return Err(of_another_user(directory));
    }
    folders.find(|folder| folder.join(USER_FILE).exists()).ok_or_else(|| {
        let cause = format!(
            "the node in {} has no administrator's folder: it is a worker, or its cluster has not finished an upgrade",
            directory.display()
        );
        let help = format!("run the command on a voter's host, or {ASK_FOR_A_FOLDER}");
        Failure::new(Kind::Usage, WHAT, cause, help)
    })
}

fn of_another_user(directory: &Path) -> Failure {
    let cause = format!("{} belongs to another Unix user", directory.display());
    let help = format!("run the command with sudo or as that user, or {ASK_FOR_A_FOLDER}");
    Failure::new(Kind::Usage, WHAT, cause, help)
}

/// The directory to use: that of a node, or of the `quorate up --secure` that it is part of. The
/// working directory comes first, then the package's node, and then any node that runs.
pub(super) fn find() -> Result<Option<PathBuf>, Failure> {
    let caller = Caller::current();
    let here = [".", DEFAULT_DIRECTORY].map(|it| Path::new(it).join(NODE_CONFIG));
    let here = here.iter().filter_map(|it| Node::of(it)).filter(|it| caller.trusts(&it.directory));
    let installed = [INSTALLED_CONFIG.into(), Path::new(PACKAGE_DIRECTORY).join(NODE_CONFIG)];
    if let Some(node) = here.chain(installed.iter().filter_map(|it| Node::of(it))).next() {
        return Ok(Some(node.directory));
    }
    let (trusted, others): (Vec<_>, Vec<_>) =
        processes::list().into_iter().partition(|process| caller.trusts_process(process));
    let nodes: Vec<_> = trusted.iter().filter_map(|process| Node::of(&process.config)).collect();
    if !nodes.is_empty() {
        return choose(nodes, &caller).map(Some);
    }
    let linked = Path::new(INSTALLED_CONFIG).read_link().into_iter();
    let mut configs = linked.chain(trusted.into_iter().chain(others).map(|it| it.config));
    let unusable = configs.find_map(|config| explain_unusable(&config));
    // An unusable node of another user is not an error if a cluster without users answers at the default
    // ports.
    match unusable {
        Some(failure) if !local_addresses().into_iter().any(answers_plainly) => Err(failure),
        _ => Ok(None),
    }
}

/// Builds the failure, with advice, for a node that the caller cannot read or does not trust.
fn explain_unusable(config: &Path) -> Option<Failure> {
    let Some(Node { directory, .. }) = Node::of(config) else {
        let is_hidden =
            config.ends_with(NODE_CONFIG) && (config.is_relative() || is_closed(config));
        return if is_hidden { config.parent().map(of_another_user) } else { None };
    };
    let directory = directory.display();
    let cause =
        format!("a node runs in {directory}, but another user controls that directory or process");
    let help = format!("if it is the cluster that you mean, add --cluster {directory}");
    Some(Failure::new(Kind::Usage, WHAT, cause, help))
}

fn answers_plainly(admin: SocketAddr) -> bool {
    let client = Client::new(Server::new(admin, PROBE_TIMEOUT, PROBE_TIMEOUT));
    client.send(head(HEALTH.request.route.method, &HEALTH.request.target, None), &[]).is_ok()
}

/// Chooses among the nodes that run, if they belong to one cluster. There is at least one.
fn choose(mut nodes: Vec<Node>, caller: &Caller) -> Result<PathBuf, Failure> {
    nodes.sort_by_key(|node| (folder_of(&node.directory).is_err(), node.directory.clone()));
    let first = &nodes[0];
    if let Some(other) = nodes.iter().find(|node| node.cluster != first.cluster) {
        let [one, other] = [first, other].map(|node| node.directory.display());
        let cause = format!("the nodes in {one} and {other} belong to different clusters");
        return Err(Failure::new(
            Kind::Usage,
            WHAT,
            cause,
            "name one of these directories with --cluster",
        ));
    }
    let is_up = |it: &&Path| {
        caller.trusts(it) && ClusterFile::read(it).is_ok_and(|it| it.admin_folder.is_some())
    };
    Ok(first.directory.parent().filter(is_up).unwrap_or(&first.directory).into())
}
