//! Issues sessions, and keeps the issuers' keys fresh. Only a voter does that, so a worker asks one.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{Feature, Time};
use quorate_runtime::cluster::records::RecordError;
use quorate_runtime::cluster::users::{
    AskedSession, NoSession, SessionClaims, SessionKeys, SessionProof, SessionRequest,
    SessionSecrets, User, check_session_time, put_user, read_users,
};
use quorate_runtime::cluster::users_lease::{ACCESS_MAX, Reach};
use quorate_runtime::os::{boot_clock, unix_ms};
use quorate_runtime::threads::tasks::{spawn_blocking, spawn_local};
use tokio::sync::{Mutex, mpsc};
use tokio::time::sleep;

use super::{MemberClient, MemberRequest};
use crate::issuers::{Issuer, Provider, REFRESH_S, Token, find_rule};

const VOTER_TIMEOUT: Duration = Duration::from_secs(25);
const CONFIRM_TIME: Duration = Duration::from_secs(5);
/// A voter asks an issuer at most this often, however many tokens name an unknown key.
const FETCH_EVERY: Duration = Duration::from_secs(10);
const CHECK_EVERY: Duration = Duration::from_secs(60);
const SUBJECT_BYTES_MAX: usize = 256;

/// When this node last fetched each issuer's keys. The lock is held during a fetch.
#[derive(Default)]
pub(crate) struct Fetches(RefCell<BTreeMap<String, std::rc::Rc<Mutex<Option<Time>>>>>);

fn unavailable(cause: impl ToString) -> NoSession {
    NoSession::Unavailable(cause.to_string())
}

fn now_s() -> u64 {
    unix_ms() / 1_000
}

impl MemberClient {
    /// Serves the session requests from this node's ports, and refreshes the issuers' keys.
    pub(crate) async fn serve_sessions(self, mut requests: mpsc::Receiver<AskedSession>) {
        let answer = async {
            while let Some((request, answer)) = requests.recv().await {
                let client = self.clone();
                spawn_local(async move { drop(answer.send(client.open_session(request).await)) });
            }
        };
        let refresh = async {
            while self.users.is_enforced() {
                sleep(CHECK_EVERY).await;
                for (name, issuer) in Issuer::all(&self.users.records().current()) {
                    if self.is_member() && issuer.age_s(now_s()) >= REFRESH_S {
                        self.refresh(&name).await;
                    }
                }
            }
        };
        tokio::join!(answer, refresh);
    }

    fn is_member(&self) -> bool {
        self.members.roster().members.contains_key(&self.own)
    }

    async fn open_session(&self, request: SessionRequest) -> Result<SessionSecrets, NoSession> {
        if !self.users.is_enforced() {
            return Err(NoSession::Unsupported(
                "only a cluster that `quorate init` has made has sessions".into(),
            ));
        }
        if self.is_member() {
            return self.issue_session(request).await;
        }
        let voter = self.relay.get().ok_or_else(|| unavailable("this worker reaches no voter"))?;
        let request = MemberRequest::Session(serde_json::json!(request).to_string().into());
        let json = self.ask(voter, request, VOTER_TIMEOUT).await.ok().and_then(Result::ok);
        let answer = json.and_then(|json| serde_json::from_slice(&json).ok());
        answer.unwrap_or_else(|| {
            Err(unavailable(format!("{voter} did not answer, or runs an older build")))
        })
    }

    pub(super) async fn issue_session(
        &self,
        request: SessionRequest,
    ) -> Result<SessionSecrets, NoSession> {
        let SessionRequest { user: named, proof, seconds, policy } = request;
        self.users.lease().confirm(Reach::Majority, CONFIRM_TIME).await.map_err(unavailable)?;
        check_session_time(u64::MAX).map_err(unavailable)?;
        let (user, parent, mut subject) = match proof {
            SessionProof::IssuerToken(token) => self.exchange(&named, &token).await?,
            SessionProof::Credential { user, id, subject } => {
                let users = self.users.current();
                // Clients send a placeholder role name to S3 stores that have no roles. So accept an unknown
                // name, and refuse only that of another user.
                if named != user && users.by_name(&named).is_some() {
                    return Err(NoSession::Untrusted(format!(
                        "{user} has asked for a session of {named}"
                    )));
                }
                let login = users.by_credential(&user, &id);
                let login =
                    login.ok_or_else(|| NoSession::Untrusted("the credential has ended".into()))?;
                (User::clone(&login.user), id, subject)
            }
        };
        self.make_keys(&user.name).await?;
        subject.truncate(subject.floor_char_boundary(SUBJECT_BYTES_MAX));
        let parent_end = user.all_credentials().find(|it| it.id == parent).and_then(|it| it.end);
        let claims = SessionClaims {
            subject,
            expires_unix_s: (now_s() + seconds).min(parent_end.map_or(u64::MAX, |end| end.unix_s)),
            user: user.name,
            number: user.number,
            parent,
            logouts: user.sessions.logouts,
            policy,
            ..SessionClaims::default()
        };
        SessionKeys::sign(&self.users.records().current(), claims).map_err(unavailable)
    }

