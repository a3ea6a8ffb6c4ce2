//! A voter's answers to a node that joins, renews its certificates or moves.

use std::net::IpAddr;

use quorate_contracts::NodeId;
use quorate_controller::addresses::next_change;
use quorate_controller::guard::departure;
use quorate_controller::joining::{Admitted, Application, Enrolled, admit, removal};
use quorate_roster::{Placement, node_name};
use quorate_runtime::config::address::host_of;

use super::EnrolError::{Denied, Refused, Unavailable};
use super::token::key_of;
use super::{
    Applicant, EnrolError, Enrolment, JoinRequest, RenewRequest, Renewed, Shape, Welcome,
    not_ready, voters,
};
use crate::addresses::{Claim, check_hosts};
use crate::authority::{NodeCertificates, is_signed};

/// What a node signs to join.
pub(super) fn join_statement(applicant: &Applicant) -> String {
    format!("quorate join {} {}", applicant.address, applicant.hosts.join(","))
}

/// What a node signs to renew.
pub(super) fn renew_statement(node: NodeId) -> String {
    format!("quorate renew {}", node.0)
}

/// What a node signs to change its address or its names.
pub(super) fn move_statement(node: NodeId, claim: &Claim) -> String {
    format!("quorate move {} {}", node.0, serde_json::json!(claim))
}

/// Checks that other nodes could dial a node, and that its names are well formed.
fn check_reachable(applicant: &Applicant, placement: &Placement) -> Result<(), EnrolError> {
    check_hosts(&applicant.address, &applicant.hosts).map_err(Refused)?;
    let is_loopback = |address: &String| {
        let host = host_of(address);
        host == "localhost" || host.parse().is_ok_and(|it: IpAddr| it.is_loopback())
    };
    if is_loopback(&applicant.address) && !placement.addresses().values().any(is_loopback) {
        let cause = "the other nodes cannot dial a loopback address; see --advertise";
        return Err(Refused(cause.into()));
    }
    Ok(())
}

impl JoinRequest {
    /// Checks the signature.
    pub(super) fn application(self) -> Result<Application, EnrolError> {
        let Self { secret, applicant, replaces, signature } = self;
        if !is_signed(&applicant.public_key, &join_statement(&applicant), &signature) {
            return Err(Denied("the request's signature is not valid".into()));
        }
        Ok(Application { token: key_of(&secret), applicant, replaces })
    }
}

impl Enrolment {
    /// Gives a new node its id and its certificates.
    pub async fn join(&self, request: JoinRequest) -> Result<Welcome, EnrolError> {
        let (records, authority) = self.authority()?;
        let known = self.roles.knowledge();
        let application = request.application()?;
        let Admitted { node, edits, replaced } = admit(known.view(), &application)?;
        let Applicant { public_key, hosts, address } = &application.applicant;
        check_reachable(&application.applicant, known.view().placement)?;
        authority.check_names(hosts)?;
        let certificates = authority.issue_node(node, public_key, hosts)?;
        let removal = match replaced {
            Some(dead) => {
                let known = self.roles.survey_members().await;
                let change = removal(known.survey(), dead)?;
                self.roles.check_data(&departure(known.survey(), [dead].into())).await?;
                Some(change)
            }
            None => None,
        };
        self.records.commit(edits).await?;
        if let Some(removal) = removal {
            self.roles.propose(removal).await?;
        }
        let replaced = replaced.map(|it| it.0);
        tracing::info!(node = node.0, address, replaced, "admitted a node");
        Ok(Welcome {
            cluster: known.view().cluster,
            node,
            shape: Shape::wanted(&records)?.ok_or_else(not_ready)?,
            voters: voters(&self.placement()),
            certificates,
        })
    }

    /// Issues new certificates for a node's known key, and records its claim. Only that needs a
    /// majority.
    pub async fn renew(&self, request: &RenewRequest) -> Result<Renewed, EnrolError> {
        let applicant = self.verify(request)?;
        let is_recorded = match request.claim {
            Some(_) => match self.record(request, &applicant).await {
                Err(Unavailable(_)) => false,
                recorded => recorded.map(|()| true)?,
            },
            None => false,
        };
        Ok(Renewed { certificates: self.issue(request)?, is_recorded })
    }

    /// Returns what a request's node says about itself, if the signatures are right.
    fn verify(&self, request: &RenewRequest) -> Result<Applicant, EnrolError> {
        let RenewRequest { node, ref signature, ref claim, .. } = *request;
        let (records, authority) = self.authority()?;
        if records.is_revoked(&node_name(node)) {
            return Err(Denied(format!("node {} was removed from the cluster", node.0)));
        }
        let known = Enrolled::read(&records, node);
        let known =
            known.ok_or_else(|| Unavailable(format!("node {} is not known here", node.0)))?;
        let is_own =
            |text: &str, signature| is_signed(&known.applicant.public_key, text, signature);
        let is_claimed = |(claim, signature): &(Claim, String)| {
            is_signed(&known.applicant.public_key, &move_statement(node, claim), signature)
        };
        if !is_own(&renew_statement(node), signature) || !claim.iter().all(is_claimed) {
            return Err(Denied(format!("the key is not that of node {}", node.0)));
        }
        let Some((claim, _)) = claim else { return Ok(known.applicant) };
        let applicant = claim.applied_to(&known.applicant);
        check_reachable(&applicant, &self.placement())?;
        authority.check_names(&applicant.hosts)?;
        Ok(applicant)
    }

    /// The certificates also name the host in the roster, which `node move` may have changed.
    pub(super) fn issue(&self, request: &RenewRequest) -> Result<NodeCertificates, EnrolError> {
        let Applicant { public_key, mut hosts, .. } = self.verify(request)?;
        let node = request.node;
        let listed = self.placement().roster.members.remove(&node);
        let listed = listed.map(|member| host_of(&member.address).to_owned());
        hosts.extend(listed.filter(|host| !hosts.contains(host)));
        Ok(self.authority()?.1.issue_node(node, &public_key, &hosts)?)
    }

    async fn record(&self, request: &RenewRequest, claim: &Applicant) -> Result<(), EnrolError> {
        let node = request.node;
        let catalog = self.reporter.client().catalog;
        // A node that is cut off has an old view, and would only wait for its proposal to time out.
        let progress = self.roles.node.membership.has_converged().await;
        progress.filter(|(_, has_converged)| *has_converged).ok_or_else(not_ready)?;
        loop {
            let moved = |member: &_, address: &str| catalog.moved(member, address);
            let known = self.roles.survey_members().await;
            match next_change(known.survey(), node, request.run, claim, moved)? {
                Some(change) => self.roles.propose(change).await?,
                None => return Ok(()),
            }
        }
    }
}
