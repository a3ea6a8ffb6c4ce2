//! Follows an authorized request to its end: records it in the audit log, and cuts its response
//! off if its user loses the grant.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{ConnectInfo, Request};
use axum::middleware::Next;
use axum::response::Response;
use http_body::{Frame, SizeHint};
use quorate_runtime::users::{Audit, AuditEntry, BACKUP, Login, UserWatch};

use crate::Peer;
use crate::rules::{Need, is_read};

/// What a handler adds to its request's entry, as an extension of its response.
#[derive(Clone)]
pub struct AuditDetail(pub String);

/// The entry for a request that changes something or takes a backup.
fn entry((user, need): (&str, Need), request: &Request) -> Option<AuditEntry> {
    let is_change = !is_read(request.method());
    let is_recorded = match need {
        // One backup makes so many of these requests that they would displace all other entries.
        Need::Grant(BACKUP) => !(is_change && request.uri().path().ends_with("/read")),
        _ => is_change,
    };
    is_recorded.then(|| AuditEntry {
        user: user.into(),
        from: request.extensions().get::<ConnectInfo<Peer>>().map(|peer| peer.address),
        action: format!("{} {}", request.method(), request.uri().path()),
        outcome: "unknown".into(),
    })
}

/// Logs a request whose user lacks the grant.
pub(crate) fn refuse(users: Option<&UserWatch>, caller: (&str, Need), request: &Request) {
    if let Some((users, entry)) = users.zip(entry(caller, request)) {
        users.audit().refuse(&AuditEntry { outcome: "403".into(), ..entry });
    }
}

/// Records its entry when it is dropped, so a client cannot avoid the log by disconnecting.
struct Unfinished<'a>(&'a Audit, Option<AuditEntry>);

impl Drop for Unfinished<'_> {
    fn drop(&mut self) {
        drop(self.1.take().map(|entry| self.0.record(entry)));
    }
}

/// Runs a request, and records it before it is answered.
pub(crate) async fn run(
    users: Option<&UserWatch>,
    caller: (&str, Need),
    request: Request,
    next: Next,
) -> Response {
    let Some((users, mut entry)) = users.zip(entry(caller, &request)) else {
        return next.run(request).await;
    };
    // Everybody can send requests that need no grant, so only those count that had an effect.
    let needs_grant = matches!(caller.1, Need::Grant(_));
    let mut unfinished = Unfinished(users.audit(), needs_grant.then(|| entry.clone()));
    let response = next.run(request).await;
    unfinished.1 = None;
    if let Some(AuditDetail(detail)) = response.extensions().get() {
        entry.action += &format!(" {detail}");
    }
    entry.outcome = response.status().as_str().into();
    if needs_grant || response.status().is_success() {
        users.audit().record(entry).await;
    }
    response
}

/// Makes a response fail once its user has lost a grant. Streams and backups can last for hours.
pub(crate) fn until_revoked(
    body: Body,
    users: UserWatch,
    login: Login,
    grant: &'static str,
) -> Body {
    let revoked = Box::pin(async move { users.revoked(&login, &[grant]).await });
    Body::new(Revocable { body, revoked: Some(revoked) })
}

struct Revocable {
    body: Body,
    /// `None` once it has completed.
    revoked: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl HttpBody for Revocable {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.revoked.take_if(|revoked| revoked.as_mut().poll(context).is_ready());
        if self.revoked.is_none() {
            return Poll::Ready(Some(Err(axum::Error::new("the user's access was revoked"))));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
