//! The operations on tokens.

use quorate_controller::joining::Invitation;
use quorate_runtime::cluster::records::{RecordError, Records, Section};

use super::api::{ListedToken, NewToken, PublicAuthority, Revoked};
use super::token::prove;
use super::{EnrolError, Enrolment, Terms, Token, not_ready, unix_s};
use crate::authority::Trust;

/// The number of voters that a token names.
const ADDRESSES_MAX: usize = 3;

/// The answer to `GET /authority`: the CAs, and a proof for the holder of the token with this id.
pub fn describe_authority(records: &Records, token: Option<&str>) -> Option<PublicAuthority> {
    let Trust { clients, parents, generation, .. } = Trust::read(records)?;
    let invitation = token.and_then(|id| Invitation::read(records, id).ok()?);
    let proof = invitation.map(|it| prove(&it.key, &clients));
    Some(PublicAuthority { ca: clients, parents, generation, proof })
}

impl Enrolment {
    /// The first answer to a host that joins. That host gives up if its token seems unknown, so a
    /// worker, which has no tokens, does not answer, and a starting voter first catches up.
    pub async fn authority_for(&self, token: &str) -> Result<PublicAuthority, EnrolError> {
        self.reporter.client().users.caught_up().await;
        let (records, _) = self.authority()?;
        describe_authority(&records, Some(token)).ok_or_else(not_ready)
    }

    /// Creates a token for the user with the number `inviter`. Only this answer holds its text.
    pub async fn invite(&self, terms: Terms, inviter: Option<u32>) -> Result<NewToken, EnrolError> {
        let (_, authority) = self.authority()?;
        let now_s = unix_s();
        let addresses = self.admin_addresses().into_iter().take(ADDRESSES_MAX).collect();
        let token = Token::generate(authority.fingerprint(), addresses)?;
        let plan = |records: &Records| {
            Ok((Invitation::create(records, &token.key(), terms, inviter, now_s), ()))
        };
        self.records.update(plan).await?;
        Ok(NewToken { token: token.text(), id: token.id() })
    }

    /// Lists the tokens that can still be used.
    pub fn invitations(&self) -> Result<Vec<ListedToken>, EnrolError> {
        let (records, _) = self.authority()?;
        let now_s = unix_s();
        let describe = |(id, it): (&str, Invitation)| ListedToken {
            id: id.into(),
            role: it.role,
            uses: it.uses,
            expires_unix_s: it.expires_unix_s,
        };
        Ok(Invitation::valid(&records, now_s).map(describe).collect())
    }

    /// Revokes a token. The nodes that have used it stay.
    pub async fn revoke_invitation(&self, id: &str) -> Result<Revoked, EnrolError> {
        self.authority()?;
        let plan = |records: &Records| match records.get(Section::TOKENS, id) {
            Some(_) => Ok((vec![records.delete(Section::TOKENS, id)], ())),
            None => Err(RecordError::Refused("the cluster has no token with this id".into())),
        };
        self.records.update(plan).await?;
        Ok(Revoked { revoked: id.into() })
    }
}
