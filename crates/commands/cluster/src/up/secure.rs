//! `quorate up --secure`: a local cluster that `quorate init` and `quorate join` make, on loopback.
//! Node `i` has the directory `DIR/ni`, and the port offset of node 1 plus `i - 1`. The cluster knows
//! these addresses, so they never change.

use std::path::Path;
use std::time::Instant;

use quorate_cli::cluster::ports::{Layout, Shape};
use quorate_cli::cluster::{
    ClusterFile, NodeEntry, Role, ask_status, is_enrolled, node_config, node_data, node_directory,
};
use quorate_cli::failure::{Done, Failure, Kind, print_message, print_result};
use quorate_cli::process::Stop;
use quorate_cli::target;
use quorate_contracts::NodeId;
use quorate_server::{DataDir, NewNode, NodeStatus, OFFSET_MAX};

use super::enrolment::Enrolment;
use super::{
    Children, Late, POLL, TIMEOUT, Up, announce, become_ready, did_not_start, handle_signals,
    migrate, monitor_nodes, start, stop_all,
};
use crate::apply::Declaration;
use crate::serve::read_config;

const ADMIN_FOLDER: &str = "n1/admin";
/// The distance between the offsets to try.
const OFFSET_STEP: usize = 10;

/// Creates the nodes that are missing, and runs all until a signal arrives.
pub(super) fn run(
    up: &Up,
    directory: &Path,
    stored: &ClusterFile,
    declaration: Option<&Declaration>,
    note: Option<&str>,
) -> Result<Done, Failure> {
    let mut cluster = plan(up, directory, stored)?;
    let stop = handle_signals()?;
    let mut enrolment = Enrolment::new(directory, cluster.nodes.len(), up);
    if !is_enrolled(directory, NodeId(1)) {
        enrolment.init(&cluster.nodes[0], up.nodes)?;
    }
    let (old, new): (Vec<_>, Vec<_>) =
        (0..cluster.nodes.len()).partition(|at| is_enrolled(directory, cluster.nodes[*at].id));
    migrate(old.iter().map(|at| cluster.nodes[*at].id).map(|id| (id, node_data(directory, id))))?;
    cluster.write(directory)?;
    target::select(Some(directory.display().to_string()));

    let mut children = Children::default();
    let mut launch = |indexes: &[usize]| {
        for at in indexes {
            let entry = &mut cluster.nodes[*at];
            enrolment.prepare(entry)?;
            let child = start(directory, entry.id, None)?;
            entry.pid = child.id();
            children.0.push((entry.id, child));
            cluster.write(directory)?;
        }
        let started: Vec<_> = indexes.iter().map(|at| cluster.nodes[*at].clone()).collect();
        children.wait_until_serving(directory, &started, &stop)
    };
    let is_running = launch(&old)? && (new.is_empty() || launch(&new)?);
    let voters = new.iter().map(|at| &cluster.nodes[*at]).filter(|node| node.role == Role::Voter);
    if is_running
        && wait_until_voting(directory, voters, &stop)?
        && children.wait_until_serving(directory, &cluster.nodes, &stop)?
    {
        become_ready(directory, declaration)?;
        print_result(&announce::secure_text(directory, &cluster, &directory.join(ADMIN_FOLDER)));
        note.into_iter().for_each(print_message);
        monitor_nodes(directory, &mut children, &mut None, &stop)?;
    }
    stop_all(directory, children)?;
    Ok(Done::Yes)
}

