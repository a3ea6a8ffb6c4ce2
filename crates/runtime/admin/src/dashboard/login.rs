//! The dashboard's login. A session, and the code in a login link, stand for the credential that
//! created them. Each request is authorized with that credential again, so a revocation applies at
//! once. Both live only in this node's memory.
//!
//! A browser sends the cookie to every port of the host, so the cookie alone cannot change the
//! cluster. That also takes the session's key, which the page keeps where only its origin can read it.
//!
//! | path | response |
//! | --- | --- |
//! | `/dashboard/login` | the login page |
//! | `POST /dashboard/links` | JSON: a code that can be exchanged for a session once |
//! | `POST /dashboard/session` | a session's cookie and key, for a token, a certificate or a code |
//! | `POST /dashboard/logout` | ends the session |

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use quorate_runtime::config::{Caller, NodeConfig};
use quorate_runtime::os::boot_clock;
use quorate_runtime::os::random_u64;
use quorate_runtime::sync::{Mutex, lock};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::assets;
use super::sessions::{Digest, Sessions};
use crate::{Peer, error_response, json_response};

const LINK_LIFETIME: Duration = Duration::from_secs(5 * 60);
const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);
const LINK_HEADER: &str = "x-quorate-link";
const KEY_HEADER: &str = "x-quorate-session-key";
const LINKS_PATH: &str = "/dashboard/links";
const LOGIN_PATH: &str = "/dashboard/login";
const SESSION_PATH: &str = "/dashboard/session";

/// What a request has proved itself with.
#[derive(Clone)]
enum Credential {
    Token(HeaderValue),
    Certificate { subject: Arc<str> },
}

/// Marks a request whose credential comes from a session.
#[derive(Clone, Copy)]
pub(super) struct InSession;

/// This node's links and sessions.
pub(crate) struct Logins {
    links: Mutex<Sessions<Credential>>,
    /// Each session's credential, and the digest of its key.
    sessions: Mutex<Sessions<(Credential, Digest)>>,
    /// Browsers send a host's cookies to all its ports, so each admin port has its own name.
    cookie: String,
    has_tls: bool,
}

impl Credential {
    fn of(request: &Request) -> Option<Self> {
        if let Some(token) = request.headers().get(header::AUTHORIZATION) {
            // A copy, because the original keeps the connection's whole buffer alive.
            return HeaderValue::from_bytes(token.as_bytes()).ok().map(Self::Token);
        }
        let subject = request.extensions().get::<ConnectInfo<Peer>>()?.subject.clone()?;
        Some(Self::Certificate { subject })
    }

    fn put_into(self, request: &mut Request) {
        match self {
            Self::Token(token) => drop(request.headers_mut().insert(header::AUTHORIZATION, token)),
            Self::Certificate { subject } => {
                if let Some(peer) = request.extensions_mut().get_mut::<ConnectInfo<Peer>>() {
                    peer.subject = Some(subject);
                }
            }
        }
    }
}

impl Logins {
    pub(crate) fn new(config: &NodeConfig) -> Arc<Self> {
        let port = config.own_address().map_or(0, |own| own.admin.port());
        Arc::new(Self {
            links: Mutex::new(Sessions::new(LINK_LIFETIME)),
            sessions: Mutex::new(Sessions::new(SESSION_LIFETIME)),
            cookie: format!("quorate-session-{port}"),
            has_tls: config.admin_tls.is_some(),
        })
    }

    /// The routes that need an authorized caller.
    pub(crate) fn routes(self: Arc<Self>) -> Router {
        Router::new()
            .route("/dashboard/links", post(make_link))
            .route("/dashboard/session", post(log_in))
            .with_state(self)
    }

    /// The routes that a browser needs before it has logged in, or after its credential is revoked.
    pub(crate) fn public_routes(self: Arc<Self>) -> Router {
        Router::new()
            .route("/dashboard/login", get(async || assets::give("login.html", &[])))
            .route("/dashboard/login.js", get(async || assets::give("login.js", &[])))
            .route("/dashboard/style.css", get(async || assets::give("style.css", &[])))
            .route("/dashboard/logout", post(log_out))
            .with_state(self)
    }

