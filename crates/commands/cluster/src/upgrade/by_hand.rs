//! Restarts the nodes from here. The controller cannot do that below its level, because any member
//! may run a build without one.

use std::time::{Duration, Instant};

use quorate_cli::admin::Address;
use quorate_cli::failure::{Failure, Kind, print_message};
use quorate_cli::request;
use quorate_cli::waiting::LoginWatch;
use quorate_contracts::NodeId;
use quorate_management::api;
use quorate_management::roles::Restarter;
use quorate_server::NodeStatus;
use quorate_server::health::assess_gathered;

use super::{POLL, STOPPED, Survey, Upgrade, hold, print_return, run_command};

/// The cluster must be whole in this many polls in a row. The nodes need a moment to report what a
/// restarted node has missed.
const STABLE_POLLS: usize = 3;
/// With fewer voters, a restart leaves no majority.
const VOTERS_MIN: usize = 3;

impl Upgrade {
    /// `is_held` says whether the level is held already, if --hold asks for that.
    pub(super) fn by_hand(&self, first: &Survey, mut is_held: bool) -> Result<(), Failure> {
        let order = order(first, &self.only())?;
        self.check(first, &order)?;
        let cluster = first.nodes().next().map(|node| node.cluster.clone()).unwrap_or_default();
        let timeout = Duration::from_secs(self.timeout);
        let watch = Watch { admins: first.admins(), cluster, timeout };
        let mut survey = watch.until_whole("begin the upgrade", None)?;
        for &id in &order {
            let what = format!("restart {id}");
            let before = survey.nodes().find(|node| node.id == id).ok_or_else(|| {
                Failure::new(
                    Kind::Refused,
                    &what,
                    "it has left the cluster",
                    "run the command again",
                )
            })?;
            if self.hold && !is_held {
                hold::before_restart(&survey, id)?;
            }
            print_message(&format!("restarting {id}"));
            match &self.run {
                Some(command) => run_command(command, &survey, id, &what)?,
                None => ask_to_restart(&survey, id, &what)?,
            }
            let restarted = Some((id, before.unix_ms));
            survey = watch.until_whole(&format!("go on after {id}"), restarted)?;
            print_return(&survey, id);
            if self.hold && !is_held {
                is_held = hold::set(&survey)?;
            }
        }
        if self.hold && !is_held { Err(hold::unsupported()) } else { Ok(()) }
    }

    /// Refuses an upgrade that would cause an outage, or that could not be finished.
    fn check(&self, survey: &Survey, order: &[NodeId]) -> Result<(), Failure> {
        check_downtime(survey, order, self.allow_downtime)?;
        match order.iter().find(|id| self.run.is_none() && survey.admin_of(**id).is_none()) {
            Some(id) => {
                let cause = format!("the admin port of {id} cannot be reached from here");
                Err(Failure::new(Kind::Refused, "begin the upgrade", cause, USE_RUN))
            }
            None => Ok(()),
        }
    }
}

pub(super) fn check_downtime(
    survey: &Survey,
    order: &[NodeId],
    is_allowed: bool,
) -> Result<(), Failure> {
    let voters = || survey.cluster.members.iter().filter(|(_, member)| member.votes);
    let stops_voter = voters().any(|(id, _)| order.contains(id));
    if stops_voter && voters().count() < VOTERS_MIN && !is_allowed {
        let cause = "with fewer than three voters, the cluster is down during each restart";
        let help = "pass --allow-downtime to accept that";
        return Err(Failure::new(Kind::Refused, "begin the upgrade", cause, help));
    }
    Ok(())
}

const USE_RUN: &str = "restart the nodes with a command of your own, with --run";

/// The nodes in the order of their restarts. Workers come first, because the members take up a new
/// build's formats as soon as all members have it. Leaders come last, which saves elections.
pub(super) fn order(survey: &Survey, only: &[NodeId]) -> Result<Vec<NodeId>, Failure> {
    let groups_led = |id: &NodeId| {
        let groups = survey.nodes().filter(|node| node.id == *id).flat_map(|node| &node.groups);
        groups.filter(|group| group.role.is_leader()).count()
    };
    let mut ids: Vec<NodeId> =
        survey.cluster.workers.keys().chain(survey.cluster.members.keys()).copied().collect();
    if let Some(id) = only.iter().find(|id| !ids.contains(id)) {
        let what = format!("restart {id}");
        let help = "`quorate status` lists the nodes";
        return Err(Failure::new(Kind::Refused, what, "the cluster has no such node", help));
    }
    ids.retain(|id| only.is_empty() || only.contains(id));
    ids.sort_by_key(groups_led);
    Ok(ids)
}

