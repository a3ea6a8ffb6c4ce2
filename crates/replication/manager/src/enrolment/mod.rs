//! How nodes enter a cluster that `quorate init` has created, and stay in it.
//!
//! ```text
//! new host ── GET /authority, unverified ──▶ voter   the token says which CA to trust
//!          ── POST /join, verified ────────▶         the secret and a public key, for an id and certificates
//!          ── starts as a worker ──────────▶         the leader promotes it if it should vote
//! any node ── POST /renew ─────────────────▶         a signature, for new certificates and a new address
//! ```
//!
//! | file | what it does |
//! | --- | --- |
//! | here | tokens |
//! | `messages` | the bodies of the requests, and the authority's public record |
//! | `admission` | a voter's answers to a node that joins or renews |
//! | `renewal` | renews this node's certificates |
//! | `announcing` | tells the cluster this node's new address or names |
//! | `host_folder` | keeps the credential of the host's administrator |
//! | `rotation` | replaces the authority |

mod admission;
mod announcing;
mod host_folder;
mod messages;
mod renewal;
mod rotation;

use std::sync::Arc;
use std::time::Duration;

use quorate_controller::joining::{Invitation, Terms, TokenKey};
use quorate_controller::rotation::Issuers;
use quorate_roster::requests::RecordError;
use quorate_roster::{Records, Section};

use crate::Node;
use crate::effects::Effect;

pub use admission::Admission;
pub use messages::{
    Claim, EnrolError, JoinRequest, NodeCertificates, RenewRequest, Renewed, Trust, is_same_host,
    join_statement,
};
pub use rotation::Generation;

/// Long enough for an election.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// Returns the records and the CAs that sign, if this node is a member and has the authority's keys.
    pub fn authority(&self) -> Result<(Arc<Records>, Issuers), EnrolError> {
        self.require_member()?;
        let records = self.records();
        let issuers = self.lookups.issuers(&records)?.ok_or_else(not_ready)?;
        Ok((records, issuers))
    }

    /// The addresses of the voters' admin ports, this node's first.
    pub fn admin_addresses(&self) -> Vec<String> {
        self.lookups.admin_addresses(&self.placement())
    }

    fn require_member(&self) -> Result<(), EnrolError> {
        if self.config.is_worker {
            let voters = self.admin_addresses().join(", ");
            let cause = format!("this node is a worker; ask a voter: {voters}");
            return Err(EnrolError::Unavailable(cause));
        }
        Ok(())
    }

    /// Waits until this node has every change that any node has acknowledged so far.
    async fn catch_up(&self) -> Result<(), EnrolError> {
        self.require_member()?;
        let caught_up = self.timeout(CATCH_UP_TIMEOUT, self.ask(Effect::CatchUp)).await;
        caught_up.and_then(Result::ok).ok_or_else(not_ready)
    }

    /// Returns the records against which to check the join token with this id. A joining host gives up if its
    /// token is reported as unknown. So a worker, which stores no tokens, fails as unavailable, and a voter
    /// that lacks the token first catches up.
    pub async fn records_for_token(&self, id: &str) -> Result<Arc<Records>, EnrolError> {
        if self.records().get(Section::TOKENS, id).is_none() {
            self.catch_up().await?;
        }
        Ok(self.authority()?.0)
    }

    /// Stores a new token of the user with the number `inviter`.
    pub async fn invite(
        &self,
        key: &TokenKey,
        terms: Terms,
        inviter: Option<u32>,
    ) -> Result<(), EnrolError> {
        self.authority()?;
        let now_s = self.observed().unix_s;
        let plan = |records: &Records| Ok(Invitation::create(records, key, terms, inviter, now_s));
        Ok(self.update(plan).await?)
    }

    /// Revokes a token. The nodes that have used it stay.
    pub async fn revoke_invitation(&self, id: &str) -> Result<(), EnrolError> {
        self.records_for_token(id).await?;
        let plan = |records: &Records| match records.get(Section::TOKENS, id) {
            Some(_) => Ok(vec![records.delete(Section::TOKENS, id)]),
            None => Err(RecordError::Refused("the cluster has no token with this id".into())),
        };
        Ok(self.update(plan).await?)
    }
}

fn not_ready() -> EnrolError {
    EnrolError::Unavailable("the node has not caught up yet".into())
}