    fn session_of(&self, headers: &HeaderMap) -> Option<Digest> {
        let lines = headers.get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok());
        let pairs = lines.flat_map(|line| line.split(';')).map(str::trim);
        let mut values = pairs.filter_map(|it| it.strip_prefix(&self.cookie)?.strip_prefix('='));
        values.next().map(|secret| digest_of(secret.as_bytes()))
    }

    fn set_cookie(&self, secret: &str, lifetime: Duration, body: Value) -> Response {
        let name = &self.cookie;
        let seconds = lifetime.as_secs();
        let secure = if self.has_tls { "; Secure" } else { "" };
        let cookie = format!(
            "{name}={secret}; Max-Age={seconds}; Path=/; HttpOnly; SameSite=Strict{secure}"
        );
        ([(header::SET_COOKIE, cookie)], json_response(StatusCode::OK, body)).into_response()
    }

    /// Gives a request the credential of its link or session. The request's own token takes
    /// precedence. A session opens reads and edits, and with its key also changes, but never the
    /// data of backups or a further session.
    fn restore(&self, request: &mut Request) {
        let headers = request.headers();
        let path = request.uri().path();
        let now = boot_clock();
        let is_read = request.method().is_safe() && !path.starts_with("/backup");
        let is_closed = matches!(path, LINKS_PATH | SESSION_PATH)
            || path.starts_with("/backup") && !path.starts_with("/backup/schedule");
        let shown_key = headers.get(KEY_HEADER).filter(|_| !is_closed);
        let shown_key = shown_key.map(|key| digest_of(key.as_bytes()));
        if let Some(code) = headers.get(LINK_HEADER).filter(|_| path == SESSION_PATH) {
            let credential = lock(&self.links).remove(now, digest_of(code.as_bytes()));
            credential.into_iter().for_each(|it| it.put_into(request));
        } else if !headers.contains_key(header::AUTHORIZATION)
            && let Some(secret) = self.session_of(headers)
            && let Some((credential, key)) = lock(&self.sessions).get(now, secret).cloned()
            && (is_read || path == "/dashboard/edits" || shown_key == Some(key))
        {
            credential.put_into(request);
            request.extensions_mut().insert(InSession);
        }
    }
}

fn digest_of(secret: &[u8]) -> Digest {
    digest(&SHA256, secret).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

type Refusal = (StatusCode, &'static str);

fn new_secret() -> Result<String, Refusal> {
    let parts = (0..4).map(|_| random_u64().map(|part| format!("{part:016x}")));
    let secret: Result<String, _> = parts.collect();
    secret.map_err(|_| (StatusCode::SERVICE_UNAVAILABLE, "the system gives no random numbers"))
}

/// Calls `entry` with the request's credential, and stores the result under a new secret. Returns
/// the secret and the user's name.
fn remember<T>(
    table: &Mutex<Sessions<T>>,
    request: &Request,
    entry: impl FnOnce(Credential) -> T,
) -> Result<[String; 2], Refusal> {
    let (Some(credential), Some(caller)) =
        (Credential::of(request), request.extensions().get::<Caller>())
    else {
        return Err((StatusCode::UNAUTHORIZED, "logging in needs a token or a certificate"));
    };
    let secret = new_secret()?;
    lock(table).insert(boot_clock(), digest_of(secret.as_bytes()), &caller.name, entry(credential));
    Ok([secret, caller.name.clone()])
}

async fn make_link(State(logins): State<Arc<Logins>>, request: Request) -> Response {
    match remember(&logins.links, &request, |credential| credential) {
        Ok([code, user]) => {
            let link = json!({ "code": code, "user": user, "seconds": LINK_LIFETIME.as_secs() });
            json_response(StatusCode::OK, link)
        }
        Err((status, cause)) => error_response(status, cause),
    }
}

async fn log_in(State(logins): State<Arc<Logins>>, request: Request) -> Response {
    let started = new_secret().and_then(|key| {
        let with_key = |credential| (credential, digest_of(key.as_bytes()));
        let [secret, _] = remember(&logins.sessions, &request, with_key)?;
        Ok(logins.set_cookie(&secret, SESSION_LIFETIME, json!({ "key": key })))
    });
    started.unwrap_or_else(|(status, cause)| error_response(status, cause))
}

async fn log_out(State(logins): State<Arc<Logins>>, headers: HeaderMap) -> Response {
    if let Some(secret) = logins.session_of(&headers) {
        lock(&logins.sessions).remove(boot_clock(), secret);
    }
    logins.set_cookie("", Duration::ZERO, json!({}))
}

/// Middleware that runs before authorization. It restores a session's credential, and leads a browser
/// that is refused to the login page instead of its own password prompt.
pub(crate) async fn with_session(
    State(logins): State<Arc<Logins>>,
    mut request: Request,
    next: Next,
) -> Response {
    logins.restore(&mut request);
    let headers = request.headers();
    let path = request.uri().path();
    let is_dashboard = path == "/" || path.starts_with("/dashboard");
    let accept = headers.get(header::ACCEPT).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let wants_page = is_dashboard && request.method().is_safe() && accept.contains("text/html");
    let is_script = path.starts_with("/dashboard/") || logins.session_of(headers).is_some();
    let is_sign_in = path == "/dashboard/sign-in";
    let mut response = next.run(request).await;
    let status = response.status();
    if wants_page && (status == StatusCode::UNAUTHORIZED || is_sign_in && status.is_client_error())
    {
        return Redirect::to(LOGIN_PATH).into_response();
    }
    if is_script {
        response.headers_mut().remove(header::WWW_AUTHENTICATE);
    }
    response
}
