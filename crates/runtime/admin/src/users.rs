//! The routes that manage users. Bodies are JSON.
//!
//! | request | body | effect |
//! | --- | --- | --- |
//! | `GET /users` | | lists the users, without secrets |
//! | `POST /users/NAME` | `grants`, `days` | adds a user, and answers with the secrets |
//! | `DELETE /users/NAME` | | removes a user, and answers with what the user had |
//! | `POST /users/NAME/grant`, `.../revoke` | `grants` | changes a user's grants |
//! | `POST /users/NAME/rotate` | `days` | adds a credential, and answers with its secrets |
//! | `POST /users/NAME/keep` | `id` | ends all credentials but this one, or but the newest |

use std::time::Duration;

use axum::Router;
use axum::extract::{Extension, FromRequest, FromRequestParts, Path, Request};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use bytes::Bytes;
use quorate_runtime::config::Caller;
use quorate_runtime::records::{RecordError, Section};
use quorate_runtime::users::{
    ADMIN, Credential, Grant, GrantKind, Login, Secrets, User, Users, check_name, new_user,
    put_user, read_users,
};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{AdminHandle, AuditDetail, Web, error_response, json_response};

const DAYS_MAX: u64 = 3_650;
const PREPARE_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn routes(web: &[&Web], is_enforced: bool) -> Router<AdminHandle> {
    let of_services = web.iter().flat_map(|web| web.grants.iter().copied());
    let kinds: Vec<_> = of_services.chain(GrantKind::ADMINISTRATIVE).collect();
    Router::new()
        .route("/users", get(list))
        .route("/users/{name}", post(add).delete(remove))
        .route("/users/{name}/grant", post(grant))
        .route("/users/{name}/revoke", post(revoke))
        .route("/users/{name}/rotate", post(rotate))
        .route("/users/{name}/keep", post(keep))
        .route_layer(Extension(Kinds(is_enforced.then_some(kinds))))
}

/// The grants that exist, if the cluster has users.
#[derive(Clone)]
struct Kinds(Option<Vec<GrantKind>>);

struct Error(StatusCode, String);

type Answer = Result<Response, Error>;

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        error_response(self.0, &self.1)
    }
}

impl From<RecordError> for Error {
    fn from(error: RecordError) -> Self {
        let is_unknown = matches!(error, RecordError::Unknown(_));
        Self(
            if is_unknown { StatusCode::GATEWAY_TIMEOUT } else { StatusCode::CONFLICT },
            error.to_string(),
        )
    }
}

