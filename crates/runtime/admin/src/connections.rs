//! Accepts connections on the admin port, in plaintext or with TLS. Certificates are reloaded when they change.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use quorate_runtime::tls::{HandshakeFailures, Reloadable, subject};
use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;

/// The TLS handshake timeout.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of concurrent handshakes. Further connections wait.
const HANDSHAKES_MAX: usize = 64;
/// How long to wait after `accept` fails. The usual cause is that the process has run out of file
/// descriptors.
const PAUSE: Duration = Duration::from_millis(50);

/// The client at the other end of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The address that the client connects from.
    pub address: SocketAddr,
    /// The subject of the client's certificate, if the client sent one.
    pub subject: Option<Arc<str>>,
}

/// The traits that the HTTP server requires of a connection.
trait Wire: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Wire for T {}

/// Serves connections forever. A slow handshake does not block others.
pub(super) async fn serve(
    listener: TcpListener,
    tls: Option<Reloadable<ServerConfig>>,
    router: Router,
) {
    let places = Arc::new(Semaphore::new(HANDSHAKES_MAX));
    let failures = Arc::new(HandshakeFailures::new("an administrator"));
    loop {
        let Ok(place) = places.clone().acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, address)) => {
                let (tls, router, failures) = (tls.clone(), router.clone(), failures.clone());
                tokio::spawn(async move {
                    let welcomed = welcome(stream, address, tls).await;
                    drop(place);
                    match welcomed {
                        Ok((stream, peer)) => answer(stream, peer, router).await,
                        Err(reason) => failures.tell(address, &reason),
                    }
                });
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection to the admin port");
                tokio::time::sleep(PAUSE).await;
            }
        }
    }
}

async fn welcome(
    stream: TcpStream,
    address: SocketAddr,
    tls: Option<Reloadable<ServerConfig>>,
) -> io::Result<(Box<dyn Wire>, Peer)> {
    stream.set_nodelay(true)?;
    let Some(tls) = tls else {
        return Ok((Box::new(stream), Peer { address, subject: None }));
    };
    let shaken = TlsAcceptor::from(tls.current()).accept(stream);
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, shaken).await??;
    let certificate = stream.get_ref().1.peer_certificates().and_then(|all| all.first());
    let subject = certificate.and_then(subject).map(Into::into);
    Ok((Box::new(stream), Peer { address, subject }))
}

/// Serves one connection. The client may half-close the connection after its last request, which is
/// common in scripts that use `nc`.
async fn answer(stream: Box<dyn Wire>, peer: Peer, router: Router) {
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(ConnectInfo(peer.clone()));
        router.call(request)
    });
    let mut http = http1::Builder::new();
    let served = http.half_close(true).serve_connection(TokioIo::new(stream), service);
    if let Err(error) = served.await {
        tracing::debug!(%error, "a connection to the admin port ended");
    }
}
