//! Authenticates requests by token or client certificate. If authentication is off, the server trusts `user.name`, as
//! HDFS does, and accepts only local clients. If the cluster has users, it admits only those.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use hyper::http::request::Parts;
use quorate_files::webhdfs::{ANONYMOUS, Request};
use quorate_namespace::Caller;
use quorate_runtime::cluster::access::{AccessLog, Clients, HttpAccess, Recorded};
use quorate_runtime::cluster::users::{Login, Mode, Scope, User, UserWatch, Users};
use quorate_runtime::cluster::users_lease::{Reach, Unconfirmed};
use quorate_runtime::config::{ConfigError, Role, Tokens};
use quorate_runtime::net::http::{cross_origin_error, cross_site_error, token_of};
use quorate_runtime::tls::ClientCertificate;

use super::content::{Content, Reply};
use super::scope::{GRANT, SERVICE};
use crate::config::Config;

/// The owner of files that the node's own services create.
const SYSTEM_USER: &str = "quorate";
/// How long a request waits for an up-to-date list of users. This equals the timeout for the master.
const CONFIRM_TIME: Duration = Duration::from_secs(20);

#[derive(Clone)]
pub(crate) struct Access {
    tokens: Option<Arc<Tokens>>,
    /// The cluster's users, if they are enforced.
    pub(super) users: Option<UserWatch>,
    pub(super) log: Option<AccessLog>,
    authenticates: bool,
    allows_anonymous: bool,
    superusers: Vec<String>,
    groups_by_user: BTreeMap<String, Vec<String>>,
    /// The host names that a browser may use to reach this machine.
    host_names: Vec<String>,
    /// Maps the tokens granted to child processes to their user names.
    pub(super) grants: RefCell<HashMap<String, String>>,
}

/// Information about the client at the other end of a connection.
#[derive(Default)]
pub(super) struct Peer {
    pub(super) address: Option<IpAddr>,
    pub(super) is_loopback: bool,
    pub(super) has_tls: bool,
    pub(super) needs_grant: bool,
    /// The common name in the client's certificate.
    pub(super) certificate_name: Option<String>,
    /// The certificate in DER, if the cluster has users.
    pub(super) certificate: Option<Vec<u8>>,
    /// The user who has made the latest request.
    pub(super) login: RefCell<Option<Login>>,
    /// A substitute S3 key for requests from the dashboard, if the administrator has no S3 key.
    pub(super) substitute_key: Option<quorate_s3::AccessKey>,
    /// The entry of the request that is under way, for the access log.
    pub(super) entry: RefCell<Option<HttpAccess>>,
    /// Counts this connection towards the user of its latest request.
    pub(super) client: RefCell<Option<Clients>>,
}

impl Peer {
    /// Begins a request's access log entry. The entry is recorded even if the client disconnects.
    pub(super) fn begin_entry(&self, access: &Access, service: &'static str, head: &Parts) {
        let log = access.log.as_ref().expect("a port serves only once it has the users");
        let mut entry = HttpAccess::begin(log, service, self.address, &head.method);
        entry.line.action = "Unknown".into();
        self.entry.replace(Some(entry));
    }

    pub(super) fn update_entry(&self, change: impl FnOnce(&mut HttpAccess)) {
        self.entry.borrow_mut().as_mut().map(change);
    }

    /// Attaches the access log entry to the response, which completes the entry.
    pub(super) fn answer(
        &self,
        reply: Reply,
        received_bytes: u64,
    ) -> hyper::Response<Recorded<Content>> {
        let mut entry = self.entry.take().expect("a connection has one request at a time");
        entry.line.received_bytes = received_bytes;
        let meter = entry.meter();
        if !self.client.borrow().as_ref().is_some_and(|it| it.are_of(&meter)) {
            self.client.replace(Some(meter.connect(1)));
        }
        entry.answer(reply)
    }
}

/// Whether a login's credential is no longer valid, or its grant has been narrowed. Widening a grant does not
/// count, so that it aborts no transfer.
fn is_revoked(users: &Users, login: &Login, grant: &str) -> bool {
    let Some(now) = users.again(login) else {
        return true;
    };
    Mode::ALL.into_iter().any(|mode| {
        match (login.user.reach(grant, mode), now.user.reach(grant, mode)) {
            (None, _) | (_, Some(Scope::All)) => false,
            (Some(Scope::Only(old)), Some(Scope::Only(new))) => {
                old.iter().any(|it| !new.contains(it))
            }
            _ => true,
        }
    })
}

