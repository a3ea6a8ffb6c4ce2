//! The routes that manage users.
//!
//! The users that voters keep for their hosts are neither listed nor changed here.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::Router;
use axum::extract::{Extension, FromRequest, FromRequestParts, Path, Request, State};
use bytes::Bytes;
use quorate_contracts::{Feature, NodeId};
use quorate_management::api::GRANTS;
use quorate_management::api::users::{
    self as api, AddedKey, Changed, Declared, Described, RefusalList, Removed, Renewed,
    UserRequest, Validity,
};
use quorate_runtime::cluster::records::{Issued, MalformedRecord, RecordError, Section};
use quorate_runtime::cluster::users::{
    ADMIN, Certificate, Credential, End, Grant, GrantKind, Login, Refusal, Secrets, TrustRule,
    User, Users, check_name, check_not_removed, listed_user, new_access_key, new_user, put_user,
    random_hex, read_users, remember_removed,
};
use quorate_runtime::config::Caller;
use quorate_runtime::os::unix_ms;
use serde::Deserialize;

use crate::{AdminHandle, Answer, ApiError, AuditDetail, Audited, Json, Serve, Web};

const DAYS_DEFAULT: u64 = 365;
const DAYS_MAX: u64 = 3_650;
const NODES_TIMEOUT: Duration = Duration::from_secs(20);
const WITHDRAWN: &str = "this credential is not valid any more";

pub(crate) fn routes(web: &[&Web], is_enforced: bool) -> Router<AdminHandle> {
    let of_services = web.iter().flat_map(|web| web.grants.iter().copied());
    let kinds: Vec<_> = of_services.chain(GrantKind::ADMINISTRATIVE).collect();
    Router::new()
        .serve(api::LIST, list)
        .serve(api::ADD, add)
        .serve(api::REMOVE, remove)
        .serve(api::DECLARE, declare)
        .serve(api::GRANT, grant)
        .serve(api::REVOKE, revoke)
        .serve(api::ROTATE, rotate)
        .serve(api::ROTATED, rotated)
        .serve(api::KEEP, keep)
        .serve(api::RENEW, renew)
        .serve(api::RENEWED, renewed)
        .serve(api::TRUST, trust)
        .serve(api::DISTRUST, distrust)
        .serve(api::LOG_OUT, log_out)
        .serve(api::ADD_KEY, add_key)
        .serve(api::REMOVE_KEY, remove_key)
        .serve(api::REFUSALS, refusals)
        .serve(GRANTS, visible_grants)
        .route_layer(Extension(Kinds(is_enforced.then_some(kinds))))
}

/// The grants that exist, if the cluster has users.
#[derive(Clone)]
struct Kinds(Option<Vec<GrantKind>>);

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
    is_admin: bool,
    /// Whether a new user may have the name of a removed one.
    inherits: bool,
    /// Whether a login without an instance may reach another one after the change.
    moves_login: bool,
    body: UserRequest,
}

impl FromRequest<AdminHandle> for Call {
    type Rejection = ApiError;

    async fn from_request(request: Request, admin: &AdminHandle) -> Result<Self, ApiError> {
        let (mut head, body) = request.into_parts();
        let Some(Kinds(Some(kinds))) = head.extensions.remove() else {
            let cause = "only a cluster that `quorate init` has made has users";
            return Err(ApiError::conflict(cause));
        };
        let name = Path::<Named>::from_request_parts(&mut head, admin).await;
        let name = name.map(|Path(it)| it.name).unwrap_or_default();
        let login = head.extensions.remove::<Login>().filter(|login| login.user.name == name);
        let is_admin = head.extensions.get::<Caller>().is_some_and(|it| it.has(ADMIN));
        let only_ends = head.method.is_safe() || head.uri.path().ends_with("/logout");
        if login.as_ref().is_some_and(|it| it.session().is_some()) && !only_ends {
            let cause =
                "a session cannot change its own user, because it could give itself a successor";
            return Err(ApiError::forbidden(cause));
        }
        if login.is_none() && !is_admin {
            let cause = "another user's credentials need the grant `admin`";
            return Err(ApiError::forbidden(cause));
        }
        let inherits = head.uri.query() == Some(api::INHERIT);
        let moves_login = head.uri.query() == Some(api::MOVE_LOGIN);
        let text = Bytes::from_request(Request::from_parts(head, body), admin)
            .await
            .map_err(ApiError::invalid)?;
        let body = if text.is_empty() {
            Ok(UserRequest::default())
        } else {
            serde_json::from_slice(&text)
        };
        Ok(Self {
            admin: admin.clone(),
            kinds,
            name,
            login,
            is_admin,
            inherits,
            moves_login,
            body: body.map_err(ApiError::invalid)?,
        })
    }
}

