//! Asks a cluster where its nodes serve clients.

use std::net::IpAddr;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_management::api;
use quorate_management::calls::ClusterStatus;
use quorate_runtime::config::address::host_of;
use quorate_runtime::status::{ClientPort, NodeStatus};
use serde::de::DeserializeOwned;

use super::voters::has_majority;
use super::{Target, learn_voters};
use crate::admin::{self, Address};
use crate::failure::{Failure, Kind};
use crate::operate::Services;
use crate::request;
use crate::servers::Endpoints;

const TIMEOUT: Duration = Duration::from_secs(6);

/// A protocol that commands speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Api {
    ZooKeeper,
    Etcd,
    Redis,
    WebHdfs,
    S3,
    Guests,
}

impl Api {
    fn how_to_name_ports(self) -> &'static str {
        match self {
            Self::WebHdfs => "name them in QUORATE_FILES",
            _ => "name them with --servers",
        }
    }

    /// The keys of its ports in a node's status, the preferred one first.
    fn ports(self) -> &'static [&'static str] {
        match self {
            Self::ZooKeeper if admin::speaks_tls() => &["zookeeper_tls", "zookeeper"],
            Self::ZooKeeper => &["zookeeper", "zookeeper_tls"],
            Self::Etcd => &["etcd"],
            Self::Redis => &["redis"],
            Self::WebHdfs => &["webhdfs"],
            Self::S3 => &["s3"],
            Self::Guests => &["guests"],
        }
    }
}

/// The status of a cluster, and the node that reported it. `S` is the type of the services' parts.
pub struct Survey<S = Services> {
    /// The admin port that answered.
    pub via: Address,
    /// Its answer.
    pub cluster: ClusterStatus<NodeStatus<S>>,
}

impl Target {
    /// The client ports of the nodes that are up.
    pub fn endpoints(&self, api: Api) -> Result<Endpoints, Failure> {
        Survey::<Services>::take(&self.addresses()?)?.endpoints(api)
    }
}

impl<S: Default + DeserializeOwned> Survey<S> {
    /// Asks the admin ports in turn, until it finds a node that can reach a majority of the voters. A
    /// partitioned node knows only its own status, so its answer is used as a last resort.
    pub fn take(admins: &[Address]) -> Result<Self, Failure> {
        let mut errors = Vec::new();
        let mut causes = Vec::new();
        let mut cut_off: Option<Self> = None;
        for via in admin::silent_last(admins) {
            let error = match request::send(&via, &api::CLUSTER.read_as(), TIMEOUT) {
                Ok(cluster) => {
                    let survey = Self { via, cluster };
                    // The usual ports of this machine may belong to several clusters.
                    if cut_off.as_ref().is_some_and(|it| it.cluster_id() != survey.cluster_id()) {
                        continue;
                    }
                    learn_voters(&survey.via, &survey.cluster);
                    if has_majority(&survey.cluster) {
                        return Ok(survey);
                    }
                    cut_off.get_or_insert(survey);
                    continue;
                }
                Err(error) => error,
            };
            causes.push(match error.kind == Kind::Refused && !error.is_failed_login {
                true => format!("{via}: it is not a Quorate admin port"),
                false => error.clone().naming(&via).to_string(),
            });
            errors.push(error);
        }
        let help = "is that the admin port of a running node? a cluster that asks for credentials needs a user's folder in --cluster";
        let is_refused = errors.iter().any(|it| it.kind == Kind::Refused && it.is_failed_login);
        let kind = if is_refused { Kind::Refused } else { Kind::Unreachable };
        let failure = Failure::new(kind, "reach the cluster", causes.join("; "), help);
        cut_off.ok_or(failure.with_failed_login(errors.iter().any(|it| it.is_failed_login)))
    }
}

impl<S> Survey<S> {
    /// The nodes that are up: the members, and then the workers.
    pub fn nodes(&self) -> impl Iterator<Item = &NodeStatus<S>> {
        let workers = self.cluster.workers.values().filter_map(|worker| worker.status.as_ref());
        self.cluster.nodes.iter().chain(workers)
    }

    fn cluster_id(&self) -> Option<&str> {
        self.nodes().next().map(|node| &*node.cluster)
    }

    /// A node's admin port, if this machine can reach it.
    pub fn admin_of(&self, id: NodeId) -> Option<Address> {
        let member = self.cluster.members.get(&id).map(|member| &member.admin);
        let admin = member.or(self.cluster.workers.get(&id).map(|worker| &worker.admin))?.as_ref();
        Address::resolve(admin.filter(|admin| is_reachable(&self.via, admin))?).ok()
    }

