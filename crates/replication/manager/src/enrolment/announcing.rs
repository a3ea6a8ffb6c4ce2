//! Tells the cluster this node's new address or names. A node that has moved is not reached on its member
//! port, so it uses a voter's admin port, and authenticates with its key.

use quorate_roster::host_of;

use super::EnrolError::Unavailable;
use super::{Claim, EnrolError, Renewed, is_same_host};
use crate::Node;
use crate::effects::File;

impl Node {
    /// Returns the address and names that the cluster has yet to record. A member issues itself certificates
    /// for them at once: the other members may all have moved too, and must accept each other's connections
    /// before anything can be committed.
    pub(super) async fn certify_claim(&self) -> Option<Claim> {
        let claim = self.config.unannounced.clone()?;
        let certify = async {
            self.write(File::Announced(None)).await?;
            let request = self.renew_request(Some(&claim)).await?;
            self.store_certificates(self.issue(&request).await?).await
        };
        _ = certify.await;
        Some(claim)
    }

    /// Tries once to have the claim recorded. Returns the claim if it should be retried.
    pub(super) async fn announce(&self, claim: Claim) -> Option<Claim> {
        let Claim { address, names } = &claim;
        match self.have_recorded(&claim).await {
            Ok(()) => {
                tracing::info!(address, ?names, "the cluster has this node's address and names")
            }
            Err(Unavailable(_)) => return Some(claim),
            Err(error) => {
                tracing::error!(%error, address, ?names, "the cluster refuses this node's address or names");
            }
        }
        None
    }

    async fn have_recorded(&self, claim: &Claim) -> Result<(), EnrolError> {
        let request = self.renew_request(Some(claim)).await?;
        let mut answer = self.renew(&request).await;
        for voter in self.other_voters() {
            if let Err(Unavailable(_)) | Ok(Renewed { is_recorded: false, .. }) = answer {
                answer = self.ask_to_renew(voter, &request).await;
            }
        }
        let Renewed { certificates, is_recorded: true } = answer? else {
            return Err(Unavailable("no majority has recorded it".into()));
        };
        self.store_certificates(certificates).await?;
        Ok(self.write(File::Announced(Some(claim.clone()))).await?)
    }

    /// Gets certificates for the address that `node move` has given this member. The others may
    /// have stopped reaching it before it has learned that address.
    pub(super) async fn follow_roster(&self) -> Option<()> {
        let listed = self.placement().roster.members.remove(&self.id)?;
        let names = self.stored_certificates().await.names;
        let is_certified = |host: &str| names.iter().any(|name| is_same_host(name, host));
        if !is_certified(host_of(&listed.address)) {
            return self.renew_own(None).await.ok();
        }
        if !self.heard_members().is_empty() {
            return None;
        }
        let request = self.renew_request(None).await.ok()?;
        for voter in self.other_voters() {
            if let Ok(Renewed { certificates, .. }) = self.ask_to_renew(voter, &request).await
                && !self.lookups.names_in(&certificates.member).iter().all(|it| is_certified(it))
            {
                return self.store_certificates(certificates).await.ok();
            }
        }
        None
    }
}
