//! Answers the requests about join tokens.

use quorate_controller::joining::Invitation;
use quorate_manager::Node;
use quorate_roster::Records;

use super::api::{ListedToken, NewToken, PublicAuthority};
use super::token::prove;
use super::{EnrolError, Terms, Token, unix_s};
use crate::authority::Trust;

/// The maximum number of voter addresses in a token.
const ADDRESSES_MAX: usize = 3;

/// The answer to `GET /authority`: the CAs, and a proof for the holder of the token with this id.
pub fn describe_authority(records: &Records, token: Option<&str>) -> Option<PublicAuthority> {
    let Trust { clients, parents, generation, .. } = Trust::read(records)?;
    let invitation = token.and_then(|id| Invitation::read(records, id).ok()?);
    let proof = invitation.map(|it| prove(&it.key, &clients));
    Some(PublicAuthority { ca: clients, parents, generation, proof })
}

/// Answers the first request of a joining host: returns the CAs, with a proof for the holder of this token.
pub async fn authority_for(node: &Node, token: &str) -> Result<PublicAuthority, EnrolError> {
    let records = node.records_for_token(token).await?;
    Ok(describe_authority(&records, Some(token)).expect("the records have the authority"))
}

/// Creates a token for the user with the number `inviter`. Only this answer holds its text.
pub async fn invite(
    node: &Node,
    terms: Terms,
    inviter: Option<u32>,
) -> Result<NewToken, EnrolError> {
    let (_, issuers) = node.authority()?;
    let addresses = node.admin_addresses().into_iter().take(ADDRESSES_MAX).collect();
    let token = Token::generate(issuers.clients, addresses)?;
    node.invite(&token.key(), terms, inviter).await?;
    Ok(NewToken { token: token.text(), id: token.id() })
}

/// Lists the tokens that can still be used.
pub fn invitations(node: &Node) -> Result<Vec<ListedToken>, EnrolError> {
    let (records, _) = node.authority()?;
    let describe = |(id, it): (&str, Invitation)| ListedToken {
        id: id.into(),
        role: it.role,
        uses: it.uses,
        expires_unix_s: it.expires_unix_s,
    };
    Ok(Invitation::valid(&records, unix_s()).map(describe).collect())
}