impl Call {
    /// Replaces the user's record with the result of `edit`, and returns that result.
    async fn store(
        &self,
        edit: impl Fn(Option<User>, &Users) -> Result<Option<User>, String>,
    ) -> Result<Option<User>, ApiError> {
        let name = &self.name;
        let records = self.admin.records();
        let remembers_names = self.has(Feature::SixthRelease).await;
        let stored = records.update(|records| {
            let users = read_users(records);
            let old = users.by_name(name).map(|user| User::clone(user));
            if old.is_none() && records.get(Section::USERS, name).is_some() {
                return Err(MalformedRecord::new(Section::USERS, name).into());
            }
            if let Some(node) = old.as_ref().and_then(User::host) {
                return Err(RecordError::Refused(format!("{node} keeps this user for its host")));
            }
            let is_added = old.is_none();
            let new = edit(old, &users).map_err(RecordError::Refused)?;
            if users.is_last_admin(name) && !new.as_ref().is_some_and(User::is_admin) {
                return Err(RecordError::Refused(format!(
                    "{name} is the last user with the grant `admin`"
                )));
            }
            if !self.moves_login
                && let Some(old) = users.by_name(name)
                && let Some(new) = &new
            {
                new.check_logins_stay(old).map_err(RecordError::Refused)?;
            }
            let mut edits = vec![match &new {
                Some(user) => put_user(records, user),
                None => records.delete(Section::USERS, name),
            }];
            if is_added && let Err(cause) = check_not_removed(records, name) {
                if !self.inherits {
                    return Err(RecordError::Refused(cause));
                }
                edits.push(records.delete(Section::REMOVED_USERS, name));
            }
            if new.is_none() && remembers_names {
                edits.extend(remember_removed(records, name));
            }
            Ok((edits, new))
        });
        Ok(stored.await?)
    }

    async fn change(
        &self,
        edit: impl Fn(&mut User) -> Result<(), String>,
    ) -> Result<Option<User>, ApiError> {
        self.store(|old, _| {
            let mut user = old.ok_or_else(|| self.missing())?;
            edit(&mut user).map(|()| Some(user))
        })
        .await
    }

    async fn has(&self, feature: Feature) -> bool {
        let level = self
            .admin
            .ask(NODES_TIMEOUT, async |node| node.manager.run(async |it| it.level().level).await)
            .await;
        level.is_ok_and(|it| feature.is_on(it))
    }

    fn missing(&self) -> String {
        format!("there is no user {:?}", self.name)
    }

