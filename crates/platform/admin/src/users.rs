//! The routes that manage users. Bodies are JSON.
//!
//! | request | body | effect |
//! | --- | --- | --- |
//! | `GET /users` | | lists the users, without secrets |
//! | `POST /users/NAME` | `grants`, `days` | adds a user, and answers with the secrets |
//! | `DELETE /users/NAME` | | removes a user, and answers with what the user had |
//! | `POST /users/NAME/grant`, `.../revoke` | `grants` | changes a user's grants |
//! | `POST /users/NAME/rotate` | `days`, `token_sha256` | adds a credential, and answers with its secrets. With `?confirm=true`, it ends no other before `rotated` or `keep` |
//! | `POST /users/NAME/rotated` | `id`, `token_sha256` | says that the user has stored that credential, in place of the one with this token |
//! | `POST /users/NAME/keep` | `id`, `token_sha256` | ends all credentials but this one, or but the newest, which must be confirmed or have this token |
//! | `POST /users/NAME/renew` | `days`, `token_sha256` | adds a certificate to the credential with this token, and answers with it |
//! | `POST /users/NAME/renewed` | `id`, `certificate_sha256` | says that the user has stored that certificate |
//! | `POST /users/NAME/keys`, `DELETE /users/NAME/keys/ID` | | adds a further access key and answers with it, or ends one |
//! | `GET /users/NAME/refusals` | | lists what the nodes have lately refused the user |
//!
//! The users that voters keep for their hosts are neither listed nor changed here.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Router;
use axum::extract::{Extension, FromRequest, FromRequestParts, Path, RawQuery, Request};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use bytes::Bytes;
use quorate_contracts::{Feature, NodeId};
use quorate_runtime::cluster::records::{Issued, MalformedRecord, RecordError, Section};
use quorate_runtime::cluster::users::{
    ADMIN, Certificate, Credential, Grant, GrantKind, Login, Mode, Refusal, Secrets, User, Users,
    check_name, new_access_key, new_user, put_user, read_users,
};
use quorate_runtime::config::Caller;
use quorate_runtime::os::unix_ms;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::{AdminHandle, AuditDetail, Web, error_response, json_response};

const DAYS_MAX: u64 = 3_650;
const NODES_TIMEOUT: Duration = Duration::from_secs(20);
const WITHDRAWN: &str = "this credential is not valid any more";

pub(crate) fn routes(web: &[&Web], is_enforced: bool) -> Router<AdminHandle> {
    let of_services = web.iter().flat_map(|web| web.grants.iter().copied());
    let kinds: Vec<_> = of_services.chain(GrantKind::ADMINISTRATIVE).collect();
    Router::new()
        .route("/users", get(list))
        .route("/users/{name}", post(add).delete(remove))
        .route("/users/{name}/grant", post(grant))
        .route("/users/{name}/revoke", post(revoke))
        .route("/users/{name}/rotate", post(rotate))
        .route("/users/{name}/rotated", post(rotated))
        .route("/users/{name}/keep", post(keep))
        .route("/users/{name}/renew", post(renew))
        .route("/users/{name}/renewed", post(renewed))
        .route("/users/{name}/keys", post(add_key))
        .route("/users/{name}/keys/{id}", delete(remove_key))
        .route("/users/{name}/refusals", get(refusals))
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
    token_sha256: String,
    certificate_sha256: String,
}

