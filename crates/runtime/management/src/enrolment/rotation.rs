//! Replaces the authority in two steps. After the first, old and new certificates work everywhere.
//! The second ends the trust in the old ones.

use quorate_runtime::records::Section;
use serde_json::{Value, json};

use super::EnrolError::Refused;
use super::{EnrolError, Enrolment};
use crate::authority::{Signer, revoked};

impl Enrolment {
    /// Creates new CAs, which sign from now on. An operator may bring the one for the client ports.
    pub async fn rotate(&self, own: Option<Signer>) -> Result<Value, EnrolError> {
        let (records, authority) = self.authority()?;
        let new = authority.rotated(own)?;
        self.records.commit(new.edits(&records)).await?;
        Ok(json!({ "generation": new.trust.generation, "fingerprint": new.fingerprint() }))
    }

    /// Ends the trust in the former CAs. Without `force`, nodes and users must have renewed.
    pub async fn retire(&self, force: bool) -> Result<Value, EnrolError> {
        let (records, authority) = self.authority()?;
        if !authority.is_rotating() {
            return Err(Refused("there is no former authority".into()));
        }
        let behind = self.without_certificate_of(&authority.member_issuer()).await;
        if !behind.is_empty() && !force {
            let cause = format!("these nodes are down or have not renewed yet: {behind:?}");
            return Err(Refused(cause));
        }
        let rotated = records.section_version(Section::TRUST);
        let stale = records.list(Section::USERS).filter(|(_, user)| user.version < rotated);
        let stale: Vec<_> = stale.map(|(name, _)| name).collect();
        if !stale.is_empty() && !force {
            let names = stale.join(", ");
            return Err(Refused(format!("these users still need `quorate user rotate`: {names}")));
        }
        let new = authority.retired();
        let revoked = revoked::former_authorities(&records, &authority.trust);
        self.records.commit([new.edits(&records), revoked].concat()).await?;
        Ok(json!({ "generation": new.trust.generation, "fingerprint": new.fingerprint() }))
    }

    async fn without_certificate_of(&self, issuer: &str) -> Vec<u64> {
        let client = self.reporter.client();
        let (cluster, workers) = tokio::join!(client.cluster(), client.workers());
        let all = cluster.nodes.into_iter().chain(workers.into_values().filter_map(|it| it.status));
        let has_renewed = |status: &Value| {
            let mut certificates = status["certificates"].as_array().into_iter().flatten();
            certificates.any(|it| it["issuer"] == issuer)
        };
        let renewed: Vec<_> = all.filter(has_renewed).filter_map(|it| it["id"].as_u64()).collect();
        let nodes = self.placement().addresses().into_keys().map(|node| node.0);
        nodes.filter(|node| !renewed.contains(node)).collect()
    }
}
