//! The routes of sessions and of OpenID issuers.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Router;
use axum::extract::{Extension, Path, State};
use axum::http::StatusCode;
use bytes::Bytes;
use quorate_contracts::Feature;
use quorate_management::api::sessions::{
    self as api, Described, IssuerRequest, OpenRequest, Opened, SECONDS_MAX,
};
use quorate_management::authority::Trust;
use quorate_management::issuers::{Issuer, Provider, read_keys};
use quorate_runtime::cluster::records::{RecordError, Records, Section};
use quorate_runtime::cluster::users::{
    NoSession, SessionProof, SessionRequest, User, UserWatch, check_name, put_user, read_users,
};
use quorate_runtime::os::unix_ms;
use quorate_runtime::threads::tasks::spawn_blocking;
use serde::de::DeserializeOwned;

use crate::access_log::Entry;
use crate::{AdminHandle, Answer, ApiError, AuditDetail, Audited, Json, Serve};

/// A transaction has at most 64 edits.
const USERS_AT_ONCE: usize = 60;
const FETCH_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn routes(users: UserWatch) -> Router<AdminHandle> {
    Router::new()
        .serve(api::OPEN, open)
        .serve(api::PROVIDERS, list)
        .serve(api::PUT_ISSUER, put_issuer)
        .serve(api::REMOVE_ISSUER, remove_issuer)
        .route_layer(Extension(users))
}

/// Parses a JSON body. The parser's message is left out of the error, because it could quote a token.
fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    serde_json::from_slice(body)
        .map_err(|_| ApiError::invalid("the body is not JSON with the fields of this route"))
}

fn describe(name: &str, issuer: Issuer) -> Described {
    let Issuer { url, audience, ca, keys, fetched_unix_s } = issuer;
    Described { name: name.into(), url, audience, ca, keys, fetched_unix_s }
}

async fn open(
    State(admin): State<AdminHandle>,
    Extension(users): Extension<UserWatch>,
    Extension(entry): Extension<Entry>,
    body: Bytes,
) -> Answer<Opened> {
    let OpenRequest { user, token, seconds } = parse(&body)?;
    if !(1..=SECONDS_MAX).contains(&seconds) {
        return Err(ApiError::invalid("a session lasts from a second to 12 hours"));
    }
    let request = SessionRequest {
        user: user.clone(),
        proof: SessionProof::IssuerToken(token),
        seconds,
        policy: None,
    };
    let answer = users.open_session(request).await;
    entry.change(|entry| entry.note_session(&users, &user, &answer));
    let session = answer.map_err(|refusal| match refusal {
        NoSession::Unavailable(cause) => ApiError::unavailable(cause),
        NoSession::Unsupported(cause) => ApiError::conflict(cause),
        refusal => ApiError::new(StatusCode::FORBIDDEN, refusal.to_string()),
    })?;
    let cluster = admin.cluster().await?;
    let mut clients = BTreeMap::<String, Vec<String>>::new();
    for (name, address) in cluster.members.values().flat_map(|member| &member.clients) {
        clients.entry(name.clone()).or_default().push(address.clone());
    }
    Ok(Json(Opened {
        grants: users.current().by_name(&user).iter().flat_map(|it| it.grants.clone()).collect(),
        ca: Trust::read(&admin.records().current()).map(|it| it.clients).unwrap_or_default(),
        admin: cluster.members.values().filter_map(|member| member.admin.clone()).collect(),
        clients,
        session,
    }))
}

async fn list(State(admin): State<AdminHandle>) -> Json<Vec<Described>> {
    Json(
        Issuer::all(&admin.records().current())
            .into_iter()
            .map(|(name, it)| describe(&name, it))
            .collect(),
    )
}

