//! Authenticates and authorizes the requests on the admin port. A node works in one of three ways:
//!
//! | configuration | a caller is known by | and may do |
//! | --- | --- | --- |
//! | `managed` | a user's token or certificate | what `rules` says about the user's grants |
//! | `[admin_access]` | a token or a certificate's subject | what its role allows |
//! | neither | the Unix user of its process | everything as the node's user or root, or else read the status |

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use quorate_contracts::admin::{Effect, Need};
use quorate_runtime::cluster::records::ClusterRecords;
use quorate_runtime::cluster::users::{Login, STATUS, UserWatch, WRONG_CERTIFICATE, WRONG_TOKEN};
use quorate_runtime::config::{AdminAccess, Caller, ConfigError, NodeConfig, Role, Tokens};
use quorate_runtime::net::http::token_of;

use crate::access_log::Entry;
use crate::audit::{self, ReadWithGrant, until_revoked};
use crate::connections::Origin;
use crate::rules::{self, is_read};
use crate::{ApiError, Peer, Web};

/// The name of an anonymous user.
pub(crate) const ANONYMOUS: &str = "anybody";

/// How long a request waits for the current users.
const CONFIRM_TIME: Duration = Duration::from_secs(5);

const NOT_THE_OWNER: &str = "without `[admin_access]`, only the node's own Unix user and root may do this, on its host; \
    `admin_trusts_everyone = true` in the node's configuration allows it for everyone";

/// The access rules of the admin port.
pub(crate) struct Access {
    rules: Option<AdminAccess>,
    tokens: Option<Tokens>,
    /// The cluster's users, if they are enforced.
    users: Option<UserWatch>,
    trusts_everyone: bool,
    records: ClusterRecords,
}

fn anonymous(role: Role) -> Caller {
    Caller { role, name: ANONYMOUS.to_owned(), user: None }
}

impl Access {
    pub(crate) fn new(
        config: &NodeConfig,
        users: Option<UserWatch>,
        records: ClusterRecords,
    ) -> Result<Arc<Self>, ConfigError> {
        let rules = config.admin_access.clone();
        let trusts_everyone = config.admin_trusts_everyone;
        let tokens = rules.as_ref().and_then(|rules| rules.tokens.as_deref());
        let tokens = tokens.map(Tokens::open).transpose()?;
        if let (Some(users), Some(tokens)) = (&users, &tokens) {
            users.note_file(tokens.file());
        }
        Ok(Arc::new(Self { rules, tokens, users, trusts_everyone, records }))
    }

    /// Whether authentication is enabled.
    pub(crate) fn is_guarded(&self) -> bool {
        self.rules.is_some() || self.users.is_some()
    }

    /// Authenticates a user of the cluster. A token takes precedence over a certificate.
    fn login(&self, headers: &HeaderMap, origin: Option<&Origin>) -> Option<Login> {
        let users = self.users.as_ref()?;
        match token_of(headers) {
            Some(token) => users.by_token(&token).ok(),
            None => users.current().by_certificate(origin?.certificate.as_ref()?),
        }
    }

    /// Authenticates the process of a scheduled backup.
    fn scheduled_backup(&self, headers: &HeaderMap) -> Option<Caller> {
        self.users.as_ref()?;
        crate::backup::scheduled_caller(&self.records.current(), &token_of(headers)?)
    }

    /// Authenticates a request by `[admin_access]`. Returns `None` if access must be denied.
    fn caller(&self, headers: &HeaderMap, peer: Option<&Peer>) -> Option<Caller> {
        let rules = self.rules.as_ref()?;
        if let Some(token) = token_of(headers) {
            // Reject an invalid token instead of falling back to anonymous access.
            return self.tokens.as_ref()?.owner(&token);
        }
        let subject = peer.and_then(|peer| peer.subject.as_deref());
        let named =
            |names: &[String]| subject.is_some_and(|own| names.iter().any(|name| name == own));
        let certified =
            |role| Caller { name: subject.unwrap_or_default().into(), ..anonymous(role) };
        if named(&rules.admins) {
            Some(certified(Role::Admin))
        } else if named(&rules.viewers) {
            Some(certified(Role::Viewer))
        } else if rules.anyone_may_look {
            Some(anonymous(Role::Viewer))
        } else {
            None
        }
    }

