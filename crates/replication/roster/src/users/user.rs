//! A user's record. Its JSON is a stored format.

use std::collections::BTreeSet;
use std::fmt;
use std::mem::replace;

use quorate_contracts::{NodeId, hex};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::users::SessionRules;
use crate::users::grant::{ADMIN, Grant, GrantKind, Mode, Scope};

const NAME_BYTES_MAX: usize = 32;
const GRANTS_MAX: usize = 64;
const ACCESS_KEYS_MAX: usize = 16;
const OTHER_CERTIFICATES_MAX: usize = 8;
const UNCONFIRMED_MAX: usize = 4;
const HOST_PREFIX: &str = "root@n";
/// Names to which services or clients give a meaning of their own.
const RESERVED: [&str; 3] = ["default", "quorate", "anybody"];

/// A user of all services.
#[derive(Clone, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct User {
    /// The name that every service sees.
    pub name: String,
    /// A random number of 31 bits that no other user has. Services mark the user's resources with it.
    pub number: u32,
    /// What the user may do.
    pub grants: BTreeSet<Grant>,
    /// The valid credentials, oldest first. There are several during a rotation.
    pub credentials: Vec<Credential>,
    /// Further credentials that have only an access key. Rotations leave them alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub access_keys: Vec<Credential>,
    /// The rules for issuing and revoking this user's sessions.
    #[serde(default, skip_serializing_if = "SessionRules::is_empty")]
    pub sessions: SessionRules,
}

/// A token, a certificate and an access key that were issued together.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// The credential's unique id. It is not secret.
    pub id: String,
    /// The [`digest`] of the token.
    pub token_sha256: String,
    /// The [`digest`] of the certificate in DER.
    pub certificate_sha256: String,
    /// When the certificate expires.
    pub expires_unix_s: u64,
    /// The fingerprint of the CA that has signed the certificate. Older builds leave it empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub issuer: String,
    /// The public half of the key that signs requests.
    pub access_key: String,
    /// The secret half. It is stored, because checking a signature needs it.
    pub secret_key: String,
    /// Further valid certificates. First come new ones that the client has not confirmed storing, and then
    /// those that a renewal has replaced, oldest first. Older builds ignore them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub other_certificates: Vec<Certificate>,
    /// Whether a rotation has issued the credential, and the client has not confirmed storing it yet.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unconfirmed: bool,
    /// The lifetime of its latest certificate, which the next one keeps. It needs cluster level 15.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lifetime_days: Option<u64>,
    /// When the token, the certificate and the access key all expire, if they do. It needs cluster level 15.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<End>,
}

/// The expiry of a whole credential.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct End {
    /// When it ends.
    pub unix_s: u64,
    /// How long it was issued for. An administrator's rotation keeps that.
    pub lifetime_s: u64,
}

/// The step that ends a user's dependence on a credential's certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Remedy {
    /// Renew the certificate.
    Renew,
    /// Finish the rotation that has kept the credential.
    FinishRotation,
    /// Repeat a rotation whose credential may have reached nobody.
    RepeatRotation,
}

/// A certificate of a [`Credential`], which describes the fields.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "`Credential` describes them")]
pub struct Certificate {
    pub sha256: String,
    pub expires_unix_s: u64,
    pub issuer: String,
}

impl Credential {
    /// Begins a renewal: the certificate becomes valid beside those that have not expired. If there are too
    /// many, the unconfirmed ones are dropped first.
    pub fn offer(&mut self, new: Certificate, now_s: u64) {
        let others = &mut self.other_certificates;
        others.retain(|it| it.expires_unix_s >= now_s);
        others.drain(..others.len().saturating_sub(OTHER_CERTIFICATES_MAX - 1));
        others.insert(0, new);
    }

    /// Ends a renewal, once the user has stored the certificate. The previous one stays valid.
    pub fn adopt(&mut self, sha256: &str) -> Result<(), String> {
        if self.certificate_sha256 == sha256 {
            return Ok(());
        }
        let at = self.other_certificates.iter().position(|it| it.sha256 == sha256);
        let new = self.other_certificates.remove(at.ok_or("this certificate is not valid")?);
        self.other_certificates.push(Certificate {
            sha256: replace(&mut self.certificate_sha256, new.sha256),
            expires_unix_s: replace(&mut self.expires_unix_s, new.expires_unix_s),
            issuer: replace(&mut self.issuer, new.issuer),
        });
        self.is_unconfirmed = false;
        Ok(())
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Credential").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The SHA-256 in hexadecimal. A fast hash suffices, because tokens are random.
pub fn digest(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes))
}