fn ask_to_restart(survey: &Survey, id: NodeId, what: &str) -> Result<(), Failure> {
    let failed = |kind, cause: String| Failure::new(kind, what, cause, USE_RUN);
    let admin = survey.admin_of(id);
    let admin = admin.ok_or_else(|| failed(Kind::Unreachable, "it has no admin port".into()))?;
    match request::send(&admin, &api::RESTART.at(id.0), Restarter::TIMEOUT) {
        Ok(_) => Ok(()),
        Err(error) if error.status == Some(404) => {
            Err(failed(Kind::Refused, "its build cannot restart itself".into()))
        }
        Err(error) if !error.is_sent && !error.is_failed_login => {
            Err(failed(error.kind, error.to_string()))
        }
        Err(error) => Err(error.explain(what, STOPPED, "quorate status")),
    }
}

/// Polls a cluster through whichever member is up.
struct Watch {
    admins: Vec<Address>,
    /// The cluster's id.
    cluster: String,
    timeout: Duration,
}

impl Watch {
    /// Waits until any one node can stop. `restarted` is a node, and a time on its clock after which
    /// it must have started.
    fn until_whole(&self, what: &str, restarted: Option<(NodeId, u64)>) -> Result<Survey, Failure> {
        let began = Instant::now();
        let mut healthy_polls = 0;
        let mut last_cause = String::new();
        let mut login = LoginWatch::default();
        loop {
            let survey = Survey::take(&self.admins);
            login.check(survey.as_ref().err(), what)?;
            let survey = survey.map_err(|failure| failure.cause().to_owned());
            match survey.and_then(|survey| self.examine(survey, restarted)) {
                Ok(survey) if healthy_polls + 1 == STABLE_POLLS => return Ok(survey),
                Ok(_) => healthy_polls += 1,
                Err(cause) if began.elapsed() >= self.timeout => {
                    return Err(Failure::new(Kind::Refused, what, cause, STOPPED));
                }
                Err(cause) => {
                    if cause != last_cause {
                        print_message(&format!("  waiting: {cause}"));
                    }
                    healthy_polls = 0;
                    last_cause = cause;
                }
            }
            std::thread::sleep(POLL);
        }
    }

    /// Returns the cluster's status, or why no node may stop.
    fn examine(&self, survey: Survey, restarted: Option<(NodeId, u64)>) -> Result<Survey, String> {
        if survey.nodes().any(|node| node.cluster != self.cluster) {
            return Err(format!("{} belongs to another cluster", survey.via));
        }
        if let Some((id, after_ms)) = restarted {
            let is_old = |node: &NodeStatus| node.unix_ms.saturating_sub(node.uptime_ms) < after_ms;
            if survey.nodes().any(|node| node.id == id && is_old(node)) {
                return Err(format!("{id} has not restarted"));
            }
        }
        let health = assess_gathered(&survey.cluster);
        health.problems().next().map_or(Ok(survey), |worst| Err(worst.cause.clone()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn workers_restart_first_and_leaders_last() {
        let node = |id: u64, role: &str| json!({ "id": id, "groups": [{ "role": role }] });
        let cluster = json!({
            "nodes": [node(1, "leader"), node(2, "follower")], "unreachable": [3],
            "members": { "1": {}, "2": {}, "3": {} },
            "workers": { "4": { "address": "w:1", "rack": "", "draining": false } },
        });
        let via = Address::resolve("127.0.0.1:1").unwrap();
        let survey = Survey { via, cluster: serde_json::from_value(cluster).unwrap() };
        assert_eq!(order(&survey, &[]).unwrap(), [4, 2, 3, 1].map(NodeId));
        assert_eq!(order(&survey, &[1, 3].map(NodeId)).unwrap(), [3, 1].map(NodeId));
        assert_eq!(
            order(&survey, &[NodeId(9)]).unwrap_err().cause(),
            "the cluster has no such node"
        );
    }
}
