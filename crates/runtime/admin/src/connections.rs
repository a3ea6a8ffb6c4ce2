//! Serves a router on a port.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::ConnectInfo;
use hyper::Request;
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use hyper_util::service::TowerToHyperService;
use quorate_runtime::net::http::{self, HttpOptions};
use quorate_runtime::net::{Accepted, Port};
use quorate_runtime::tls::subject;

/// The client at the other end of a connection.
#[derive(Clone, Debug)]
pub struct Peer {
    /// The address that the client connects from.
    pub address: SocketAddr,
    /// The subject of the client's certificate, if the client sent one.
    pub subject: Option<Arc<str>>,
}

/// Serves connections until the future is dropped. Handlers can extract `ConnectInfo<Peer>`.
pub async fn serve_router(port: Port, router: Router) {
    port.accept(|accepted| drop(tokio::spawn(answer(accepted, router.clone())))).await;
}

async fn answer(accepted: Accepted, router: Router) {
    let address = accepted.peer;
    let Some((stream, _slot)) = accepted.into_stream().await else { return };
    let peer =
        Peer { address, subject: stream.peer_certificate().and_then(subject).map(Into::into) };
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: Request<Incoming>| {
        request.extensions_mut().insert(ConnectInfo(peer.clone()));
        router.call(request)
    });
    if let Err(error) = http::serve(stream, HttpOptions::default(), service).await {
        tracing::debug!(%error, "an HTTP connection ended");
    }
}
