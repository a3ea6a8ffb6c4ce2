//! Access control for the admin port. Without `[admin_access]`, anyone who can reach the port has
//! access. If that table is present, users authenticate with a token or a certificate, and their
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
use std::time::SystemTime;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use quorate_contracts::hex;
use serde::{Deserialize, Serialize};

use super::entrance::Peer;
use super::json_type;
use crate::config::ConfigError;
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
    pub(crate) fn check(&self, certificates: bool) -> Result<(), ConfigError> {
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
    let mut digest = [0; 32];
    digest.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref());
    digest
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
pub(crate) struct Tokens {
    path: PathBuf,
    read: Mutex<(Option<Stamp>, Arc<[Token]>)>,
}

type Stamp = (SystemTime, u64);

impl Tokens {
    pub(crate) fn open(path: &Path) -> Result<Self, ConfigError> {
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
                Err(error) => {
                    tracing::error!(%error, "cannot read the changed tokens; the old ones stay valid");
                }
            }
        }
        known.1.clone()
    }

    /// Looks up a token's owner in constant time.
    pub(crate) fn owner(&self, token: &str) -> Option<Caller> {
        let shown = sha256(token.as_bytes());
        let differs =
            |known: &[u8; 32]| known.iter().zip(shown).fold(0, |sum, (a, b)| sum | (a ^ b));
        let all = self.current();
        let found = all.iter().fold(None, |found, known| match differs(&known.digest) {
            0 => Some(known),
            _ => found,
        });
        found.map(|token| Caller { role: token.role, name: token.name.clone() })
    }
}

fn stamp(path: &Path) -> Option<Stamp> {
    let file = fs::metadata(path).ok()?;
    Some((file.modified().ok()?, file.len()))
}

/// An authenticated user.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Caller {
    pub(crate) role: Role,
    pub(crate) name: String,
}

/// The name of an anonymous user.
const ANYBODY: &str = "anybody";

/// The access rules of the admin port.
pub(crate) struct Access {
    rules: Option<AdminAccess>,
    tokens: Option<Tokens>,
}

impl Access {
    pub(crate) fn new(rules: Option<&AdminAccess>) -> Result<Arc<Self>, ConfigError> {
        let tokens =
            rules.and_then(|rules| rules.tokens.as_deref()).map(Tokens::open).transpose()?;
        Ok(Arc::new(Self { rules: rules.cloned(), tokens }))
    }

    /// Whether authentication is enabled.
    pub(crate) fn is_guarded(&self) -> bool {
        self.rules.is_some()
    }

    /// Authenticates a request. Returns `None` if access must be denied.
    fn caller(&self, headers: &HeaderMap, peer: Option<&Peer>) -> Option<Caller> {
        let anybody = |role| Caller { role, name: ANYBODY.to_owned() };
        let Some(rules) = &self.rules else { return Some(anybody(Role::Admin)) };
        if let Some(token) = token_of(headers) {
            // Reject an invalid token instead of falling back to anonymous access.
            return self.tokens.as_ref()?.owner(&token);
        }
        let subject = peer.and_then(|peer| peer.subject.as_deref());
        let named =
            |names: &[String]| subject.is_some_and(|own| names.iter().any(|name| name == own));
        let certified = |role| Caller { role, name: subject.unwrap_or_default().to_owned() };
        match () {
            () if named(&rules.admins) => Some(certified(Role::Admin)),
            () if named(&rules.viewers) => Some(certified(Role::Viewer)),
            () if rules.anyone_may_look => Some(anybody(Role::Viewer)),
            () => None,
        }
    }
}

/// Extracts the token from a request. It is either a bearer token or the password in HTTP Basic
/// authentication, in which case the user name is ignored.
pub(crate) fn token_of(headers: &HeaderMap) -> Option<String> {
    let (scheme, value) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    if scheme.eq_ignore_ascii_case("bearer") {
        return Some(value.trim().to_owned());
    }
    let decoded = BASE64.decode(value.trim()).unwrap_or_default();
    let pair = String::from_utf8(decoded).unwrap_or_default();
    Some(pair.split_once(':').map(|(_, password)| password.to_owned()).unwrap_or_default())
}

/// The role that a request requires. Health checks require no role, because probes cannot
/// authenticate and the response reveals only whether the node is serving.
fn needed(method: &Method, path: &str) -> Option<Role> {
    let changes = !(method == Method::GET || method == Method::HEAD);
    let resets = matches!(
        path,
        "/commands/stat_reset"
            | "/commands/srst"
            | "/commands/connection_stat_reset"
            | "/commands/crst"
    );
    match path {
        "/health" => None,
        "/backup" | "/dashboard/sign-in" => Some(Role::Admin),
        _ if changes || resets => Some(Role::Admin),
        _ => Some(Role::Viewer),
    }
}

