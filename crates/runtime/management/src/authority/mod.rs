//! The certificate authority of a cluster that `quorate init` has created. It has two CAs. One signs
//! only the certificates of the member port, so no user's certificate opens that port. The other
//! signs the nodes' server certificates and the users' client certificates.
//!
//! When the authority is replaced, the old CAs certify the new ones. Each new certificate carries
//! that cross-certificate, so a peer that knows only the old CA accepts it.
//!
//! | file | what it does |
//! | --- | --- |
//! | here | the authority's records, what it issues, and its replacement |
//! | `signer` | one CA |
//! | `node_key` | a node's private key, which never leaves its host |
//! | `revoked` | the nodes and CAs whose certificates the member port refuses |

mod node_key;
pub(crate) mod revoked;
mod signer;
#[cfg(test)]
mod tests;

use std::io;
use std::time::Duration;

use quorate_contracts::NodeId;
use quorate_roster::{RecordEdit, Records, Section};
use quorate_runtime::members::revocation::node_name;
use quorate_runtime::records::Issued;
use quorate_runtime::tls::{common_name, fingerprint};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{KeyPair, SubjectPublicKeyInfo};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use node_key::NodeKey;
pub(crate) use node_key::is_signed;
pub use signer::Signer;
pub(crate) use signer::{Term, lifetime_of};

const KEY: &str = "authority";
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// What every node knows about the authority. Certificates are in PEM.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Trust {
    /// Increases whenever the CAs change.
    pub generation: u64,
    /// How long the nodes' certificates last.
    pub lifetime_s: u64,
    /// The CAs of the client ports, the newest first.
    pub clients: String,
    /// The CAs of the member port, the newest first.
    pub members: String,
    /// The CAs above those of the client ports. Nodes do not trust them.
    pub parents: String,
}

impl Trust {
    /// Reads it from the records of any node.
    pub fn read(records: &Records) -> Option<Self> {
        read(records, Section::TRUST, KEY)
    }
}

/// A node's certificates, in PEM.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeCertificates {
    /// The authority that has issued them.
    pub trust: Trust,
    /// For the member port.
    pub member: String,
    /// For all other ports.
    pub server: String,
}

#[derive(Clone, Serialize, Deserialize)]
struct Signers {
    clients: Signer,
    members: Signer,
}

/// The authority with its private keys, which only voters and learners have.
#[derive(Clone)]
pub struct Authority {
    /// Its public part.
    pub trust: Trust,
    signers: Signers,
}

impl Authority {
    /// Creates an authority. An operator may bring the CA of the client ports.
    pub fn create(own: Option<Signer>, lifetime: Duration) -> io::Result<Self> {
        let clients = own.map_or_else(|| Signer::generate("clients"), Ok)?;
        let members = Signer::generate("members")?;
        let trust = Trust {
            generation: 1,
            lifetime_s: lifetime.as_secs(),
            clients: clients.certificate.clone(),
            members: members.certificate.clone(),
            parents: clients.parents.clone(),
        };
        Ok(Self { trust, signers: Signers { clients, members } })
    }

    /// Reads it from a member's records.
    pub fn read(records: &Records) -> Option<Self> {
        Some(Self { trust: Trust::read(records)?, signers: read(records, Section::KEYS, KEY)? })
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

    /// The common name of the CA that signs for the member port.
    pub(crate) fn member_issuer(&self) -> String {
        let name =
            signer::parse(&self.signers.members.certificate, |der, _| common_name(&der.into()));
        name.ok().flatten().unwrap_or_default()
    }

    /// Issues a client certificate with a new key.
    pub fn issue_user(&self, name: &str, lifetime: Duration) -> io::Result<Issued> {
        let key = KeyPair::generate().map_err(io::Error::other)?;
        let term = Term::from_now(lifetime);
        let certificate = self.signers.clients.sign(name, &[], &[ClientAuth], &key, term)?;
        let (fingerprint, expires_unix_s) = signer::parse(&certificate, |der, parsed| {
            (fingerprint(der), parsed.validity().not_after.timestamp().unsigned_abs())
        })?;
        let ca = format!("{}{}", self.trust.clients, self.trust.parents);
        let issuer = self.fingerprint();
        Ok(Issued {
            certificate,
            key: key.serialize_pem(),
            ca,
            fingerprint,
            issuer,
            expires_unix_s,
        })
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
        let all: Vec<String> = hosts.iter().cloned().chain(loopback).collect();
        // With a wildcard, the node could pass for other members.
        let own = Vec::from_iter(hosts.iter().filter(|it| !it.starts_with('*')).cloned());
        let Signers { clients, members } = &self.signers;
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
            return Err(io::Error::other("the last replacement is not finished; retire its CAs"));
        }
        let Self { mut trust, signers } =
            Self::create(own, Duration::from_secs(self.trust.lifetime_s))?;
        trust.generation = self.trust.generation + 1;
        trust.clients += &self.trust.clients;
        trust.members += &self.trust.members;
        trust.parents += &self.trust.parents;
        let clients = self.signers.clients.certify(signers.clients)?;
        let members = self.signers.members.certify(signers.members)?;
        Ok(Self { trust, signers: Signers { clients, members } })
    }

    /// Returns this authority without the former CAs.
    pub fn retired(&self) -> Self {
        let Signers { mut clients, mut members } = self.signers.clone();
        clients.cross.clear();
        members.cross.clear();
        let trust = Trust {
            generation: self.trust.generation + 1,
            lifetime_s: self.trust.lifetime_s,
            clients: clients.certificate.clone(),
            members: members.certificate.clone(),
            parents: clients.parents.clone(),
        };
        Self { trust, signers: Signers { clients, members } }
    }
}

/// The CAs with which a client verifies the nodes (PEM). Any node knows them.
pub fn trusted(records: &Records) -> Option<String> {
    Trust::read(records).map(|trust| trust.clients + &trust.parents)
}

/// Reads a record that holds JSON.
pub(crate) fn read<T: DeserializeOwned>(from: &Records, section: Section, key: &str) -> Option<T> {
    serde_json::from_slice(&from.get(section, key)?.value).ok()
}

/// Returns an edit that stores JSON.
pub(crate) fn put(to: &Records, section: Section, key: &str, value: &impl Serialize) -> RecordEdit {
    to.put(section, key, serde_json::to_vec(value).unwrap_or_default())
}