impl Access {
    pub(crate) fn new(config: &Config, host_names: &[String]) -> Result<Self, ConfigError> {
        let mut groups_by_user = BTreeMap::<String, Vec<String>>::new();
        for (group, users) in &config.groups {
            for user in users {
                groups_by_user.entry(user.clone()).or_default().push(group.clone());
            }
        }
        let certifies =
            config.tls.iter().any(|tls| tls.client_certificate != ClientCertificate::None);
        let own_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        Ok(Self {
            tokens: config.tokens.as_deref().map(Tokens::open).transpose()?.map(Arc::new),
            users: None,
            log: None,
            authenticates: certifies || config.tokens.is_some(),
            allows_anonymous: config.allow_anonymous,
            superusers: config.superusers.clone(),
            groups_by_user,
            host_names: [host_names, &[own_name]].concat(),
            grants: RefCell::default(),
        })
    }

    /// Admits only the cluster's users, if they are enforced.
    pub(crate) fn with_users(self, users: &UserWatch) -> Self {
        let log = Some(users.access().clone());
        let users = users.is_enforced().then(|| users.clone());
        Self { authenticates: self.authenticates || users.is_some(), users, log, ..self }
    }

    /// Waits until this node knows the current users, if the cluster has any.
    pub(super) async fn confirm_users(&self) -> Result<(), Unconfirmed> {
        let Some(users) = &self.users else { return Ok(()) };
        users.lease().confirm(Reach::Majority, CONFIRM_TIME).await
    }

