//! The dashboard's login. A session, and the code in a login link, stand for the credential that
//! created them. Each request is authorized with that credential again, so a revocation applies at
//! once. Both live only in this node's memory.
//!
//! A browser sends the cookie to every port of the host, so the cookie alone gives access only to the pages
//! and the status. Reading data and making changes also require the session's key, which the page keeps where
//! only its origin can read it. A download cannot send that header. So the page first asks for the same URL
//! with the key and `x-quorate-ticket`, and gets a *ticket* that gives access to this URL for a minute.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use quorate_contracts::Time;
use quorate_management::api::{LOGIN_LINK, LoginLink};
use quorate_runtime::config::{Caller, NodeConfig};
use quorate_runtime::os::{boot_clock, random_u64};
use quorate_runtime::threads::sync::{Mutex, lock};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};

use super::sessions::{Digest, Sessions};
use super::{api, assets};
use crate::rules::{is_read, is_status};
use crate::{Answer, ApiError, Json, Peer, Serve, Web, json_response};

const LINK_LIFETIME: Duration = Duration::from_secs(5 * 60);
const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);
const TICKET_LIFETIME: Duration = Duration::from_secs(60);
const TICKET_HEADER: &str = "x-quorate-ticket";
const LINK_HEADER: &str = "x-quorate-link";
const KEY_HEADER: &str = "x-quorate-session-key";
const LINKS_PATH: &str = "/dashboard/links";
const LOGIN_PATH: &str = "/dashboard/login";
const SIGN_IN_PATH: &str = "/dashboard/sign-in";
const SESSION_PATH: &str = "/dashboard/session";

/// The credential that a request has authenticated with.
#[derive(Clone)]
enum Credential {
    Token(HeaderValue),
    Certificate { subject: Arc<str> },
}

/// Marks a request whose credential comes from a session.
#[derive(Clone, Copy)]
pub(super) struct InSession;

/// Lets one session read one URL without its key.
#[derive(PartialEq, Eq)]
struct Ticket {
    session: Digest,
    url: Digest,
}

/// This node's links, sessions and tickets.
pub(crate) struct Logins {
    links: Mutex<Sessions<Credential>>,
    /// Each session's credential, and the digest of its key.
    sessions: Mutex<Sessions<(Credential, Digest)>>,
    tickets: Mutex<Sessions<Ticket>>,
    web: &'static [&'static Web],
    /// The cookie's name. Browsers send a host's cookies to all its ports, so each admin port uses a
    /// different name.
    cookie: String,
    has_tls: bool,
}