    /// Changes the credential that `is_meant` accepts.
    async fn change_credential(
        &self,
        is_meant: impl Fn(&Credential) -> bool,
        edit: impl Fn(&mut Credential) -> Result<(), String>,
    ) -> Result<Option<User>, ApiError> {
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

    /// Checks that the caller's credential is still in the user's record. A node that lags may have accepted
    /// a revoked one.
    fn check_login(&self, user: &User) -> Result<(), String> {
        let is_valid = |it: &Login| user.credentials.iter().any(|own| own.id == it.credential().id);
        if self.login.iter().all(is_valid) { Ok(()) } else { Err(WITHDRAWN.into()) }
    }

    /// Returns a certificate, and its lifetime if the cluster's level allows storing that.
    async fn issue_certificate(&self) -> Result<(Issued, Option<u64>), ApiError> {
        let users = self.admin.users.with_expired();
        let previous = users.by_name(&self.name).and_then(|user| user.lifetime_days());
        let days = self.body.days.or(previous).unwrap_or(DAYS_DEFAULT);
        if !(1..=DAYS_MAX).contains(&days) {
            return Err(ApiError::invalid(format!(
                "a certificate lasts from 1 to {DAYS_MAX} days"
            )));
        }
        check_name(&self.name).map_err(ApiError::invalid)?;
        let lifetime = Duration::from_secs(days * 86_400);
        let issued = self.admin.records().issue_user(&self.name, lifetime).await?;
        Ok((issued, self.has(Feature::SixthRelease).await.then_some(days)))
    }

    async fn issue(&self) -> Result<(Secrets, Credential), ApiError> {
        let (issued, lifetime_days) = self.issue_certificate().await?;
        let (secrets, credential) =
            Secrets::generate(issued).map_err(|error| RecordError::Refused(error.to_string()))?;
        let previous = self.admin.users.with_expired().by_name(&self.name).and_then(|it| it.end());
        let asked = self.end(previous.map(|end| end.lifetime_s)).await?;
        // Unless the caller is an admin, the new credential expires no later than the caller's. Otherwise a
        // stolen credential could renew itself forever.
        let limit = match &self.login {
            Some(login) if !self.is_admin => login.credential().end,
            _ => None,
        };
        let end = match limit {
            Some(limit) if asked.is_some_and(|it| it.unix_s <= limit.unix_s) => asked,
            Some(_) if self.body.expires_s.is_some() => {
                return Err(ApiError::forbidden("a later expiry needs the grant `admin`"));
            }
            limit => limit.or(asked),
        };
        Ok((secrets, Credential { lifetime_days, end, ..credential }))
    }

    /// The expiry that the request asks for, or else one after the default lifetime `usual_s`.
    async fn end(&self, usual_s: Option<u64>) -> Result<Option<End>, ApiError> {
        let Some(lifetime_s @ 1..) = self.body.expires_s.or(usual_s) else { return Ok(None) };
        if lifetime_s > DAYS_MAX * 86_400 {
            return Err(ApiError::invalid(format!(
                "a credential expires after at most {DAYS_MAX} days, or never"
            )));
        }
        self.require_level("an expiry").await?;
        Ok(Some(End { unix_s: unix_ms() / 1_000 + lifetime_s, lifetime_s }))
    }

    /// Fails unless the cluster has level 15, because an older build would ignore this part of a user's
    /// record.
    async fn require_level(&self, what: &str) -> Result<(), ApiError> {
        let cause = format!("{what} needs level 15, which starts when all nodes are upgraded");
        if self.has(Feature::SixthRelease).await { Ok(()) } else { Err(ApiError::conflict(cause)) }
    }

    fn rule(&self) -> String {
        let claims = self.body.claims.iter().map(|(name, value)| format!(" {name}={value}"));
        claims.fold(self.body.issuer.clone(), |text, claim| text + &claim)
    }

    /// Lets the services prepare for a user. Returns a failure as a warning, since the answer must carry the secrets.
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
        Some(format!("{cause}{}", api::REPEAT_GRANTS))
    }