    /// The admin port that answered, and then those of the other members. Those that are down
    /// come last.
    pub fn admins(&self) -> Vec<Address> {
        let mut members = Vec::from_iter(self.cluster.members.keys());
        members.sort_by_key(|id| self.cluster.unreachable.contains(id));
        let others = members.into_iter().filter_map(|id| self.admin_of(*id));
        let others = others.filter(|other| other.socket != self.via.socket);
        std::iter::once(self.via.clone()).chain(others).collect()
    }

    /// The admin port that answered, unless that node does not vote and a voter is up.
    pub fn voter(&self) -> Address {
        let ClusterStatus { members, workers, nodes, .. } = &self.cluster;
        let learners = members.values().filter(|it| !it.votes).map(|it| &it.admin);
        let mut others = learners.chain(workers.values().map(|it| &it.admin)).flatten();
        let is_other = others.any(|admin| self.via.is(admin));
        if !is_other {
            return self.via.clone();
        }
        let mut voters = nodes.iter().filter(|it| members.get(&it.id).is_some_and(|it| it.votes));
        let voter = voters.find_map(|node| self.admin_of(node.id));
        voter.unwrap_or_else(|| self.via.clone())
    }

    /// The client ports of the nodes that are up.
    pub fn endpoints(&self, api: Api) -> Result<Endpoints, Failure> {
        let ports = self.ports(api).map_err(|cause| {
            let what = format!("find the {} ports of the cluster at {}", api.ports()[0], self.via);
            Failure::new(Kind::Unreachable, what, cause, api.how_to_name_ports())
        })?;
        let addresses = ports.iter().map(|port| port.address.clone()).collect();
        Ok(Endpoints { addresses, tls: admin::tls(ports[0].tls)? })
    }

    /// Returns at least one port. All have TLS, or none has.
    pub fn ports(&self, api: Api) -> Result<Vec<&ClientPort>, &'static str> {
        let mut nodes: Vec<_> = self.nodes().collect();
        // Workers come first, so that data does not pass through a voter. A chunk's first replica is
        // on the node that receives it, so each run starts at another worker.
        if api == Api::WebHdfs {
            nodes.rotate_left(self.cluster.nodes.len());
            let workers = nodes.len() - self.cluster.nodes.len();
            nodes[..workers].rotate_left(std::process::id() as usize % workers.max(1));
        }
        let named = |name: &&str| nodes.iter().filter_map(|node| node.ports.get(*name)).collect();
        let served = api.ports().iter().map(named).find(|it: &Vec<_>| !it.is_empty());
        let mut ports: Vec<_> = served.ok_or("no running node serves it")?;
        ports.retain(|port| is_reachable(&self.via, &port.address));
        let tls = ports.first().ok_or("the nodes serve it only on their loopback addresses")?.tls;
        ports.retain(|port| port.tls == tls);
        Ok(ports)
    }
}

/// Whether an address that a node has reported is valid on this machine. Another host's loopback address is
/// not, because here it could lead to a different cluster.
pub(crate) fn is_reachable(via: &Address, reported: &str) -> bool {
    let host = host_of(reported);
    let is_loopback = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    !is_loopback || via.socket.ip().is_loopback()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn found(via: &str, api: Api) -> Result<String, &'static str> {
        let port = |address: &str, tls: bool| json!({ "address": address, "tls": tls });
        let first = json!({ "etcd": port("a:1", true), "redis": port("127.0.0.1:2", false), "webhdfs": port("a:3", false) });
        let second = json!({ "etcd": port("b:1", false), "zookeeper_tls": port("b:4", true) });
        let worker = json!({ "id": 4, "ports": { "webhdfs": port("w:3", false) } });
        let cluster = json!({
            "nodes": [{ "id": 1, "ports": first }, { "id": 2, "ports": second }], "unreachable": [3],
            "workers": { "4": { "address": "w:9", "rack": "", "draining": false, "status": worker } },
        });
        let via = Address::resolve(via).unwrap();
        let survey: Survey = Survey { via, cluster: serde_json::from_value(cluster).unwrap() };
        Ok(survey.ports(api)?.iter().map(|port| &*port.address).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn only_ports_that_a_client_on_this_machine_can_use_together_are_found() {
        let here = "127.0.0.1:8080";
        let there = "192.0.2.1:8080";
        for (via, api, expected) in [
            (there, Api::Etcd, Ok("a:1")),
            (there, Api::ZooKeeper, Ok("b:4")),
            (there, Api::WebHdfs, Ok("w:3 a:3")),
            (here, Api::Redis, Ok("127.0.0.1:2")),
            (there, Api::Redis, Err("the nodes serve it only on their loopback addresses")),
            (here, Api::Guests, Err("no running node serves it")),
        ] {
            assert_eq!(found(via, api), expected.map(str::to_owned), "{api:?} via {via}");
        }
    }
}