    /// Identifies the caller on a port without authentication. The lookup of its Unix user is skipped for the
    /// frequent requests whose response is the same for everyone.
    async fn local_caller(&self, origin: Option<Arc<Origin>>, path: &str) -> Caller {
        let matters = !matches!(path, "/status" | "/cluster" | "/metrics");
        let is_admin = match origin {
            _ if self.trusts_everyone => true,
            Some(origin) if matters => origin.is_owner().await,
            _ => false,
        };
        anonymous(if is_admin { Role::Admin } else { Role::Viewer })
    }

    /// Says why a caller may not make a request, if so.
    fn objection(&self, caller: &Caller, need: Need, role: Role) -> Option<String> {
        let name = &caller.name;
        if self.rules.is_some() && self.users.is_none() {
            let own = caller.role;
            return (own < role)
                .then(|| format!("this needs the role `{role}`, and {name} is a `{own}`"));
        }
        match need {
            Need::Grant(grant) if !caller.has(grant) && self.is_guarded() => {
                Some(format!("this needs the grant `{grant}`, which {name} does not have"))
            }
            Need::Grant(grant) if !caller.has(grant) => Some(NOT_THE_OWNER.into()),
            _ => None,
        }
    }
}

/// The role of `[admin_access]` that a request requires.
fn needed_role(method: &Method, path: &str, web: &[&Web]) -> Role {
    match rules::find_route(method, path, web).map(|route| route.effect) {
        // Viewers log in too.
        _ if matches!(path, "/dashboard/links" | "/dashboard/session") => Role::Viewer,
        _ if !is_read(method) || path.starts_with("/backup") => Role::Admin,
        Some(Effect::Secret | Effect::Change) => Role::Admin,
        _ => Role::Viewer,
    }
}

/// Middleware that authorizes a request, and passes the user on to the handler.
pub(crate) async fn authorize(
    State((access, web)): State<(Arc<Access>, &'static [&'static Web])>,
    mut request: Request,
    next: Next,
) -> Response {
    let method = request.method().clone();
    let path = request.uri().path().to_owned();
    let need = rules::need(&method, &path, web);
    let users = access.users.as_ref();
    if need == Need::Nothing {
        return audit::run(users, ANONYMOUS, need, request, next).await;
    }
    let origin = request.extensions().get::<Arc<Origin>>().cloned();
    let peer = request.extensions().get::<ConnectInfo<Peer>>().map(|info| &info.0);
    let mut login = access.login(request.headers(), origin.as_deref());
    // Wait for a starting node to catch up only if the credential is unknown. A known user can then inspect a
    // node that reaches no majority.
    if let (Some(users), None) = (users, &login) {
        users.caught_up().await;
        login = access.login(request.headers(), origin.as_deref());
    }
    let reach = if login.is_some() { rules::reach(&method, &path, web) } else { None };
    let confirm = async || match users.zip(reach) {
        Some((users, reach)) => users.lease().confirm(reach, CONFIRM_TIME).await,
        None => Ok(()),
    };
    if let Err(cause) = confirm().await {
        return ApiError::unavailable(cause).into_response();
    }
    if reach.is_some() {
        login = access.login(request.headers(), origin.as_deref());
    }
    let mut caller = login
        .as_ref()
        .map(|it| Caller::of(&it.user))
        .or_else(|| access.scheduled_backup(request.headers()))
        .or_else(|| access.caller(request.headers(), peer));
    if !access.is_guarded() {
        caller = Some(access.local_caller(origin.clone(), &path).await);
    }
    Entry::update(&request, |entry| match (&login, &caller) {
        (Some(login), _) => entry.line.set_login(login),
        (_, Some(Caller { name, .. })) if name != ANONYMOUS => {
            entry.line.user = name.clone().into()
        }
        (_, None) => match token_of(request.headers()) {
            Some(token) => entry.refuse(
                &users.and_then(|it| it.by_token(&token).err()).unwrap_or(WRONG_TOKEN.into()),
            ),
            None if origin.as_ref().is_some_and(|it| it.certificate.is_some()) => {
                entry.refuse(&WRONG_CERTIFICATE.into())
            }
            None => {}
        },
        _ => {}
    });
    let Some(caller) = caller else {
        let text = if users.is_some() {
            "authentication required: show a user's certificate, or send the user's token as a bearer token or as the password"
        } else {
            "authentication required: send a token from `quorate token` as a bearer token, or as the password with any user name"
        };
        return refuse(text, true);
    };
    if let Some(text) = access.objection(&caller, need, needed_role(&method, &path, web)) {
        audit::refuse(users, &caller.name, need, &request);
        if let (Some(users), Some(user), Need::Grant(grant)) = (users, &caller.user, need) {
            let action = format!("{method} {path}");
            users.refusals().record(&user.name, "admin port", &action, grant.into());
        }
        return refuse(&text, access.is_guarded() && caller.name == ANONYMOUS);
    }
    let name = caller.name.clone();
    // The dashboard requests of users without the grant `status` go only to the access log, so that such
    // users cannot push the operators' actions out of the audit log.
    let is_audited = caller.has(STATUS) || !path.starts_with("/dashboard/");
    request.extensions_mut().insert(caller);
    if let Some(login) = login.clone() {
        request.extensions_mut().insert(login);
    }
    let audited_users = if is_audited { users } else { None };
    let response = audit::run(audited_users, &name, need, request, next).await;
    let grant = match need {
        Need::Grant(grant) => Some(grant),
        _ => response.extensions().get().map(|ReadWithGrant(grant)| *grant),
    };
    match (users, login, grant) {
        (Some(users), Some(login), Some(grant)) if is_read(&method) => {
            // Confirm the users again, because a read such as a backup may have waited a long time for the
            // node to catch up.
            if let Err(cause) = confirm().await {
                return ApiError::unavailable(cause).into_response();
            }
            response.map(|body| until_revoked(body, users.clone(), login, grant))
        }
        _ => response,
    }
}

