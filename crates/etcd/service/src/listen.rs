//! Accepts connections on the etcd port. The protocol (TLS, HTTP/2 or HTTP/1.1) is detected from
//! the first bytes that the client sends.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use quorate_http2::PREFACE;
use quorate_runtime::threads::Remote;
use quorate_runtime::tls::{
    CertificateLoader, ClientCertificate, HandshakeFailures, Reloadable, TlsError, common_name,
    handshakes,
};
use rustix::net::sockopt::{set_socket_keepalive, set_tcp_keepidle, set_tcp_user_timeout};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::server::TlsStream;

use super::api::Api;
use super::calls::{Calls, CertifiedUser};
use super::config::Config;
use super::wire::READ_TIMEOUT;
use super::{http1, http2};

/// The number of bytes needed to distinguish the HTTP/2 preface from any HTTP/1.1 method.
const METHOD_BYTES: usize = 3;
/// The buffer size for the first read.
const FIRST_BYTES: usize = 4096;
/// Idle time before TCP keepalive probes start.
const KEEP_ALIVE_AFTER: Duration = Duration::from_secs(60);
/// The first byte of a TLS connection (RFC 8446, 5.1).
const TLS_HANDSHAKE: u8 = 22;
/// How long to wait before retrying a failed `accept`. The usual cause of failure is running out of
/// file descriptors.
const PAUSE: Duration = Duration::from_millis(50);

/// The TLS settings of this port.
#[derive(Clone)]
pub(crate) struct Security {
    server: Reloadable<ServerConfig>,
    /// Whether connections without TLS are also accepted.
    also_plain: bool,
    /// Whether client certificates are required. If so, the certificate's common name identifies
    /// the user.
    names_users: bool,
}

impl Security {
    /// Loads the TLS settings. Returns `None` if TLS is off.
    pub(crate) fn new(
        config: &Config,
        loader: &mut CertificateLoader,
    ) -> Result<Option<Self>, TlsError> {
        let Some(tls) = &config.tls else { return Ok(None) };
        let adapt = |server: &mut ServerConfig| {
            server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        };
        Ok(Some(Self {
            server: loader.acceptor("etcd_tls", tls, adapt)?,
            also_plain: config.also_plain,
            names_users: tls.client_certificate == ClientCertificate::Need,
        }))
    }
}

/// Accepts connections until the task is aborted.
pub(crate) async fn accept(
    apis: Vec<Remote<Api>>,
    listener: TcpListener,
    security: Option<Security>,
) {
    let failures = Arc::new(HandshakeFailures::new("an etcd client"));
    for api in apis.iter().cycle() {
        match listener.accept().await.and_then(|(socket, peer)| Ok((socket.into_std()?, peer))) {
            Ok((socket, peer)) => {
                let (security, failures) = (security.clone(), failures.clone());
                api.run(move |api| {
                    let api = api.clone();
                    tokio::task::spawn_local(async move {
                        if let Err(reason) = welcome(api, socket, peer, security).await {
                            failures.tell(peer, &reason);
                        }
                    });
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept an etcd connection");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

/// Sets up and serves a connection. Fails if the TLS handshake fails.
async fn welcome(
    api: Rc<Api>,
    socket: std::net::TcpStream,
    peer: SocketAddr,
    security: Option<Security>,
) -> io::Result<()> {
    let socket = TcpStream::from_std(socket)?;
    if let Err(error) = set_up(&socket, READ_TIMEOUT) {
        tracing::debug!(%error, "cannot set socket options on an etcd connection");
    }
    let Some(security) = security else {
        serve(api, socket, peer, None).await;
        return Ok(());
    };
    match secure(socket, &security).await? {
        Channel::Plain(socket) => serve(api, socket, peer, None).await,
        Channel::Tls(stream) => {
            let user = if security.names_users { certified_user(&stream) } else { None };
            serve(api, stream, peer, user).await;
        }
    }
    Ok(())
}

/// Disables Nagle's algorithm and enables TCP keepalive. Like gRPC's own servers, it also sets `TCP_USER_TIMEOUT`, so
/// the kernel closes the connection if a client stops reading or vanishes while output is pending.
pub(super) fn set_up(socket: &TcpStream, user_timeout: Duration) -> io::Result<()> {
    socket.set_nodelay(true)?;
    set_socket_keepalive(socket, true)?;
    set_tcp_keepidle(socket, KEEP_ALIVE_AFTER)?;
    let timeout_ms = u32::try_from(user_timeout.as_millis()).unwrap_or(u32::MAX);
    Ok(set_tcp_user_timeout(socket, timeout_ms)?)
}

enum Channel {
    Plain(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
}

async fn secure(socket: TcpStream, security: &Security) -> io::Result<Channel> {
    let mut first = [0];
    if security.also_plain
        && timeout(handshakes::TIMEOUT, socket.peek(&mut first)).await?? == 1
        && first[0] != TLS_HANDSHAKE
    {
        return Ok(Channel::Plain(socket));
    }
    Ok(Channel::Tls(Box::new(handshakes::accept(socket, security.server.current()).await?)))
}

fn certified_user(stream: &TlsStream<TcpStream>) -> Option<CertifiedUser> {
    let (_, tls) = stream.get_ref();
    let name = common_name(tls.peer_certificates()?.first()?)?;
    Some(CertifiedUser(name.into()))
}

/// Serves HTTP/2 if the connection starts with the HTTP/2 preface, and HTTP/1.1 otherwise.
pub(super) async fn serve<S>(
    api: Rc<Api>,
    mut stream: S,
    peer: SocketAddr,
    user: Option<CertifiedUser>,
) where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let connection = api.connected.register(peer);
    let client = connection.client();
    let mut first = BytesMut::with_capacity(FIRST_BYTES);
    // Wait without a timeout, because Go's client may keep a new connection in its pool before
    // sending the first request.
    match first_bytes(&mut stream, &mut first).await {
        Ok(()) if PREFACE.starts_with(&first[..METHOD_BYTES]) => {
            let calls = |wire| {
                api.parting.register(&wire);
                Calls::new(api, wire, user, client)
            };
            http2::serve(stream, &first, calls).await;
        }
        Ok(()) => http1::serve(api, client, first.freeze(), stream).await,
        Err(_) => tracing::debug!("an etcd client's connection ended before its first request"),
    }
}

async fn first_bytes<S: AsyncRead + Unpin>(stream: &mut S, first: &mut BytesMut) -> io::Result<()> {
    while first.len() < METHOD_BYTES {
        if stream.read_buf(first).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(())
}
