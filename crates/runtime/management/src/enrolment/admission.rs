//! A voter's answers to a node that joins or renews its certificates.

use std::net::IpAddr;

use quorate_contracts::NodeId;
use quorate_roster::{Placement, Role};
use quorate_runtime::address::{check_address, host_of};
use quorate_runtime::members::revocation::{is_revoked, node_name};
use quorate_runtime::records::{RecordEdit, Records, Section};
use rustls::pki_types::ServerName;

use super::EnrolError::{Denied, Refused, Unavailable};
use super::{
    Applicant, EnrolError, Enrolled, Enrolment, Invitation, JoinRequest, JoinRole, RenewRequest,
    Replaces, Shape, Welcome, not_ready, unix_s, voters,
};
use crate::authority::{NodeCertificates, is_signed, put, read};

/// The record of the highest id so far. No id is given out twice.
pub(super) const LAST_ID: &str = "last";
const HOSTS_MAX: usize = 16;

/// What a node signs to join.
pub(super) fn join_statement(applicant: &Applicant) -> String {
    format!("quorate join {} {}", applicant.address, applicant.hosts.join(","))
}

/// What a node signs to renew.
pub(super) fn renew_statement(node: u64) -> String {
    format!("quorate renew {node}")
}

fn is_host(name: &str) -> bool {
    ServerName::try_from(name).is_ok() && !name.parse().is_ok_and(|it: IpAddr| it.is_unspecified())
}

/// Whether a name has the form `*.DOMAIN`. Clients accept no wildcard below a top-level domain.
fn is_wildcard(name: &str) -> bool {
    let is_domain = |it: &str| matches!(ServerName::try_from(it), Ok(ServerName::DnsName(_)));
    name.strip_prefix("*.").is_some_and(|domain| domain.contains('.') && is_domain(domain))
}

impl Applicant {
    /// Checks the address and the names.
    pub fn check(&self) -> Result<(), String> {
        check_address(&self.address)?;
        let is_further_name = |it: &str| it != host_of(&self.address);
        let is_invalid = |it: &&String| !(is_host(it) || (is_wildcard(it) && is_further_name(it)));
        if let Some(host) = self.hosts.iter().find(is_invalid) {
            return Err(format!("{host:?} is not a host name or an address that others can dial"));
        }
        let is_named = self.hosts.iter().any(|it| it == host_of(&self.address));
        (is_named && self.hosts.len() <= HOSTS_MAX)
            .then_some(())
            .ok_or_else(|| format!("a node has at most {HOSTS_MAX} names, including its address"))
    }
}

/// The decision to admit a node.
#[derive(Debug)]
pub(super) struct Admitted {
    pub(super) node: NodeId,
    pub(super) edits: Vec<RecordEdit>,
    /// The node that must be dead, and leaves the cluster.
    pub(super) replaced: Option<NodeId>,
}

/// Decides about a request. A repeated request gets the same id, and costs no further use.
pub(super) fn admit(
    records: &Records,
    placement: &Placement,
    request: &JoinRequest,
    (cluster, now_s): (u64, u64),
) -> Result<Admitted, EnrolError> {
    let JoinRequest { secret, applicant, replaces, signature } = request;
    if !is_signed(&applicant.public_key, &join_statement(applicant), signature) {
        return Err(Denied("the request's signature is not valid".into()));
    }
    let mut edits = Vec::new();
    let known = Enrolled::all(records).find(|it| it.1.applicant.public_key == applicant.public_key);
    let (node, role) = match known {
        Some((node, Enrolled { pending: Some(role), .. })) if placement.role(node).is_none() => {
            (node, role)
        }
        Some((node, _)) => return Err(Refused(format!("node {} has this key", node.0))),
        None => {
            let (invitation, used) = Invitation::redeem(records, secret, now_s)?;
            let last = read(records, Section::NODES, LAST_ID).unwrap_or(0);
            let id = placement.addresses().keys().map(|it| it.0).fold(last, u64::max) + 1;
            edits.extend([used, put(records, Section::NODES, LAST_ID, &id)]);
            (NodeId(id), invitation.role)
        }
    };
    applicant.check().map_err(Refused)?;
    let replaced = find_replaced(records, placement, applicant, *replaces)?;
    let role = match replaced.and_then(|it| placement.role(it)) {
        Some(Role::Voter | Role::Learner) if role == JoinRole::Worker => {
            return Err(Denied("a token for workers cannot replace a voter or a learner".into()));
        }
        Some(Role::Voter) => JoinRole::Voter,
        _ => role,
    };
    let applicant = applicant.clone();
    let enrolled = Enrolled { applicant, pending: Some(role), joined_unix_s: now_s, cluster };
    edits.push(put(records, Section::NODES, &node.0.to_string(), &enrolled));
    Ok(Admitted { node, edits, replaced })
}

