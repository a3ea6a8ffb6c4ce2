//! A voter's answers to a node that joins, renews its certificates or moves.

use quorate_contracts::{ClusterId, NodeId};
use quorate_controller::addresses::next_change;
use quorate_controller::guard::departure;
use quorate_controller::joining::{
    Admitted, Applicant, Application, Enrolled, Shape, admit, removal,
};
use quorate_roster::{Placement, host_of, node_name};

use super::EnrolError::{Denied, Refused, Unavailable};
use super::messages::{move_statement, renew_statement};
use super::{Claim, EnrolError, JoinRequest, NodeCertificates, RenewRequest, Renewed, not_ready};
use crate::Node;
use crate::effects::{Effect, NodeSubject, Signature};

/// The reply to a successful join.
pub struct Admission {
    /// The cluster's id.
    pub cluster: ClusterId,
    /// The node's id.
    pub node: NodeId,
    /// The other nodes.
    pub placement: Placement,
    /// The cluster-wide choices made by `quorate init`.
    pub shape: Shape,
    /// Its certificates.
    pub certificates: NodeCertificates,
}

impl Node {
    /// Gives a new node its id and its certificates.
    pub async fn join(&self, request: JoinRequest) -> Result<Admission, EnrolError> {
        self.authority()?;
        // The new node gets the roster's addresses, and at least this voter's must be right.
        if self.is_announcing.get() {
            return Err(Unavailable(
                "the cluster has not recorded this node's new address yet".into(),
            ));
        }
        request.verify(|key, text, signature| self.lookups.is_signed(key, text, signature))?;
        let JoinRequest { secret, applicant, replaces, .. } = request;
        let application =
            Application { token: self.lookups.token_key(&secret), applicant, replaces };
        // A refusal is final for the joining host, so rule out a stale view first.
        if admit(self.local_state().view(), &application).is_err() {
            self.catch_up().await?;
        }
        let known = self.local_state();
        let Admitted { node, edits, replaced } = admit(known.view(), &application)?;
        let applicant = application.applicant;
        self.lookups.check_names(known.view(), &applicant).map_err(Refused)?;
        let address = applicant.address.clone();
        let certificates = self.sign_node(node, applicant).await?;
        let removal = match replaced {
            Some(dead) => {
                let known = self.survey_members().await;
                let change = removal(known.survey(), dead)?;
                self.check_data(&departure(known.survey(), [dead].into())).await?;
                Some(change)
            }
            None => None,
        };
        self.commit(edits).await?;
        if let Some(removal) = removal {
            self.propose(removal).await?;
        }
        let replaced = replaced.map(|it| it.0);
        tracing::info!(node = node.0, address, replaced, "admitted a node");
        let shape = Shape::wanted(&known.records)?.ok_or_else(not_ready)?;
        Ok(Admission {
            cluster: self.config.cluster,
            node,
            placement: self.placement(),
            shape,
            certificates,
        })
    }

    async fn sign_node(&self, node: NodeId, of: Applicant) -> Result<NodeCertificates, EnrolError> {
        let (records, _) = self.authority()?;
        let subject = NodeSubject { node, public_key: of.public_key, hosts: of.hosts };
        Ok(self.ask(|done| Effect::Sign(Signature::Node(records, subject, done))).await?)
    }

    /// Issues new certificates for a node's known key, and records its claim. Only recording the claim needs
    /// a majority.
    pub async fn renew(&self, request: &RenewRequest) -> Result<Renewed, EnrolError> {
        let applicant = self.verify(request)?;
        let is_recorded = match request.claim {
            Some(_) => match self.record(request, &applicant).await {
                Err(Unavailable(_)) => false,
                recorded => recorded.map(|()| true)?,
            },
            None => false,
        };
        Ok(Renewed { certificates: self.issue(request).await?, is_recorded })
    }

    /// Checks a request's signatures. Returns the node's key, address and names, with its claim applied.
    fn verify(&self, request: &RenewRequest) -> Result<Applicant, EnrolError> {
        let RenewRequest { node, ref signature, ref claim, .. } = *request;
        let (records, _) = self.authority()?;
        if records.is_revoked(&node_name(node)) {
            return Err(Denied(format!("node {} was removed from the cluster", node.0)));
        }
        let known = Enrolled::read(&records, node);
        let known =
            known.ok_or_else(|| Unavailable(format!("node {} is not known here", node.0)))?;
        let is_own = |text: &str, signature: &str| {
            self.lookups.is_signed(&known.applicant.public_key, text, signature)
        };
        let is_claimed =
            |(claim, signature): &(Claim, String)| is_own(&move_statement(node, claim), signature);
        if !is_own(&renew_statement(node), signature) || !claim.iter().all(is_claimed) {
            return Err(Denied(format!("the key is not that of node {}", node.0)));
        }
        let Some((claim, _)) = claim else { return Ok(known.applicant) };
        let applicant = claim.applied_to(&known.applicant);
        self.lookups.check_names(self.local_state().view(), &applicant).map_err(Refused)?;
        Ok(applicant)
    }

    /// Issues a node's certificates. They also name the host in the roster, which `node move` may have
    /// changed.
    pub(super) async fn issue(
        &self,
        request: &RenewRequest,
    ) -> Result<NodeCertificates, EnrolError> {
        let mut applicant = self.verify(request)?;
        let listed = self.placement().roster.members.remove(&request.node);
        let listed = listed.map(|member| host_of(&member.address).to_owned());
        applicant.hosts.extend(listed.filter(|host| !applicant.hosts.contains(host)));
        self.sign_node(request.node, applicant).await
    }

    async fn record(&self, request: &RenewRequest, claim: &Applicant) -> Result<(), EnrolError> {
        let node = request.node;
        // A partitioned node has a stale view, and its proposal would only time out, so fail early.
        let progress = self.group_progress().await;
        progress.filter(|it| it.has_converged).ok_or_else(not_ready)?;
        loop {
            let moved = |member: &_, address: &str| self.lookups.moved(member, address);
            let known = self.survey_members().await;
            match next_change(known.survey(), node, request.run, claim, moved)? {
                Some(change) => self.propose(change).await?,
                None => return Ok(()),
            }
        }
    }
}