fn invalid(cause: impl ToString) -> Error {
    Error(StatusCode::BAD_REQUEST, cause.to_string())
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Body {
    grants: Vec<Grant>,
    days: Option<u64>,
    id: String,
}

/// A request about the user `name`, from an administrator or from that user.
struct Call {
    admin: AdminHandle,
    kinds: Vec<GrantKind>,
    name: String,
    login: Option<Login>,
    body: Body,
}

impl FromRequest<AdminHandle> for Call {
    type Rejection = Error;

    async fn from_request(request: Request, admin: &AdminHandle) -> Result<Self, Error> {
        let (mut head, body) = request.into_parts();
        let Some(Kinds(Some(kinds))) = head.extensions.remove() else {
            let cause = "only a cluster that `quorate init` has made has users";
            return Err(Error(StatusCode::CONFLICT, cause.into()));
        };
        let name = Path::<String>::from_request_parts(&mut head, admin).await;
        let name = name.map(|Path(name)| name).unwrap_or_default();
        let login = head.extensions.remove::<Login>().filter(|login| login.user.name == name);
        if login.is_none() && !head.extensions.get::<Caller>().is_some_and(|it| it.has(ADMIN)) {
            let cause = "another user's credentials need the grant `admin`";
            return Err(Error(StatusCode::FORBIDDEN, cause.into()));
        }
        let text =
            Bytes::from_request(Request::from_parts(head, body), admin).await.map_err(invalid)?;
        let body =
            if text.is_empty() { Ok(Body::default()) } else { serde_json::from_slice(&text) };
        Ok(Self { admin: admin.clone(), kinds, name, login, body: body.map_err(invalid)? })
    }
}

impl Call {
    /// Replaces the user's record by what `edit` makes of it, and returns that.
    async fn store(
        &self,
        edit: impl Fn(Option<User>, &Users) -> Result<Option<User>, String>,
    ) -> Result<Option<User>, Error> {
        let (name, records) = (&self.name, self.admin.records());
        let stored = records.update(|records| {
            let users = read_users(records);
            let old = users.by_name(name).map(|user| User::clone(user));
            let new = edit(old, &users).map_err(RecordError::Refused)?;
            if users.is_last_admin(name) && !new.as_ref().is_some_and(User::is_admin) {
                return Err(RecordError::Refused(format!(
                    "{name} is the last user with the grant `admin`"
                )));
            }
            let edit = match &new {
                Some(user) => put_user(records, user),
                None => records.delete(Section::USERS, name),
            };
            Ok((vec![edit], new))
        });
        Ok(stored.await?)
    }

    async fn change(
        &self,
        edit: impl Fn(&mut User) -> Result<(), String>,
    ) -> Result<Option<User>, Error> {
        self.store(|old, _| {
            let mut user = old.ok_or_else(|| self.missing())?;
            edit(&mut user).map(|()| Some(user))
        })
        .await
    }

    fn missing(&self) -> String {
        format!("there is no user {:?}", self.name)
    }

    async fn issue(&self) -> Result<(Secrets, Credential), Error> {
        let days = self.body.days.unwrap_or(365);
        if !(1..=DAYS_MAX).contains(&days) {
            return Err(invalid(format!("a certificate lasts from 1 to {DAYS_MAX} days")));
        }
        check_name(&self.name).map_err(invalid)?;
        let issued =
            self.admin.records().issue_user(&self.name, Duration::from_secs(days * 86_400)).await?;
        Secrets::generate(issued).map_err(|error| RecordError::Refused(error.to_string()).into())
    }

    /// Lets the services prepare for a user. A failure is only a warning, since the grants are stored.
    async fn prepare(&self, user: Option<User>) -> Option<String> {
        let user = user?;
        let prepared = self
            .admin
            .ask(PREPARE_TIMEOUT, async move |node| node.services.prepare_for(&user).await);
        let cause = match prepared.await {
            Ok(prepared) => prepared.err()?.to_string(),
            Err(_) => "a service did not answer in time".into(),
        };
        Some(format!("{cause}; repeat the grants with `quorate user grant`"))
    }

    fn answer(
        &self,
        user: Option<&User>,
        secrets: Option<Secrets>,
        warning: Option<String>,
    ) -> Answer {
        let body = json!({ "user": user.map(describe), "secrets": secrets, "warning": warning });
        let grants: Vec<_> = self.body.grants.iter().map(Grant::to_string).collect();
        let detail = (!grants.is_empty()).then(|| Extension(AuditDetail(grants.join(" "))));
        let private = [(header::CACHE_CONTROL, "no-store")];
        Ok((detail, private, json_response(StatusCode::OK, body)).into_response())
    }
}

fn describe(User { name, grants, credentials, .. }: &User) -> Value {
    let public = |it: &Credential| json!({ "id": it.id, "expires_unix_s": it.expires_unix_s });
    json!({ "name": name, "grants": grants, "credentials": credentials.iter().map(public).collect::<Value>() })
}

async fn list(call: Call) -> Response {
    let users = read_users(&call.admin.records().current());
    json_response(StatusCode::OK, users.iter().map(|user| describe(user)).collect::<Value>())
}

async fn add(call: Call) -> Answer {
    let (secrets, credential) = call.issue().await?;
    let added = call.store(|old, users| {
        if old.is_some() {
            return Err(format!(
                "{} exists; `quorate user rotate` issues new credentials",
                call.name
            ));
        }
        let mut user =
            new_user(&call.name, credential.clone(), users).map_err(|it| it.to_string())?;
        user.grant(&call.body.grants, &call.kinds).map(|()| Some(user))
    });
    let user = added.await?;
    call.answer(user.as_ref(), Some(secrets), call.prepare(user.clone()).await)
}

async fn remove(call: Call) -> Answer {
    let users = read_users(&call.admin.records().current());
    call.store(|old, _| old.map(|_| None).ok_or_else(|| call.missing())).await?;
    let removed = users.by_name(&call.name).map(|user| describe(user));
    Ok(json_response(StatusCode::OK, json!({ "removed": removed })))
}

async fn grant(call: Call) -> Answer {
    let user = call.change(|user| user.grant(&call.body.grants, &call.kinds)).await?;
    call.answer(user.as_ref(), None, call.prepare(user.clone()).await)
}

async fn revoke(call: Call) -> Answer {
    let user = call.change(|user| user.revoke(&call.body.grants)).await?;
    call.answer(user.as_ref(), None, None)
}

async fn rotate(call: Call) -> Answer {
    let (secrets, credential) = call.issue().await?;
    let in_use = call.login.as_ref().map(|login| login.credential().id.as_str());
    let rotated = call.change(|user| {
        // A node that lags may have accepted a credential that has been withdrawn.
        if in_use.is_some_and(|id| user.credentials.iter().all(|valid| valid.id != id)) {
            return Err("this credential is not valid any more".into());
        }
        user.rotate(credential.clone(), in_use);
        Ok(())
    });
    call.answer(rotated.await?.as_ref(), Some(secrets), None)
}

async fn keep(call: Call) -> Answer {
    let kept = call.change(|user| {
        let newest = user.credentials.last().map(|it| it.id.clone()).unwrap_or_default();
        user.keep_only(if call.body.id.is_empty() { &newest } else { &call.body.id })
    });
    let user = kept.await?;
    call.answer(user.as_ref(), None, None)
}
