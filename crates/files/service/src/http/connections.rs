//! Accepts clients, and serves their connections.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt};
use hyper::body::Incoming;
use hyper::header;
use hyper::http::request::Parts;
use hyper::service::service_fn;
use quorate_files::webhdfs::{Context, Operation, Request, Response};
use quorate_runtime::cluster::access::Recorded;
use quorate_runtime::net::http::{self, HttpOptions, token_of};
use quorate_runtime::net::{Accepted, Eviction, Port, Progress, Stream, TRANSFERS};
use quorate_runtime::os::{unix_ms, wait_for_voters};
use quorate_runtime::threads::bulk::BULK_BYTES;
use quorate_runtime::threads::tasks::spawn_local;
use quorate_runtime::tls::common_name;
use quorate_s3::{Code, Error};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::access::Peer;
use super::api::Api;
use super::content::{Content, Reply, buffered};
use super::headers;
use super::redirects::{self, Reach};
use super::request_body::RequestBody;
use super::routing::execute;
use super::s3::{Gateway, failure};
use super::socket::Socket;
use crate::data_path::ToControl;

/// How long a client may stay idle or leave a reply unread.
const IDLE_MAX: Duration = Duration::from_secs(600);
/// During a shutdown, a new connection gets this long to send its first request.
const FIRST_REQUEST_WITHIN: Duration = Duration::from_secs(2);

const HTTP: HttpOptions = HttpOptions {
    idle_max: Some(IDLE_MAX),
    buffer_bytes_max: None,
    eof_cancels: false,
    title_case: true,
};

/// What a port serves.
#[derive(Clone)]
pub(crate) enum Protocol {
    WebHdfs,
    /// WebHDFS for the node's child processes only.
    Granted,
    S3(Rc<Gateway>),
}

/// Accepts clients until the node shuts down.
pub(crate) async fn accept(api: Rc<Api>, mut port: Port, protocol: Protocol) {
    let needs_grant = matches!(protocol, Protocol::Granted);
    let limit = if needs_grant { &api.budget.task_connections } else { &api.budget.connections };
    port.options.limit = Some(limit.clone());
    port.options.user_timeout = Some(IDLE_MAX);
    port.options.send_buffer_bytes = api.budget.limits.send_buffer_bytes;
    let mut closing = api.data_path.shared.closing.subscribe();
    let serve = async {
        if let Some(users) = &api.access.users {
            users.ready().await;
        }
        port.accept(|new| drop(spawn_local(Connection::new(&api, &protocol).serve(new)))).await;
    };
    tokio::select! {
        () = serve => {}
        _ = closing.wait_for(|is_closing| *is_closing) => {}
    }
}

/// A client connection. It is counted as open until this value is dropped.
struct Connection {
    api: Rc<Api>,
    protocol: Protocol,
    peer: Peer,
    /// The server address that the client connected to.
    address: String,
    eviction: Eviction,
    request_began: Notify,
}

impl Connection {
    fn new(api: &Rc<Api>, protocol: &Protocol) -> Self {
        api.data_path.shared.activity().connections += 1;
        let peer = Peer { needs_grant: matches!(protocol, Protocol::Granted), ..Peer::default() };
        Self {
            api: api.clone(),
            protocol: protocol.clone(),
            peer,
            address: String::new(),
            eviction: Eviction::default(),
            request_began: Notify::new(),
        }
    }

