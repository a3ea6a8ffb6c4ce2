//! Logins of the cluster's users. If the cluster has users, nobody else can log in.

use std::collections::{BTreeMap, BTreeSet};

use quorate_contracts::hex;
use quorate_keyspace::Granted;
use sha2::{Digest, Sha256};

use super::Server;
use super::connection::DEFAULT_USER;
use crate::Store;

/// The users of the cluster who may use Redis.
#[derive(Clone, Debug, Default)]
pub struct Accounts {
    /// Maps a password's SHA-256, in hexadecimal, to the text from [`Granted::describe`].
    by_password: BTreeMap<String, String>,
    /// The values of `by_password`.
    users: BTreeSet<String>,
    /// The names of the users who may not use Redis, by the SHA-256 of their passwords.
    outsiders: BTreeMap<String, String>,
    /// The SHA-256 of the passwords that are accepted only if the login names this instance.
    named_only: BTreeSet<String>,
    /// Checks session passwords, which are in none of the tables above.
    pub sessions: Option<std::sync::Arc<dyn Sessions>>,
}

/// Checks session passwords. The driver implements this, because it needs the sessions' key and the cluster's
/// time. It sends the accounts again when a session expires.
pub trait Sessions: std::fmt::Debug + Send + Sync {
    /// Returns `None` unless the password has the form of a session's.
    fn log_in(&self, password: &[u8], names_instance: bool) -> Option<Verdict>;
    /// Whether this text from [`Self::log_in`] stands for a session that is still valid.
    fn knows(&self, user: &str) -> bool;
}

/// The result of checking a password.
#[derive(Clone, Debug)]
pub struct Verdict {
    /// The text from [`Granted::describe`], or why the password is refused.
    pub user: Result<String, &'static str>,
    /// The name of its user, if that is known.
    pub name: String,
    /// The identity that requested the session.
    pub subject: String,
}

impl Accounts {
    /// Adds one credential of a user. Without patterns, the user may use all keys.
    pub fn add(&mut self, name: &str, id: &str, sha256: &str, patterns: Option<&[String]>) {
        let user = Granted::describe(name, id, patterns);
        self.users.insert(user.clone());
        self.by_password.insert(sha256.into(), user);
    }

    /// Accepts a password only in a login that names this instance, because any other login with it
    /// means another instance.
    pub fn require_instance_name(&mut self, sha256: &str) {
        self.named_only.insert(sha256.into());
    }

    /// Adds a credential of a user who may not use Redis, so that a denial can name the user.
    pub fn add_outsider(&mut self, name: &str, sha256: &str) {
        self.outsiders.insert(sha256.into(), name.into());
    }

    pub(super) fn outsider(&self, password: &[u8]) -> Option<String> {
        self.outsiders.get(&hex(&Sha256::digest(password))).cloned()
    }

    /// Finds the password's owner. The name may be `default`, for clients that send none.
    pub(super) fn log_in(&self, name: &[u8], password: &[u8], names_instance: bool) -> Verdict {
        let of_session = self.sessions.as_ref().and_then(|it| it.log_in(password, names_instance));
        let mut verdict = of_session.unwrap_or_else(|| {
            let sha256 = hex(&Sha256::digest(password));
            let is_accepted = names_instance || !self.named_only.contains(&sha256);
            let user = if is_accepted { self.by_password.get(&sha256) } else { None };
            let name = self.outsiders.get(&sha256).cloned().unwrap_or_default();
            let cause = if name.is_empty() { Verdict::WRONG } else { Verdict::NO_GRANT };
            Verdict { user: user.cloned().ok_or(cause), name, subject: String::new() }
        });
        let is_named = |user: &String| {
            [Granted::name_of(user), DEFAULT_USER].map(str::as_bytes).contains(&name)
        };
        if !verdict.user.iter().all(is_named) {
            verdict.user = Err("the password is another user's");
        }
        verdict
    }

    fn knows(&self, user: &str) -> bool {
        self.users.contains(user) || self.sessions.as_ref().is_some_and(|it| it.knows(user))
    }
}

impl Verdict {
    pub(super) const WRONG: &str = "the password or token is wrong, or has ended";
    /// Why a user who may not use this instance is refused.
    pub const NO_GRANT: &str = "the user has no grant for this service";
}

impl Server {
    /// Replaces the accounts, and closes the connections whose credential or patterns have changed.
    pub(super) fn set_accounts(&mut self, accounts: Accounts) {
        self.close_where(|it| it.user != DEFAULT_USER && !accounts.knows(&it.user));
        self.config.accounts = Some(accounts);
    }

    /// Whether a connection may stay logged in as this user.
    pub(super) fn knows(&self, user: &str, store: &Store) -> bool {
        match &self.config.accounts {
            Some(accounts) => accounts.knows(user),
            None => store.keyspace().users().exists(user),
        }
    }
}