    /// Like [`Self::identify`] for a cluster with users. Also returns the user, whose scope applies.
    pub(super) fn identify_user(
        &self,
        users: &UserWatch,
        peer: &Peer,
        head: &Parts,
        request: &Request,
    ) -> Result<(Caller, Arc<User>), &'static str> {
        cross_origin_error(&head.headers, &self.host_names).map_or(Ok(()), Err)?;
        let token = request.token().map(str::to_owned).or_else(|| token_of(&head.headers));
        let refusals = users.refusals();
        let user = if peer.needs_grant {
            let users = users.current();
            token.and_then(|token| users.by_name(self.grants.borrow().get(&token)?).cloned())
        } else {
            let by_certificate = || users.current().by_certificate(peer.certificate.as_ref()?);
            let refuse = |bad| peer.update_entry(|entry| entry.refuse(&bad));
            let login = token
                .map_or_else(by_certificate, |token| users.by_token(&token).map_err(refuse).ok());
            peer.login.replace(login.clone());
            login.map(|login| login.user)
        };
        let user = user.ok_or("the token or the certificate of a current user is required")?;
        peer.update_entry(|entry| match &*peer.login.borrow() {
            Some(login) => entry.line.set_login(login),
            None => entry.line.user = user.name.clone().into(),
        });
        if !user.may_enter(GRANT.name) {
            refusals.record(&user.name, SERVICE, "log in", GRANT.name.into());
            return Err("the user does not have the grant `files`");
        }
        let mut caller = self.caller(&user.name);
        caller.superuser |= user.is_admin();
        match request.doas() {
            Some(other) if caller.superuser => Ok((self.caller(other), user)),
            Some(other) if other != caller.user => Err("only a superuser may use `doas`"),
            _ => Ok((caller, user)),
        }
    }

    /// Completes when the user of a connection's latest request has lost some of this grant, so that
    /// a transfer does not outlast it.
    pub(super) async fn revoked(&self, peer: &Peer, grant: &str) {
        let Some(users) = &self.users else { return std::future::pending().await };
        let has_ended = |users: &Arc<Users>| {
            peer.login.borrow().as_ref().is_some_and(|it| is_revoked(users, it, grant))
        };
        Box::pin(users.wait_for(has_ended)).await;
    }

    pub(super) fn accepts_other_hosts(&self) -> bool {
        self.authenticates || self.allows_anonymous
    }

    /// Returns the user on whose behalf a request is made, or the reason for refusing the request.
    pub(super) fn identify(
        &self,
        peer: &Peer,
        head: &Parts,
        request: &Request,
    ) -> Result<Caller, &'static str> {
        // If access is restricted only by the client's address, also guard against DNS rebinding,
        // which would bypass that restriction.
        let guard = if self.accepts_other_hosts() { cross_origin_error } else { cross_site_error };
        guard(&head.headers, &self.host_names).map_or(Ok(()), Err)?;
        let token = request.token().map(str::to_owned).or_else(|| token_of(&head.headers));
        if let Some(caller) = self.authenticate(peer, token, &head.method)? {
            return match request.doas() {
                Some(other) if caller.superuser => Ok(self.caller(other)),
                Some(other) if other != caller.user => Err("only a superuser may use `doas`"),
                _ => Ok(caller),
            };
        }
        match (self.authenticates, self.allows_anonymous) {
            (true, true) => Ok(self.caller(ANONYMOUS)),
            (true, false) => Err(
                "a token or a client certificate is required; pass a token as `delegation` or as a bearer token",
            ),
            (false, false) if !peer.is_loopback => Err(
                "only this machine may connect until `[files]` has `tokens`, client certificates or `allow_anonymous`",
            ),
            (false, _) => Ok(self.caller(request.doas().or(request.user()).unwrap_or(ANONYMOUS))),
        }
    }

    fn authenticate(
        &self,
        peer: &Peer,
        token: Option<String>,
        method: &Method,
    ) -> Result<Option<Caller>, &'static str> {
        const INVALID: &str = "the token is unknown or has been revoked";
        if peer.needs_grant {
            let grants = self.grants.borrow();
            let user = token.and_then(|token| grants.get(&token)).ok_or(INVALID)?;
            return Ok(Some(self.trusted(user)));
        }
        let Some((tokens, token)) = self.tokens.as_ref().zip(token) else {
            return Ok(peer.certificate_name.as_ref().map(|name| self.caller(name)));
        };
        let owner = tokens.owner(&token).ok_or(INVALID)?;
        if owner.role == Role::Viewer && method != Method::GET {
            return Err("a token with the role `viewer` can only read");
        }
        Ok(Some(self.caller(&owner.name)))
    }

    /// Returns the caller identity for a user name supplied by another service on this node. An
    /// empty name means the superuser.
    pub(super) fn trusted(&self, user: &str) -> Caller {
        if user.is_empty() { Caller::superuser(SYSTEM_USER) } else { self.caller(user) }
    }

    fn caller(&self, user: &str) -> Caller {
        let is_open = !self.authenticates && self.superusers.is_empty();
        Caller {
            user: user.to_owned(),
            groups: self.groups_by_user.get(user).cloned().unwrap_or_default(),
            superuser: is_open || self.superusers.iter().any(|name| name == user),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CERTIFICATES: &str = "superusers = ['root']\ntls = { certificate = 'c', key = 'k', client_certificate = 'want' }";

    fn identify(config: &str, peer: &Peer, query: &str) -> String {
        let access = Access::new(&toml::from_str(config).unwrap(), &[]).unwrap();
        access.grants.borrow_mut().insert("granted".into(), "task".into());
        let (head, ()) = hyper::Request::new(()).into_parts();
        let target = format!("/webhdfs/v1/?op=LISTSTATUS&{query}");
        match access.identify(peer, &head, &Request::parse("GET", &target)) {
            Ok(Caller { user, superuser: true, .. }) => format!("superuser {user}"),
            Ok(caller) => caller.user,
            Err(_) => "refused".into(),
        }
    }

    #[test]
    fn a_claimed_name_counts_only_without_authentication() {
        let remote = Peer::default();
        let local = Peer { is_loopback: true, ..Peer::default() };
        let [ann, root] = ["ann", "root"]
            .map(|name| Peer { certificate_name: Some(name.into()), ..Peer::default() });
        let task = Peer { is_loopback: true, needs_grant: true, ..Peer::default() };
        let mixed = format!("allow_anonymous = true\n{CERTIFICATES}");
        for (config, peer, query, expected) in [
            ("", &local, "user.name=ann", "superuser ann"),
            ("", &remote, "user.name=ann&delegation=any", "refused"),
            ("allow_anonymous = true", &remote, "", "superuser dr.who"),
            ("superusers = ['root']", &local, "user.name=ann", "ann"),
            (CERTIFICATES, &local, "user.name=root", "refused"),
            (CERTIFICATES, &ann, "user.name=root", "ann"),
            (CERTIFICATES, &ann, "doas=root", "refused"),
            (CERTIFICATES, &root, "doas=ann", "ann"),
            (&mixed, &remote, "user.name=root&doas=root", "dr.who"),
            (CERTIFICATES, &task, "delegation=granted", "task"),
            (CERTIFICATES, &remote, "delegation=granted", "refused"),
            ("", &task, "user.name=ann", "refused"),
        ] {
            assert_eq!(identify(config, peer, query), expected, "{config}: {query}");
        }
    }
}