    async fn serve(mut self, accepted: Accepted) {
        self.peer.address = Some(accepted.peer.ip());
        self.peer.is_loopback = accepted.peer.ip().to_canonical().is_loopback();
        let Some((stream, _slot)) = accepted.into_stream().await else { return };
        let Ok(address) = stream.socket().local_addr() else { return };
        self.address = address.to_string();
        self.peer.has_tls = matches!(stream, Stream::Tls(_));
        self.peer.certificate_name = stream.peer_certificate().and_then(common_name);
        if self.api.access.users.is_some() {
            self.peer.certificate = stream.peer_certificate().map(|der| der.to_vec());
        }
        let progress = Progress::of(stream.socket());
        self.eviction = Eviction::new(progress);
        // A shutdown does not wait for tasks, because their attempts end with the node.
        let transfer = if self.peer.needs_grant { None } else { TRANSFERS.register(progress) };
        let buffer_bytes_max = Some(self.api.budget.limits.connection_bytes);
        // S3 clients preserve the case of metadata header names, so S3 responses must keep them in lower
        // case.
        let title_case = !matches!(self.protocol, Protocol::S3(_));
        let options = HttpOptions { buffer_bytes_max, title_case, ..HTTP };
        let socket = Socket::new(stream, &self.api);
        let connection = http::serve(socket, options, service_fn(|request| self.respond(request)));
        let mut connection = std::pin::pin!(connection);
        let mut closing = self.api.data_path.shared.closing.subscribe();
        let opened = Instant::now();
        let is_graceful = async {
            tokio::select! {
                biased;
                () = self.eviction.wait() => false,
                () = self.revoked() => false,
                () = self.stopping(opened), if transfer.is_some() => true,
                _ = closing.wait_for(|is_closing| *is_closing) => true,
            }
        };
        // `FuturesUnordered` polls the future only when its own waker has fired, and not for every request.
        let mut end = FuturesUnordered::from_iter([is_graceful]);
        tokio::select! {
            biased;
            _ = connection.as_mut() => return,
            is_graceful = end.next() => if is_graceful != Some(true) { return },
        }
        connection.as_mut().graceful_shutdown();
        tokio::select! {
            _ = connection => {}
            () = self.eviction.wait() => {}
            () = self.revoked() => {}
        }
    }

    /// Waits until a shutdown begins, and a new client has had time for its first request. Clients
    /// reconnect if a reused connection closes, but report an error if a new one does.
    async fn stopping(&self, opened: Instant) {
        TRANSFERS.stopping().await;
        _ = timeout_at(opened + FIRST_REQUEST_WITHIN, self.request_began.notified()).await;
    }

    async fn revoked(&self) {
        let grant = match self.protocol {
            Protocol::S3(_) => super::s3::GRANT,
            _ => super::scope::GRANT,
        };
        self.api.access.revoked(&self.peer, grant.name).await;
    }

    async fn respond(
        &self,
        request: hyper::Request<Incoming>,
    ) -> Result<hyper::Response<Recorded<Content>>, Infallible> {
        self.request_began.notify_one();
        let (head, body) = request.into_parts();
        let service = if matches!(self.protocol, Protocol::S3(_)) { "s3" } else { "webhdfs" };
        self.peer.begin_entry(&self.api.access, service, &head);
        wait_for_voters().await;
        let mut body = RequestBody::new(body, self.eviction.clone());
        let is_small = body.length().is_some_and(|length| length < BULK_BYTES as u64);
        let expects = head.headers.contains_key(header::EXPECT);
        let mut reply = match (&self.protocol, self.api.access.confirm_users().await) {
            (Protocol::S3(_), Err(cause)) => {
                failure(&Error { code: Code::ServiceUnavailable, message: cause.to_string() })
            }
            (_, Err(cause)) => buffered(Response::unavailable(&cause.to_string()), &[]),
            (Protocol::S3(gateway), Ok(())) => {
                Box::pin(gateway.respond(&self.api, &self.peer, head, &mut body)).await.0
            }
            _ => self.respond_in_webhdfs(&head, &mut body).await,
        };
        // A redirect does not count as a small request, because it is the first half of a transfer.
        if is_small && reply.body().rest.is_none() && !reply.status().is_redirection() {
            self.api.data_path.neighbours.note_small_request();
        }
        let has_rest = body.length() != Some(0);
        // After `Expect`, the client may or may not still send the body, so the server cannot tell
        // where the next request starts.
        if body.is_broken || (has_rest && expects) {
            let close = header::HeaderValue::from_static("close");
            reply.headers_mut().insert(header::CONNECTION, close);
        }
        let reply = self.peer.answer(reply, body.received);
        if has_rest {
            spawn_local(body.discard());
        }
        Ok(reply)
    }