    fn answer(
        &self,
        user: Option<&User>,
        secrets: Option<Secrets>,
        warning: Option<String>,
    ) -> Audited<Changed> {
        let user = user.map(describe).unwrap_or_default();
        let grants: Vec<_> = self.body.grants.iter().map(Grant::to_string).collect();
        Ok((AuditDetail::of(grants.join(" ")), Json(Changed { user, secrets, warning })))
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

fn describe(user: &User) -> Described {
    let validity = |it: &Credential| Validity {
        id: it.id.clone(),
        expires_unix_s: it.expires_unix_s,
        is_unconfirmed: it.is_unconfirmed,
    };
    let keys = user.access_keys.iter().map(|it| (&it.access_key, it));
    let ids = user.credentials.iter().map(|it| (&it.id, it)).chain(keys);
    Described {
        name: user.name.clone(),
        grants: user.grants.iter().cloned().collect(),
        credentials: user.credentials.iter().map(validity).collect(),
        access_keys: user.access_keys.iter().map(|key| key.access_key.clone()).collect(),
        ends_unix_s: ids.filter_map(|(id, it)| Some((id.clone(), it.end?.unix_s))).collect(),
        trust: user.sessions.trust.clone(),
    }
}

async fn visible_grants(
    State(admin): State<AdminHandle>,
    Extension(caller): Extension<Caller>,
) -> Json<BTreeSet<Grant>> {
    let users = admin.users.with_expired();
    Json(match caller.has(ADMIN) {
        true => users.iter().flat_map(|user| user.grants.clone()).collect(),
        false => caller.user.iter().flat_map(|user| user.grants.clone()).collect(),
    })
}

async fn list(call: Call) -> Json<Vec<Described>> {
    let users = call.admin.users.with_expired();
    let listed = users.iter().filter(|user| user.host().is_none());
    Json(listed.map(|user| describe(user)).collect())
}

async fn add(call: Call) -> Audited<Changed> {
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

async fn remove(call: Call) -> Answer<Removed> {
    let users = call.admin.users.with_expired();
    let warning = call.warn_of_files().await;
    // Add the warning to the "not found" error too. This may be a retry of a removal whose reply, with the
    // warning, was lost.
    let missing = || warning.iter().fold(call.missing(), |cause, it| format!("{cause}; {it}"));
    call.store(|old, _| old.map(|_| None).ok_or_else(missing)).await?;
    let removed = users.by_name(&call.name).map(|user| describe(user));
    Ok(Json(Removed { removed, warning }))
}

async fn declare(call: Call) -> Audited<Declared> {
    let UserRequest { grants, keys, dry_run, .. } = &call.body;
    check_name(&call.name).map_err(ApiError::invalid)?;
    let users = call.admin.users.with_expired();
    let known = users.by_name(&call.name).map(|user| User::clone(user));
    if known.is_none() {
        check_not_removed(&call.admin.records().current(), &call.name)
            .map_err(ApiError::conflict)?;
    }
    let mut trial =
        known.unwrap_or_else(|| listed_user(&call.name, Vec::new(), Default::default()));
    let differences =
        trial.declare(grants, keys, &call.kinds, &users).map_err(ApiError::conflict)?;
    if let Some(old) = users.by_name(&call.name) {
        trial.check_logins_stay(old).map_err(ApiError::conflict)?;
    }
    let mut warning = None;
    if !dry_run {
        let stored = call.store(|old, users| {
            let mut user = old.ok_or_else(|| call.missing())?;
            user.declare(grants, keys, &call.kinds, users).map(|_| Some(user))
        });
        warning = call.prepare(stored.await?).await;
    }
    let detail = if *dry_run { "dry run".into() } else { differences.join(", ") };
    Ok((AuditDetail::of(detail), Json(Declared { differences, warning })))
}

async fn grant(call: Call) -> Audited<Changed> {
    let user = call.change(|user| user.grant(&call.body.grants, &call.kinds)).await?;
    call.answer(user.as_ref(), None, call.prepare(user.clone()).await)
}

async fn revoke(call: Call) -> Audited<Changed> {
    let user = call.change(|user| user.revoke(&call.body.grants)).await?;
    call.answer(user.as_ref(), None, call.warn_of_files().await)
}

async fn rotate(call: Call) -> Audited<Changed> {
    let (secrets, credential) = call.issue().await?;
    let rotated = call.change(|user| {
        call.check_login(user)?;
        user.offer(credential.clone(), |it| call.holds(it));
        Ok(())
    });
    call.answer(rotated.await?.as_ref(), Some(secrets), None)
}

async fn rotated(call: Call) -> Audited<Changed> {
    let confirmed = call.change(|user| {
        call.check_login(user)?;
        user.confirm(&call.body.id, |it| call.holds(it))
    });
    call.answer(confirmed.await?.as_ref(), None, None)
}

async fn keep(call: Call) -> Audited<Changed> {
    let kept = call.change(|user| match call.body.id.as_str() {
        "" => user.keep_newest(|it| call.holds(it)),
        id => user.keep_only(id),
    });
    let user = kept.await?;
    call.answer(user.as_ref(), None, None)
}

async fn renew(call: Call) -> Answer<Renewed> {
    let (issued, lifetime_days) = call.issue_certificate().await?;
    let new = Certificate {
        sha256: issued.fingerprint.clone(),
        expires_unix_s: issued.expires_unix_s,
        issuer: issued.issuer.clone(),
    };
    let is_meant = |it: &Credential| it.token_sha256 == call.body.token_sha256;
    let offered = call.change_credential(is_meant, |credential| {
        credential.offer(new.clone(), unix_ms() / 1_000);
        credential.lifetime_days = lifetime_days;
        Ok(())
    });
    let credentials = offered.await?.map(|user| user.credentials).unwrap_or_default();
    let id = credentials.into_iter().find(is_meant).map(|credential| credential.id);
    Ok(Json(Renewed { id: id.unwrap_or_default(), issued }))
}

async fn renewed(call: Call) -> Audited<Changed> {
    let UserRequest { id, certificate_sha256, .. } = &call.body;
    let adopted = call.change_credential(|it| it.id == *id, |it| it.adopt(certificate_sha256));
    call.answer(adopted.await?.as_ref(), None, None)
}

async fn trust(call: Call) -> Audited<Changed> {
    let UserRequest { issuer, claims, .. } = &call.body;
    call.require_level("a trust rule").await?;
    let id = random_hex(8).map_err(|error| RecordError::Refused(error.to_string()))?;
    let rule = TrustRule { id, issuer: issuer.clone(), claims: claims.clone() };
    let user = call.change(|user| {
        let missing = || format!("there is no issuer {issuer:?}; `quorate issuer add` adds one");
        call.admin.records().current().get(Section::ISSUERS, issuer).ok_or_else(missing)?;
        user.sessions.trust(rule.clone())
    });
    let (_, changed) = call.answer(user.await?.as_ref(), None, None)?;
    Ok((AuditDetail::of(call.rule()), changed))
}

async fn distrust(call: Call) -> Audited<Changed> {
    let UserRequest { issuer, claims, .. } = &call.body;
    let is_meant = |rule: &mut TrustRule| {
        rule.issuer == *issuer && (claims.is_empty() || rule.claims == *claims)
    };
    let user = call.change(|user| match user.sessions.trust.extract_if(.., is_meant).count() {
        0 => Err(format!(
            "{} has no trust rule {:?}; `quorate user list` shows them",
            call.name,
            call.rule()
        )),
        _ => Ok(()),
    });
    let (_, changed) = call.answer(user.await?.as_ref(), None, None)?;
    Ok((AuditDetail::of(call.rule()), changed))
}

async fn log_out(call: Call) -> Audited<Changed> {
    call.require_level("a session").await?;
    let user = call.change(|user| {
        user.sessions.logouts = user.sessions.logouts.wrapping_add(1);
        Ok(())
    });
    call.answer(user.await?.as_ref(), None, None)
}

async fn add_key(call: Call) -> Audited<AddedKey> {
    let key = new_access_key().map_err(|error| RecordError::Refused(error.to_string()))?;
    let key = Credential { end: call.end(None).await?, ..key };
    call.change(|user| user.add_access_key(key.clone())).await?;
    let added = AddedKey { access_key: key.access_key.clone(), secret_key: key.secret_key };
    Ok((AuditDetail::of(key.access_key), Json(added)))
}

async fn remove_key(Path(Named { id, .. }): Path<Named>, call: Call) -> Audited<Changed> {
    let user = call.change(|user| user.remove_access_key(&id)).await?;
    call.answer(user.as_ref(), None, None)
}

async fn refusals(call: Call) -> Answer<RefusalList> {
    if call.admin.users.with_expired().by_name(&call.name).is_none() {
        return Err(ApiError::not_found(call.missing()));
    }
    let name = call.name.clone();
    let asked = call
        .admin
        .ask(NODES_TIMEOUT, async move |node| node.reporter.client().refusals(&name).await);
    let by_node = asked.await?;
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
    Ok(Json(RefusalList { refusals: merged, unanswered }))
}
