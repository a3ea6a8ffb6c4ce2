//! Tells the cluster this node's new address or names. A node that has moved is not reached on its
//! member port, so it uses a voter's admin port, and its key as the proof.

use quorate_runtime::config::address::host_of;
use quorate_runtime::threads::tasks::spawn_blocking;

use super::EnrolError::Unavailable;
use super::{EnrolError, Enrolment, Renewed};
use crate::addresses::Claim;
use crate::authority::names_of;

impl Enrolment {
    /// Returns what the cluster has yet to record. A member signs for it at once, because the others
    /// may all have moved too, and must accept each other before anything can be recorded.
    pub(super) async fn certify_claim(&self) -> Option<Claim> {
        let claim = self.files.unannounced()?;
        let certify = async {
            self.note_announced(None).await?;
            self.store(self.issue(&self.request(Some(&claim))?)?).await
        };
        _ = certify.await;
        Some(claim)
    }

    /// Makes one attempt. Returns the claim if it is worth another.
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
        let request = self.request(Some(claim))?;
        let mut answer = self.renew(&request).await;
        for voter in self.other_voters() {
            if let Err(Unavailable(_)) | Ok(Renewed { is_recorded: false, .. }) = answer {
                answer = self.ask(voter, request.clone()).await;
            }
        }
        let Renewed { certificates, is_recorded: true } = answer? else {
            return Err(Unavailable("no majority has recorded it".into()));
        };
        self.store(certificates).await?;
        self.note_announced(Some(claim.clone())).await
    }

    async fn note_announced(&self, claim: Option<Claim>) -> Result<(), EnrolError> {
        let files = self.files.clone();
        let write = move || files.set_announced(claim.as_ref());
        Ok(spawn_blocking(write).await.map_err(std::io::Error::other)??)
    }

    fn other_voters(&self) -> Vec<String> {
        let votes = self.placement().roster.voters().contains(&self.reporter.client().own);
        self.admin_addresses().split_off(usize::from(votes))
    }

    /// Gets certificates for the address that `node move` has given this member. The others may
    /// have stopped reaching it before it has learned that address.
    pub(super) async fn follow_roster(&self) -> Option<()> {
        let client = self.reporter.client();
        let listed = self.placement().roster.members.remove(&client.own)?;
        if !self.files.is_certified(host_of(&listed.address)) {
            return self.renew_own(None).await.ok();
        }
        client.members.heard().is_empty().then_some(())?;
        for voter in self.other_voters() {
            if let Ok(Renewed { certificates, .. }) =
                self.ask(voter, self.request(None).ok()?).await
                && !names_of(&certificates.member).iter().all(|it| self.files.is_certified(it))
            {
                return self.store(certificates).await.ok();
            }
        }
        None
    }
}
