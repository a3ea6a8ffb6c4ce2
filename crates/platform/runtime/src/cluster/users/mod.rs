//! The cluster's users, as every service sees them. They are stored among the cluster's records.

mod audit;
mod lobby;
mod logins;
mod refusals;
mod sessions;

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex};

pub use audit::{AUDIT_PAGE, Audit, AuditEntry, AuditLine, AuditSearch};
pub use lobby::{Eviction, Lobby, LobbySlot};
pub use logins::{BadLogin, sleep_until_unix_s};
pub use quorate_roster::users::*;
pub use refusals::{Refusal, Refusals};
pub use sessions::{
    EXPIRED, NoSession, SessionKeys, SessionProof, SessionRequest, SessionSecrets,
    check_session_time, session_of, split_password,
};

use tokio::sync::{mpsc, oneshot, watch};

use crate::cluster::access::{Access, AccessLog};
use crate::cluster::records::{ClusterRecords, Issued, RecordEdit, Records, Section};
use crate::cluster::users_lease::UsersLease;
use crate::config::NodeConfig;
pub use crate::config::credential_file::{CredentialFile, listed_user, parse_credentials};
use crate::os::unix_ms;
use crate::threads::sync::lock;

/// The reason for a failed login with a password or token.
pub const WRONG_TOKEN: &str = "the password or token is wrong, or has ended";
/// The reason for a failed login with a certificate.
pub const WRONG_CERTIFICATE: &str = "the client has no current certificate of a user";
/// The reason for a failed login of a user who may not use the service.
pub const LACKS_GRANT: &str = "the user has no grant for this service";

/// A handle to the cluster's current users. It works on any thread, even without a quorum.
#[derive(Clone)]
pub struct UserWatch {
    records: ClusterRecords,
    records_are_usable: watch::Receiver<bool>,
    is_enforced: bool,
    lease: Arc<UsersLease>,
    parsed: Arc<Mutex<Parsed>>,
    verified: Arc<Mutex<logins::Verified>>,
    session_requests: mpsc::Sender<AskedSession>,
    audit: Audit,
    refusals: Refusals,
    access: AccessLog,
    files: Arc<Mutex<Vec<Arc<CredentialFile>>>>,
}

/// A request for a session, on its way to the control thread.
pub type AskedSession = (SessionRequest, oneshot::Sender<Result<SessionSecrets, NoSession>>);

#[derive(Default)]
struct Parsed {
    /// The version of the sections that the users were read from.
    version: u64,
    all: Arc<Users>,
    /// The users without their expired credentials. This copy is valid until the next credential expires.
    valid: Arc<Users>,
    next_expiry_unix_s: Option<u64>,
}

impl Parsed {
    fn read(records: &Records, version: u64) -> Self {
        let now_s = unix_ms() / 1_000;
        let all = read_users(records);
        let ends = all.iter().flat_map(|user| user.all_credentials().filter_map(|it| it.end));
        let next_expiry_unix_s = ends.map(|end| end.unix_s).filter(|end| *end > now_s).min();
        let mut valid = Users::from_iter(all.iter().map(|user| User::clone(user).at(now_s)));
        valid.session_key = SessionKeys::read(records).map(|keys| keys.public);
        Self { version, all: all.into(), valid: valid.into(), next_expiry_unix_s }
    }
}

/// How a connection has been admitted.
pub enum Entry {
    /// The connection was authenticated by a user's certificate.
    User(Login),
    /// The connection is not authenticated yet, and may do nothing but log in.
    Anonymous(LobbySlot, Eviction),
}

impl UserWatch {
    /// Creates a handle that tracks the users in these records. Clients wait until `records_are_usable` is
    /// set. Another task must serve `session_requests`.
    pub fn new(
        config: &NodeConfig,
        records: ClusterRecords,
        records_are_usable: watch::Receiver<bool>,
        session_requests: mpsc::Sender<AskedSession>,
    ) -> Self {
        let audit = Audit::new(config.managed.then_some(&config.data_dir));
        Self {
            records,
            records_are_usable,
            is_enforced: config.managed,
            lease: Arc::new(UsersLease::new(config.stale_users_max())),
            parsed: Arc::default(),
            verified: Arc::default(),
            session_requests,
            audit,
            refusals: Refusals::default(),
            access: AccessLog::new(config),
            files: Arc::default(),
        }
    }