/// Checks the options against what the directory holds, and lists the nodes.
fn plan(up: &Up, directory: &Path, stored: &ClusterFile) -> Result<ClusterFile, Failure> {
    let refuse = |cause: &str, help: &str| {
        let what = format!("start a secure cluster in {}", directory.display());
        Err(Failure::new(Kind::Usage, what, cause, help))
    };
    if up.playground {
        return refuse(
            "--playground does not work with TLS",
            "use it without --secure, in another --dir",
        );
    }
    if up.config.is_some() {
        let help = "change settings with `quorate config set`, or edit quorate.toml in each node's directory";
        return refuse(
            "--config does not apply, because `init` and `join` write the configurations",
            help,
        );
    }
    if DataDir::is_formatted(&node_directory(directory, NodeId(1))) {
        return refuse(
            "it holds a cluster without users",
            "leave out --secure, or choose another --dir",
        );
    }
    let first = is_enrolled(directory, NodeId(1))
        .then(|| read_config(&node_config(directory, NodeId(1))))
        .transpose()?;
    let fixed =
        first.and_then(|it| it.own_address()?.admin.port().checked_sub(NewNode::ADMIN_PORT));
    let none = ClusterFile::default();
    let stored = if fixed.is_some() { stored } else { &none };
    let voters = stored.nodes.len().saturating_sub(stored.workers.into());
    let workers = up.workers.unwrap_or(stored.workers);
    let differing = match (fixed, up.port_offset) {
        (Some(fixed), Some(given)) if fixed != given => Some(format!("--port-offset {fixed}")),
        _ if voters != 0 && voters != usize::from(up.nodes) => Some(format!("--nodes {voters}")),
        _ if workers < stored.workers => Some(format!("--workers {}", stored.workers)),
        (Some(_), _) if stored.listen.is_some() && stored.listen != up.listen.ip => {
            stored.listen.map(|ip| format!("--listen {ip}"))
        }
        (Some(_), _) if stored.listen != up.listen.ip => Some("no --listen".into()),
        _ => None,
    };
    if let Some(option) = differing {
        let help = format!("start it with {option}, or make a new one with another --dir");
        return refuse(&format!("it was made with {option}"), &help);
    }
    let mut nodes = up.entries(&choose_ports(up, workers, fixed.or(up.port_offset))?, stored);
    if nodes.iter().zip(&stored.nodes).any(|(node, old)| node.rack != old.rack) {
        return refuse("--racks would move a node to another rack", "leave it out");
    }
    nodes.iter_mut().zip(&stored.nodes).for_each(|(node, old)| node.role = old.role);
    for node in &mut nodes {
        node.zookeeper = node.zookeeper_tls.unwrap_or(node.zookeeper);
        let others = [node.webhdfs.as_mut(), node.guests.as_mut()].into_iter().flatten();
        let others = others.chain([&mut node.admin, &mut node.member]);
        others.for_each(|address| address.set_ip(up.listen.local_ip()));
    }
    let up_pid = Some(std::process::id());
    let admin_folder = Some(ADMIN_FOLDER.into());
    Ok(ClusterFile { nodes, up_pid, workers, admin_folder, listen: up.listen.ip })
}

/// Takes the given offset, or else the first at which all ports are free.
fn choose_ports(up: &Up, workers: u16, given: Option<u16>) -> Result<Layout, Failure> {
    let nodes = up.nodes;
    let listen = up.listen.ip;
    let given = given.or(listen.map(|_| 0));
    let highest = OFFSET_MAX - (nodes + workers - 1);
    let offsets = given.map_or(0..=highest, |offset| offset..=offset.min(highest));
    if offsets.is_empty() {
        let cause = format!("--port-offset can be at most {highest}");
        return Err(Failure::new(Kind::Usage, "choose ports", cause, "choose a smaller offset"));
    }
    let free = offsets.step_by(OFFSET_STEP).find_map(|offset| {
        let shape = Shape {
            nodes,
            workers,
            offset: Some(offset),
            zookeeper_tls: true,
            listen,
            ..Shape::default()
        };
        let layout = Layout::choose(&shape)?;
        (layout.conflict.is_none() && layout.moves.is_empty()).then_some((offset, layout))
    });
    let (offset, layout) = free.ok_or_else(|| {
        let cause = format!("a port with the offset {} is in use", given.unwrap_or_default());
        let help = "stop what listens there, such as a node of this cluster. A new cluster without --port-offset gets free ports";
        Failure::new(Kind::Unreachable, "listen on the cluster's ports", cause, help)
    })?;
    if given.is_none() && offset != 0 {
        print_message(&format!("a usual port is in use: {offset} is added to all ports"));
    }
    Ok(layout)
}

/// A node joins as a worker, and the cluster then promotes it. Returns false if a signal arrives first.
fn wait_until_voting<'a>(
    directory: &Path,
    voters: impl Iterator<Item = &'a NodeEntry>,
    stop: &Stop,
) -> Result<bool, Failure> {
    let began = Instant::now();
    let votes = |status: NodeStatus| {
        !status.is_worker() && status.groups.iter().all(|group| group.voters.contains(&status.id))
    };
    for node in voters {
        while !ask_status(node.admin).is_ok_and(votes) {
            if stop.is_wanted() {
                return Ok(false);
            }
            if began.elapsed() > TIMEOUT {
                return Err(did_not_start(directory, node.id, Late));
            }
            std::thread::sleep(POLL);
        }
    }
    Ok(true)
}
