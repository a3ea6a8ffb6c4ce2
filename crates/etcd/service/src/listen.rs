//! Accepts connections on the etcd port. The protocol (TLS, HTTP/2 or HTTP/1.1) is detected from
//! the first bytes that the client sends.

use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::BytesMut;
use quorate_etcd::http2::PREFACE;
use quorate_runtime::budget::Meter;
use quorate_runtime::cluster::users::Lobby;
use quorate_runtime::net::{Accepted, Limit, Port, PortOptions, Progress};
use quorate_runtime::threads::Remote;
use quorate_runtime::threads::tasks::spawn_local;
use quorate_runtime::tls::{CertificateLoader, ClientTls, TlsError, common_name};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use super::admission::{Admission, GRANT};
use super::api::Api;
use super::calls::{Calls, CertifiedUser};
use super::config::Config;
use super::connection_state::{ConnectionState, READ_TIMEOUT};
use super::{http1, http2};

/// The number of bytes needed to distinguish the HTTP/2 preface from any HTTP/1.1 method.
const METHOD_BYTES: usize = 3;
/// The buffer size for the first read.
const FIRST_BYTES: usize = 4096;
/// Idle time before TCP keepalive probes start.
const KEEP_ALIVE_AFTER: Duration = Duration::from_secs(60);

/// The error message for a connection that is refused at the connection limit.
const TOO_MANY: &str = "quorate: there are as many connections as connections_max allows";

/// Loads the port's TLS settings. Like gRPC's own servers, the port sets `TCP_USER_TIMEOUT`, so the
/// kernel closes a connection if a client stops reading or vanishes while output is pending.
pub(crate) fn options(
    config: &Config,
    loader: &mut CertificateLoader,
    connections: Meter,
    has_users: bool,
) -> Result<PortOptions, TlsError> {
    let protocols = || vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    let load = |tls: &ClientTls| {
        let tls = tls.admitting_tokens(has_users);
        loader.acceptor("etcd_tls", &tls, move |it| it.alpn_protocols = protocols())
    };
    Ok(PortOptions {
        tls: config.tls.as_ref().map(load).transpose()?,
        also_plain: config.also_plain,
        limit: Some(Limit::metered(connections, quorate_etcd::http2::refusal(TOO_MANY))),
        keepalive: Some(KEEP_ALIVE_AFTER),
        user_timeout: Some(READ_TIMEOUT),
        ..PortOptions::default()
    })
}

/// Distributes connections among the threads, until the task is aborted. If `names_users` is set, a
/// certificate's common name identifies the user. Without a `lobby`, which holds unauthenticated
/// connections, cluster users cannot log in with a token.
pub(crate) async fn accept(
    apis: Vec<Remote<Api>>,
    port: Port,
    names_users: bool,
    lobby: Option<Lobby>,
) {
    let mut apis = apis.iter().cycle();
    port.accept(|accepted| {
        let Some(api) = apis.next() else { return };
        let lobby = lobby.clone();
        api.run(move |api| drop(spawn_local(set_up(api.clone(), accepted, names_users, lobby))));
    })
    .await;
}

async fn set_up(api: Rc<Api>, accepted: Accepted, names_users: bool, lobby: Option<Lobby>) {
    let peer = accepted.peer;
    let Some((stream, _slot)) = accepted.into_stream().await else { return };
    let name = if names_users { stream.peer_certificate().and_then(common_name) } else { None };
    let name = name.map(|name| CertifiedUser(name.into()));
    let progress = Progress::of(stream.socket());
    let Some(users) = &api.info.users else {
        return serve(api, stream, progress, peer, name, None).await;
    };
    let certificate = stream.peer_certificate().map(|der| &der[..]);
    let Some(entry) = users.admit(certificate, GRANT.name, peer, lobby.as_ref()) else { return };
    let (admission, eviction) = Admission::new(users.clone(), peer, entry);
    let admission = Arc::new(admission);
    let evicted = async {
        let Some(eviction) = eviction else { return false };
        eviction.wait().await;
        true
    };
    // Serve the connection in its own task, so that its requests do not also poll the futures below.
    let mut served = spawn_local(serve(api, stream, progress, peer, name, Some(admission.clone())));
    tokio::select! {
        _ = &mut served => {}
        () = admission.revoked() => served.abort(),
        true = evicted => served.abort(),
    }
}

/// Serves HTTP/2 if the connection starts with the HTTP/2 preface, and HTTP/1.1 otherwise.
pub(super) async fn serve<S>(
    api: Rc<Api>,
    mut stream: S,
    progress: Progress,
    peer: SocketAddr,
    user: Option<CertifiedUser>,
    admission: Option<Arc<Admission>>,
) where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let connection = api.connected.register(peer);
    let client = connection.client();
    client.admission.replace(admission);
    let mut first = BytesMut::with_capacity(FIRST_BYTES);
    // Wait without a timeout, because Go's client may keep a new connection in its pool before
    // sending the first request.
    match first_bytes(&mut stream, &mut first).await {
        Ok(()) if PREFACE.starts_with(&first[..METHOD_BYTES]) => {
            let replies = api.shared.memory.replies.clone();
            let calls = |wire: Rc<ConnectionState>| {
                wire.progress.set(progress);
                api.http2_connections.register(&wire);
                Calls::new(api, wire, user, client)
            };
            http2::serve(stream, &first, replies, calls).await;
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
