//! The routes of joins, tokens and the authority.
#![expect(missing_docs, reason = "the routes describe their bodies")]

use quorate_contracts::admin_routes;
pub use quorate_manager::enrolment::Generation;
use quorate_runtime::cluster::users::{ADMIN, MEMBERS};
use serde::{Deserialize, Serialize};

use super::{JoinRequest, JoinRole, RenewRequest, Renewed, Terms, Welcome};

admin_routes! {
    pub const ROUTES;
    /// Admits a node, which proves itself with a token.
    JOIN = POST "/join", Nothing, Change, JoinRequest => Welcome;
    /// Renews the certificates of a node, which proves itself with its key.
    RENEW = POST "/renew", Nothing, Change, RenewRequest => Renewed;
    /// The tokens that can still be used.
    TOKENS = GET "/invitations", Grant(MEMBERS), Secret, () => Vec<ListedToken>;
    /// Creates a token with `role`, `uses` and `valid_s`.
    INVITE = POST "/invitations", Grant(MEMBERS), Change, Terms => NewToken;
    /// Revokes a token.
    REVOKE = DELETE "/invitations/{id}", Grant(MEMBERS), Change, () => Revoked;
    /// The cluster's CAs. On a voter, `?token=ID` adds a proof for the holder of that token.
    AUTHORITY = GET "/authority", Nothing, Read, () => PublicAuthority;
    /// Creates new CAs. `own` may hold an operator's certificates and key.
    ROTATE = POST "/authority/rotate", Grant(ADMIN), Change, RotateRequest => Generation;
    /// Ends the trust in the former CAs; with `force`, even if that locks somebody out.
    RETIRE = POST "/authority/retire", Grant(ADMIN), Change, RetireRequest => Generation;
    /// Lets the former CAs sign again.
    ABANDON = POST "/authority/abandon", Grant(ADMIN), Change, () => Generation;
}

#[derive(Serialize, Deserialize)]
pub struct ListedToken {
    pub id: String,
    pub role: JoinRole,
    pub uses: Option<u32>,
    pub expires_unix_s: Option<u64>,
}

#[derive(Serialize, Deserialize)]
pub struct NewToken {
    pub token: String,
    pub id: String,
}

#[derive(Serialize, Deserialize)]
pub struct Revoked {
    pub revoked: String,
}

#[derive(Serialize, Deserialize)]
pub struct PublicAuthority {
    pub ca: String,
    pub parents: String,
    pub generation: u64,
    pub proof: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RotateRequest {
    pub own: Option<(String, String)>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RetireRequest {
    pub force: bool,
}
