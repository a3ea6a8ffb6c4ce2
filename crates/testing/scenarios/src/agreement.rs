//! Compares the replicas of a Raft group.

use quorate_contracts::{RaftService, StateMachine};
use quorate_raft::Replica;
use quorate_roster::{Convergence, GroupMembers, convergence};
use quorate_sim::{Cluster, Handle};

/// Returns a group's state, if every listed member that is not switched off has the leader's log and has applied it.
/// Otherwise, the error describes a difference.
pub(crate) fn agreed_state<'a, S: RaftService + 'static>(
    cluster: &'a Cluster,
    group: &Handle<S>,
) -> Result<&'a S::Machine, String> {
    let leader = cluster.leader_of(group.id()).and_then(|id| cluster.replica(group, id));
    let leader = leader.ok_or("there is no leader")?;
    let leader_id = leader.raft().node();
    let progress = |it: &Replica<S>| (it.raft().last(), it.raft().commit(), it.applied().index);
    let expected = (leader.raft().last(), leader.raft().commit(), leader.raft().commit());
    for id in cluster.listed_members().into_iter().filter(|id| !cluster.is_off(*id)) {
        let replica = cluster.replica(group, id).ok_or_else(|| format!("{id} has no replica"))?;
        let found = progress(replica);
        if found != expected {
            return Err(format!(
                "last, commit and applied are {found:?} at {id}, and {expected:?} at the leader {leader_id}"
            ));
        }
        if id != leader_id && replica.machine().digest() != leader.machine().digest() {
            return Err(format!("{id} has another state than the leader {leader_id}"));
        }
    }
    Ok(leader.machine())
}

/// Checks that a group has exactly the members of the newest list, and that they [agree](agreed_state).
pub(crate) fn follows_roster<S: RaftService + 'static>(
    cluster: &Cluster,
    group: &Handle<S>,
) -> Result<(), String> {
    let wanted = cluster.newest_roster();
    let id = group.id();
    let Some(leader) = cluster.leading(id) else {
        // The trace covers only the first group.
        let line = |replica: &Replica<S>| {
            let raft = replica.raft();
            format!(
                "\n  {}: term {}, last {}, commit {}, {:?}",
                raft.node(),
                raft.term(),
                raft.last(),
                raft.commit(),
                raft.membership()
            )
        };
        let replicas: String = cluster.replicas(group).map(line).collect();
        return Err(format!("group {id} has no leader{replicas}"));
    };
    let members = leader.membership();
    let found = GroupMembers { voters: members.voters.clone(), learners: members.learners.clone() };
    if !leader.has_settled_membership() || convergence(&found, wanted) != Convergence::Complete {
        let version = wanted.version.0;
        let members = wanted.members.keys();
        return Err(format!("group {id}: {found:?} is not yet list {version}, {members:?}"));
    }
    agreed_state(cluster, group).map(drop).map_err(|what| format!("group {id}: {what}"))
}

/// The state of the running replica that has applied the most entries.
pub(crate) fn newest_state<'a, S: RaftService + 'static>(
    cluster: &'a Cluster,
    group: &Handle<S>,
) -> Option<&'a S::Machine> {
    cluster.replicas(group).max_by_key(|replica| replica.applied().index).map(Replica::machine)
}
