//! A node's certificate files. The node renews them halfway through their lifetime, and when the
//! authority changes. Its `CertificateLoader` then reads them like any changed files.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use quorate_clock::Source;
use quorate_runtime::disk::write_privately;
use quorate_runtime::os::cluster_time;
use quorate_runtime::tasks::spawn_blocking;
use quorate_runtime::tls::dialler;
use serde_json::{Value, json};

use super::EnrolError::Unavailable;
use super::{EnrolError, Enrolment, client};
use crate::authority::{NodeCertificates, NodeKey, Term, Trust, lifetime_of};

const RETRY: Duration = Duration::from_secs(2);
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
        let (clients, members) = (&trust.clients, &trust.members);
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
    pub(super) async fn keep_renewed(self: Rc<Self>, folder: TlsFolder) {
        let (mut records, mut logged) = (self.records.watch(), None);
        loop {
            let trust = Trust::read(&records.borrow_and_update());
            let generation = trust.as_ref().map_or(0, |it| it.generation);
            let copy = folder.clone();
            let left = spawn_blocking(move || copy.fresh_for_s(trust.as_ref())).await;
            if let Ok(left_s @ 1..) = left {
                let sleep = Duration::from_secs(left_s.min(SLEEP_S_MAX));
                _ = tokio::time::timeout(sleep, records.changed()).await;
                continue;
            }
            if wait_for_agreement().await {
                continue;
            }
            let error = self.renew_own(folder.clone(), generation).await.err();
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
    async fn renew_own(&self, folder: TlsFolder, generation: u64) -> Result<(), EnrolError> {
        let key = NodeKey::read(&folder.0.join(KEY))?;
        let request = client::renew_request(self.reporter.client().own.0, &key)?;
        let (own, voters) = (self.renew(&request), self.admin_addresses());
        let work = move || {
            let least = generation.max(folder.generation());
            let current = |new: NodeCertificates| match new.trust.generation >= least {
                true => Ok(new),
                false => Err(Unavailable("the voter has not caught up yet".into())),
            };
            let mut new = own.and_then(current);
            for voter in &voters {
                if let Err(Unavailable(_)) = new {
                    let tls = dialler(&folder.0.join(CA), None).map_err(io::Error::other)?;
                    new = client::renew(voter, tls, &request).and_then(current);
                }
            }
            Ok(folder.write(&new?)?)
        };
        spawn_blocking(work).await.map_err(io::Error::other)?
    }
}
