//! The routes of sessions and of OpenID issuers.

use std::collections::BTreeMap;

use quorate_contracts::admin_routes;
use quorate_runtime::cluster::users::{ADMIN, Grant, SessionSecrets};
use serde::{Deserialize, Serialize};

admin_routes! {
    pub const ROUTES;
    /// Exchanges an issuer's `token` for a session of `user` that lasts `seconds`.
    OPEN = POST "/sessions", Nothing, Secret, OpenRequest => Opened;
    /// The issuers, as far as a client needs them to get a token.
    PROVIDERS = GET "/sessions/issuers", Nothing, Read, () => Vec<Described>;
    /// Adds an issuer with `url`, and optionally `audience`, `ca` and `jwks`, or changes the last three.
    PUT_ISSUER = PUT "/issuers/{name}", Grant(ADMIN), Change, IssuerRequest => Described;
    /// Removes an issuer and its trust rules, which ends their sessions.
    REMOVE_ISSUER = DELETE "/issuers/{name}", Grant(ADMIN), Change, () => Described;
}

/// The longest life of a session.
pub const SECONDS_MAX: u64 = 43_200;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OpenRequest {
    pub user: String,
    pub token: String,
    pub seconds: u64,
}

#[derive(Serialize, Deserialize)]
pub struct Opened {
    #[serde(flatten)]
    pub session: SessionSecrets,
    pub grants: Vec<Grant>,
    /// The cluster's authorities, in PEM.
    pub ca: String,
    /// The addresses of the admin ports, and of each service's ports.
    pub admin: Vec<String>,
    pub clients: BTreeMap<String, Vec<String>>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct IssuerRequest {
    pub url: String,
    pub audience: Option<String>,
    pub ca: Option<String>,
    /// The text of a JWKS document. With it, the nodes never ask the issuer.
    pub jwks: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct Described {
    pub name: String,
    pub url: String,
    pub audience: String,
    pub ca: Option<String>,
    pub keys: Vec<crate::issuers::Key>,
    pub fetched_unix_s: Option<u64>,
}
