//! Prints the cluster's addresses and example commands once `quorate up` is ready.

use std::path::Path;

use quorate_cli::admin;
use quorate_cli::cluster::ports::{Layout, joined};
use quorate_cli::cluster::{ClusterFile, Role};

pub(super) fn text(directory: &Path, cluster: &ClusterFile, layout: &Layout) -> String {
    let nodes = &cluster.nodes;
    let mut text = match nodes.len() {
        1 => format!("1 node serves, with its data in {}\n", directory.display()),
        count => format!("{count} nodes serve, with their data in {}\n", directory.display()),
    };
    let scheme = if admin::speaks_tls() { "https" } else { "http" };
    for (index, node) in nodes.iter().take(nodes.len() - usize::from(cluster.workers)).enumerate() {
        text += &format!("  {}  pid {:<8} ", node.id, node.pid);
        for (port, addresses) in layout.client_ports() {
            text += &format!("{} {}   ", port.name.to_lowercase(), addresses[index]);
        }
        text += &format!("dashboard {scheme}://{}/\n", node.admin);
    }
    if let Some(first) = nodes.get(nodes.len() - usize::from(cluster.workers)) {
        let ports = layout.client_ports().filter(|(port, _)| port.is_on_workers);
        let ports: Vec<&str> = ports.map(|(port, _)| port.name).collect();
        text += &format!(
            "  {} to n{} are workers, and serve {} on the next ports; cluster.json lists them\n",
            first.id,
            nodes.len(),
            ports.join(" and ")
        );
    }
    let founders = nodes.len() - usize::from(cluster.workers);
    for (index, node) in nodes.iter().enumerate() {
        match (index < founders, node.role == Role::Worker) {
            (true, true) => text += &format!("  {} has become a worker\n", node.id),
            (false, false) => text += &format!("  {} has been promoted\n", node.id),
            _ => {}
        }
    }
    for (port, addresses) in layout.client_ports() {
        text += &format!("\nConnect any {} client to {}", port.name, joined(&addresses));
    }
    if let Some(address) = nodes[0].s3 {
        let file = quoted(&super::s3::environment_file(directory));
        text += &format!("\nConnect any S3 client to {address}, with the key in {file}");
    }
    let commands = commands(directory, cluster, layout).join("\n  ");
    format!(
        "{text}\nTry this in another terminal:\n  {commands}\nCtrl-C stops the cluster; its data stays."
    )
}

fn commands(directory: &Path, cluster: &ClusterFile, layout: &Layout) -> Vec<String> {
    let directory = quoted(directory);
    let first = &cluster.nodes[0];
    let mut commands = Vec::from_iter(path_command());
    commands.push(format!("quorate status --cluster {directory}"));
    commands.extend(
        layout.client_ports().filter_map(|(port, all)| Some(port.example?(&directory, all[0]))),
    );
    commands.push(format!("kill -9 {}   # crash node {}", first.pid, first.id.0));
    commands.push(format!("quorate node start {} --dir {directory}", first.id.0));
    commands
}

/// The text for a cluster with users. `admin` is the administrator's folder.
pub(super) fn secure_text(directory: &Path, cluster: &ClusterFile, admin: &Path) -> String {
    let nodes = &cluster.nodes;
    let mut text =
        format!("The cluster serves with TLS, with its data in {}\n", directory.display());
    for node in nodes {
        text += &format!("  {}  pid {:<8}", node.id, node.pid);
        let mut ports = Vec::new();
        if node.role != Role::Worker {
            ports.extend([("zookeeper", node.zookeeper_tls), ("etcd", node.etcd)]);
        }
        ports.extend([
            ("redis", node.redis),
            ("webhdfs", node.webhdfs),
            ("s3", node.s3),
            ("admin", Some(node.admin)),
        ]);
        text.extend(ports.into_iter().filter_map(|(name, at)| Some(format!("  {name} {}", at?))));
        text += "\n";
    }
    let first = &nodes[0];
    let commands = path_command().into_iter().chain([
        format!(
            ". {}   # the administrator's credentials, also for etcdctl and zkCli.sh",
            quoted(&admin.join("env"))
        ),
        "quorate status".into(),
        "quorate kv put greeting hello".into(),
        "quorate user add ann --grant etcd:/ann/   # writes the folder ./ann".into(),
        "quorate dashboard   # prints a link that logs in".into(),
        format!("kill -9 {}   # crash node {}", first.pid, first.id.0),
        format!("quorate node start {} --dir {}", first.id.0, quoted(directory)),
    ]);
    format!(
        "{text}\nEvery port asks for a user's credentials; {} shows how to connect clients.\n\
         Try this in another terminal:\n  {}\nCtrl-C stops the cluster; its data stays.",
        admin.join("README.txt").display(),
        commands.collect::<Vec<_>>().join("\n  ")
    )
}

/// Returns a shell command that makes `quorate` refer to this binary, or `None` if it already does.
fn path_command() -> Option<String> {
    let own = std::env::current_exe().ok()?;
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found =
        std::env::split_paths(&path).find_map(|folder| folder.join("quorate").canonicalize().ok());
    if found.as_ref() == Some(&own) {
        None
    } else if own.ends_with("quorate") {
        Some(format!("export PATH={}:\"$PATH\"", quoted(own.parent()?)))
    } else {
        Some(format!("quorate() {{ {} \"$@\"; }}", quoted(&own)))
    }
}

/// Quotes a path for the shell, if necessary.
pub(super) fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = text.chars().all(|letter| letter.is_alphanumeric() || "/._-:".contains(letter));
    if is_plain { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}
