//! The routes that manage users. Those that need no grant are for admins, and for the named user.

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, admin_routes};
use quorate_runtime::cluster::records::Issued;
use quorate_runtime::cluster::users::{ADMIN, Grant, Refusal, Secrets, TrustRule};
use serde::{Deserialize, Serialize};

admin_routes! {
    pub const ROUTES;
    /// The users, without secrets.
    LIST = GET "/users", Grant(ADMIN), Read, () => Vec<Described>;
    /// Adds a user with `grants` and a certificate for `days`, and answers with the secrets. The name of
    /// a removed user needs `?inherit=true`.
    ADD = POST "/users/{name}", Grant(ADMIN), Change, UserRequest => Changed;
    /// Removes a user, and answers with what the user had.
    REMOVE = DELETE "/users/{name}", Grant(ADMIN), Change, () => Removed;
    /// Gives a user exactly these `grants` and further access `keys`, and lists the differences. With
    /// `dry_run`, it changes nothing, and the user need not exist.
    DECLARE = PUT "/users/{name}", Grant(ADMIN), Change, UserRequest => Declared;
    /// Adds `grants`. If a login without an instance would then reach another one, it needs
    /// `?move_login=true`.
    GRANT = POST "/users/{name}/grant", Grant(ADMIN), Change, UserRequest => Changed;
    /// Takes `grants` away. It may need `?move_login=true` too.
    REVOKE = POST "/users/{name}/revoke", Grant(ADMIN), Change, UserRequest => Changed;
    /// Adds a credential for `days`, and answers with its secrets. It ends no other before
    /// `rotated` or `keep`.
    ROTATE = POST "/users/{name}/rotate", User, Change, UserRequest => Changed;
    /// Says that the credential `id` is stored, in place of the one with `token_sha256`.
    ROTATED = POST "/users/{name}/rotated", User, Change, UserRequest => Changed;
    /// Ends all credentials but `id`, or but the newest, which must be confirmed or have `token_sha256`.
    KEEP = POST "/users/{name}/keep", User, Change, UserRequest => Changed;
    /// Adds a certificate for `days` to the credential with `token_sha256`, and answers with it.
    RENEW = POST "/users/{name}/renew", User, Change, UserRequest => Renewed;
    /// Says that the certificate with `certificate_sha256` of the credential `id` is stored.
    RENEWED = POST "/users/{name}/renewed", User, Change, UserRequest => Changed;
    /// Lets the tokens of `issuer` that have all `claims` give sessions of the user.
    TRUST = POST "/users/{name}/trust", Grant(ADMIN), Change, UserRequest => Changed;
    /// Removes the rule with this `issuer` and these `claims`, or without claims all its rules, and ends their sessions.
    DISTRUST = POST "/users/{name}/distrust", Grant(ADMIN), Change, UserRequest => Changed;
    /// Ends all sessions of the user.
    LOG_OUT = POST "/users/{name}/logout", User, Change, () => Changed;
    /// Adds a further access key, which may end after `expires_s`, and answers with it.
    ADD_KEY = POST "/users/{name}/keys", Grant(ADMIN), Change, UserRequest => AddedKey;
    /// Ends a further access key.
    REMOVE_KEY = DELETE "/users/{name}/keys/{id}", Grant(ADMIN), Change, () => Changed;
    /// What the nodes have lately refused the user, newest first.
    REFUSALS = GET "/users/{name}/refusals", User, Read, () => RefusalList;
}

/// The query parameter that lets a new user take the name of a removed one.
pub const INHERIT: &str = "inherit=true";
/// The query parameter that allows a change of grants even if the user's logins would then reach another
/// instance.
pub const MOVE_LOGIN: &str = "move_login=true";

/// The body of a request about a user. Empty digests are not sent, because older builds refuse unknown
/// fields.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct UserRequest {
    pub grants: Vec<Grant>,
    /// By default, a certificate lasts as long as the user's previous one, or else a year.
    pub days: Option<u64>,
    pub id: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub token_sha256: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub certificate_sha256: String,
    /// Each key's secret, by its id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub keys: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// After how many seconds the whole credential ends, or 0 for never. A rotation keeps that by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_s: Option<u64>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub issuer: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub claims: BTreeMap<String, String>,
}

/// The suffix of the warning that a user's directories or znodes could not be created.
pub const REPEAT_GRANTS: &str = "; repeat the grants with `quorate user grant`";

#[derive(Serialize, Deserialize)]
pub struct Declared {
    /// Descriptions of the differences. They contain no secrets.
    pub differences: Vec<String>,
    pub warning: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Described {
    pub name: String,
    pub grants: Vec<Grant>,
    /// The user's credentials, oldest first.
    pub credentials: Vec<Validity>,
    /// The ids of the further access keys.
    #[serde(default)]
    pub access_keys: Vec<String>,
    /// The expiry time of each credential and additional key that has one, by its id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub ends_unix_s: BTreeMap<String, u64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub trust: Vec<TrustRule>,
}

#[derive(Serialize, Deserialize)]
pub struct Validity {
    pub id: String,
    pub expires_unix_s: u64,
    #[serde(default)]
    pub is_unconfirmed: bool,
}

#[derive(Serialize, Deserialize)]
pub struct Changed {
    pub user: Described,
    pub secrets: Option<Secrets>,
    pub warning: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct Removed {
    pub removed: Option<Described>,
    pub warning: Option<String>,
}

#[derive(Serialize, Deserialize)]
pub struct Renewed {
    /// The id of the credential that the certificate belongs to.
    pub id: String,
    pub issued: Issued,
}

#[derive(Serialize, Deserialize)]
pub struct AddedKey {
    pub access_key: String,
    pub secret_key: String,
}

#[derive(Serialize, Deserialize)]
pub struct RefusalList {
    pub refusals: Vec<Refusal>,
    pub unanswered: Vec<NodeId>,
}
