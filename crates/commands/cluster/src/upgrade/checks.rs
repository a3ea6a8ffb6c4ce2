//! Checks that the command runs before it changes anything.

use quorate_cli::failure::{Failure, Kind};
use quorate_contracts::{LOWEST_LEVEL, NodeId};
use quorate_server::NodeStatus;

use super::Survey;

/// With fewer voters, a restart leaves no majority.
const VOTERS_MIN: usize = 3;

/// Refuses a cluster in which this build cannot run. `level` reads a level from a node's status.
pub(super) fn check_level(survey: &Survey, level: fn(&NodeStatus) -> u32) -> Result<(), Failure> {
    let Some(node) = survey.nodes().find(|node| level(node) < LOWEST_LEVEL) else { return Ok(()) };
    let cause = format!("{} is below level {LOWEST_LEVEL}, the level of 0.2.0", node.id);
    let help = "nothing was changed. Back up, stop every node, install this build, run \
                `quorate migrate` on each node, and start them. To avoid the downtime, upgrade to \
                0.2.0 with its own command, run `quorate upgrade --finish`, and then upgrade to this build";
    Err(Failure::new(Kind::Refused, "upgrade the cluster", cause, help))
}

/// Refuses restarts of unknown nodes, and those that cause an outage. An empty `only` means all nodes.
pub(super) fn check_restarts(
    survey: &Survey,
    only: &[NodeId],
    allows_downtime: bool,
) -> Result<(), Failure> {
    let members = &survey.cluster.members;
    let is_known =
        |id: &NodeId| members.contains_key(id) || survey.cluster.workers.contains_key(id);
    if let Some(id) = only.iter().find(|id| !is_known(id)) {
        let what = format!("restart {id}");
        let help = "`quorate status` lists the nodes";
        return Err(Failure::new(Kind::Refused, what, "the cluster has no such node", help));
    }
    let voters = || members.iter().filter(|(_, member)| member.votes);
    let stops_voter = voters().any(|(id, _)| only.is_empty() || only.contains(id));
    if stops_voter && voters().count() < VOTERS_MIN && !allows_downtime {
        let cause = "with fewer than three voters, the cluster is down during each restart";
        let help = "pass --allow-downtime to accept that";
        return Err(Failure::new(Kind::Refused, "begin the upgrade", cause, help));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use quorate_cli::admin::Address;
    use serde_json::json;

    use super::*;

    /// The voter n1 at this level, and the worker n4, which is down.
    fn survey(level: u32) -> Survey {
        let cluster = json!({
            "nodes": [{ "id": 1, "cluster_level": level }], "unreachable": [],
            "members": { "1": { "votes": true } },
            "workers": { "4": { "address": "w:1", "rack": "", "draining": false } },
        });
        let via = Address::resolve("127.0.0.1:1").unwrap();
        Survey { via, cluster: serde_json::from_value(cluster).unwrap() }
    }

    #[test]
    fn a_cluster_below_level_14_is_refused_with_the_upgrade_step() {
        let check = |level| check_level(&survey(level), |node| node.cluster_level);
        let refusal = check(13).unwrap_err();
        assert_eq!(refusal.cause(), "n1 is below level 14, the level of 0.2.0");
        assert!(refusal.to_string().contains("quorate migrate"), "{refusal}");
        assert!(check(14).is_ok());
    }

    #[test]
    fn unknown_nodes_and_outages_are_refused() {
        let outage = "with fewer than three voters, the cluster is down during each restart";
        for (only, allows_downtime, expected) in [
            (&[NodeId(9)][..], true, Some("the cluster has no such node")),
            (&[], false, Some(outage)),
            (&[NodeId(1)], false, Some(outage)),
            (&[NodeId(4)], false, None),
            (&[], true, None),
        ] {
            let refusal = check_restarts(&survey(14), only, allows_downtime).err();
            assert_eq!(refusal.as_ref().map(Failure::cause), expected, "{only:?}");
        }
    }
}