/// Checks a new user's name. It must be safe in paths, certificates and every protocol.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_plain = |it: char| matches!(it, 'a'..='z' | '0'..='9' | '-' | '_');
    let starts_well = name.starts_with(|it: char| it.is_ascii_lowercase());
    if !starts_well || name.len() > NAME_BYTES_MAX || !name.chars().all(is_plain) {
        return Err(format!(
            "a name starts with a letter, and has at most {NAME_BYTES_MAX} of a-z, 0-9, `-` and `_`"
        ));
    }
    if RESERVED.contains(&name) { Err(format!("the name `{name}` is reserved")) } else { Ok(()) }
}

/// The name of the administrator that a voter keeps for its host. No other user can have it.
pub fn host_user_name(node: NodeId) -> String {
    format!("{HOST_PREFIX}{}", node.0)
}

impl User {
    /// The voter that keeps this user for its host, if one does.
    pub fn host(&self) -> Option<NodeId> {
        self.name.strip_prefix(HOST_PREFIX)?.parse().ok().map(NodeId)
    }

    /// Whether the user may do everything.
    pub fn is_admin(&self) -> bool {
        self.grants.iter().any(|grant| grant.name == ADMIN)
    }

    /// Whether the user has this grant without a scope.
    pub fn has(&self, name: &str) -> bool {
        self.is_admin() || self.grants.iter().any(|it| it.name == name && it.scope.is_none())
    }

    /// The part of a service that the user may use, or `None` if the user may not enter it.
    pub fn scope(&self, name: &str) -> Option<Scope> {
        if self.has(name) {
            return Some(Scope::All);
        }
        let own = self.grants.iter().filter(|grant| grant.name == name);
        let parts: Vec<String> = own.filter_map(|grant| grant.scope.clone()).collect();
        (!parts.is_empty()).then_some(Scope::Only(parts))
    }

    /// The part of a service that full grants cover, together with those of this mode.
    pub fn reach(&self, service: &str, mode: Mode) -> Option<Scope> {
        let counts =
            |it: &&Grant| it.service() == service && [Mode::Full, mode].contains(&it.mode());
        let parts: Option<Vec<String>> =
            self.grants.iter().filter(counts).map(|it| it.scope.clone()).collect();
        match parts {
            Some(parts) if !self.is_admin() => (!parts.is_empty()).then_some(Scope::Only(parts)),
            _ => Some(Scope::All),
        }
    }

    /// Whether the user has any grant for a service.
    pub fn may_enter(&self, service: &str) -> bool {
        self.is_admin() || self.grants.iter().any(|grant| grant.service() == service)
    }

    /// The credentials, followed by the further access keys.
    pub fn all_credentials(&self) -> impl Iterator<Item = &Credential> {
        self.credentials.iter().chain(&self.access_keys)
    }

    /// The user without the credentials that have expired.
    pub fn at(mut self, now_s: u64) -> Self {
        for credentials in [&mut self.credentials, &mut self.access_keys] {
            credentials.retain(|it| it.end.is_none_or(|end| now_s < end.unix_s));
        }
        self
    }

    /// The expiry of the user's newest confirmed credential.
    pub fn end(&self) -> Option<End> {
        self.newest_confirmed()?.end
    }

    /// Adds a further access key.
    pub fn add_access_key(&mut self, key: Credential) -> Result<(), String> {
        if self.access_keys.len() >= ACCESS_KEYS_MAX {
            return Err(format!("a user can have at most {ACCESS_KEYS_MAX} further access keys"));
        }
        self.access_keys.push(key);
        Ok(())
    }

    /// Revokes a further access key.
    pub fn remove_access_key(&mut self, id: &str) -> Result<(), String> {
        let at = self.access_keys.iter().position(|key| key.access_key == id);
        let missing = || {
            format!(
                "{} has no further access key {id:?}; `quorate user rotate` replaces the one in the user's folder",
                self.name
            )
        };
        self.access_keys.remove(at.ok_or_else(missing)?);
        Ok(())
    }