async fn put_issuer(
    State(admin): State<AdminHandle>,
    Extension(users): Extension<UserWatch>,
    Path(name): Path<String>,
    body: Bytes,
) -> Audited<Described> {
    let IssuerRequest { url, audience, ca, jwks } = parse(&body)?;
    check_name(&name).and_then(|()| Provider::check_url(&url)).map_err(ApiError::invalid)?;
    if audience.as_ref().is_some_and(|it| it.is_empty() || it.contains(char::is_control)) {
        return Err(ApiError::invalid("the audience must be a line of text"));
    }
    if ca.as_ref().is_some_and(|pem| pem.contains("PRIVATE KEY")) {
        return Err(ApiError::invalid(
            "the CA's file has a private key; give only its certificate",
        ));
    }
    let status = admin.status().await?;
    if !users.is_enforced() || !Feature::SixthRelease.is_on(status.cluster_level) {
        return Err(ApiError::conflict(
            "issuers need a cluster that `quorate init` has made, at level 15",
        ));
    }
    let fetched_unix_s = jwks.is_none().then(|| unix_ms() / 1_000);
    let (from, trusted) = (url.clone(), ca.clone());
    let keys = spawn_blocking(move || match jwks {
        Some(document) => read_keys(document.as_bytes()),
        None => Provider::discover(&from, trusted.as_deref())?.keys(),
    });
    let keys = tokio::time::timeout(FETCH_TIMEOUT, keys).await.ok().and_then(Result::ok);
    let keys = keys
        .unwrap_or_else(|| Err("the issuer has not answered in time".into()))
        .map_err(ApiError::conflict)?;
    let stored = admin.records().update(|records| {
        let old = Issuer::all(records).remove(&name);
        // Refuse to change the URL. The users' trust rules refer to the issuer by name, and would then trust
        // a different one.
        if let Some(Issuer { url: other, .. }) = old.as_ref().filter(|it| it.url != url) {
            return Err(RecordError::Refused(format!(
                "the issuer {name} is {other}; remove it first"
            )));
        }
        let audience = audience.clone().or(old.map(|it| it.audience));
        let audience = audience.unwrap_or_else(|| format!("quorate-{}", status.cluster));
        let issuer = Issuer {
            url: url.clone(),
            audience,
            ca: ca.clone(),
            keys: keys.clone(),
            fetched_unix_s,
        };
        Ok((vec![issuer.put(records, &name)], issuer))
    });
    let issuer = stored.await?;
    Ok((
        AuditDetail::of(format!("{} {}", issuer.url, issuer.audience)),
        Json(describe(&name, issuer)),
    ))
}

/// The users who trust an issuer, without those rules.
fn without_rules(records: &Records, issuer: &str) -> Vec<User> {
    let users = read_users(records);
    let trusting =
        users.iter().filter(|user| user.sessions.trust.iter().any(|it| it.issuer == issuer));
    let mut changed = Vec::from_iter(trusting.take(USERS_AT_ONCE).map(|user| User::clone(user)));
    changed.iter_mut().for_each(|user| user.sessions.trust.retain(|it| it.issuer != issuer));
    changed
}

/// Removes an issuer and its trust rules, in batches. The issuer's record is deleted with the last batch, so
/// a retry finishes an interrupted removal.
async fn remove_issuer(
    State(admin): State<AdminHandle>,
    Path(name): Path<String>,
) -> Answer<Described> {
    loop {
        let removed = admin.records().update(|records| {
            let issuer = Issuer::all(records).remove(&name);
            let issuer = issuer
                .ok_or_else(|| RecordError::Refused(format!("there is no issuer {name:?}")))?;
            let users = without_rules(records, &name);
            let mut edits = Vec::from_iter(users.iter().map(|user| put_user(records, user)));
            let is_last = users.len() < USERS_AT_ONCE;
            edits.extend(is_last.then(|| records.delete(Section::ISSUERS, &name)));
            Ok((edits, is_last.then_some(issuer)))
        });
        if let Some(issuer) = removed.await? {
            return Ok(Json(describe(&name, issuer)));
        }
    }
}