/// Builds a response that denies access. If `challenge` is true, the response makes the browser
/// prompt for credentials. Users who have already authenticated are not prompted again.
fn refuse(text: &str, challenge: bool) -> Response {
    if !challenge {
        return ApiError::forbidden(text).into_response();
    }
    let question = [(
        header::WWW_AUTHENTICATE,
        "Basic realm=\"Quorate: your token is the password\", charset=\"UTF-8\"",
    )];
    (question, ApiError::new(StatusCode::UNAUTHORIZED, text)).into_response()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD as BASE64;
    use quorate_runtime::config::token_line;
    use tempfile::{NamedTempFile, TempPath};

    use super::*;
    use crate::Page;

    fn headers(authorization: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        if !authorization.is_empty() {
            headers.insert(header::AUTHORIZATION, authorization.parse().unwrap());
        }
        headers
    }

    fn file(lines: &[String]) -> TempPath {
        let path = NamedTempFile::new().unwrap().into_temp_path();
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
            tokens: Some(path.to_path_buf()),
            admins: vec!["CN=root,O=Example".into()],
            viewers: vec!["CN=probe".into()],
            anyone_may_look: false,
        };
        let config = NodeConfig { admin_access: Some(rules), ..NodeConfig::default() };
        let access = Access::new(&config, None, ClusterRecords::fixed(Default::default())).unwrap();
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
    }

    /// Removing a line revokes its token. If the file becomes invalid, the existing tokens keep
    /// working.
    #[test]
    fn tokens_are_read_again_when_their_file_changes() {
        let alice = "a".repeat(40);
        let bob = "b".repeat(40);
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
        let error = Tokens::open(&path).unwrap_err().to_string();
        assert!(error.contains("line 1") && !error.contains("bob"), "{error}");
    }

    #[test]
    fn changes_and_backups_require_the_admin_role() {
        const PAGE: Page = Page { name: "", title: "", html: "", script: "" };
        quorate_contracts::admin_routes! {
            const ROUTES;
            RESET = GET "/commands/srst", User, Change;
            PASSWORD = GET "/secrets/{*rest}", User, Secret;
        }
        const WEB: &[&Web] = &[&Web { routes: &[ROUTES], ..Web::new(PAGE) }];
        assert_eq!(needed_role(&Method::GET, "/status", WEB), Role::Viewer);
        assert_eq!(needed_role(&Method::GET, "/backup/records", WEB), Role::Admin);
        assert_eq!(needed_role(&Method::GET, "/backup/services/a", WEB), Role::Admin);
        assert_eq!(needed_role(&Method::DELETE, "/drain/2", WEB), Role::Admin);
        assert_eq!(needed_role(&Method::POST, "/lead/2", WEB), Role::Admin);
        assert_eq!(needed_role(&Method::GET, "/commands/srst", WEB), Role::Admin);
        assert_eq!(needed_role(&Method::GET, "/secrets/a/password", WEB), Role::Admin);
        assert_eq!(needed_role(&Method::GET, "/secrets", WEB), Role::Viewer);
    }
}
