//! Access control for the admin port. If `[admin_access]` is present,
//! users authenticate with a token or a certificate, and their
//! role determines what they can do.
//!
//! `quorate token` generates unguessable tokens. The node stores only their SHA-256 hashes, so
//! someone who reads the token file cannot use it to log in. Browsers send the token as the
//! password in HTTP Basic authentication, and programs send it as a bearer token. A token never
//! appears in a URL or a log. Users cannot choose their own passwords, because such passwords would
//! require a slow hash and rate limiting.

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;

use quorate_roster::users::{ADMIN, Credential, STATUS, User, digest};
use serde::{Deserialize, Serialize};

use crate::config::ConfigError;
use crate::config::credential_file::{CredentialFile, listed_user};

/// A role on the admin port. Each role has all the permissions of the roles listed before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// A viewer can read the status and any world-readable data.
    Viewer,
    /// An admin can also transfer leadership and take backups. If editing is enabled, an admin can
    /// edit data too.
    Admin,
}

impl FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "viewer" => Ok(Self::Viewer),
            "admin" => Ok(Self::Admin),
            _ => Err(format!("`{text}` is not a role: use `viewer` or `admin`")),
        }
    }
}

impl std::fmt::Display for Role {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if *self == Self::Viewer { "viewer" } else { "admin" })
    }
}

/// The `[admin_access]` table of the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AdminAccess {
    /// A file with one token per line, in the format that `quorate token` writes. It is reloaded
    /// when it changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tokens: Option<PathBuf>,
    /// The certificate subjects that have the admin role, such as `CN=alice,O=Example`.
    pub admins: Vec<String>,
    /// The certificate subjects that have the viewer role.
    pub viewers: Vec<String>,
    /// Whether anonymous users get the viewer role.
    pub anyone_may_look: bool,
}

impl AdminAccess {
    /// Validates the settings and the token file.
    pub fn check(&self, certificates: bool) -> Result<(), ConfigError> {
        let named = self.admins.len() + self.viewers.len();
        if named > 0 && !certificates {
            let what = "`admin_access` names certificates: `admin_tls` with `client_certificate` \"need\" or \"want\" must ask for them";
            return Err(ConfigError::Invalid(what.to_owned()));
        }
        if self.tokens.is_none() && self.admins.is_empty() {
            let what = "`admin_access` defines no admin: it needs `tokens` or `admins`";
            return Err(ConfigError::Invalid(what.to_owned()));
        }
        self.tokens.as_deref().map_or(Ok(()), |path| Tokens::open(path).map(drop))
    }
}

/// Formats the line that represents a token in the token file.
pub fn token_line(role: Role, name: &str, token: &str) -> String {
    format!("{role} {name} {}", digest(token.as_bytes()))
}

fn user_of_line(words: &[&str]) -> Result<User, String> {
    let advise = |cause: &str| format!("{cause}; `quorate token` writes such lines");
    let [role, name, sha256] = words else {
        return Err(advise("a line must have a role, a name and the SHA-256 of a token"));
    };
    if sha256.len() != 64 || !sha256.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(advise("the last word is not a SHA-256 in hexadecimal"));
    }
    let role: Role = role.parse().map_err(|cause: String| advise(&cause))?;
    let grant = if role == Role::Admin { ADMIN } else { STATUS };
    let credential = Credential { token_sha256: sha256.to_lowercase(), ..Credential::default() };
    Ok(listed_user(name, vec![grant.into()], credential))
}

/// A file of tokens with roles.
#[derive(Debug)]
pub struct Tokens(Arc<CredentialFile>);

impl Tokens {
    /// Reads the token file.
    pub fn open(path: &Path) -> Result<Self, ConfigError> {
        CredentialFile::open(path, user_of_line).map(Arc::new).map(Self)
    }

    /// The file.
    pub fn file(&self) -> Arc<CredentialFile> {
        self.0.clone()
    }

    /// Looks up a token's owner. Such an owner exists only in the token file, and is not one of the cluster's
    /// users.
    pub fn owner(&self, token: &str) -> Option<Caller> {
        let login = self.0.current().by_token(token)?;
        Some(Caller { user: None, ..Caller::of(&login.user) })
    }
}

/// An authenticated user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Caller {
    /// What the user may do.
    pub role: Role,
    /// The name of the token, or the subject of the certificate.
    pub name: String,
    /// The record of a user of the cluster.
    pub user: Option<Arc<User>>,
}

impl Caller {
    /// The caller who has logged in as this user.
    pub fn of(user: &Arc<User>) -> Self {
        let role = if user.is_admin() { Role::Admin } else { Role::Viewer };
        Self { role, name: user.name.clone(), user: Some(user.clone()) }
    }

    /// Whether the caller has a grant without a scope. An admin has all of them.
    pub fn has(&self, grant: &str) -> bool {
        match &self.user {
            Some(user) => user.has(grant),
            None => self.role == Role::Admin || grant == STATUS,
        }
    }
}