impl Credential {
    fn of(request: &Request) -> Option<Self> {
        if let Some(token) = request.headers().get(header::AUTHORIZATION) {
            // Copy the value, because the original keeps the connection's whole buffer alive.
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
    pub(crate) fn new(config: &NodeConfig, web: &'static [&'static Web]) -> Arc<Self> {
        let port = config.own_address().map_or(0, |own| own.admin.port());
        Arc::new(Self {
            links: Mutex::new(Sessions::new(LINK_LIFETIME)),
            sessions: Mutex::new(Sessions::new(SESSION_LIFETIME)),
            tickets: Mutex::new(Sessions::new(TICKET_LIFETIME)),
            web,
            cookie: format!("quorate-session-{port}"),
            has_tls: config.admin_tls.is_some(),
        })
    }

    /// The routes that need an authorized caller.
    pub(crate) fn routes(self: Arc<Self>) -> Router {
        Router::new().serve(LOGIN_LINK, make_link).serve(api::LOG_IN, log_in).with_state(self)
    }

    /// The routes that a browser needs before it has logged in, or after its credential is revoked.
    pub(crate) fn public_routes(self: Arc<Self>) -> Router {
        Router::new()
            .serve(api::LOGIN_PAGE, async || assets::give("login.html", &[]))
            .serve(api::LOGIN_SCRIPT, async || assets::give("login.js", &[]))
            .serve(api::STYLE, async || assets::give("style.css", &[]))
            .serve(api::LOG_OUT, log_out)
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

    /// Attaches the credential of a request's login link or session to the request. The request's own token
    /// takes precedence. A session can never download backup data or create another session. Returns a ticket
    /// if the request has the session's key and asks for one.
    fn restore(&self, now: Time, request: &mut Request) -> Option<HeaderValue> {
        let headers = request.headers();
        let path = request.uri().path();
        if path == SESSION_PATH
            && let Some(code) = headers.get(LINK_HEADER)
        {
            let credential = lock(&self.links).remove(now, digest_of(code.as_bytes()))?;
            credential.put_into(request);
            return None;
        }
        let is_backup = path.starts_with("/backup");
        let is_closed = matches!(path, LINKS_PATH | SESSION_PATH)
            || is_backup && !path.starts_with("/backup/schedule");
        if is_closed || headers.contains_key(header::AUTHORIZATION) {
            return None;
        }
        let session = self.session_of(headers)?;
        let (credential, key) = lock(&self.sessions).get(now, session).cloned()?;
        let has_key = headers.get(KEY_HEADER).is_some_and(|it| digest_of(it.as_bytes()) == key);
        let gets_ticket = has_key && headers.contains_key(TICKET_HEADER);
        let is_open =
            path == SIGN_IN_PATH || !is_backup && is_status(request.method(), path, self.web);
        if !has_key && !is_open {
            *request.uri_mut() = self.opened_by_ticket(now, session, request)?;
        }
        credential.put_into(request);
        request.extensions_mut().insert(InSession);
        if gets_ticket { self.issue_ticket(now, session, request.uri()) } else { None }
    }

    fn issue_ticket(&self, now: Time, session: Digest, uri: &Uri) -> Option<HeaderValue> {
        let secret = new_secret().ok()?;
        let ticket = Ticket { session, url: digest_of(uri.to_string().as_bytes()) };
        let owner = format!("{session:x?}");
        lock(&self.tickets).insert(now, digest_of(secret.as_bytes()), &owner, ticket);
        secret.parse().ok()
    }

    /// If a read's last parameter is a valid ticket, returns the URL without it.
    fn opened_by_ticket(&self, now: Time, session: Digest, request: &Request) -> Option<Uri> {
        let uri = request.uri().to_string();
        let (url, secret) = uri.rsplit_once("ticket=")?;
        let url = url.strip_suffix(['?', '&'])?;
        let needed = Ticket { session, url: digest_of(url.as_bytes()) };
        let is_valid = lock(&self.tickets).get(now, digest_of(secret.as_bytes())) == Some(&needed);
        if is_valid && is_read(request.method()) { url.parse().ok() } else { None }
    }
}

fn digest_of(secret: &[u8]) -> Digest {
    digest(&SHA256, secret).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

fn new_secret() -> Result<String, ApiError> {
    let parts = (0..4).map(|_| random_u64().map(|part| format!("{part:016x}")));
    let secret: Result<String, _> = parts.collect();
    secret.map_err(|_| ApiError::unavailable("the system gives no random numbers"))
}

/// Calls `entry` with the request's credential, and stores the result under a new secret. Returns
/// the secret and the user's name.
fn remember<T>(
    table: &Mutex<Sessions<T>>,
    request: &Request,
    entry: impl FnOnce(Credential) -> T,
) -> Result<[String; 2], ApiError> {
    let (Some(credential), Some(caller)) =
        (Credential::of(request), request.extensions().get::<Caller>())
    else {
        return Err(ApiError::new(
            StatusCode::UNAUTHORIZED,
            "logging in needs a token or a certificate",
        ));
    };
    let secret = new_secret()?;
    lock(table).insert(boot_clock(), digest_of(secret.as_bytes()), &caller.name, entry(credential));
    Ok([secret, caller.name.clone()])
}

async fn make_link(State(logins): State<Arc<Logins>>, request: Request) -> Answer<LoginLink> {
    let [code, user] = remember(&logins.links, &request, |credential| credential)?;
    Ok(Json(LoginLink { code, user, seconds: LINK_LIFETIME.as_secs() }))
}

async fn log_in(State(logins): State<Arc<Logins>>, request: Request) -> Result<Response, ApiError> {
    let key = new_secret()?;
    let with_key = |credential| (credential, digest_of(key.as_bytes()));
    let [secret, _] = remember(&logins.sessions, &request, with_key)?;
    Ok(logins.set_cookie(&secret, SESSION_LIFETIME, json!({ "key": key })))
}

async fn log_out(State(logins): State<Arc<Logins>>, headers: HeaderMap) -> Response {
    if let Some(secret) = logins.session_of(&headers) {
        lock(&logins.sessions).remove(boot_clock(), secret);
    }
    logins.set_cookie("", Duration::ZERO, json!({}))
}

/// Middleware that runs before authorization. It restores a session's credential, and sends a browser that is
/// refused to the login page, so that it shows no password prompt of its own.
pub(crate) async fn with_session(
    State(logins): State<Arc<Logins>>,
    mut request: Request,
    next: Next,
) -> Response {
    let ticket = logins.restore(boot_clock(), &mut request);
    let headers = request.headers();
    let path = request.uri().path();
    let is_dashboard = path == "/" || path.starts_with("/dashboard");
    let accept = headers.get(header::ACCEPT).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let wants_page = is_dashboard && request.method().is_safe() && accept.contains("text/html");
    let is_script = path.starts_with("/dashboard/")
        || headers.contains_key(KEY_HEADER)
        || logins.session_of(headers).is_some();
    let is_sign_in = path == SIGN_IN_PATH;
    let mut response = next.run(request).await;
    let status = response.status();
    if wants_page && (status == StatusCode::UNAUTHORIZED || is_sign_in && status.is_client_error())
    {
        return Redirect::to(LOGIN_PATH).into_response();
    }
    if let Some(ticket) = ticket {
        response.headers_mut().insert(TICKET_HEADER, ticket);
    }
    if is_script {
        response.headers_mut().remove(header::WWW_AUTHENTICATE);
    }
    response
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    /// Has the sessions `ann` and `bob`, whose keys are their names.
    fn logins() -> Arc<Logins> {
        let logins = Logins::new(&NodeConfig::default(), &[]);
        for name in ["ann", "bob"] {
            let secret = digest_of(name.as_bytes());
            let token = Credential::Token(HeaderValue::from_static(name));
            lock(&logins.sessions).insert(Time::ZERO, secret, name, (token, secret));
        }
        logins
    }

    fn request(logins: &Logins, line: &str, session: &str, key: &str) -> Request {
        let (method, uri) = line.split_once(' ').unwrap();
        Request::builder()
            .method(method)
            .uri(uri)
            .header(header::COOKIE, format!("{}={session}", logins.cookie))
            .header(KEY_HEADER, key)
            .header(TICKET_HEADER, "1")
            .body(Body::empty())
            .unwrap()
    }

    #[test]
    fn the_cookie_alone_opens_only_pages_and_the_status() {
        let logins = logins();
        for (line, without_key, with_key) in [
            ("GET /", true, true),
            ("GET /dashboard/app.js", true, true),
            ("GET /dashboard/stream", true, true),
            ("GET /dashboard/sign-in", true, true),
            ("GET /cluster", true, true),
            ("GET /dashboard/znodes/a.js", false, true),
            ("GET /users", false, true),
            ("GET /a-route-without-a-rule", false, true),
            ("GET /backup/schedule", false, true),
            ("POST /dashboard/edits", false, true),
            ("POST /config", false, true),
            ("GET /backup/records", false, false),
            ("POST /dashboard/links", false, false),
        ] {
            for (key, expected) in [("", without_key), ("bob", without_key), ("ann", with_key)] {
                let mut request = request(&logins, line, "ann", key);
                let ticket = logins.restore(Time::ZERO, &mut request);
                assert_eq!(Credential::of(&request).is_some(), expected, "{line} with {key:?}");
                assert_eq!(ticket.is_some(), expected && key == "ann", "{line} with {key:?}");
            }
        }
    }

    #[test]
    fn a_ticket_lets_one_session_read_one_url_for_a_while() {
        let logins = logins();
        let now = Time::ZERO;
        let ticket =
            logins.restore(now, &mut request(&logins, "HEAD /a?v=1", "ann", "ann")).unwrap();
        for (line, session, at, expected) in [
            ("GET /a?v=1", "ann", now, true),
            ("GET /a?v=2", "ann", now, false),
            ("GET /b?v=1", "ann", now, false),
            ("DELETE /a?v=1", "ann", now, false),
            ("GET /a?v=1", "bob", now, false),
            ("GET /a?v=1", "ann", now + TICKET_LIFETIME, false),
        ] {
            let line = format!("{line}&ticket={}", ticket.to_str().unwrap());
            let mut request = request(&logins, &line, session, "");
            assert_eq!(logins.restore(at, &mut request), None);
            assert_eq!(Credential::of(&request).is_some(), expected, "{line} of {session}");
            assert_eq!(request.uri() == "/a?v=1", expected, "{line} of {session}");
        }
    }
}
