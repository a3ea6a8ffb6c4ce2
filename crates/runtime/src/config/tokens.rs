//! Access control for the admin port. If `[admin_access]` is present,
//! users authenticate with a token or a certificate, and their
//! role determines what they can do.
//!
//! `quorate token` generates unguessable tokens. The node stores only their SHA-256 hashes, so
//! someone who reads the token file cannot use it to log in. Browsers send the token as the
//! password in HTTP Basic authentication, and programs send it as a bearer token. A token never
//! appears in a URL or a log. Users cannot choose their own passwords, because such passwords would
//! require a slow hash and rate limiting.

use std::fs;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::{Arc, Mutex};

use quorate_contracts::hex;
use serde::{Deserialize, Serialize};

use crate::config::ConfigError;
use crate::disk::is_shortage;
use crate::os::{Stamp, stamp};
use crate::sync::lock;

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
    /// A file with one token per line, in the format that `quorate token` writes.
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
        self.tokens.as_deref().map_or(Ok(()), |path| read(path).map(drop))
    }
}

/// A line of the token file.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Token {
    role: Role,
    name: String,
    digest: [u8; 32],
}

/// Formats the line that represents a token in the token file.
pub fn token_line(role: Role, name: &str, token: &str) -> String {
    format!("{role} {name} {}", hex(&sha256(token.as_bytes())))
}

fn sha256(bytes: &[u8]) -> [u8; 32] {
    ring::digest::digest(&ring::digest::SHA256, bytes).as_ref().try_into().expect("it has 32 bytes")
}

fn read(path: &Path) -> Result<Vec<Token>, ConfigError> {
    let text = fs::read_to_string(path)
        .map_err(|error| ConfigError::Unreadable { path: path.to_path_buf(), error })?;
    let lines = text
        .trim_start_matches('\u{feff}')
        .lines()
        .enumerate()
        .map(|(at, line)| (at + 1, line.trim()));
    lines
        .filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
        .map(|(at, line)| {
            token(line).map_err(|cause| {
                // Do not print the line, because someone may have pasted a real token into it by
                // mistake.
                let what = format!(
                    "{}, line {at}: {cause}; `quorate token` writes such lines",
                    path.display()
                );
                ConfigError::Invalid(what)
            })
        })
        .collect()
}

fn token(line: &str) -> Result<Token, String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [role, name, digest] = words[..] else {
        return Err("a line must have a role, a name and the SHA-256 of a token".to_owned());
    };
    let pair =
        |at: usize| digest.get(at..at + 2).and_then(|pair| u8::from_str_radix(pair, 16).ok());
    let bytes: Option<Vec<u8>> = (0..digest.len()).step_by(2).map(pair).collect();
    let digest = bytes.and_then(|bytes| <[u8; 32]>::try_from(bytes).ok());
    let digest = digest.ok_or("the last word is not a SHA-256 in hexadecimal")?;
    Ok(Token { role: role.parse()?, name: name.to_owned(), digest })
}

/// The token file, which is reloaded whenever it changes. Removing a line revokes the token without
/// a restart.
#[derive(Debug)]
pub struct Tokens {
    path: PathBuf,
    read: Mutex<(Option<Stamp>, Arc<[Token]>)>,
}

impl Tokens {
    /// Reads the token file.
    pub fn open(path: &Path) -> Result<Self, ConfigError> {
        let (stamp, tokens) = (stamp(path), read(path)?);
        Ok(Self { path: path.to_path_buf(), read: Mutex::new((stamp, tokens.into())) })
    }

    /// Returns the current tokens. If the file is invalid, the previously loaded tokens stay in
    /// use.
    fn current(&self) -> Arc<[Token]> {
        let mut known = lock(&self.read);
        let now = stamp(&self.path);
        if now != known.0 {
            known.0 = now;
            match read(&self.path) {
                Ok(tokens) => {
                    tracing::info!(
                        tokens = tokens.len(),
                        file = %self.path.display(),
                        "read the changed tokens"
                    );
                    known.1 = tokens.into();
                }
                // The next request tries again.
                Err(ConfigError::Unreadable { error, .. }) if is_shortage(&error) => known.0 = None,
                Err(error) => {
                    tracing::error!(%error, "cannot read the changed tokens; the old ones stay valid");
                }
            }
        }
        known.1.clone()
    }

    /// Looks up a token's owner in constant time.
    pub fn owner(&self, token: &str) -> Option<Caller> {
        let shown = sha256(token.as_bytes());
        let differs =
            |known: &[u8; 32]| known.iter().zip(shown).fold(0, |sum, (a, b)| sum | (a ^ b));
        let all = self.current();
        let found = all.iter().fold(None, |found, known| match differs(&known.digest) {
            0 => Some(known),
            _ => found,
        });
        found.map(|token| Caller { role: token.role, name: token.name.clone(), user: None })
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
    pub user: Option<Arc<quorate_users::User>>,
}

impl Caller {
    /// Whether the caller has a grant without a scope. An admin has all of them.
    pub fn has(&self, grant: &str) -> bool {
        match &self.user {
            Some(user) => user.has(grant),
            None => self.role == Role::Admin || grant == quorate_users::STATUS,
        }
    }
}
