//! A node's certificate files. The node renews them halfway through their lifetime, and when the
//! authority changes. Its `CertificateLoader` then reads them like any changed files.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use quorate_node::clock::Source;
use quorate_runtime::disk::write_privately;
use quorate_runtime::os::cluster_time;
use quorate_runtime::threads::tasks::spawn_blocking;
use quorate_runtime::tls::dialler;
use serde_json::{Value, json};

use super::EnrolError::Unavailable;
use super::{EnrolError, Enrolment, RenewRequest, Renewed, client};
use crate::addresses::Claim;
use crate::authority::{NodeCertificates, NodeKey, Term, Trust, lifetime_of};

const RETRY: Duration = Duration::from_secs(2);
const ANNOUNCE_EVERY: Duration = Duration::from_secs(1);
/// The longest sleep, because the time may jump.
const SLEEP_S_MAX: u64 = 10;
/// Before a renewal, a node without an agreed time waits this often for one.
const AGREEMENT_WAITS: usize = 50;
const AGREEMENT_WAIT: Duration = Duration::from_millis(200);

const KEY: &str = "node.key";
const MEMBER: &str = "member.pem";
const MEMBERS_CA: &str = "members-ca.pem";
const SERVER: &str = "server.pem";
const CA: &str = "ca.pem";
/// The authority's generation. It is written last, so an interrupted change is repeated.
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

    fn generation(&self) -> u64 {
        self.read(GENERATION).trim().parse().unwrap_or(0)
    }

    /// The seconds until the next renewal.
    fn fresh_for_s(&self, trust: Option<&Trust>) -> u64 {
        if trust.is_some_and(|trust| self.generation() < trust.generation) {
            return 0;
        }
        let certificate = self.read(MEMBER);
        let lifetime = trust.map(|trust| Duration::from_secs(trust.lifetime_s));
        Term::of_node(lifetime.unwrap_or_else(|| lifetime_of(&certificate)))
            .fresh_for_s(&certificate)
    }
}

/// Waits a while for the voters to agree on the time. Returns whether they have begun to.
async fn wait_for_agreement() -> bool {
    let is_agreed = || cluster_time().is_none_or(|it| it.source == Source::Agreed);
    if is_agreed() {
        return false;
    }
    for _ in 0..AGREEMENT_WAITS {
        tokio::time::sleep(AGREEMENT_WAIT).await;
        if is_agreed() {
            return true;
        }
    }
    false
}

impl Enrolment {
    pub(super) async fn keep_renewed(self: Rc<Self>) {
        let mut records = self.records.watch();
        let mut logged = None;
        let mut claim = self.certify_claim().await;
        loop {
            if let Some(pending) = claim.take() {
                claim = self.announce(pending).await;
            }
            let trust = Trust::read(&records.borrow_and_update());
            let folder = self.folder.clone();
            let left = spawn_blocking(move || folder.fresh_for_s(trust.as_ref())).await;
            if let Ok(left_s @ 1..) = left {
                let sleep = Duration::from_secs(left_s.min(SLEEP_S_MAX));
                let sleep = if claim.is_some() { ANNOUNCE_EVERY } else { sleep };
                if tokio::time::timeout(sleep, records.changed()).await.is_err() && claim.is_none()
                {
                    self.follow_roster().await;
                }
                continue;
            }
            if wait_for_agreement().await {
                continue;
            }
            let error = self.renew_own(claim.as_ref()).await.err();
            match &error {
                None => tracing::info!("renewed this node's certificates"),
                Some(_) if error == logged => {}
                Some(error) => tracing::warn!(%error, "cannot renew this node's certificates yet"),
            }
            logged = error;
            tokio::time::sleep(RETRY).await;
        }
    }

    /// A member signs for itself, so that a cluster recovers from an outage of any length.
    pub(super) async fn renew_own(&self, claim: Option<&Claim>) -> Result<(), EnrolError> {
        let request = self.request(claim)?;
        let mut stored = match self.issue(&request) {
            Ok(new) => self.store(new).await,
            Err(error) => Err(error),
        };
        for voter in self.admin_addresses() {
            if let Err(Unavailable(_)) = stored {
                stored = match self.ask(voter, request.clone()).await {
                    Ok(renewed) => self.store(renewed.certificates).await,
                    Err(error) => Err(error),
                };
            }
        }
        stored
    }

    pub(super) fn request(&self, claim: Option<&Claim>) -> io::Result<RenewRequest> {
        let key = NodeKey::read(&self.folder.0.join(KEY))?;
        client::renew_request(self.reporter.client().own, self.roles.node.run, &key, claim)
    }

    /// Sends a request to a voter's admin port.
    pub(super) async fn ask(
        &self,
        voter: String,
        request: RenewRequest,
    ) -> Result<Renewed, EnrolError> {
        let ca = self.folder.0.join(CA);
        let ask =
            move || client::renew(&voter, dialler(&ca, None).map_err(io::Error::other)?, &request);
        spawn_blocking(ask).await.map_err(io::Error::other)?
    }

    /// Stores certificates, unless their authority is older than the one that this node knows.
    pub(super) async fn store(&self, new: NodeCertificates) -> Result<(), EnrolError> {
        let known = Trust::read(&self.records.current()).map_or(0, |trust| trust.generation);
        let folder = self.folder.clone();
        let write = move || match new.trust.generation >= known.max(folder.generation()) {
            true => Ok(folder.write(&new)?),
            false => Err(Unavailable("the voter has not caught up yet".into())),
        };
        spawn_blocking(write).await.map_err(io::Error::other)?
    }
}
