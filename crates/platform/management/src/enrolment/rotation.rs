//! Replaces the authority in two steps. After the first, old and new certificates work everywhere,
//! and the replacement can be abandoned. The second ends the trust in the old ones.

use quorate_controller::hosts;
use quorate_controller::joining::Enrolled;
use quorate_controller::rotation::may_retire;
use quorate_roster::{RecordEdit, Records};

use super::EnrolError::Refused;
use super::api::Generation;
use super::{EnrolError, Enrolment};
use crate::authority::{Authority, Signer};

impl Enrolment {
    /// Creates new CAs, which sign from now on. An operator may bring the one for the client ports.
    pub async fn rotate(&self, own: Option<Signer>) -> Result<Generation, EnrolError> {
        let (records, authority) = self.authority()?;
        let new = authority.rotated(own)?;
        for (node, enrolled) in Enrolled::all(&records) {
            new.check_names(&enrolled.applicant.hosts)
                .map_err(|error| Refused(format!("node {}: {error}", node.0)))?;
        }
        self.replace_authority(&records, &new, Vec::new()).await
    }

    /// Lets the former CAs sign again.
    pub async fn abandon(&self) -> Result<Generation, EnrolError> {
        let (records, authority) = self.authority()?;
        self.replace_authority(&records, &authority.abandoned(&records)?, Vec::new()).await
    }

    /// Ends the trust in the former CAs. Without `force`, nodes and users must have renewed.
    pub async fn retire(&self, force: bool) -> Result<Generation, EnrolError> {
        let (records, authority) = self.authority()?;
        if !authority.is_rotating() {
            return Err(Refused("there is no former authority".into()));
        }
        let mut edits = authority.revoke_former(&records);
        edits.extend(hosts::revoke_other_issuers(&records, &authority.issuers().clients));
        if !force {
            edits.push(may_retire(self.roles.survey_all().await.survey(), &authority.issuers())?);
        }
        self.replace_authority(&records, &authority.retired(), edits).await
    }

    async fn replace_authority(
        &self,
        records: &Records,
        new: &Authority,
        further: Vec<RecordEdit>,
    ) -> Result<Generation, EnrolError> {
        self.records.commit([new.edits(records), further].concat()).await?;
        Ok(Generation { generation: new.trust.generation, fingerprint: new.fingerprint() })
    }
}
