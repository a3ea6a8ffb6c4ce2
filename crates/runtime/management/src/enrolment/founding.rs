//! Creates the first node of a cluster, before it runs.

use std::io;
use std::path::Path;

use quorate_contracts::{ClusterId, NodeId};
use quorate_runtime::os::random_u64;
use quorate_runtime::records::{Records, Section};

use super::admission::LAST_ID;
use super::{Applicant, Enrolled, Invitation, Shape, Terms, Token, Welcome, unix_s};
use crate::authority::{Authority, put};
use crate::offline::Bootstrap;

const FIRST: NodeId = NodeId(1);

/// A cluster that has not been written yet.
pub struct Founding {
    /// Its first records. The caller adds the first administrator.
    pub records: Records,
    /// What its first node needs.
    pub welcome: Welcome,
    fingerprint: String,
}

impl Founding {
    /// Adds an authority and the first node to `records`.
    pub fn new(
        mut records: Records,
        authority: &Authority,
        shape: Shape,
        applicant: Applicant,
    ) -> io::Result<Self> {
        let (cluster, joined_unix_s) = (random_u64()?, unix_s());
        let certificates = authority.issue_node(FIRST, &applicant.public_key, &applicant.hosts)?;
        let first = Enrolled { applicant, pending: None, joined_unix_s, cluster };
        let mut edits = authority.edits(&records);
        edits.extend([
            put(&records, Section::TRUST, Shape::KEY, &shape),
            put(&records, Section::NODES, &FIRST.0.to_string(), &first),
            put(&records, Section::NODES, LAST_ID, &FIRST.0),
        ]);
        records.apply(edits).map_err(io::Error::other)?;
        let voters = Default::default();
        let welcome = Welcome { cluster, node: FIRST.0, shape, voters, certificates };
        Ok(Self { records, welcome, fingerprint: authority.fingerprint() })
    }

    /// Creates a token for the node whose admin port is at `address`.
    pub fn invite(&mut self, address: String, terms: Terms) -> io::Result<Token> {
        let token = Token::generate(self.fingerprint.clone(), vec![address])?;
        self.accept(&token, terms).map(|()| token)
    }

    /// Makes a token valid.
    pub fn accept(&mut self, token: &Token, terms: Terms) -> io::Result<()> {
        let edit = Invitation::create(&self.records, token, terms, None, unix_s());
        self.records.apply(vec![edit]).map_err(io::Error::other)
    }

    /// Writes the data directory. `fill` may add the services' initial state.
    pub fn write(
        &self,
        data_dir: &Path,
        fill: impl FnOnce(&mut Bootstrap) -> io::Result<()>,
    ) -> io::Result<()> {
        let directories = [(FIRST, data_dir.to_owned())];
        let mut bootstrap = Bootstrap::begin(ClusterId(self.welcome.cluster), &directories)
            .map_err(io::Error::other)?;
        bootstrap.add_records(&self.records).map_err(io::Error::other)?;
        fill(&mut bootstrap)?;
        bootstrap.seal().map_err(io::Error::other)
    }
}