    /// Adds grants. If one is refused, none is added.
    pub fn grant(&mut self, grants: &[Grant], kinds: &[GrantKind]) -> Result<(), String> {
        grants.iter().try_for_each(|grant| grant.check(kinds))?;
        let all: BTreeSet<Grant> = self.grants.iter().chain(grants).cloned().collect();
        if all.len() > GRANTS_MAX {
            return Err(format!("a user can have at most {GRANTS_MAX} grants"));
        }
        self.grants = all;
        Ok(())
    }

    /// Removes grants. A name without a scope removes that grant with all its scopes, and a service's
    /// name also with all its modes. Fails if the user lacks one of them, since a mistyped revocation
    /// must not seem to have worked.
    pub fn revoke(&mut self, grants: &[Grant]) -> Result<(), String> {
        let covers = |asked: &Grant, held: &Grant| {
            asked == held
                || asked.scope.is_none() && [&held.name, held.service()].contains(&&*asked.name)
        };
        let is_held = |asked: &&Grant| self.grants.iter().any(|held| covers(asked, held));
        if let Some(missing) = grants.iter().find(|asked| !is_held(asked)) {
            return Err(format!("{} does not have the grant {:?}", self.name, missing.to_string()));
        }
        self.grants.retain(|held| !grants.iter().any(|asked| covers(asked, held)));
        Ok(())
    }

    /// Begins a rotation. The new credential is valid, but revokes no other before it is confirmed. `is_held`
    /// accepts the credentials that the client is known to have.
    pub fn offer(&mut self, new: Credential, is_held: impl Fn(&Credential) -> bool) {
        let is_lost = |it: &Credential| it.is_unconfirmed && !is_held(it);
        if self.credentials.iter().filter(|it| is_lost(it)).count() >= UNCONFIRMED_MAX
            && let Some(oldest) = self.credentials.iter().position(is_lost)
        {
            self.credentials.remove(oldest);
        }
        self.credentials.push(Credential { is_unconfirmed: true, ..new });
    }

    /// Notes that the client has stored a credential. Of the older ones, the newest confirmed one
    /// stays valid, and so do those that `is_held` accepts. A repeat changes nothing.
    pub fn confirm(
        &mut self,
        id: &str,
        is_held: impl Fn(&Credential) -> bool,
    ) -> Result<(), String> {
        let at = self.position(id)?;
        if !replace(&mut self.credentials[at].is_unconfirmed, false) {
            return Ok(());
        }
        let newer = self.credentials.split_off(at);
        let previous = self.newest_confirmed().map(|it| it.id.clone());
        self.credentials.retain(|it| is_held(it) || Some(&it.id) == previous.as_ref());
        self.credentials.extend(newer);
        Ok(())
    }

    /// Ends a rotation: only the newest credential stays valid. It must have reached a client.
    pub fn keep_newest(&mut self, is_held: impl Fn(&Credential) -> bool) -> Result<(), String> {
        let newest = self.credentials.last();
        if newest.is_some_and(|it| it.is_unconfirmed && !is_held(it)) {
            let name = &self.name;
            return Err(format!(
                "the newest credentials of {name} may have reached no folder; name their folder \
                 with --to, or repeat `quorate user rotate {name} --keep-old`"
            ));
        }
        let id = newest.map(|it| it.id.clone()).unwrap_or_default();
        self.keep_only(&id)
    }

    /// Ends a rotation: only the credential with this id stays valid.
    pub fn keep_only(&mut self, id: &str) -> Result<(), String> {
        let at = self.position(id)?;
        let kept = self.credentials.swap_remove(at);
        self.credentials = vec![Credential { is_unconfirmed: false, ..kept }];
        Ok(())
    }

    /// What to do if this credential's certificate expires, or its CA is to be retired.
    pub fn remedy(&self, credential: &Credential) -> Remedy {
        if self.newest_confirmed() == Some(credential) {
            Remedy::Renew
        } else if self.credentials.last().is_some_and(|it| it.is_unconfirmed) {
            Remedy::RepeatRotation
        } else {
            Remedy::FinishRotation
        }
    }

    /// The lifetime of the user's newest confirmed certificate, if it is known.
    pub fn lifetime_days(&self) -> Option<u64> {
        self.newest_confirmed()?.lifetime_days
    }

    fn newest_confirmed(&self) -> Option<&Credential> {
        self.credentials.iter().rfind(|it| !it.is_unconfirmed)
    }

    fn position(&self, id: &str) -> Result<usize, String> {
        let found = self.credentials.iter().position(|it| it.id == id);
        found.ok_or_else(|| format!("the credential {id:?} of {} is not valid any more", self.name))
    }
}
