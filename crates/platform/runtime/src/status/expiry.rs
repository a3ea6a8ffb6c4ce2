//! The certificates and credentials that will expire unless an operator renews them.

use serde::{Deserialize, Serialize};

use super::Metrics;

const DAY_S: u64 = 86_400;

/// The kind of holder of a certificate or credential.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Holder {
    /// A CA of the cluster, or one above it.
    Authority,
    /// A node that does not renew its certificate automatically.
    Node,
    /// A user.
    User,
    /// A user's token and keys, which expire together with their certificate. It needs level 15.
    Credential,
    /// An OpenID issuer that cannot be reached. It needs level 15.
    Issuer,
}

/// The upcoming expiry of a certificate.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Expiry {
    /// The expiry time, in Unix seconds.
    pub until_unix_s: u64,
    /// The kind of its holder.
    pub kind: Holder,
    /// The name of the user, the CA or the node.
    pub name: String,
    /// The action that an operator should take.
    pub remedy: String,
}

impl Holder {
    /// The holder's name in JSON and in metrics.
    pub fn word(self) -> &'static str {
        match self {
            Self::Authority => "authority",
            Self::Node => "node",
            Self::User => "user",
            Self::Credential => "credential",
            Self::Issuer => "issuer",
        }
    }
}

impl Expiry {
    /// How long before its expiry operators are warned about a certificate.
    pub const NOTICE_S: u64 = 30 * DAY_S;

    /// Whether the expiry is close enough to warn about.
    pub fn is_near(&self, now_s: u64) -> bool {
        self.until_unix_s <= now_s + Self::NOTICE_S
    }

    /// The text of the warning: whose certificate expires, and when.
    pub fn announcement(&self, now_s: u64) -> String {
        let when = match self.until_unix_s.checked_sub(now_s).map(|it| (it + DAY_S / 2) / DAY_S) {
            None => "has expired".into(),
            Some(0 | 1) => "expires in a day or less".into(),
            Some(days) => format!("expires in {days} days"),
        };
        match self.kind {
            Holder::Credential => format!("a credential of user {} {when}", self.name),
            Holder::Issuer => format!("the copy of the keys of issuer {} {when}", self.name),
            kind => format!("the certificate of {} {} {when}", kind.word(), self.name),
        }
    }
}

impl Metrics {
    /// Writes a sample for each certificate. No two may have the same holder.
    pub fn add_expiries(&mut self, expiries: &[Expiry]) {
        const NAME: &str = "quorate_expiry_seconds";
        self.head(
            NAME,
            "expiry of a certificate that a person must renew, in Unix seconds",
            "gauge",
        );
        for Expiry { kind, name, until_unix_s, .. } in expiries {
            self.sample(NAME, &[("kind", kind.word()), ("name", name)], until_unix_s);
        }
    }
}