    async fn respond_in_webhdfs(&self, head: &Parts, body: &mut RequestBody) -> Reply {
        let user_agent = head.headers.get(header::USER_AGENT).map_or(&[][..], |it| it.as_bytes());
        let may_leave =
            !self.peer.needs_grant && self.api.data_path.shared.redirects().has_workers();
        let worker = if may_leave { Box::pin(self.worker_for(head)).await } else { None };
        let reply = execute(&self.api, self.parse(head, worker.as_deref()), body, user_agent).await;
        reply.unwrap_or_else(|refusal| buffered(refusal, user_agent))
    }

    /// The address of the worker that a request is redirected to, if any.
    async fn worker_for(&self, head: &Parts) -> Option<String> {
        // HTTP clients drop this header when they follow a redirect to another host.
        if head.headers.contains_key(header::AUTHORIZATION) {
            return None;
        }
        let target = head.uri.path_and_query()?.as_str();
        if !Request::parse(head.method.as_str(), target).is_redirected() {
            return None;
        }
        let other_hosts = self.api.access.accepts_other_hosts();
        let reach =
            Reach { has_tls: self.peer.has_tls, loopback: self.peer.is_loopback, other_hosts };
        let holders =
            redirects::holders(&self.api, &self.parse(head, None)).await.unwrap_or_default();
        let mut redirects = self.api.data_path.shared.redirects();
        redirects.among(&holders, reach).or_else(|| redirects.next(reach))
    }

    fn parse(&self, head: &Parts, worker: Option<&str>) -> Operation {
        let target = head.uri.path_and_query().map_or("", |target| target.as_str());
        let request = Request::parse(head.method.as_str(), target);
        let host = head.headers.get(header::HOST).and_then(|host| host.to_str().ok());
        let [action, path, destination] = request.describe().map(Into::into);
        self.peer.update_entry(|entry| {
            (entry.line.action, entry.line.path, entry.line.detail) = (action, path, destination);
        });
        let as_caller = |caller: quorate_namespace::Caller| {
            self.peer.update_entry(|entry| match &*entry.line.user {
                "" => entry.line.user = caller.user.clone().into(),
                own if own != caller.user => {
                    entry.line.detail = format!("{} as {}", entry.line.detail, caller.user)
                        .trim()
                        .to_owned()
                        .into();
                }
                _ => {}
            });
            request.operation(Context {
                caller,
                unix_ms: unix_ms().cast_signed(),
                tls: self.peer.has_tls,
                host: worker.or(host).unwrap_or(&self.address),
                settings: &self.api.settings(),
            })
        };
        let access = &self.api.access;
        let operation = match &access.users {
            Some(users) => {
                access.identify_user(users, &self.peer, head, &request).map(|(caller, user)| {
                    super::scope::confine(as_caller(caller), &user, users.refusals())
                })
            }
            None => access.identify(&self.peer, head, &request).map(as_caller),
        };
        let mut operation = operation.unwrap_or_else(|reason| {
            let has_token = request.token().is_some() || token_of(&head.headers).is_some();
            self.peer.update_entry(|entry| {
                if !entry.is_failed_login {
                    entry.is_failed_login = has_token || self.peer.certificate_name.is_some();
                    entry.line.detail = reason.into();
                }
            });
            Operation::Respond(Response::unauthenticated(reason))
        });
        headers::apply(&head.headers, &mut operation)
            .map_or_else(Operation::Respond, |()| operation)
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let data_path = &self.api.data_path;
        data_path.shared.activity().connections -= 1;
        if *data_path.shared.closing.borrow() {
            // The shutdown waits for the last connection to close.
            _ = data_path.to_control.send(ToControl::Closed);
        }
    }
}
