//! The routes by which nodes join and renew their certificates, and operators manage tokens and the
//! authority. They work in a cluster that `quorate init` has created.

use std::rc::Rc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Extension, Path, RawQuery, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use quorate_management::authority::Signer;
use quorate_management::enrolment::{EnrolError, Enrolment, describe_authority};
use quorate_runtime::cluster::users::Login;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::{AdminHandle, error_response, json_response};

/// A join may include the removal of a member.
const TIMEOUT: Duration = Duration::from_secs(35);
const BODY_BYTES_MAX: usize = 64 << 10;
const BY_HAND: &str = "this cluster was set up by hand, not with `quorate init`";

type Admin = State<AdminHandle>;

pub(crate) fn routes() -> Router<AdminHandle> {
    Router::new()
        .route("/join", post(join))
        .route("/renew", post(renew))
        .route("/invitations", get(invitations).post(invite))
        .route("/invitations/{id}", delete(revoke))
        .route("/authority", get(authority))
        .route("/authority/rotate", post(rotate))
        .route("/authority/retire", post(retire))
        .route("/authority/abandon", post(abandon))
        .layer(DefaultBodyLimit::max(BODY_BYTES_MAX))
}

async fn join(State(admin): Admin, body: Bytes) -> Response {
    run(admin, async move |node| node.join(parse(&body)?).await).await
}

async fn renew(State(admin): Admin, body: Bytes) -> Response {
    run(admin, async move |node| node.renew(&parse(&body)?).await).await
}

async fn invitations(State(admin): Admin) -> Response {
    run(admin, async |node| node.invitations()).await
}

async fn invite(State(admin): Admin, login: Option<Extension<Login>>, body: Bytes) -> Response {
    let inviter = login.map(|login| login.user.number);
    run(admin, async move |node| node.invite(parse(&body)?, inviter).await).await
}

async fn revoke(State(admin): Admin, Path(id): Path<String>) -> Response {
    run(admin, async move |node| node.revoke_invitation(&id).await).await
}

async fn authority(State(admin): Admin, RawQuery(query): RawQuery) -> Response {
    let token = query.as_deref().and_then(|query| query.strip_prefix("token="));
    match describe_authority(&admin.records().current(), token) {
        Some(answer) => json_response(StatusCode::OK, answer),
        None => {
            run(admin, async |_| Err::<(), _>(EnrolError::Unavailable("try again".into()))).await
        }
    }
}

async fn rotate(State(admin): Admin, body: Bytes) -> Response {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Request {
        /// An operator's certificates and key.
        own: Option<(String, String)>,
    }
    run(admin, async move |node| {
        let own = parse::<Request>(&body)?.own.map(|(chain, key)| Signer::import(&chain, &key));
        node.rotate(own.transpose()?).await
    })
    .await
}

async fn abandon(State(admin): Admin) -> Response {
    run(admin, async |node| node.abandon().await).await
}

async fn retire(State(admin): Admin, body: Bytes) -> Response {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Request {
        force: bool,
    }
    run(admin, async move |node| node.retire(parse::<Request>(&body)?.force).await).await
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, EnrolError> {
    serde_json::from_slice(body)
        .map_err(|error| EnrolError::Refused(format!("the request is malformed: {error}")))
}

async fn run<T: Serialize, F: Future<Output = Result<T, EnrolError>> + 'static>(
    admin: AdminHandle,
    task: impl FnOnce(Rc<Enrolment>) -> F + Send + 'static,
) -> Response {
    let answer = admin.ask(TIMEOUT, async move |node| {
        let enrolment = node.enrolment.clone().ok_or(EnrolError::Refused(BY_HAND.into()))?;
        task(enrolment).await.map(|answer| json!(answer))
    });
    match answer.await {
        Ok(Ok(answer)) => json_response(StatusCode::OK, answer),
        Ok(Err(EnrolError::Denied(cause))) => error_response(StatusCode::FORBIDDEN, &cause),
        Ok(Err(EnrolError::Refused(cause))) => error_response(StatusCode::CONFLICT, &cause),
        Ok(Err(EnrolError::Unavailable(cause))) => {
            error_response(StatusCode::SERVICE_UNAVAILABLE, &cause)
        }
        Err(unavailable) => unavailable.into_response(),
    }
}
