//! Creates the first node of a cluster, before it runs.

use std::io;
use std::path::Path;

use quorate_contracts::{ClusterId, NodeId};
use quorate_controller::joining::{Enrolled, Invitation};
use quorate_runtime::cluster::records::Records;
use quorate_storage::Identity;

use super::{Applicant, Shape, Terms, Token, Welcome, unix_s};
use crate::authority::Authority;
use crate::offline::Bootstrap;

const FIRST: NodeId = NodeId(1);

/// A cluster that has not been written yet.
pub struct Founding {
    /// Its first records. The caller adds the first administrator.
    pub records: Records,
    /// The information that the first node needs to start.
    pub welcome: Welcome,
    fingerprint: String,
}

impl Founding {
    /// Adds an authority and the first node to `records`.
    pub fn new(
        cluster: ClusterId,
        mut records: Records,
        authority: &Authority,
        shape: Shape,
        applicant: Applicant,
    ) -> io::Result<Self> {
        let joined_unix_s = unix_s();
        authority.check_names(&applicant.hosts)?;
        let certificates = authority.issue_node(FIRST, &applicant.public_key, &applicant.hosts)?;
        let first = Enrolled { applicant, pending: None, joined_unix_s, cluster };
        let mut edits = authority.edits(&records);
        edits.push(shape.store(&records));
        edits.extend(first.add(&records, FIRST));
        records.apply(edits).map_err(io::Error::other)?;
        let voters = Default::default();
        let welcome = Welcome { cluster, node: FIRST, shape, voters, certificates };
        Ok(Self { records, welcome, fingerprint: authority.fingerprint() })
    }

    /// Creates a token for the node whose admin port is at `address`.
    pub fn invite(&mut self, address: String, terms: Terms) -> io::Result<Token> {
        let token = Token::generate(self.fingerprint.clone(), vec![address])?;
        self.accept(&token, terms).map(|()| token)
    }

    /// Makes a token valid.
    pub fn accept(&mut self, token: &Token, terms: Terms) -> io::Result<()> {
        let edits = Invitation::create(&self.records, &token.key(), terms, None, unix_s());
        self.records.apply(edits).map_err(io::Error::other)
    }

    /// Completes the data directory that a restore has written with this identity.
    pub fn complete(&self, data_dir: &Path, identity: Identity) -> io::Result<()> {
        let mut bootstrap = Bootstrap::resume(data_dir, identity).map_err(io::Error::other)?;
        bootstrap.add_records(&self.records).map_err(io::Error::other)?;
        bootstrap.seal().map_err(io::Error::other)
    }

    /// Writes the data directory. `fill` may add the services' initial state.
    pub fn write(
        &self,
        data_dir: &Path,
        fill: impl FnOnce(&mut Bootstrap) -> io::Result<()>,
    ) -> io::Result<()> {
        let directories = [(FIRST, data_dir.to_owned())];
        let mut bootstrap =
            Bootstrap::begin(self.welcome.cluster, &directories).map_err(io::Error::other)?;
        bootstrap.add_records(&self.records).map_err(io::Error::other)?;
        fill(&mut bootstrap)?;
        bootstrap.seal().map_err(io::Error::other)
    }
}