    /// Whether clients must authenticate as users. This is true in a cluster that `quorate init` has created.
    pub fn is_enforced(&self) -> bool {
        self.is_enforced
    }

    /// The lease that says whether [`Self::current`] is recent enough to authorize a request. It is renewed
    /// only if users are enforced.
    pub fn lease(&self) -> &UsersLease {
        &self.lease
    }

    /// This node's audit log.
    pub fn audit(&self) -> &Audit {
        &self.audit
    }

    /// This node's access log.
    pub fn access(&self) -> &AccessLog {
        &self.access
    }

    /// The requests that this node has recently denied, by user.
    pub fn refusals(&self) -> &Refusals {
        &self.refusals
    }

    /// Registers a credential file that a port accepts in addition to the cluster's users.
    pub fn note_file(&self, file: Arc<CredentialFile>) {
        lock(&self.files).push(file);
    }

    /// Describes the credentials that this node's credential files hold for a name. Changing or removing the
    /// cluster's user of that name does not affect them.
    pub fn file_credentials(&self, name: &str) -> Vec<String> {
        lock(&self.files).iter().filter_map(|file| file.describe(name)).collect()
    }

    /// The cluster records in which the users are stored.
    pub fn records(&self) -> &ClusterRecords {
        &self.records
    }

    /// The users as far as this node knows them, without the credentials that have expired.
    pub fn current(&self) -> Arc<Users> {
        self.parsed(|it| it.valid.clone())
    }

    /// The users as stored, including expired credentials. Never use these to authenticate a client.
    pub fn with_expired(&self) -> Arc<Users> {
        self.parsed(|it| it.all.clone())
    }

    fn parsed<T>(&self, read: impl FnOnce(&Parsed) -> T) -> T {
        let mut parsed = lock(&self.parsed);
        let records = self.records.current();
        let version =
            records.section_version(Section::USERS).max(records.section_version(Section::SESSIONS));
        if parsed.version != version
            || parsed.next_expiry_unix_s.is_some_and(|it| unix_ms() / 1_000 >= it)
        {
            *parsed = Parsed::read(&records, version);
        }
        read(&parsed)
    }

    /// Asks a voter for a session.
    pub async fn open_session(&self, request: SessionRequest) -> Result<SessionSecrets, NoSession> {
        let (answer, answered) = oneshot::channel();
        let busy = || NoSession::Unavailable("the node is stopping, or too busy".into());
        self.session_requests.try_send((request, answer)).map_err(|_| busy())?;
        answered.await.unwrap_or_else(|_| Err(busy()))
    }

    /// Waits until a starting node has heard of the latest users, but only for a few seconds.
    pub async fn caught_up(&self) {
        if self.is_enforced {
            _ = self.records_are_usable.clone().wait_for(|are_usable| *are_usable).await;
        }
    }

    /// Completes when a port may start accepting clients. Accepting earlier could reject a valid credential,
    /// and clients do not retry after that. A node that knows no users at all waits without a time limit.
    pub async fn ready(&self) {
        self.caught_up().await;
        self.wait_for(|users| !self.is_enforced || users.iter().next().is_some()).await;
    }

    /// Admits a connection if its certificate (DER) belongs to a user with this grant. A connection without a
    /// certificate enters the lobby instead; only a port with TLS has one. A refusal is logged, because the
    /// client only sees its connection close.
    pub fn admit(
        &self,
        der: Option<&[u8]>,
        grant: &str,
        peer: SocketAddr,
        lobby: Option<&Lobby>,
    ) -> Option<Entry> {
        if let (None, Some(lobby)) = (der, lobby) {
            let (seat, eviction) = lobby.enter();
            return Some(Entry::Anonymous(seat, eviction));
        }
        let Some(login) = der.and_then(|der| self.current().by_certificate(der)) else {
            self.refuse_login(grant, peer.ip(), "", WRONG_CERTIFICATE);
            return None;
        };
        self.admit_login(login, grant, peer).map(Entry::User)
    }

    /// Records a login in the access log, and returns it if its user has this grant.
    pub fn admit_login(&self, login: Login, grant: &str, peer: SocketAddr) -> Option<Login> {
        let mut line = Access::login(grant, peer.ip());
        line.set_login(&login);
        if login.user.may_enter(grant) {
            self.access.record(&mut line);
            return Some(login);
        }
        self.refusals.record(&login.user.name, grant, "log in", grant.into());
        self.access.record_failed_login(Access { detail: LACKS_GRANT.into(), ..line });
        None
    }

