//! The routes by which nodes join and renew their certificates, and operators manage tokens and the
//! authority. They work in a cluster that `quorate init` has created.

use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Extension, Path, RawQuery, State};
use quorate_management::driver::Node;
use quorate_management::enrolment::api::{
    self, Generation, ListedToken, NewToken, PublicAuthority, RetireRequest, Revoked, RotateRequest,
};
use quorate_management::enrolment::{
    self, EnrolError, Renewed, Rotation, Welcome, describe_authority,
};
use quorate_runtime::cluster::users::Login;
use serde::de::DeserializeOwned;

use crate::{AdminHandle, Answer, ApiError, Json, Serve};

/// The timeout is long because a join may have to remove a member first.
const TIMEOUT: Duration = Duration::from_secs(35);
const BODY_BYTES_MAX: usize = 64 << 10;
const BY_HAND: &str = "this cluster was set up by hand, not with `quorate init`";

type Admin = State<AdminHandle>;

pub(crate) fn routes() -> Router<AdminHandle> {
    Router::new()
        .serve(api::JOIN, join)
        .serve(api::RENEW, renew)
        .serve(api::TOKENS, invitations)
        .serve(api::INVITE, invite)
        .serve(api::REVOKE, revoke)
        .serve(api::AUTHORITY, authority)
        .serve(api::ROTATE, rotate)
        .serve(api::RETIRE, retire)
        .serve(api::ABANDON, abandon)
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
}

async fn join(State(admin): Admin, body: Bytes) -> Answer<Welcome> {
    run(admin, async move |node| enrolment::admit(node, parse(&body)?).await).await
}

async fn renew(State(admin): Admin, body: Bytes) -> Answer<Renewed> {
    run(admin, async move |node| node.renew(&parse(&body)?).await).await
}

async fn invitations(State(admin): Admin) -> Answer<Vec<ListedToken>> {
    run(admin, async |node| enrolment::invitations(node)).await
}

async fn invite(
    State(admin): Admin,
    login: Option<Extension<Login>>,
    body: Bytes,
) -> Answer<NewToken> {
    let inviter = login.map(|login| login.user.number);
    run(admin, async move |node| enrolment::invite(node, parse(&body)?, inviter).await).await
}

async fn revoke(State(admin): Admin, Path(id): Path<String>) -> Answer<Revoked> {
    run(admin, async |node| node.revoke_invitation(&id).await.map(|()| Revoked { revoked: id }))
        .await
}

async fn authority(State(admin): Admin, RawQuery(query): RawQuery) -> Answer<PublicAuthority> {
    if let Some(id) = query.as_deref().and_then(|query| query.strip_prefix("token=")) {
        let id = id.to_owned();
        return run(admin, async move |node| enrolment::authority_for(node, &id).await).await;
    }
    match describe_authority(&admin.records().current(), None) {
        Some(answer) => Ok(Json(answer)),
        None => run(admin, async |_| Err(EnrolError::Unavailable("try again".into()))).await,
    }
}

async fn rotate(State(admin): Admin, body: Bytes) -> Answer<Generation> {
    run(admin, async move |node| {
        node.rotate(Rotation::Begin(parse::<RotateRequest>(&body)?.own), false).await
    })
    .await
}

async fn abandon(State(admin): Admin) -> Answer<Generation> {
    run(admin, async |node| node.rotate(Rotation::Abandon, false).await).await
}

async fn retire(State(admin): Admin, body: Bytes) -> Answer<Generation> {
    run(admin, async move |node| {
        node.rotate(Rotation::Retire, parse::<RetireRequest>(&body)?.force).await
    })
    .await
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, EnrolError> {
    serde_json::from_slice(body)
        .map_err(|error| EnrolError::Refused(format!("the request is malformed: {error}")))
}

async fn run<T: Send + 'static>(
    admin: AdminHandle,
    task: impl AsyncFnOnce(&Node) -> Result<T, EnrolError> + Send + 'static,
) -> Answer<T> {
    let answer = admin.ask(TIMEOUT, async move |node| {
        if !node.manager.is_enrolled() {
            return Err(EnrolError::Refused(BY_HAND.into()));
        }
        node.manager.run(task).await
    });
    answer.await?.map(Json).map_err(|error| match error {
        EnrolError::Denied(cause) => ApiError::forbidden(cause),
        EnrolError::Refused(cause) => ApiError::conflict(cause),
        EnrolError::Unavailable(cause) => ApiError::unavailable(cause),
    })
}
