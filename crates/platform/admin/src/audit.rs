//! Records authorized requests in the audit log, and aborts a response in progress if its user loses the
//! grant.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{ConnectInfo, Extension, Request};
use axum::middleware::Next;
use axum::response::Response;
use http_body::{Frame, SizeHint};
use quorate_contracts::admin::Need;
use quorate_runtime::cluster::users::{Audit, AuditEntry, BACKUP, Login, UserWatch};

use crate::rules::is_read;
use crate::{ApiError, Json, Peer};

/// A response extension with which a handler adds a detail to the audit entry. A read is audited only if it
/// has one, or takes a backup.
#[derive(Clone)]
pub struct AuditDetail(pub String);

/// A response extension that names the grant that a handler has checked itself. The response is aborted when
/// that grant changes.
#[derive(Clone)]
pub struct ReadWithGrant(pub &'static str);

/// A handler's result with a detail.
pub(crate) type Audited<T> = Result<(Option<Extension<AuditDetail>>, Json<T>), ApiError>;

impl AuditDetail {
    pub(crate) fn of(text: String) -> Option<Extension<Self>> {
        (!text.is_empty()).then_some(Extension(Self(text)))
    }
}

/// Whether a request changes something or takes a backup.
fn is_recorded(need: Need, request: &Request) -> bool {
    let is_change = !is_read(request.method());
    match need {
        // One backup makes so many of these requests that they would displace all other entries.
        Need::Grant(BACKUP) => !(is_change && request.uri().path().ends_with("/read")),
        _ => is_change,
    }
}

/// Whether a request is a step of an import. There are thousands, so only those to which the handler adds a
/// detail are audited.
fn is_step(request: &Request) -> bool {
    request.uri().path().starts_with("/load/")
}

fn entry(user: &str, request: &Request) -> AuditEntry {
    AuditEntry {
        user: user.into(),
        from: request.extensions().get::<ConnectInfo<Peer>>().map(|peer| peer.address),
        action: format!("{} {}", request.method(), request.uri().path()),
        outcome: "unknown".into(),
    }
}

/// Logs a request whose user lacks the grant.
pub(crate) fn refuse(users: Option<&UserWatch>, user: &str, need: Need, request: &Request) {
    if let Some(users) = users
        && is_recorded(need, request)
    {
        users.audit().refuse(&AuditEntry { outcome: "403".into(), ..entry(user, request) });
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
    user: &str,
    need: Need,
    request: Request,
    next: Next,
) -> Response {
    let Some(users) = users else { return next.run(request).await };
    let mut entry = entry(user, &request);
    let is_recorded = is_recorded(need, &request) && !is_step(&request);
    // Anyone can send a request that needs no grant, so such a request is audited only if it had an effect.
    let needs_grant = matches!(need, Need::Grant(_));
    let mut unfinished =
        Unfinished(users.audit(), (is_recorded && needs_grant).then(|| entry.clone()));
    let response = next.run(request).await;
    unfinished.1 = None;
    match response.extensions().get() {
        Some(AuditDetail(detail)) => entry.action += &format!(" {detail}"),
        None if is_recorded => {}
        None => return response,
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
    /// Completes when the grant is revoked. It is `None` afterwards.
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
