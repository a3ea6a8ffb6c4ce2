//! Serves a router on a port.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::extract::ConnectInfo;
use hyper::Request;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::service::{Service, service_fn};
use hyper_util::service::TowerToHyperService;
use quorate_runtime::net::http::{self, HttpOptions};
use quorate_runtime::net::{Accepted, Busy, Port};
use quorate_runtime::tls::subject;

/// How long a connection may stay open between requests. It is longer than any usual scrape interval.
const IDLE_MAX: Duration = Duration::from_secs(300);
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

/// What else is known about a connection.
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
        let (client, server) = (self.client, self.server);
        let search = async || {
            let found = tokio::task::spawn_blocking(move || crate::owner::is_owner(client, server));
            found.await.unwrap_or(false)
        };
        *self.is_owner.get_or_init(search).await
    }
}

/// Serves connections until the future is dropped. Handlers can extract `ConnectInfo<Peer>`.
pub async fn serve_router(port: Port, router: Router) {
    port.accept(|accepted| {
        let (activity, router) = (accepted.activity(), router.clone());
        tokio::spawn(async move { activity.unless_evicted(answer(accepted, router)).await });
    })
    .await;
}

async fn answer(accepted: Accepted, router: Router) {
    let (address, activity) = (accepted.peer, accepted.activity());
    let Some((stream, _slot)) = accepted.into_stream().await else { return };
    let peer =
        Peer { address, subject: stream.peer_certificate().and_then(subject).map(Into::into) };
    let Ok(server) = stream.socket().local_addr() else { return };
    let certificate = stream.peer_certificate().map(|der| der.to_vec());
    let origin =
        Arc::new(Origin { client: address, server, certificate, is_owner: Default::default() });
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(ConnectInfo(peer.clone()));
        request.extensions_mut().insert(origin.clone());
        let (_busy, response) = (activity.busy(), router.call(request));
        async move { response.await.map(|it| it.map(|body| BusyBody { body, _busy })) }
    });
    let options = HttpOptions {
        idle_max: Some(IDLE_MAX),
        buffer_bytes_max: Some(BUFFER_BYTES_MAX),
        ..HttpOptions::default()
    };
    if let Err(error) = http::serve(stream, options, service).await {
        tracing::debug!(%error, "an HTTP connection ended");
    }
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
