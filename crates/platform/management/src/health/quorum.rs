//! Whether the voters have a majority, and how many of them may fail.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_contracts::NodeId;
use quorate_runtime::status::{NodeStatus, ServiceStatuses, names};
use serde::Serialize;

use crate::health::{Cluster, Findings, Name, Node, impairment, links};

/// How many more hosts may fail at once, whichever they are, without stopping any service.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Tolerance {
    /// The number of hosts.
    pub hosts: usize,
    /// The component that would stop if one more host failed.
    pub limited_by: String,
}

impl fmt::Display for Tolerance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.hosts {
            0 => f.write_str("No more hosts")?,
            1 => f.write_str("1 more host")?,
            hosts => write!(f, "{hosts} more hosts")?,
        }
        write!(f, " may fail (limited by {}).", self.limited_by)
    }
}

/// The voters, according to the node with the newest member list.
pub(crate) fn voters<S>(cluster: &Cluster<'_, S>) -> Vec<NodeId> {
    let members = cluster.answers().filter(|it| !it.groups.is_empty());
    members.max_by_key(|it| it.roster_version).map_or(Vec::new(), |it| it.groups[0].voters.clone())
}

/// Whether every member has been asked for its status. An address that did not respond has no id, so it may
/// belong to any member that seems to be missing.
pub(crate) fn covers_members<S>(cluster: &Cluster<'_, S>) -> bool {
    let groups = cluster.answers().flat_map(|it| &it.groups);
    let mut members = groups.flat_map(|group| group.voters.iter().chain(&group.learners));
    cluster.nodes.iter().any(|node| node.id.is_none())
        || members.all(|id| cluster.nodes.iter().any(|node| node.id == Some(*id)))
}

/// Whether a node is in touch with a majority of the voters, or is a worker with a link to one.
pub fn hears_majority<S>(status: &NodeStatus<S>) -> bool {
    let Some((group, heard)) = status.groups.first().zip(status.hears.as_ref()) else {
        return !status.links.is_empty();
    };
    let reached = group.voters.iter().filter(|id| **id == status.id || heard.contains(id));
    reached.count() > group.voters.len() / 2
}

/// Returns whether the cluster is available.
pub(crate) fn examine<S: ServiceStatuses>(cluster: &Cluster<'_, S>, found: &mut Findings) -> bool {
    let judged = judged(cluster);
    let works = |status: &NodeStatus<S>| {
        let has_trouble = status.groups.iter().any(|group| group.trouble().is_some());
        status.serves_all() && !has_trouble && status.leaderless().next().is_none()
    };
    let working = judged.iter().filter(|node| node.status.is_some_and(works)).count();
    let is_available = working > judged.len() / 2;
    let is_parked = cluster.answers().flat_map(|it| &it.groups).any(|it| it.parked_at().is_some());
    let voters = voters(cluster);
    examine_racks(cluster, &voters, found);
    // Look for a voter that is being removed. Its removal stays pending while the remaining voters lack a
    // majority.
    let is_unlisted = |id: &&NodeId| judged.iter().all(|node| node.id != Some(**id));
    let unlisted = voters.iter().find(is_unlisted);
    let commits = cluster.answers().any(|it| !it.is_worker() && works(it) && hears_majority(it));
    if !is_available
        && commits
        && let Some(id) = unlisted
    {
        let cause = format!("too few of the listed voters serve, so writes depend on {id}");
        let next = "keep it running, and start or remove the voters that are down";
        found.add(Name::NoMajority, cause, next);
    } else if !is_available && !is_parked {
        let cause = match working {
            0 => "no voter has a leader and serves, so no write can commit".into(),
            _ => format!("only {working} of {} voters serve, so no write can commit", judged.len()),
        };
        let next =
            "start or connect the others; if they are lost for good, see `quorate recover --help`";
        found
            .about(cluster.replicated_services(), |found| found.add(Name::NoMajority, cause, next));
    }
    found.limit(if is_available { spare_voters(cluster, &voters) } else { 0 }, "the voters");
    examine_number(cluster, voters.len(), found);
    is_available
}

/// The nodes that count towards availability: the voters that were asked, or the observers if no voter was.
fn judged<'c, 'a, S>(cluster: &'c Cluster<'a, S>) -> Vec<&'c Node<'a, S>> {
    let groups = cluster.answers().flat_map(|status| &status.groups);
    let learners: BTreeSet<_> = groups.flat_map(|group| &group.learners).collect();
    let members = cluster.nodes.iter().filter(|node| !node.is_removed && !node.is_worker);
    let (observers, voters): (Vec<_>, Vec<_>) =
        members.partition(|node| node.id.is_some_and(|id| learners.contains(&id)));
    if voters.is_empty() { observers } else { voters }
}

/// The number of voters that can fail without losing the majority. One end of each broken link counts as
/// already failed.
fn spare_voters<S: ServiceStatuses>(cluster: &Cluster<'_, S>, voters: &[NodeId]) -> usize {
    let is_well = |id: &&NodeId| cluster.answer_of(**id).is_some_and(|it| impairment(it).is_none());
    let mut well: BTreeSet<_> = voters.iter().filter(is_well).copied().collect();
    for (first, second) in links::broken(cluster).into_keys() {
        if well.contains(&first) {
            well.remove(&second);
        }
    }
    well.len().saturating_sub(voters.len() / 2 + 1)
}

/// Reports a rack that holds too many voters for the cluster to survive its loss.
/// There is no finding if the other racks have too few hosts to spread the voters.
fn examine_racks<S>(cluster: &Cluster<'_, S>, voters: &[NodeId], found: &mut Findings) {
    let mut racks = BTreeMap::<&str, Vec<NodeId>>::new();
    for node in cluster.answers().filter(|it| !it.rack.is_empty() && !it.draining) {
        racks.entry(&node.rack).or_default().push(node.id);
    }
    let spare = voters.len().saturating_sub(1) / 2;
    if racks.values().map(|hosts| hosts.len().min(spare)).sum::<usize>() < voters.len() {
        return;
    }
    for (rack, mut hosts) in racks {
        hosts.retain(|id| voters.contains(id));
        if hosts.len() > spare {
            found.add(
                Name::VotersShareRack,
                format!("the voters {} are in rack {rack}, so its loss stops the cluster", names(&hosts)),
                "add a voter with `quorate config set voters`, then set that back and `quorate node demote` one of these",
            );
        }
    }
}

fn examine_number<S>(cluster: &Cluster<'_, S>, voters: usize, found: &mut Findings) {
    let wanted = cluster.answers().find_map(|it| it.voters_wanted);
    match wanted {
        _ if voters == 0 => {}
        Some(wanted) if voters < wanted => found.add(
            Name::VotersMissing,
            format!("the cluster has {voters} of the {wanted} voters that it should have"),
            "add a host with `quorate invite`, or run `quorate config set voters NUMBER`",
        ),
        _ if voters < 3 => found.add(
            Name::FewVoters,
            "with fewer than three voters, the cluster stops when one of them does",
            match wanted {
                Some(_) => "run `quorate config set voters 3`, and add hosts with `quorate invite`",
                None => "add voters with `quorate node add`",
            },
        ),
        _ => {}
    }
}
