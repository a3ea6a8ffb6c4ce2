//! Authorizes the requests on the admin port, by the rules of `[admin_access]`.

use std::sync::Arc;

use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use quorate_runtime::config::{AdminAccess, Caller, ConfigError, Role, Tokens};
use quorate_runtime::net::http::token_of;

use crate::{Peer, Web, error_response};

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

/// The role that a request requires. Health checks require no role, because probes cannot
/// authenticate and the response reveals only whether the node is serving.
fn needed(method: &Method, path: &str, web: &[&Web]) -> Option<Role> {
    let changes = !(method == Method::GET || method == Method::HEAD);
    let resets = web.iter().any(|web| web.admin_only_paths.contains(&path));
    match path {
        "/health" => None,
        // These requests carry their own proof, or get only what is public.
        "/join" | "/renew" | "/authority" => None,
        "/backup" | "/dashboard/sign-in" | "/invitations" => Some(Role::Admin),
        "/dashboard/links" | "/dashboard/session" => Some(Role::Viewer),
        _ if changes || resets => Some(Role::Admin),
        _ => Some(Role::Viewer),
    }
}

/// Middleware that authorizes a request, and passes the user on to the handler.
pub(crate) async fn authorize(
    State((access, web)): State<(Arc<Access>, &'static [&'static Web])>,
    mut request: Request,
    next: Next,
) -> Response {
    let peer = request.extensions().get::<ConnectInfo<Peer>>().map(|info| &info.0);
    let caller = access.caller(request.headers(), peer);
    let needed = needed(request.method(), request.uri().path(), web);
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
    if !challenge {
        return error_response(StatusCode::FORBIDDEN, text);
    }
    let question = [(
        header::WWW_AUTHENTICATE,
        "Basic realm=\"Quorate: your token is the password\", charset=\"UTF-8\"",
    )];
    (question, error_response(StatusCode::UNAUTHORIZED, text)).into_response()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;

    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD as BASE64;
    use quorate_runtime::config::token_line;

    use super::*;
    use crate::Page;

    fn headers(authorization: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        if !authorization.is_empty() {
            headers.insert(header::AUTHORIZATION, authorization.parse().unwrap());
        }
        headers
    }

    fn file(lines: &[String]) -> PathBuf {
        let name = format!("quorate-tokens-{}", quorate_runtime::os::random_u64().unwrap());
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
        let error = Tokens::open(&path).unwrap_err().to_string();
        assert!(error.contains("line 1") && !error.contains("bob"), "{error}");
        fs::remove_file(path).unwrap();
    }

    #[test]
    fn changes_and_backups_require_the_admin_role() {
        const PAGE: Page = Page { name: "", title: "", html: "", script: "" };
        const WEB: &[&Web] = &[&Web {
            admin_only_paths: &["/commands/srst", "/commands/stat_reset"],
            ..Web::new(PAGE)
        }];
        assert_eq!(needed(&Method::GET, "/health", WEB), None);
        assert_eq!(needed(&Method::GET, "/status", WEB), Some(Role::Viewer));
        assert_eq!(needed(&Method::GET, "/backup", WEB), Some(Role::Admin));
        assert_eq!(needed(&Method::DELETE, "/drain/2", WEB), Some(Role::Admin));
        assert_eq!(needed(&Method::POST, "/lead/2", WEB), Some(Role::Admin));
        assert_eq!(needed(&Method::GET, "/commands/srst", WEB), Some(Role::Admin));
    }
}