/// The parameters in a route's path.
#[derive(Deserialize)]
struct Named {
    name: String,
    #[serde(default)]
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
        let name = Path::<Named>::from_request_parts(&mut head, admin).await;
        let name = name.map(|Path(it)| it.name).unwrap_or_default();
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
        let name = &self.name;
        let records = self.admin.records();
        let stored = records.update(|records| {
            let users = read_users(records);
            let old = users.by_name(name).map(|user| User::clone(user));
            if old.is_none() && records.get(Section::USERS, name).is_some() {
                return Err(MalformedRecord::new(Section::USERS, name).into());
            }
            if let Some(node) = old.as_ref().and_then(User::host) {
                return Err(RecordError::Refused(format!("{node} keeps this user for its host")));
            }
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

    async fn has(&self, feature: Feature) -> bool {
        let level = self.admin.ask(NODES_TIMEOUT, async |node| node.roles.level().level).await;
        level.is_ok_and(|it| feature.is_on(it))
    }

    /// Refuses what an older member would not enforce, or would drop from the user's record.
    async fn require_level(&self, what: &str) -> Result<(), Error> {
        let cause = format!("{what} needs all members to run this release; finish the upgrade");
        self.has(Feature::Versions).await.then_some(()).ok_or(Error(StatusCode::CONFLICT, cause))
    }

    async fn check_modes(&self) -> Result<(), Error> {
        match self.body.grants.iter().find(|grant| grant.mode() != Mode::Full) {
            Some(narrow) => self.require_level(&format!("the grant `{narrow}`")).await,
            None => Ok(()),
        }
    }

    fn missing(&self) -> String {
        format!("there is no user {:?}", self.name)
    }

    /// Changes the credential that `is_meant` accepts.
    async fn change_credential(
        &self,
        is_meant: impl Fn(&Credential) -> bool,
        edit: impl Fn(&mut Credential) -> Result<(), String>,
    ) -> Result<Option<User>, Error> {
        self.change(|user| {
            self.check_login(user)?;
            let meant = user.credentials.iter_mut().find(|it| is_meant(it));
            edit(
                meant.ok_or_else(|| {
                    format!("{WITHDRAWN}; `quorate user rotate` issues a new one")
                })?,
            )
        })
        .await
    }

    /// Whether the client has logged in with this credential, or has named its token.
    fn holds(&self, credential: &Credential) -> bool {
        credential.token_sha256 == self.body.token_sha256
            || self.login.as_ref().is_some_and(|it| it.credential().id == credential.id)
    }

    /// Warns of the credentials that the nodes' files have for the user's name.
    async fn warn_of_files(&self) -> Option<String> {
        let name = self.name.clone();
        let asked = self.admin.ask(NODES_TIMEOUT, async move |node| {
            node.reporter.client().file_credentials(&name).await
        });
        match asked.await {
            Ok(by_node) => files_warning(&self.name, by_node),
            Err(_) => Some("the nodes were not checked for files of keys or tokens".into()),
        }
    }

    /// A node that lags may have accepted a credential that has been withdrawn.
    fn check_login(&self, user: &User) -> Result<(), String> {
        let is_valid = |it: &Login| user.credentials.iter().any(|own| own.id == it.credential().id);
        if self.login.iter().all(is_valid) { Ok(()) } else { Err(WITHDRAWN.into()) }
    }

    async fn issue_certificate(&self) -> Result<Issued, Error> {
        let days = self.body.days.unwrap_or(365);
        if !(1..=DAYS_MAX).contains(&days) {
            return Err(invalid(format!("a certificate lasts from 1 to {DAYS_MAX} days")));
        }
        check_name(&self.name).map_err(invalid)?;
        Ok(self.admin.records().issue_user(&self.name, Duration::from_secs(days * 86_400)).await?)
    }

    async fn issue(&self) -> Result<(Secrets, Credential), Error> {
        let issued = self.issue_certificate().await?;
        Secrets::generate(issued).map_err(|error| RecordError::Refused(error.to_string()).into())
    }

    /// Lets the services prepare for a user. A failure is only a warning, since the grants are stored.
    async fn prepare(&self, user: Option<User>) -> Option<String> {
        let user = user?;
        let prepared = self.admin.ask(NODES_TIMEOUT, async move |node| {
            node.services.prepare_for(&user).await.map_err(|error| error.to_string())?;
            match node.reporter.status().await {
                Some(own) if own.is_worker() => {
                    node.reporter.client().prepare_on_voter(&user).await
                }
                _ => Ok(()),
            }
        });
        let cause = match prepared.await {
            Ok(prepared) => prepared.err()?,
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

fn files_warning(name: &str, by_node: BTreeMap<NodeId, Option<Vec<String>>>) -> Option<String> {
    let mut found = BTreeMap::<String, Vec<String>>::new();
    let mut unanswered = Vec::new();
    for (node, answer) in by_node {
        unanswered.extend(answer.is_none().then(|| node.to_string()));
        for credentials in answer.into_iter().flatten() {
            found.entry(credentials).or_default().push(node.to_string());
        }
    }
    let mut parts = Vec::from_iter(found.iter().map(|(credentials, nodes)| {
        let nodes = nodes.join(", ");
        format!("{name} keeps its access by {credentials} on {nodes}, until you edit that file")
    }));
    if !unanswered.is_empty() {
        let nodes = unanswered.join(", ");
        parts.push(format!("{nodes} could not be checked for files with keys or tokens of {name}"));
    }
    (!parts.is_empty()).then(|| parts.join("; "))
}

fn describe(User { name, grants, credentials, access_keys, .. }: &User) -> Value {
    let public = |it: &Credential| {
        let Credential { id, expires_unix_s, is_unconfirmed, .. } = it;
        json!({ "id": id, "expires_unix_s": expires_unix_s, "is_unconfirmed": is_unconfirmed })
    };
    let credentials: Value = credentials.iter().map(public).collect();
    let access_keys: Value = access_keys.iter().map(|key| key.access_key.as_str()).collect();
    json!({ "name": name, "grants": grants, "credentials": credentials, "access_keys": access_keys })
}

async fn list(call: Call) -> Response {
    let users = read_users(&call.admin.records().current());
    let listed = users.iter().filter(|user| user.host().is_none());
    json_response(StatusCode::OK, listed.map(|user| describe(user)).collect::<Value>())
}

async fn add(call: Call) -> Answer {
    call.check_modes().await?;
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
    let warning = call.warn_of_files().await;
    // The reply to an earlier removal may have been lost, and the warning with it.
    let missing = || warning.iter().fold(call.missing(), |cause, it| format!("{cause}; {it}"));
    call.store(|old, _| old.map(|_| None).ok_or_else(missing)).await?;
    let removed = users.by_name(&call.name).map(|user| describe(user));
    Ok(json_response(StatusCode::OK, json!({ "removed": removed, "warning": warning })))
}

async fn grant(call: Call) -> Answer {
    call.check_modes().await?;
    let user = call.change(|user| user.grant(&call.body.grants, &call.kinds)).await?;
    call.answer(user.as_ref(), None, call.prepare(user.clone()).await)
}

async fn revoke(call: Call) -> Answer {
    let user = call.change(|user| user.revoke(&call.body.grants)).await?;
    call.answer(user.as_ref(), None, call.warn_of_files().await)
}

/// The option is in the query, because older builds refuse unknown fields of a body.
async fn rotate(RawQuery(query): RawQuery, call: Call) -> Answer {
    let confirms =
        query.as_deref() == Some("confirm=true") && call.has(Feature::FifthRelease).await;
    let (secrets, credential) = call.issue().await?;
    let in_use = call.login.as_ref().map(|login| login.credential().id.as_str());
    let rotated = call.change(|user| {
        call.check_login(user)?;
        if confirms {
            user.offer(credential.clone(), |it| call.holds(it));
        } else {
            user.rotate(credential.clone(), in_use);
        }
        Ok(())
    });
    call.answer(rotated.await?.as_ref(), Some(secrets), None)
}

async fn rotated(call: Call) -> Answer {
    let confirmed = call.change(|user| {
        call.check_login(user)?;
        user.confirm(&call.body.id, |it| call.holds(it))
    });
    call.answer(confirmed.await?.as_ref(), None, None)
}

async fn keep(call: Call) -> Answer {
    let kept = call.change(|user| match call.body.id.as_str() {
        "" => user.keep_newest(|it| call.holds(it)),
        id => user.keep_only(id),
    });
    let user = kept.await?;
    call.answer(user.as_ref(), None, None)
}

async fn renew(call: Call) -> Answer {
    let issued = call.issue_certificate().await?;
    let new = Certificate {
        sha256: issued.fingerprint.clone(),
        expires_unix_s: issued.expires_unix_s,
        issuer: issued.issuer.clone(),
    };
    let is_meant = |it: &Credential| it.token_sha256 == call.body.token_sha256;
    let offered = call.change_credential(is_meant, |credential| {
        credential.offer(new.clone(), unix_ms() / 1_000);
        Ok(())
    });
    let credentials = offered.await?.map(|user| user.credentials).unwrap_or_default();
    let id = credentials.into_iter().find(is_meant).map(|credential| credential.id);
    let body = json_response(StatusCode::OK, json!({ "id": id, "issued": issued }));
    Ok(([(header::CACHE_CONTROL, "no-store")], body).into_response())
}

async fn renewed(call: Call) -> Answer {
    let Body { id, certificate_sha256, .. } = &call.body;
    let adopted = call.change_credential(|it| it.id == *id, |it| it.adopt(certificate_sha256));
    call.answer(adopted.await?.as_ref(), None, None)
}

async fn add_key(call: Call) -> Answer {
    call.require_level("a further access key").await?;
    let key = new_access_key().map_err(|error| RecordError::Refused(error.to_string()))?;
    call.change(|user| user.add_access_key(key.clone())).await?;
    let body = json!({ "access_key": key.access_key, "secret_key": key.secret_key });
    let detail = Extension(AuditDetail(key.access_key));
    Ok((detail, [(header::CACHE_CONTROL, "no-store")], json_response(StatusCode::OK, body))
        .into_response())
}

async fn remove_key(Path(Named { id, .. }): Path<Named>, call: Call) -> Answer {
    let user = call.change(|user| user.remove_access_key(&id)).await?;
    call.answer(user.as_ref(), None, None)
}

async fn refusals(call: Call) -> Answer {
    if read_users(&call.admin.records().current()).by_name(&call.name).is_none() {
        return Err(Error(StatusCode::NOT_FOUND, call.missing()));
    }
    let name = call.name.clone();
    let asked = call
        .admin
        .ask(NODES_TIMEOUT, async move |node| node.reporter.client().refusals(&name).await);
    let by_node = match asked.await {
        Ok(by_node) => by_node,
        Err(unavailable) => return Ok(unavailable.into_response()),
    };
    let unanswered: Vec<_> = by_node.iter().filter(|it| it.1.is_none()).map(|it| *it.0).collect();
    let mut all: Vec<Refusal> = by_node.into_values().flatten().flatten().collect();
    all.sort_by_key(|it| std::cmp::Reverse(it.unix_ms));
    let mut merged: Vec<Refusal> = Vec::new();
    for refusal in all {
        match merged.iter_mut().find(|newer| newer.repeats(&refusal)) {
            Some(newer) => newer.count += refusal.count,
            None => merged.push(refusal),
        }
    }
    Ok(json_response(StatusCode::OK, json!({ "refusals": merged, "unanswered": unanswered })))
}
