//! Accepts clients, and serves their connections.

use std::convert::Infallible;
use std::io::{self, Write};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header;
use hyper::http::request::Parts;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use quorate_runtime::os::unix_ms;
use quorate_runtime::tls::{Reloadable, common_name, handshakes};
use quorate_webhdfs::{Context, Operation, Request, Response};
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;

use super::access::Peer;
use super::api::Api;
use super::content::{Reply, whole};
use super::routing::carry_out;
use super::upload::Source;

/// How long a client may stay idle or leave a reply unread.
const IDLE_MAX: Duration = Duration::from_secs(600);
/// How long to keep draining an unwanted request body before closing the connection.
const DISCARD_TIME_MAX: Duration = Duration::from_secs(30);
/// The size limit for a request's headers, and for each read of its body.
const BUFFER_BYTES_MAX: usize = 256 << 10;
const TOO_MANY: &[u8] = b"HTTP/1.1 503 Too Many Connections\r\nRetry-After: 1\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";

/// The settings of a listener.
#[derive(Clone)]
pub(crate) struct Port {
    pub(crate) tls: Option<Reloadable<ServerConfig>>,
    /// Whether the listener serves only the node's child processes.
    pub(crate) needs_grant: bool,
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

/// Accepts clients until the node shuts down.
pub(crate) async fn accept(api: Rc<Api>, listener: TcpListener, port: Port) {
    let mut closing = api.hub.shared.closing.subscribe();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted,
            _ = closing.wait_for(|is_closing| *is_closing) => return,
        };
        let is_full = api.hub.shared.activity().connections >= api.connections_max;
        match accepted {
            Ok((socket, _)) if is_full => {
                _ = socket.into_std().and_then(|mut socket| socket.write(TOO_MANY))
            }
            Ok((socket, _)) => drop(spawn_local(Connection::new(&api, &port).serve(socket))),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a WebHDFS client");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// A client connection. It is counted as open until this value is dropped.
struct Connection {
    api: Rc<Api>,
    port: Port,
    peer: Peer,
    /// The server address that the client connected to.
    address: String,
}

impl Connection {
    fn new(api: &Rc<Api>, port: &Port) -> Self {
        api.hub.shared.activity().connections += 1;
        let peer = Peer { needs_grant: port.needs_grant, ..Peer::default() };
        Self { api: api.clone(), port: port.clone(), peer, address: String::new() }
    }

    async fn serve(mut self, socket: TcpStream) {
        let Ok(stream) = self.welcome(socket).await else { return };
        let connection = Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_MAX)
            .half_close(true)
            .title_case_headers(true)
            .max_buf_size(BUFFER_BYTES_MAX)
            .serve_connection(TokioIo::new(stream), service_fn(|request| self.answer(request)));
        let mut connection = std::pin::pin!(connection);
        let mut closing = self.api.hub.shared.closing.subscribe();
        tokio::select! {
            biased;
            _ = connection.as_mut() => return,
            _ = closing.wait_for(|is_closing| *is_closing) => {}
        }
        connection.as_mut().graceful_shutdown();
        _ = connection.await;
    }

    async fn welcome(&mut self, socket: TcpStream) -> io::Result<Box<dyn Stream>> {
        socket.set_nodelay(true)?;
        rustix::net::sockopt::set_tcp_user_timeout(&socket, IDLE_MAX.as_millis() as u32)?;
        self.address = socket.local_addr()?.to_string();
        self.peer.is_loopback = socket.peer_addr()?.ip().to_canonical().is_loopback();
        let Some(tls) = &self.port.tls else { return Ok(Box::new(socket)) };
        let stream = handshakes::accept(socket, tls.current()).await?;
        let chain = stream.get_ref().1.peer_certificates();
        self.peer.certified = chain.and_then(|chain| common_name(chain.first()?));
        Ok(Box::new(stream))
    }

    async fn answer(&self, request: hyper::Request<Incoming>) -> Result<Reply, Infallible> {
        let (head, body) = request.into_parts();
        let mut body = Source { ready: Bytes::new(), rest: Some(body) };
        let user_agent = head.headers.get(header::USER_AGENT).map_or(&[][..], |it| it.as_bytes());
        let reply = carry_out(&self.api, self.interpret(&head), &mut body, user_agent).await;
        let mut reply = reply.unwrap_or_else(|refusal| whole(refusal, user_agent));
        if body.length() != Some(0) {
            if head.headers.contains_key(header::EXPECT) {
                // Close the connection. The client may or may not still send the body, so the
                // server cannot tell where the next request starts.
                reply
                    .headers_mut()
                    .insert(header::CONNECTION, header::HeaderValue::from_static("close"));
            }
            spawn_local(tokio::time::timeout(DISCARD_TIME_MAX, body.discard()));
        }
        Ok(reply)
    }

    fn interpret(&self, head: &Parts) -> Operation {
        let target = head.uri.path_and_query().map_or("", |target| target.as_str());
        let request = Request::parse(head.method.as_str(), target);
        let host = head.headers.get(header::HOST).and_then(|host| host.to_str().ok());
        match self.api.access.identify(&self.peer, head, &request) {
            Ok(caller) => request.operation(Context {
                caller,
                unix_ms: unix_ms().cast_signed(),
                tls: self.port.tls.is_some(),
                host: host.unwrap_or(&self.address),
                settings: &self.api.settings,
            }),
            Err(reason) => Operation::Respond(Response::unauthenticated(reason)),
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let hub = &self.api.hub;
        hub.shared.activity().connections -= 1;
        if *hub.shared.closing.borrow() {
            // Wake the control thread, which waits for the last connection to close.
            hub.flush();
        }
    }
}