/// Middleware that authorizes a request, and passes the user on to the handler.
pub(super) async fn let_in(
    State(access): State<Arc<Access>>,
    mut request: Request,
    next: Next,
) -> Response {
    let peer = request.extensions().get::<ConnectInfo<Peer>>().map(|info| &info.0);
    let caller = access.caller(request.headers(), peer);
    let needed = needed(request.method(), request.uri().path());
    let Some(needed) = needed else { return next.run(request).await };
    match caller {
        Some(caller) if caller.role >= needed => {
            request.extensions_mut().insert(caller);
            next.run(request).await
        }
        Some(Caller { role, name }) => {
            let text = format!("this needs the role `{needed}`, and {name} is a `{role}`");
            refuse(&text, name == ANYBODY)
        }
        None => {
            let text = "authentication required: send a token from `quorate token` as a bearer token, or as the password with any user name";
            refuse(text, true)
        }
    }
}

/// Builds a response that denies access. If `challenge` is true, the response makes the browser
/// prompt for credentials. Users who have already authenticated are not prompted again.
fn refuse(text: &str, challenge: bool) -> Response {
    let body = serde_json::json!({ "error": text }).to_string();
    if !challenge {
        return (StatusCode::FORBIDDEN, json_type(), body).into_response();
    }
    let question = [(
        header::WWW_AUTHENTICATE,
        "Basic realm=\"Quorate: your token is the password\", charset=\"UTF-8\"",
    )];
    (StatusCode::UNAUTHORIZED, question, json_type(), body).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(authorization: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        if !authorization.is_empty() {
            headers.insert(header::AUTHORIZATION, authorization.parse().unwrap());
        }
        headers
    }

    fn file(lines: &[String]) -> PathBuf {
        let name = format!("quorate-tokens-{}", crate::data_dir::random_u64().unwrap());
        let path = std::env::temp_dir().join(name);
        fs::write(&path, lines.join("\n")).unwrap();
        path
    }

    /// Each kind of credential grants the expected role.
    #[test]
    fn a_token_or_a_certificate_determines_the_callers_role() {
        let path = file(&[
            "# ours".into(),
            token_line(Role::Admin, "alice", "open sesame"),
            token_line(Role::Viewer, "grafana", "just looking"),
        ]);
        let rules = AdminAccess {
            tokens: Some(path.clone()),
            admins: vec!["CN=root,O=Example".into()],
            viewers: vec!["CN=probe".into()],
            anyone_may_look: false,
        };
        let access = Access::new(Some(&rules)).unwrap();
        let peer = |subject: Option<&str>| Peer {
            address: "127.0.0.1:1".parse().unwrap(),
            subject: subject.map(Into::into),
        };
        let basic = format!("Basic {}", BASE64.encode("whoever:open sesame"));
        for (authorization, subject, role) in [
            ("", None, None),
            ("Bearer open sesame", None, Some(Role::Admin)),
            ("bearer just looking", None, Some(Role::Viewer)),
            ("Bearer open sesam", None, None),
            ("Bearer ", Some("CN=root,O=Example"), None),
            (&basic, None, Some(Role::Admin)),
            ("Basic ???", None, None),
            ("", Some("CN=root,O=Example"), Some(Role::Admin)),
            ("", Some("CN=probe"), Some(Role::Viewer)),
            ("", Some("CN=mallory"), None),
        ] {
            let caller = access.caller(&headers(authorization), Some(&peer(subject)));
            assert_eq!(caller.map(|caller| caller.role), role, "{authorization} {subject:?}");
        }
        fs::remove_file(path).unwrap();
    }

    /// Removing a line revokes its token. If the file becomes invalid, the existing tokens keep
    /// working.
    #[test]
    fn tokens_are_read_again_when_their_file_changes() {
        let (alice, bob) = ("a".repeat(40), "b".repeat(40));
        let lines =
            [token_line(Role::Admin, "alice", &alice), token_line(Role::Viewer, "bob", &bob)];
        let path = file(&lines);
        let tokens = Tokens::open(&path).unwrap();
        assert_eq!(tokens.owner(&alice).unwrap().name, "alice");
        fs::write(&path, &lines[1]).unwrap();
        assert_eq!(tokens.owner(&alice), None);
        assert_eq!(tokens.owner(&bob).unwrap().role, Role::Viewer);
        fs::write(&path, "viewer bob").unwrap();
        assert_eq!(tokens.owner(&bob).unwrap().role, Role::Viewer);
        let error = read(&path).unwrap_err().to_string();
        assert!(error.contains("line 1") && !error.contains("bob"), "{error}");
        fs::remove_file(path).unwrap();
    }

    #[test]
    fn changes_and_backups_require_the_admin_role() {
        assert_eq!(needed(&Method::GET, "/health"), None);
        assert_eq!(needed(&Method::GET, "/status"), Some(Role::Viewer));
        assert_eq!(needed(&Method::GET, "/backup"), Some(Role::Admin));
        assert_eq!(needed(&Method::POST, "/lead/2"), Some(Role::Admin));
        assert_eq!(needed(&Method::GET, "/commands/srst"), Some(Role::Admin));
    }
}
