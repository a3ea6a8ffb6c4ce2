//! A stand-in for cryptography. A CA is represented by the generation that created it, and a certificate by
//! its CAs, its names and its expiry time.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use quorate_controller::View;
use quorate_controller::joining::{Applicant, TokenKey};
use quorate_controller::rotation::Issuers;
use quorate_controller::stored::put;
use quorate_manager::effects::{NewAuthority, Rotation};
use quorate_manager::enrolment::{NodeCertificates, Trust};
use quorate_manager::inputs::Lookups;
use quorate_roster::users::Credential;
use quorate_roster::{MalformedRecord, Member, Placement, RecordEdit, Records, Section};

pub(super) const DAY_S: u64 = 86_400;
const CERTIFICATE_S: u64 = 90 * DAY_S;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Authority {
    pub(super) generation: u64,
    pub(super) signer: u64,
    pub(super) former: Option<u64>,
}

impl Authority {
    pub(super) const FIRST: Self = Self { generation: 1, signer: 1, former: None };

    pub(super) fn read(records: &Records) -> Option<Self> {
        Trust::read(records).as_ref().map(Self::of)
    }

    fn of(trust: &Trust) -> Self {
        let signer = trust.clients.parse().expect("`trust` has written it");
        Self { generation: trust.generation, signer, former: trust.parents.parse().ok() }
    }

    fn trust(self) -> Trust {
        Trust {
            generation: self.generation,
            lifetime_s: CERTIFICATE_S,
            clients: self.issuer(),
            members: self.issuer(),
            parents: self.former.map(|it| it.to_string()).unwrap_or_default(),
        }
    }

    pub(super) fn edits(self, records: &Records) -> Vec<RecordEdit> {
        let keys = put(records, Section::KEYS, Trust::KEY, &self.generation);
        vec![put(records, Section::TRUST, Trust::KEY, &self.trust()), keys]
    }

    pub(super) fn issuer(self) -> String {
        self.signer.to_string()
    }

    pub(super) fn issue(self, names: &[String], unix_s: u64) -> NodeCertificates {
        let until_s = (unix_s + CERTIFICATE_S).to_string();
        NodeCertificates { trust: self.trust(), member: names.join(" "), server: until_s }
    }

    pub(super) fn credential(self, id: String, expires_unix_s: u64) -> Credential {
        Credential { id, issuer: self.issuer(), expires_unix_s, ..Credential::default() }
    }

    pub(super) fn next(self, step: &Rotation, records: &Records) -> io::Result<NewAuthority> {
        let generation = self.generation + 1;
        let (signer, former) = match (step, self.former) {
            (Rotation::Begin(_), None) => (generation, Some(self.signer)),
            (Rotation::Abandon, Some(former)) => (former, None),
            (Rotation::Retire, Some(_)) => (self.signer, None),
            _ => return Err(io::Error::other("the authority is at another step")),
        };
        let new = Self { generation, signer, former };
        Ok(NewAuthority { edits: new.edits(records), generation, fingerprint: new.issuer() })
    }

    /// Whether a node that trusts these CAs accepts certificates that another authority signs. Such a
    /// certificate comes with a cross-certificate from that authority's previous CA.
    pub(super) fn accepts(self, other: Self) -> bool {
        let all = |it: Self| it.former.into_iter().chain([it.signer]);
        all(other).any(|ca| all(self).any(|it| it == ca))
    }
}

/// A node's certificate, with the CAs that the node trusts.
#[derive(Clone, Debug)]
pub(super) struct Certificate {
    pub(super) authority: Authority,
    pub(super) names: Vec<String>,
    until_s: u64,
}

impl Certificate {
    pub(super) fn of(issued: &NodeCertificates) -> Self {
        Self {
            authority: Authority::of(&issued.trust),
            names: names_in(&issued.member),
            until_s: issued.server.parse().expect("`issue` has written it"),
        }
    }

    /// Whether the node with this certificate accepts another one.
    pub(super) fn accepts(&self, other: &Self, unix_s: u64) -> bool {
        unix_s < other.until_s && self.authority.accepts(other.authority)
    }

    pub(super) fn fresh_for_s(&self, unix_s: u64) -> u64 {
        self.until_s.saturating_sub(unix_s + CERTIFICATE_S / 2)
    }
}

fn names_in(certificate: &str) -> Vec<String> {
    certificate.split(' ').map(str::to_owned).collect()
}

pub(super) fn sign(public_key: &str, text: &str) -> String {
    format!("{public_key} signs {text}")
}

pub(super) fn token_key(secret: &str) -> TokenKey {
    TokenKey { id: secret.into(), digest: secret.into() }
}

/// The lookups that all nodes' managers share. The field is the delay after which a dead voter is replaced.
#[derive(Clone)]
pub(super) struct SharedLookups(pub(super) Rc<Cell<Option<Duration>>>);

impl Lookups for SharedLookups {
    fn check_edits(&self, _: &Records, _: &[RecordEdit]) -> Result<(), MalformedRecord> {
        Ok(())
    }

    fn replacement_delay(&self, _: View<'_>) -> Option<Duration> {
        self.0.get()
    }

    fn issuers(&self, records: &Records) -> Result<Option<Issuers>, MalformedRecord> {
        let authority = records.get(Section::KEYS, Trust::KEY).and(Authority::read(records));
        Ok(authority.map(|it| Issuers { members: it.issuer(), clients: it.issuer() }))
    }

    fn check_names(&self, _: View<'_>, _: &Applicant) -> Result<(), String> {
        Ok(())
    }

    fn is_signed(&self, public_key: &str, text: &str, signature: &str) -> bool {
        signature == sign(public_key, text)
    }

    fn token_key(&self, secret: &str) -> TokenKey {
        token_key(secret)
    }

    fn names_in(&self, certificate: &str) -> Vec<String> {
        names_in(certificate)
    }

    fn moved(&self, member: &Member, address: &str) -> Member {
        Member { address: address.into(), ..member.clone() }
    }

    fn admin_addresses(&self, _: &Placement) -> Vec<String> {
        Vec::new()
    }
}
