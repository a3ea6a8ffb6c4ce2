//! Serves a router on a port.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::service::{Service, service_fn};
use hyper::{Method, Request};
use hyper_util::service::TowerToHyperService;
use quorate_runtime::net::http::{self, HttpOptions};
use quorate_runtime::net::{Accepted, Busy, Port, Progress, TRANSFERS, owner};
use quorate_runtime::tls::subject;
use tokio::sync::Notify;

/// How long a connection may stay open between requests. It is longer than any usual scrape interval.
const IDLE_MAX: Duration = Duration::from_secs(300);
/// How long a client may leave a response unread.
const UNREAD_MAX: Duration = Duration::from_secs(600);
/// The size limit for a request's head.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// The client at the other end of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The address that the client connects from.
    pub address: SocketAddr,
    /// The subject of the client's certificate, if the client sent one.
    pub subject: Option<Arc<str>>,
}

/// The details of a connection that authentication needs in addition to [`Peer`].
pub(crate) struct Origin {
    client: SocketAddr,
    server: SocketAddr,
    /// The client's certificate in DER.
    pub(crate) certificate: Option<Vec<u8>>,
    is_owner: tokio::sync::OnceCell<bool>,
}

impl Origin {
    /// Whether the client is a process of the node's own Unix user, or of root.
    pub(crate) async fn is_owner(&self) -> bool {
        *self.is_owner.get_or_init(|| owner::is_owner(self.client, self.server)).await
    }
}

/// Serves connections until the future is dropped. Handlers can extract `ConnectInfo<Peer>`.
pub async fn serve_router(mut port: Port, router: Router) {
    port.options.user_timeout = Some(UNREAD_MAX);
    // Accept all Unix users, because the router authorizes each request, and anyone may read the status.
    port.options.admits_other_users = true;
    port.accept(|accepted| {
        let activity = accepted.activity();
        let router = router.clone();
        tokio::spawn(async move { activity.unless_evicted(answer(accepted, router)).await });
    })
    .await;
}

async fn answer(accepted: Accepted, router: Router) {
    let address = accepted.peer;
    let activity = accepted.activity();
    let Some((stream, _slot)) = accepted.into_stream().await else { return };
    let peer =
        Peer { address, subject: stream.peer_certificate().and_then(subject).map(Into::into) };
    let Ok(server) = stream.socket().local_addr() else { return };
    let certificate = stream.peer_certificate().map(|der| der.to_vec());
    let origin =
        Arc::new(Origin { client: address, server, certificate, is_owner: Default::default() });
    let router = TowerToHyperService::new(router);
    let progress = Progress::of(stream.socket());
    let transfer_began = Notify::new();
    let is_transferring = AtomicBool::new(false);
    let service = service_fn(|mut request: Request<Incoming>| {
        is_transferring.store(is_transfer(&request), Relaxed);
        if is_transferring.load(Relaxed) {
            transfer_began.notify_one();
        }
        request.extensions_mut().insert(ConnectInfo(peer.clone()));
        request.extensions_mut().insert(origin.clone());
        let _busy = activity.busy();
        let response = router.call(request);
        async move { response.await.map(|it| it.map(|body| BusyBody { body, _busy })) }
    });
    let options = HttpOptions {
        idle_max: Some(IDLE_MAX),
        buffer_bytes_max: Some(BUFFER_BYTES_MAX),
        ..HttpOptions::default()
    };
    let mut connection = std::pin::pin!(http::serve(stream, options, service));
    let stopping = async {
        transfer_began.notified().await;
        let transfer = TRANSFERS.register(progress);
        TRANSFERS.stopping().await;
        if is_transferring.load(Relaxed) { transfer } else { None }
    };
    let served = tokio::select! {
        served = connection.as_mut() => served,
        Some(_transfer) = stopping => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = served {
        tracing::debug!(%error, "an HTTP connection ended");
    }
}

/// Whether a graceful shutdown waits for a request. It does not wait for endless streams of events.
fn is_transfer(request: &Request<Incoming>) -> bool {
    let is_upload = request.method() != Method::GET && !request.body().is_end_stream();
    is_upload || request.uri().path().starts_with("/backup")
}

/// A response's body, which keeps its connection from being evicted until it has been sent.
struct BusyBody {
    body: axum::body::Body,
    _busy: Busy,
}

impl Body for BusyBody {
    type Data = axum::body::Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
