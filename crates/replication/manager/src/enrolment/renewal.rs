//! Renews this node's certificates halfway through their lifetime, and when the authority changes.

use std::time::Duration;

use quorate_contracts::NodeId;

use super::EnrolError::Unavailable;
use super::messages::{move_statement, renew_statement};
use super::{Claim, EnrolError, NodeCertificates, RenewRequest, Renewed, Trust};
use crate::Node;
use crate::effects::{Effect, File, Query, Signature, StoredCertificates};

const RETRY: Duration = Duration::from_secs(2);
const ANNOUNCE_EVERY: Duration = Duration::from_secs(1);
/// The longest sleep, because the wall clock may jump.
const SLEEP_S_MAX: u64 = 10;
/// How many times a node polls for the voters to agree on the time, before it renews without that agreement.
const AGREEMENT_WAITS: usize = 50;
const AGREEMENT_WAIT: Duration = Duration::from_millis(200);

impl Node {
    pub(crate) async fn keep_renewed(&self) {
        let mut logged = None;
        let mut claim = self.certify_claim().await;
        loop {
            if let Some(pending) = claim.take() {
                claim = self.announce(pending).await;
                self.is_announcing.set(claim.is_some());
            }
            let changed = self.records_change();
            let known = self.known_generation();
            let stored = self.stored_certificates().await;
            if stored.generation >= known && stored.fresh_for_s > 0 {
                let sleep = Duration::from_secs(stored.fresh_for_s.min(SLEEP_S_MAX));
                let sleep = if claim.is_some() { ANNOUNCE_EVERY } else { sleep };
                if self.timeout(sleep, changed).await.is_none() && claim.is_none() {
                    self.follow_roster().await;
                }
                continue;
            }
            if self.wait_for_agreement().await {
                continue;
            }
            let error = self.renew_own(claim.as_ref()).await.err();
            match &error {
                None => tracing::info!("renewed this node's certificates"),
                Some(_) if error == logged => {}
                Some(error) => tracing::warn!(%error, "cannot renew this node's certificates yet"),
            }
            logged = error;
            self.sleep(RETRY).await;
        }
    }

    fn known_generation(&self) -> u64 {
        Trust::read(&self.records()).map_or(0, |trust| trust.generation)
    }

    pub(super) async fn stored_certificates(&self) -> StoredCertificates {
        let trust = Trust::read(&self.records());
        self.ask(|done| Effect::Query(Query::Certificates(trust, done))).await
    }

    /// Waits a while for the voters to agree on the time. Returns true only if they reached agreement during
    /// this wait.
    async fn wait_for_agreement(&self) -> bool {
        if self.observed().is_time_agreed {
            return false;
        }
        for _ in 0..AGREEMENT_WAITS {
            self.sleep(AGREEMENT_WAIT).await;
            if self.observed().is_time_agreed {
                return true;
            }
        }
        false
    }

    /// Renews this node's certificates. A member signs them itself, so that a cluster recovers from an outage
    /// of any length.
    pub(super) async fn renew_own(&self, claim: Option<&Claim>) -> Result<(), EnrolError> {
        let request = self.renew_request(claim).await?;
        let mut stored = async { self.store_certificates(self.issue(&request).await?).await }.await;
        for voter in self.other_voters() {
            if let Err(Unavailable(_)) = stored {
                stored = match self.ask_to_renew(voter, &request).await {
                    Ok(renewed) => self.store_certificates(renewed.certificates).await,
                    Err(error) => Err(error),
                };
            }
        }
        stored
    }

    pub(super) fn other_voters(&self) -> impl Iterator<Item = NodeId> {
        self.placement().roster.voters().into_iter().filter(|voter| *voter != self.id)
    }

    pub(super) async fn renew_request(
        &self,
        claim: Option<&Claim>,
    ) -> Result<RenewRequest, EnrolError> {
        let sign = |text| self.ask(|done| Effect::Sign(Signature::Statement(text, done)));
        let claim = match claim {
            Some(claim) => Some((claim.clone(), sign(move_statement(self.id, claim)).await?)),
            None => None,
        };
        let signature = sign(renew_statement(self.id)).await?;
        Ok(RenewRequest { node: self.id, signature, claim, run: self.config.run })
    }

    pub(super) async fn ask_to_renew(
        &self,
        voter: NodeId,
        request: &RenewRequest,
    ) -> Result<Renewed, EnrolError> {
        self.ask(|done| Effect::Renew(voter, request.clone(), done)).await
    }

    /// Stores certificates, unless their authority is older than the one that this node knows.
    pub(super) async fn store_certificates(&self, new: NodeCertificates) -> Result<(), EnrolError> {
        let stored = self.stored_certificates().await;
        if new.trust.generation < self.known_generation().max(stored.generation) {
            return Err(Unavailable("the voter has not caught up yet".into()));
        }
        Ok(self.write(File::Certificates(Box::new(new))).await?)
    }
}
