//! All users, indexed by their credentials.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::users::Session;
use crate::users::grant::Mode;
use crate::users::user::{Credential, User, digest};

/// A copy of all users at one moment.
#[derive(Debug, Default)]
pub struct Users {
    by_name: BTreeMap<String, Arc<User>>,
    by_token: BTreeMap<String, Login>,
    by_certificate: BTreeMap<String, Login>,
    by_access_key: BTreeMap<String, Login>,
    /// The public key that checks sessions, once the cluster has issued one.
    pub session_key: Option<String>,
}

/// A user who has presented a valid credential.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Login {
    /// The user's record at that moment.
    pub user: Arc<User>,
    proof: Proof,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Proof {
    /// The credential at this position in the user's record.
    Stored(usize),
    Session(Arc<Session>),
}

impl Login {
    /// The credential that the user has presented.
    pub fn credential(&self) -> &Credential {
        match &self.proof {
            Proof::Stored(position) => self
                .user
                .all_credentials()
                .nth(*position)
                .expect("a login names one of its user's credentials"),
            Proof::Session(session) => &session.credential,
        }
    }

    /// The session, if the credential is one.
    pub fn session(&self) -> Option<&Session> {
        match &self.proof {
            Proof::Stored(_) => None,
            Proof::Session(session) => Some(session),
        }
    }
}

/// Indexes a login by a token digest, certificate digest or access key. An empty one is skipped, because a
/// credential from a file has only some of the three.
fn index(logins: &mut BTreeMap<String, Login>, proof: &str, login: &Login) {
    if !proof.is_empty() {
        logins.insert(proof.into(), login.clone());
    }
}

impl FromIterator<User> for Users {
    fn from_iter<I: IntoIterator<Item = User>>(users: I) -> Self {
        let mut table = Self::default();
        for user in users.into_iter().map(Arc::new) {
            for (position, credential) in user.all_credentials().enumerate() {
                let login = Login { user: user.clone(), proof: Proof::Stored(position) };
                let others = credential.other_certificates.iter().map(|it| &it.sha256);
                for certificate in others.chain([&credential.certificate_sha256]) {
                    index(&mut table.by_certificate, certificate, &login);
                }
                index(&mut table.by_token, &credential.token_sha256, &login);
                index(&mut table.by_access_key, &credential.access_key, &login);
            }
            table.by_name.insert(user.name.clone(), user);
        }
        table
    }
}

impl Users {
    /// All users, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<User>> {
        self.by_name.values()
    }

    /// Every valid credential, with its user.
    pub fn logins(&self) -> impl Iterator<Item = &Login> {
        self.by_token.values()
    }

    /// The ids of the access keys that are valid for this name. A file may list a name many times.
    pub fn access_keys_of(&self, name: &str) -> Vec<&str> {
        let own = self.by_access_key.iter().filter(|(_, login)| login.user.name == name);
        own.map(|(id, _)| id.as_str()).collect()
    }

    /// The user with this name.
    pub fn by_name(&self, name: &str) -> Option<&Arc<User>> {
        self.by_name.get(name)
    }

    /// The owner of a token. The search compares only digests, so its timing reveals no token.
    pub fn by_token(&self, token: &str) -> Option<Login> {
        self.by_token.get(&digest(token.as_bytes())).cloned()
    }

    /// The login of a client that sends a user's name, and that user's token as the password.
    pub fn by_password(&self, name: &str, token: &str) -> Option<Login> {
        self.by_token(token).filter(|login| login.user.name == name)
    }

    /// The owner of a certificate in DER, whose private key the client has proved to possess.
    pub fn by_certificate(&self, der: &[u8]) -> Option<Login> {
        self.by_certificate.get(&digest(der)).cloned()
    }

    /// The owner of an access key. The caller must still check the request's signature.
    pub fn by_access_key(&self, access_key: &str) -> Option<Login> {
        self.by_access_key.get(access_key).cloned()
    }

    /// Looks up an earlier login by its credential's id, if that credential is still valid.
    pub fn by_credential(&self, name: &str, id: &str) -> Option<Login> {
        let user = self.by_name(name)?.clone();
        let position = user.all_credentials().position(|credential| credential.id == id)?;
        Some(Login { user, proof: Proof::Stored(position) })
    }

    /// The login of a session, or why it has ended. The caller must still check its expiry and its secret.
    pub fn by_session(&self, session: Arc<Session>) -> Result<Login, &'static str> {
        let user =
            self.by_name(&session.claims.user).ok_or("the session's user has been removed")?;
        session.claims.check(user)?;
        Ok(Login { user: user.clone(), proof: Proof::Session(session) })
    }

    /// Revalidates an earlier login against the user's current record. Returns `None` if its credential has
    /// been revoked.
    pub fn again(&self, login: &Login) -> Option<Login> {
        match &login.proof {
            Proof::Stored(_) => self.by_credential(&login.user.name, &login.credential().id),
            Proof::Session(session) => self.by_session(session.clone()).ok(),
        }
    }

    /// Whether a login's credential is still valid, and these grants of its user are unchanged.
    pub fn upholds(&self, login: &Login, grants: &[&str]) -> bool {
        let now = self.again(login);
        let is_same = |now: &User, grant| {
            Mode::ALL.iter().all(|it| now.reach(grant, *it) == login.user.reach(grant, *it))
        };
        now.is_some_and(|now| grants.iter().all(|grant| is_same(&now.user, grant)))
    }

    /// Whether no other person could manage users if this one ceased to be an administrator.
    pub fn is_last_admin(&self, name: &str) -> bool {
        let admins = self.iter().filter(|user| user.is_admin() && user.host().is_none());
        admins.map(|user| user.name.as_str()).eq([name])
    }
}
