//! A node's key and certificate files. After a renewal, its `CertificateLoader` reads them like any changed files.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use quorate_manager::effects::StoredCertificates;
use quorate_runtime::disk::write_privately;
use quorate_runtime::tls::dialler;
use serde_json::{Value, json};

use super::{EnrolError, RenewRequest, Renewed, client};
use crate::authority::{NodeCertificates, NodeKey, Term, Trust, lifetime_of, names_of};

const KEY: &str = "node.key";
const MEMBER: &str = "member.pem";
const MEMBERS_CA: &str = "members-ca.pem";
const SERVER: &str = "server.pem";
const CA: &str = "ca.pem";
/// The file with the authority's generation. It is written last, so an interrupted change is repeated.
const GENERATION: &str = "generation";

/// The folder with a node's key and certificates.
#[derive(Clone, Debug)]
pub struct TlsFolder(pub PathBuf);

impl TlsFolder {
    /// Reads the node's key, or creates it.
    pub fn key(&self) -> io::Result<NodeKey> {
        NodeKey::open(&self.0.join(KEY))
    }

    /// The configuration's `[member_tls]`.
    pub fn member_table(&self) -> Value {
        self.table(MEMBER, MEMBERS_CA)
    }

    /// The TLS table of any other port.
    pub fn server_table(&self) -> Value {
        self.table(SERVER, CA)
    }

    fn table(&self, certificate: &str, ca: &str) -> Value {
        let [certificate, key, ca] = [certificate, KEY, ca].map(|name| self.0.join(name));
        json!({ "certificate": certificate, "key": key, "ca": ca })
    }

    /// Stores certificates. Any mixture of old and new files works.
    pub fn write(&self, new: &NodeCertificates) -> io::Result<()> {
        let NodeCertificates { trust, member, server } = new;
        let generation = &format!("{}\n", trust.generation);
        let clients = &trust.clients;
        let members = &trust.members;
        [(CA, clients), (MEMBERS_CA, members), (SERVER, server), (MEMBER, member)]
            .into_iter()
            .chain([(GENERATION, generation)])
            .try_for_each(|(name, text)| write_privately(&self.0.join(name), text.as_bytes()))
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.0.join(name)).unwrap_or_default()
    }

    /// Describes the stored certificates. The renewal time follows from the authority's lifetime setting if
    /// that is known, and otherwise from the certificate's own lifetime.
    pub(crate) fn describe(&self, trust: Option<&Trust>) -> StoredCertificates {
        let certificate = self.read(MEMBER);
        let lifetime = trust.map(|trust| Duration::from_secs(trust.lifetime_s));
        let term = Term::of_node(lifetime.unwrap_or_else(|| lifetime_of(&certificate)));
        StoredCertificates {
            generation: self.read(GENERATION).trim().parse().unwrap_or(0),
            fresh_for_s: term.fresh_for_s(&certificate),
            names: names_of(&certificate),
        }
    }

    /// Signs a text with the node's key.
    pub(crate) fn sign(&self, text: &str) -> io::Result<String> {
        NodeKey::read(&self.0.join(KEY))?.sign(text)
    }

    /// Sends a request to a voter's admin port. It blocks.
    pub(crate) fn renew_at(
        &self,
        voter: &str,
        request: &RenewRequest,
    ) -> Result<Renewed, EnrolError> {
        client::renew(voter, dialler(&self.0.join(CA), None).map_err(io::Error::other)?, request)
    }

    /// The directory that holds this folder.
    pub(crate) fn node_directory(&self) -> PathBuf {
        self.0.parent().unwrap_or(&self.0).to_owned()
    }
}