    /// Records a failed login. The claimed name could be a password typed into the wrong field, so it is
    /// logged only if such a user exists.
    pub fn refuse_login(&self, service: &str, from: IpAddr, claimed: &str, cause: &str) {
        let user = if self.current().by_name(claimed).is_some() { claimed } else { "" };
        let line =
            Access { user: user.into(), detail: cause.into(), ..Access::login(service, from) };
        self.access.record_failed_login(line);
    }

    /// Waits until the users satisfy a condition.
    pub async fn wait_for(&self, is_met: impl Fn(&Arc<Users>) -> bool) {
        let mut changes = self.records.watch();
        loop {
            let (users, next_expiry) = self.parsed(|it| (it.valid.clone(), it.next_expiry_unix_s));
            if is_met(&users) {
                return;
            }
            drop(users);
            tokio::select! {
                Ok(()) = changes.changed() => {}
                () = sleep_until_unix_s(next_expiry.unwrap_or_default()), if next_expiry.is_some() => {}
                else => std::future::pending().await,
            }
        }
    }
}

/// Reads all users. One whose record cannot be read has no access.
pub fn read_users(records: &Records) -> Users {
    let read = |(name, record): (&str, &crate::cluster::records::Record)| {
        let user = serde_json::from_slice(&record.value).ok();
        user.or_else(|| {
            tracing::error!(name, "cannot read the record of a user, who is therefore refused");
            None
        })
    };
    records.list(Section::USERS).filter_map(read).collect()
}

/// The edit that stores a user.
pub fn put_user(records: &Records, user: &User) -> RecordEdit {
    records.put(Section::USERS, &user.name, serde_json::json!(user).to_string())
}

/// The secrets of a new credential. Only its user gets them, and only once.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
#[expect(missing_docs, reason = "`Credential` and `Issued` describe them")]
pub struct Secrets {
    pub id: String,
    pub token: String,
    pub access_key: String,
    pub secret_key: String,
    pub certificate: String,
    pub key: String,
    pub ca: String,
    pub expires_unix_s: u64,
}

impl Secrets {
    /// Adds random secrets to an issued certificate. Also returns the credential to store in the user's
    /// record.
    pub fn generate(issued: Issued) -> std::io::Result<(Self, Credential)> {
        let Issued { certificate, key, ca, fingerprint, issuer, expires_unix_s } = issued;
        let Credential { id, access_key, secret_key, .. } = new_access_key()?;
        let token = random_hex(32)?;
        let credential = Credential {
            id: id.clone(),
            token_sha256: digest(token.as_bytes()),
            certificate_sha256: fingerprint,
            issuer,
            expires_unix_s,
            access_key: access_key.clone(),
            secret_key: secret_key.clone(),
            other_certificates: Vec::new(),
            is_unconfirmed: false,
            lifetime_days: None,
            end: None,
        };
        Ok((
            Self { id, token, access_key, secret_key, certificate, key, ca, expires_unix_s },
            credential,
        ))
    }
}

/// Makes a credential that has only an access key.
pub fn new_access_key() -> std::io::Result<Credential> {
    let access_key = format!("QK{}", random_hex(9)?.to_uppercase());
    Ok(Credential {
        id: random_hex(8)?,
        access_key,
        secret_key: random_hex(20)?,
        ..Credential::default()
    })
}

/// Random bytes in hexadecimal.
pub fn random_hex(bytes: usize) -> std::io::Result<String> {
    let mut random = vec![0; bytes];
    getrandom::fill(&mut random).map_err(std::io::Error::other)?;
    Ok(quorate_contracts::hex(&random))
}

/// Creates a user without grants, with a numeric id that none of `others` has. The id is at least 2^30, so
/// that it does not collide with the small ids that people choose by hand.
pub fn new_user(name: &str, credential: Credential, others: &Users) -> std::io::Result<User> {
    loop {
        let number = (crate::os::random_u64()? >> 34) as u32 | 1 << 30;
        if others.iter().all(|other| other.number != number) {
            let grants = Default::default();
            let credentials = vec![credential];
            return Ok(User { name: name.into(), number, grants, credentials, ..User::default() });
        }
    }
}
