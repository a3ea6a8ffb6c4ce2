//! The certificate authority of a cluster that `quorate init` has created. It has two CAs. One signs only the
//! certificates of the member port, so no user's certificate is accepted on that port. The other signs the
//! nodes' server certificates and the users' client certificates.
//!
//! When the authority is replaced, the old CAs certify the new ones. Each new certificate carries
//! that cross-certificate, so a peer that knows only the old CA accepts it.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the authority's records, what it issues, and its replacement |
//! | `signer` | one CA |
//! | `trial` | tries an operator's CA before it is accepted |
//! | `node_key` | a node's private key, which never leaves its host |
//! | `recovery` | the authority in a backup, sealed to a recovery secret |

mod node_key;
mod recovery;
mod signer;
#[cfg(test)]
mod tests;
mod trial;

use std::io;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_controller::rotation::Issuers;
use quorate_controller::schema::check_section;
use quorate_controller::stored::{put, read, usable, users};
use quorate_roster::{MalformedRecord, RecordEdit, Records, Section, node_name};
use quorate_runtime::cluster::records::Issued;
use quorate_runtime::members::revocation::issuer_of;
use quorate_runtime::tls::{common_name, fingerprint};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::SubjectPublicKeyInfo;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde::{Deserialize, Serialize};

pub use node_key::NodeKey;
pub(crate) use node_key::is_signed;
pub use quorate_manager::enrolment::{NodeCertificates, Trust};
pub use recovery::RecoveryKey;
pub use signer::{KeyAndCertificate, Purpose, Signer, lifetime_days};
pub(crate) use signer::{Term, lifetime_of, names_of};

const KEY: &str = Trust::KEY;
/// The names that a server certificate has besides its node's own.
pub const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

#[derive(Clone, Serialize, Deserialize)]
struct Signers {
    clients: Signer,
    members: Signer,
    /// The previous CAs, which are kept until they are retired. Older builds do not keep them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    former: Option<Box<Self>>,
}

/// The authority with its private keys, which only voters and learners have.
#[derive(Clone)]
pub struct Authority {
    /// Its public part.
    pub trust: Trust,
    signers: Signers,
}

impl Authority {
    /// Creates an authority. `own` is an optional CA from the operator, which then signs for the client
    /// ports.
    pub fn create(own: Option<Signer>, lifetime: Duration) -> io::Result<Self> {
        let clients = own.map_or_else(|| Signer::generate("clients"), Ok)?;
        let members = Signer::generate("members")?;
        Ok(Self::of(Signers { clients, members, former: None }, 1, lifetime.as_secs()))
    }

    /// An authority that trusts only these CAs.
    fn of(mut signers: Signers, generation: u64, lifetime_s: u64) -> Self {
        signers.clients.cross.clear();
        signers.members.cross.clear();
        signers.former = None;
        let trust = Trust {
            generation,
            lifetime_s,
            clients: signers.clients.certificate.clone(),
            members: signers.members.certificate.clone(),
            parents: signers.clients.parents.clone(),
        };
        Self { trust, signers }
    }

    /// Reads it from a member's records.
    pub fn read(records: &Records) -> Option<Self> {
        Some(Self { trust: Trust::read(records)?, signers: usable(records, Section::KEYS, KEY)? })
    }

    /// Fails if one of its records is malformed.
    pub(crate) fn check_stored(records: &Records) -> Result<(), MalformedRecord> {
        check_record(records, Section::TRUST, KEY)?;
        check_record(records, Section::KEYS, KEY)
    }

    /// The edits that store it.
    pub fn edits(&self, records: &Records) -> Vec<RecordEdit> {
        let trust = put(records, Section::TRUST, KEY, &self.trust);
        vec![trust, put(records, Section::KEYS, KEY, &self.signers)]
    }

    /// The [`fingerprint`] of the CA that signs for the client ports.
    pub fn fingerprint(&self) -> String {
        self.signers.clients.fingerprint()
    }

    /// The CAs that sign, as reports and credentials name them.
    pub(crate) fn issuers(&self) -> Issuers {
        let name =
            signer::parse(&self.signers.members.certificate, |der, _| common_name(&der.into()));
        Issuers { members: name.ok().flatten().unwrap_or_default(), clients: self.fingerprint() }
    }

    /// Checks that clients would accept a server certificate with these names.
    pub fn check_names(&self, hosts: &[String]) -> io::Result<()> {
        match hosts.iter().find(|host| !self.signers.clients.permits(host)) {
            Some(host) => Err(io::Error::other(format!(
                "the CA's name constraints do not permit {host}, so clients would refuse the node"
            ))),
            None => Ok(()),
        }
    }

    /// Issues a client certificate with a new key.
    pub fn issue_user(&self, name: &str, lifetime: Duration) -> io::Result<Issued> {
        let KeyAndCertificate { key, certificate } =
            self.signers.clients.issue_with_key(name, &[], &[ClientAuth], lifetime)?;
        let (fingerprint, expires_unix_s) = signer::parse(&certificate, |der, parsed| {
            (fingerprint(der), parsed.validity().not_after.timestamp().unsigned_abs())
        })?;
        let ca = format!("{}{}", self.trust.clients, self.trust.parents);
        let issuer = self.fingerprint();
        Ok(Issued { certificate, key, ca, fingerprint, issuer, expires_unix_s })
    }