fn find_replaced(
    records: &Records,
    placement: &Placement,
    applicant: &Applicant,
    replaces: Replaces,
) -> Result<Option<NodeId>, EnrolError> {
    let addresses = placement.addresses();
    let is_loopback = |address: &String| {
        let host = host_of(address);
        host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
    };
    if is_loopback(&applicant.address) && !addresses.values().any(is_loopback) {
        return Err(Refused(
            "the other nodes cannot dial a loopback address; see --advertise".into(),
        ));
    }
    let holder = addresses.iter().find(|(_, it)| **it == applicant.address).map(|(id, _)| *id);
    let replaced = match replaces {
        Replaces::Nothing => None,
        Replaces::Node(id) => Some(NodeId(id)),
        Replaces::SameAddress => holder,
    };
    if let Some(NodeId(id)) = holder.filter(|it| Some(*it) != replaced) {
        let address = &applicant.address;
        return Err(Refused(format!(
            "node {id} has the address {address}. If its data is lost, add `--replace {id}`"
        )));
    }
    let last = read(records, Section::NODES, LAST_ID).unwrap_or(0);
    match replaced {
        Some(node) if addresses.contains_key(&node) => Ok(Some(node)),
        Some(NodeId(id)) if id > last || id == 0 => {
            Err(Refused(format!("the cluster has no node {id}")))
        }
        // It is gone already, perhaps after an earlier attempt.
        _ => Ok(None),
    }
}

impl Enrolment {
    /// Gives a new node its id and its certificates.
    pub async fn join(&self, request: JoinRequest) -> Result<Welcome, EnrolError> {
        let ((records, authority), placement) = (self.authority()?, self.placement());
        if placement.table.nodes.is_empty() {
            return Err(not_ready());
        }
        let Admitted { node, edits, replaced } =
            admit(&records, &placement, &request, (self.cluster.0, unix_s()))?;
        let Applicant { public_key, hosts, address } = &request.applicant;
        let certificates = authority.issue_node(node, public_key, hosts)?;
        if let Some(old) = replaced
            && self.roles.is_up(old).await
        {
            return Err(Refused(format!(
                "node {} is running; only a dead node is replaced",
                old.0
            )));
        }
        self.records.commit(edits).await?;
        if let Some(old) = replaced {
            self.roles.remove_dead(old).await?;
        }
        let replaced = replaced.map(|it| it.0);
        tracing::info!(node = node.0, address, replaced, "admitted a node");
        let (shape, voters) = (Shape::read(&records)?, voters(&self.placement()));
        Ok(Welcome { cluster: self.cluster.0, node: node.0, shape, voters, certificates })
    }

    /// Issues new certificates for a node's known key. This needs no majority.
    pub fn renew(&self, request: &RenewRequest) -> Result<NodeCertificates, EnrolError> {
        let (RenewRequest { node, signature }, (records, authority)) = (request, self.authority()?);
        if is_revoked(&records, &node_name(NodeId(*node))) {
            return Err(Denied(format!("node {node} was removed from the cluster")));
        }
        let known = read::<Enrolled>(&records, Section::NODES, &node.to_string());
        let Applicant { public_key, hosts, .. } =
            known.ok_or_else(|| Unavailable(format!("node {node} is not known here")))?.applicant;
        if !is_signed(&public_key, &renew_statement(*node), signature) {
            return Err(Denied(format!("the key is not that of node {node}")));
        }
        Ok(authority.issue_node(NodeId(*node), &public_key, &hosts)?)
    }
}
