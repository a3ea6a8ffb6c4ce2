//! Serves the S3 requests that the dashboard passes on from the admin port.

use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::rc::Rc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use http_body::Body as _;
use hyper::header::{self, HeaderValue};
use quorate_runtime::cluster::users::Login;
use quorate_runtime::os::{unix_ms, wait_for_voters};
use quorate_runtime::threads::tasks::spawn_local;
use quorate_s3::{AccessKey, KeyGrant};
use tokio::sync::mpsc;

use super::{GRANT, Gateway};
use crate::http::access::Peer;
use crate::http::api::Api;
use crate::http::content::Content;
use crate::http::request_body::RequestBody;

/// A caller whom the admin port has authenticated.
#[derive(Clone)]
pub(crate) struct DashboardUser {
    pub(crate) name: String,
    /// `None` stands for an administrator who is no user of the cluster, and may do everything.
    pub(crate) login: Option<Login>,
    pub(crate) address: Option<IpAddr>,
    pub(crate) has_tls: bool,
}

impl Gateway {
    /// Signs a request with its user's key, and serves it. The response has [`quorate_s3::Served`] as
    /// an extension.
    pub(in crate::http) async fn pass_on(
        &self,
        api: &Rc<Api>,
        user: DashboardUser,
        request: Request,
    ) -> io::Result<Response> {
        let DashboardUser { name, login, address, has_tls } = user;
        let (mut head, body) = request.into_parts();
        let key = login.as_ref().map(Login::credential);
        // The substitute key is known only to this request, so it needs no secret.
        let (key_id, secret) =
            key.map_or(("dashboard", ""), |it| (it.access_key.as_str(), it.secret_key.as_str()));
        let substitute_key = login.is_none().then(|| AccessKey {
            secret: String::new(),
            user: name,
            grants: KeyGrant::of_administrator().into(),
            policy: None,
        });
        wait_for_voters().await;
        head.headers.insert(header::HOST, HeaderValue::from_static("localhost"));
        if let Some(session) = login.as_ref().and_then(Login::session) {
            head.headers
                .insert("x-amz-security-token", session.token.parse().map_err(io::Error::other)?);
        }
        let quorate_s3::Settings { region, signing_keys, .. } = &self.settings;
        quorate_s3::sign(&mut head, key_id, secret, region, unix_ms().cast_signed(), signing_keys)
            .map_err(|error| io::Error::other(error.message))?;
        let peer = Peer { address, has_tls, substitute_key, ..Peer::default() };
        peer.begin_entry(&api.access, "s3", &head);
        let mut body = RequestBody::passed_on(body);
        let (reply, served) = tokio::select! {
            biased;
            answer = self.respond(api, &peer, head, &mut body) => answer,
            () = api.access.revoked(&peer, GRANT.name) => return Err(revoked()),
        };
        let mut entry = peer.entry.take().expect("the request has begun an entry");
        entry.line.received_bytes = body.received;
        spawn_local(body.discard());
        let response = reply.map(|content| to_sendable_body(api.clone(), peer, content));
        let mut response = entry.answer(response).map(Body::new);
        response.extensions_mut().insert(served);
        Ok(response)
    }
}

fn revoked() -> io::Error {
    io::Error::other("the user's access was revoked")
}

/// Makes a body that another thread can read. It holds one piece at a time.
fn to_sendable_body(api: Rc<Api>, peer: Peer, mut content: Content) -> Body {
    if content.rest.is_none() {
        return content.first.into();
    }
    let (sender, mut pieces) = mpsc::channel(1);
    spawn_local(async move {
        let copy = async {
            while let Some(frame) = poll_fn(|it| Pin::new(&mut content).poll_frame(it)).await {
                let piece = frame.map(|frame| frame.into_data().unwrap_or_default());
                let has_failed = piece.is_err();
                if sender.send(piece).await.is_err() || has_failed {
                    break;
                }
            }
        };
        tokio::select! {
            () = copy => {}
            () = api.access.revoked(&peer, GRANT.name) => drop(sender.send(Err(revoked())).await),
        }
    });
    Body::from_stream(futures_util::stream::poll_fn(move |context| pieces.poll_recv(context)))
}