    /// Issues a node's certificates for its public key (PEM) and its host names or addresses.
    pub fn issue_node(
        &self,
        node: NodeId,
        public_key: &str,
        hosts: &[String],
    ) -> io::Result<NodeCertificates> {
        let key = SubjectPublicKeyInfo::from_pem(public_key).map_err(io::Error::other)?;
        let name = node_name(node);
        let term = Term::of_node(Duration::from_secs(self.trust.lifetime_s));
        let loopback = LOOPBACK.map(str::to_owned).into_iter().filter(|it| !hosts.contains(it));
        // One name outside a CA's constraints would make the whole certificate invalid.
        let loopback = loopback.filter(|it| self.signers.clients.permits(it));
        let all: Vec<String> = hosts.iter().cloned().chain(loopback).collect();
        // Leave out wildcards, with which the node could impersonate other members.
        let own = Vec::from_iter(hosts.iter().filter(|it| !it.starts_with('*')).cloned());
        let Signers { clients, members, .. } = &self.signers;
        Ok(NodeCertificates {
            trust: self.trust.clone(),
            member: members.sign(&name, &own, &[ServerAuth, ClientAuth], &key, term)?,
            server: clients.sign(&name, &all, &[ServerAuth], &key, term)?,
        })
    }

    /// Whether the CAs of a former authority are still trusted.
    pub fn is_rotating(&self) -> bool {
        self.trust.members != self.signers.members.certificate
    }

    /// Returns a new authority that signs from now on. The present CAs stay trusted.
    pub fn rotated(&self, own: Option<Signer>) -> io::Result<Self> {
        if self.is_rotating() {
            return Err(io::Error::other(
                "the last replacement is not finished; retire the former CAs, or abandon it",
            ));
        }
        let Self { mut trust, signers } =
            Self::create(own, Duration::from_secs(self.trust.lifetime_s))?;
        trust.generation = self.trust.generation + 1;
        trust.clients += &self.trust.clients;
        trust.members += &self.trust.members;
        trust.parents += &self.trust.parents;
        let clients = self.signers.clients.certify(signers.clients)?;
        let members = self.signers.members.certify(signers.members)?;
        let former = Some(Box::new(self.signers.clone()));
        Ok(Self { trust, signers: Signers { clients, members, former } })
    }

    /// Returns this authority without the former CAs.
    pub fn retired(&self) -> Self {
        Self::of(self.signers.clone(), self.trust.generation + 1, self.trust.lifetime_s)
    }

    /// Rolls back a rotation, and returns the former authority. Certificates from the abandoned CAs stay
    /// valid through their cross-certificates.
    pub fn abandoned(&self, records: &Records) -> io::Result<Self> {
        let former = self.signers.former.as_deref().ok_or_else(|| {
            io::Error::other(match self.is_rotating() {
                true => {
                    "an older build has begun this replacement, and has not kept the former keys"
                }
                false => "the authority is not being replaced",
            })
        })?;
        let mut back = Self::of(former.clone(), self.trust.generation + 1, self.trust.lifetime_s);
        // A former CA with pathlen:0 could not issue a cross-certificate. If any user has a certificate from
        // the abandoned CA, that CA must therefore stay trusted itself.
        let abandoned = self.fingerprint();
        check_section(records, Section::USERS).map_err(io::Error::other)?;
        if users(records).flat_map(|user| user.credentials).any(|it| it.issuer == abandoned) {
            back.trust.clients += &self.signers.clients.certificate;
        }
        Ok(back)
    }

    /// The edits that make the member port refuse certificates from the former CAs.
    pub(crate) fn revoke_former(&self, records: &Records) -> Vec<RecordEdit> {
        let all = CertificateDer::pem_slice_iter(self.trust.members.as_bytes()).flatten();
        let revoke =
            |ca: CertificateDer<'_>| Some(records.put(Section::REVOKED, &issuer_of(&ca)?, ""));
        all.skip(1).filter_map(revoke).collect()
    }
}

/// Checks that a record decodes, if it is one of the authority's.
pub(crate) fn check_record(
    from: &Records,
    section: Section,
    key: &str,
) -> Result<(), MalformedRecord> {
    match (section, key) {
        (Section::TRUST, KEY) => read::<Trust>(from, section, key).map(drop),
        (Section::KEYS, KEY) => read::<Signers>(from, section, key).map(drop),
        (Section::KEYS, recovery::KEY) => read::<RecoveryKey>(from, section, key).map(drop),
        _ => Ok(()),
    }
}

/// The CAs with which a client verifies the nodes (PEM). Any node knows them.
pub fn trusted(records: &Records) -> Option<String> {
    Trust::read(records).map(|trust| trust.clients + &trust.parents)
}
