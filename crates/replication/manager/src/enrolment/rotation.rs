//! Replaces the authority in two steps. After the first, old and new certificates work everywhere,
//! and the replacement can be abandoned. The second ends the trust in the old ones.

use quorate_controller::hosts;
use quorate_controller::rotation::may_retire;
use serde::{Deserialize, Serialize};

use super::EnrolError;
use crate::Node;
use crate::effects::{Effect, NewAuthority, Rotation, Signature};

/// The authority after a step.
#[derive(Serialize, Deserialize)]
pub struct Generation {
    /// Increases with each step.
    pub generation: u64,
    /// The fingerprint of the CA that signs for the client ports.
    pub fingerprint: String,
}

impl Node {
    /// Performs one step of a CA rotation. Without `force`, the former CAs are retired only after all nodes
    /// and users have renewed.
    pub async fn rotate(&self, step: Rotation, force: bool) -> Result<Generation, EnrolError> {
        let (records, issuers) = self.authority()?;
        let retires = matches!(step, Rotation::Retire);
        let sign = |done| Effect::Sign(Signature::Authority(records.clone(), step, done));
        let NewAuthority { mut edits, generation, fingerprint } = self.ask(sign).await?;
        if retires {
            edits.extend(hosts::revoke_other_issuers(&records, &issuers.clients));
        }
        if retires && !force {
            edits.push(may_retire(self.survey_all().await.survey(), &issuers)?);
        }
        self.commit(edits).await?;
        Ok(Generation { generation, fingerprint })
    }
}
