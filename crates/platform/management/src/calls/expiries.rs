//! Finds the certificates and credentials that will expire unless an operator renews them.

use std::collections::BTreeSet;

use quorate_contracts::NodeId;
use quorate_runtime::cluster::users::{Remedy, User, Users};
use quorate_runtime::os::unix_ms;
use quorate_runtime::status::{Expiry, Holder};
use quorate_runtime::tls::{CertificateStatus, common_name, fingerprint};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::MemberClient;
use crate::authority::Trust;
use crate::issuers::Issuer;

/// The maximum number of expiries that a status lists.
const ANNOUNCED_MAX: usize = 50;

impl MemberClient {
    /// The expiries of the users, of the CAs and of this node, the earliest first.
    pub fn expiries(&self) -> Vec<Expiry> {
        let trust = Trust::read(&self.members.records());
        let (users, now_s) = (self.users.with_expired(), unix_ms() / 1_000);
        let mut all = all(&users, trust.as_ref(), self.own, &self.certificates.status()[..], now_s);
        let issuers = Issuer::all(&self.members.records());
        all.extend(issuers.iter().filter_map(|(name, issuer)| issuer.expiry(name, now_s)));
        all.sort();
        all
    }

    /// The expiries that are near.
    pub(super) fn announced_expiries(&self) -> Vec<Expiry> {
        let now_s = unix_ms() / 1_000;
        self.expiries().into_iter().filter(|it| it.is_near(now_s)).take(ANNOUNCED_MAX).collect()
    }
}

fn all(
    users: &Users,
    trust: Option<&Trust>,
    node: NodeId,
    certificates: &[CertificateStatus],
    now_s: u64,
) -> Vec<Expiry> {
    let chains = trust.into_iter().flat_map(|it| [&it.clients, &it.members, &it.parents]);
    let mut all: Vec<Expiry> = chains.flat_map(|chain| of_authorities(chain)).collect();
    let lifetime_s = trust.map_or(0, |trust| trust.lifetime_s);
    // A node automatically renews a certificate from the cluster's CAs halfway through its lifetime, so
    // report such a certificate only if that renewal is overdue.
    let is_renewed = |it: &CertificateStatus| all.iter().any(|ca| ca.name == it.issuer);
    let is_overdue = |it: &CertificateStatus| it.until_unix_s < now_s + lifetime_s / 3;
    let ending = certificates.iter().filter(|it| !is_renewed(it) || is_overdue(it));
    let of_node = ending.min_by_key(|it| it.until_unix_s).map(|it| Expiry {
        until_unix_s: it.until_unix_s,
        kind: Holder::Node,
        name: node.to_string(),
        remedy: match is_renewed(it) {
            true => "its renewal is overdue, and the node's log says why".into(),
            false => format!("replace the files of `{}`, which the node then reloads", it.table),
        },
    });
    all.extend(of_node);
    all.extend(users.iter().filter_map(|user| of_user(user)));
    all.extend(users.iter().flat_map(|user| of_credentials(user, now_s)));
    all.sort();
    let mut holders = BTreeSet::new();
    all.retain(|it| holders.insert((it.kind, it.name.clone())));
    all
}

fn of_authorities(chain: &str) -> impl Iterator<Item = Expiry> {
    CertificateDer::pem_slice_iter(chain.as_bytes()).flatten().filter_map(|der| {
        let (_, parsed) = X509Certificate::from_der(&der).ok()?;
        Some(Expiry {
            until_unix_s: parsed.validity().not_after.timestamp().unsigned_abs(),
            kind: Holder::Authority,
            name: common_name(&der).unwrap_or_else(|| fingerprint(&der)),
            remedy: "replace it with `quorate authority rotate` and `retire`".into(),
        })
    })
}

/// The user's credentials that are in the last third of their lifetime. A fixed notice period would warn
/// about a short-lived credential all the time.
fn of_credentials(user: &User, now_s: u64) -> impl Iterator<Item = Expiry> {
    let name = &user.name;
    user.all_credentials().filter_map(move |credential| {
        let end = credential.end.filter(|end| end.unix_s <= now_s + end.lifetime_s / 3)?;
        let remedy = match credential.token_sha256.is_empty() {
            true => format!("replace it with `quorate user key add {name}` and `quorate user key remove {name} {}`", credential.access_key),
            false => format!("let an administrator run `quorate user rotate {name}`"),
        };
        Some(Expiry { until_unix_s: end.unix_s, kind: Holder::Credential, name: name.clone(), remedy })
    })
}

/// The earliest expiry among a user's certificates. The users of hosts are skipped, because each voter renews
/// its own.
fn of_user(user: &User) -> Option<Expiry> {
    if user.host().is_some() {
        return None;
    }
    let first = user.credentials.iter().min_by_key(|it| it.expires_unix_s)?;
    let name = user.name.clone();
    let remedy = match user.remedy(first) {
        Remedy::Renew => format!("run `quorate user renew {name}`"),
        Remedy::RepeatRotation => format!("repeat `quorate user rotate {name} --keep-old`"),
        Remedy::FinishRotation => {
            format!("end its old credentials with `quorate user rotate {name} --finish`")
        }
    };
    Some(Expiry { until_unix_s: first.expires_unix_s, kind: Holder::User, name, remedy })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_runtime::cluster::users::{Credential, host_user_name, listed_user};

    use super::*;
    use crate::authority::Authority;

    const DAY_S: u64 = 86_400;

    #[test]
    fn what_a_person_must_renew_is_announced_thirty_days_ahead() {
        let now_s = unix_ms() / 1_000;
        let mut trust = Authority::create(None, Duration::from_secs(30 * DAY_S)).unwrap().trust;
        let own_ca = of_authorities(&trust.clients).next().unwrap().name;
        let mut root = rcgen::CertificateParams::default();
        root.distinguished_name.push(rcgen::DnType::CommonName, "Root");
        root.not_after = (std::time::UNIX_EPOCH + Duration::from_secs(now_s + 5 * DAY_S)).into();
        trust.parents = root.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
        let users =
            [("soon", 30), ("late", 31), (&host_user_name(NodeId(1)), 1)].map(|(name, days)| {
                let credential =
                    Credential { expires_unix_s: now_s + days * DAY_S, ..Default::default() };
                listed_user(name, Vec::new(), credential)
            });
        let users = Users::from_iter(users);
        for (issuer, days, expected) in [
            (&*own_ca, 16, &["Root", "soon"][..]),
            (&own_ca, 9, &["Root", "n1", "soon"]),
            ("Another CA", 16, &["Root", "n1", "soon"]),
            ("Another CA", 31, &["Root", "soon"]),
        ] {
            let until_unix_s = now_s + days * DAY_S;
            let own =
                CertificateStatus { issuer: issuer.into(), until_unix_s, ..Default::default() };
            let all = all(&users, Some(&trust), NodeId(1), &[own], now_s);
            let near = all.iter().filter(|it| it.is_near(now_s)).map(|it| &*it.name);
            assert_eq!(Vec::from_iter(near), expected, "{issuer}, {days} days");
        }
    }
}