    /// Generates the cluster's session keys, unless it already has them.
    async fn make_keys(&self, user: &str) -> Result<(), NoSession> {
        if SessionKeys::read(&self.users.records().current()).is_some() {
            return Ok(());
        }
        if !self
            .inbox
            .status()
            .await
            .is_some_and(|it| Feature::SixthRelease.is_on(it.cluster_level))
        {
            return Err(NoSession::Unsupported(
                "sessions need level 15, which starts when all nodes are upgraded".into(),
            ));
        }
        let made = self.users.records().update(|records| {
            if SessionKeys::read(records).is_some() {
                return Ok((Vec::new(), ()));
            }
            let mut edits = SessionKeys::generate(records)
                .map_err(|it| RecordError::Refused(it.to_string()))?;
            // Rewrite the user's record to advance the version of the users. After the wait below, every node
            // that authorizes requests has that version, and therefore the keys too.
            edits.extend(read_users(records).by_name(user).map(|user| put_user(records, user)));
            Ok((edits, ()))
        });
        made.await.map_err(unavailable)?;
        sleep(ACCESS_MAX).await;
        Ok(())
    }

    /// Returns the user that an issuer's token stands for, the id of the trust rule, and the token's subject.
    async fn exchange(&self, user: &str, token: &str) -> Result<(User, String, String), NoSession> {
        let token = Token::parse(token)?;
        let mut refusal =
            NoSession::InvalidToken("the token's `iss` is no issuer of this cluster".into());
        let issuers = Issuer::all(&self.users.records().current());
        for (name, mut issuer) in issuers.into_iter().filter(|(_, it)| token.claims_to_be_of(it)) {
            if !token.has_key_in(&issuer) || issuer.has_expired(now_s()) {
                issuer = self.refresh(&name).await.unwrap_or(issuer);
            }
            let checked = match issuer.has_expired(now_s()) {
                true => {
                    Err(unavailable(format!("the issuer {name} has not been reached for a day")))
                }
                false => token.check(&issuer, now_s()),
            };
            let trusted = checked.and_then(|claims| {
                let user = self.users.current().by_name(user).cloned();
                let user =
                    user.ok_or_else(|| NoSession::Untrusted("the role names no user".into()))?;
                let rule = find_rule(&user.sessions.trust, &name, &claims)
                    .map_err(NoSession::Untrusted)?;
                let subject = claims.get("sub").and_then(|it| it.as_str()).unwrap_or_default();
                Ok((User::clone(&user), rule.id.clone(), subject.to_owned()))
            });
            match trusted {
                Ok(found) => return Ok(found),
                // Two issuers may have the same URL. Keep the error of the one that accepted the token,
                // because it is the most specific.
                Err(_) if matches!(refusal, NoSession::Untrusted(_)) => {}
                Err(cause) => refusal = cause,
            }
        }
        Err(refusal)
    }

    /// Fetches an issuer's keys unless that was just tried, and returns its record.
    async fn refresh(&self, name: &str) -> Option<Issuer> {
        let records = self.users.records();
        let stored = || Issuer::all(&records.current()).remove(name);
        let fetch = self.fetches.0.borrow_mut().entry(name.into()).or_default().clone();
        let mut tried = fetch.lock().await;
        let old = stored()?;
        if old.fetched_unix_s.is_none()
            || tried.is_some_and(|then| boot_clock().since(then) < FETCH_EVERY)
        {
            return Some(old);
        }
        let (url, ca) = (old.url.clone(), old.ca.clone());
        let keys =
            spawn_blocking(move || Provider::discover(&url, ca.as_deref())?.keys()).await.ok()?;
        *tried = Some(boot_clock());
        let keys = keys
            .inspect_err(|cause| {
                tracing::warn!(issuer = name, cause, "cannot fetch an issuer's keys")
            })
            .ok()?;
        let new = Issuer { keys, fetched_unix_s: Some(now_s()), ..old.clone() };
        // An operator may have changed the record meanwhile.
        let is_same = stored().as_ref() == Some(&old);
        if is_same && let Err(error) = records.commit(vec![new.put(&records.current(), name)]).await
        {
            tracing::debug!(issuer = name, %error, "cannot store an issuer's keys");
        }
        if is_same { Some(new) } else { stored() }
    }
}
