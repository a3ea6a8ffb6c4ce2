//! Reloads certificates and keys when their files change, or on SIGHUP. Only new connections are affected.
//!
//! The files are reloaded only after they have stopped changing, because a certificate and its key
//! do not match until both have been written. If the files are invalid, the node keeps its old
//! certificate and key, and reports the problem in its log, status and metrics.

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, SystemTime};

use quorate_storage::is_shortage;
use rustls::{ClientConfig, ServerConfig};
use serde::{Deserialize, Serialize};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;

use super::inspect::CertificateUse;
use super::{ClientCertificate, ClientTls, MemberTls, TlsError};
use crate::os::{Stamp, stamp};
use crate::threads::sync::lock;

/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// A value that is reloaded from files.
#[derive(Debug)]
pub struct Reloadable<T>(Arc<RwLock<Arc<T>>>, Arc<Notify>);

impl<T> Clone for Reloadable<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), self.1.clone())
    }
}

impl<T> Reloadable<T> {
    /// Wraps the first version.
    pub fn new(value: Arc<T>) -> Self {
        Self(Arc::new(RwLock::new(value)), Arc::default())
    }

    /// The current value.
    pub fn current(&self) -> Arc<T> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Waits for the next reload. Returns at once if one has happened since the previous call. Only one task
    /// may wait.
    pub async fn reloaded(&self) {
        self.1.notified().await;
    }

    /// Replaces the value for all holders.
    pub fn set(&self, value: Arc<T>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = value;
        self.1.notify_one();
    }
}

/// The status of one certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CertificateStatus {
    /// The label of the configuration table that refers to the certificate, such as `member_tls`
    /// or `admin_tls`.
    pub table: String,
    /// The time at which the current certificate expires, in Unix seconds.
    pub until_unix_s: u64,
    /// The common name of the CA that has signed the current certificate.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub issuer: String,
    /// The number of reloads.
    pub renewed: u64,
    /// The reason why the files on disk could not be loaded, if the last reload failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refused: Option<String>,
}

/// All certificates of a node.
#[derive(Clone, Default)]
pub struct Certificates {
    statuses: Arc<Mutex<Vec<CertificateStatus>>>,
}

/// The files that one configuration table refers to, and the function that reloads them.
struct Source {
    table: &'static str,
    /// The certificate and the index of its status entry, or `None` if the configuration table
    /// refers only to keys.
    certificate: Option<(CertificateUse, usize)>,
    files: Vec<PathBuf>,
    renew: Box<dyn Fn() -> Result<(), String>>,
    /// The files' modification times and sizes at the last reload attempt.
    taken: Stamps,
    seen: Stamps,
}

type Stamps = Vec<Option<Stamp>>;

fn stamps(files: &[PathBuf]) -> Stamps {
    files.iter().map(|file| stamp(file)).collect()
}

/// Watches a node's certificate files.
#[derive(Default)]
pub struct CertificateLoader {
    sources: Vec<Source>,
    certificates: Certificates,
}

impl CertificateLoader {
    /// Builds a server configuration for a client port. The configuration is rebuilt whenever its
    /// files change. `adapt` applies any settings that are specific to the port.
    pub fn acceptor(
        &mut self,
        table: &'static str,
        tls: &ClientTls,
        adapt: impl Fn(&mut ServerConfig) + 'static,
    ) -> Result<Reloadable<ServerConfig>, TlsError> {
        let read = {
            let tls = tls.clone();
            move || {
                let mut server = Arc::unwrap_or_clone(tls.acceptor()?);
                adapt(&mut server);
                Ok::<_, TlsError>(Arc::new(server))
            }
        };
        let server = Reloadable::new(read()?);
        let renewed = server.clone();
        self.add(table, tls, Box::new(move || read().map(|new| renewed.set(new))));
        Ok(server)
    }

    /// Builds a second server configuration from a table's certificate. This one requests no client
    /// certificate.
    pub fn acceptor_without_clients(
        &mut self,
        table: &'static str,
        tls: &ClientTls,
    ) -> Result<Reloadable<ServerConfig>, TlsError> {
        let tls = ClientTls { client_certificate: ClientCertificate::None, ..tls.clone() };
        let files = vec![tls.certificate.clone(), tls.key.clone()];
        self.keys(table, files, move || tls.acceptor().map(Arc::unwrap_or_clone))
    }

    /// Builds the TLS configurations for incoming and outgoing member connections. They are rebuilt
    /// whenever their files change.
    pub fn members(
        &mut self,
        tls: &MemberTls,
    ) -> Result<(Reloadable<ServerConfig>, Reloadable<ClientConfig>), TlsError> {
        let server = Reloadable::new(tls.acceptor()?);
        let client = Reloadable::new(tls.dialler()?);
        let renewed = (server.clone(), client.clone());
        let as_server = tls.as_server();
        let tls = tls.clone();
        let renew = move || {
            let new = (tls.acceptor()?, tls.dialler()?);
            renewed.0.set(new.0);
            renewed.1.set(new.1);
            Ok(())
        };
        self.add("member_tls", &as_server, Box::new(renew));
        Ok((server, client))
    }

    /// Builds a value from standalone key files, and rebuilds it whenever those files change.
    pub fn keys<T: 'static, E: Display>(
        &mut self,
        table: &'static str,
        files: Vec<PathBuf>,
        read: impl Fn() -> Result<T, E> + 'static,
    ) -> Result<Reloadable<T>, E> {
        let keys = Reloadable::new(Arc::new(read()?));
        let renewed = keys.clone();
        let renew = move || {
            renewed.set(Arc::new(read().map_err(|error| error.to_string())?));
            Ok(())
        };
        let taken = stamps(&files);
        let renew = Box::new(renew);
        let seen = taken.clone();
        self.sources.push(Source { table, certificate: None, files, renew, seen, taken });
        Ok(keys)
    }

    fn add(
        &mut self,
        table: &'static str,
        tls: &ClientTls,
        renew: Box<dyn Fn() -> Result<(), TlsError>>,
    ) {
        let used = tls.used_by(table);
        let files = [&tls.certificate, &tls.key].into_iter().chain(&tls.ca).chain(&tls.crl);
        let files: Vec<PathBuf> = files.cloned().collect();
        let status = CertificateStatus {
            table: table.to_owned(),
            until_unix_s: until(&used),
            issuer: used.issuer().unwrap_or_default(),
            ..CertificateStatus::default()
        };
        let mut statuses = lock(&self.certificates.statuses);
        statuses.push(status);
        let certificate = Some((used, statuses.len() - 1));
        let renew = Box::new(move || renew().map_err(|error| error.to_string()));
        let taken = stamps(&files);
        let seen = taken.clone();
        self.sources.push(Source { table, certificate, files, renew, seen, taken });
    }

    /// A handle to the certificates' status.
    pub fn certificates(&self) -> Certificates {
        self.certificates.clone()
    }

    /// Polls the files for changes forever. SIGHUP triggers an immediate reload.
    pub async fn watch(mut self) {
        let Ok(mut hangups) = signal(SignalKind::hangup()) else { return };
        loop {
            tokio::select! {
                _ = tokio::time::sleep(POLL_INTERVAL) => self.reload_if_changed(),
                _ = hangups.recv() => {
                    tracing::info!("SIGHUP: reading certificates again");
                    self.read_again();
                }
            }
        }
    }

    /// Reloads modified files once they have stopped changing.
    fn reload_if_changed(&mut self) {
        for source in &mut self.sources {
            let now = stamps(&source.files);
            let settled = now == source.seen;
            source.seen = now;
            if settled && source.seen != source.taken {
                source.take(&self.certificates);
            }
        }
    }

    /// Reloads the files that have changed.
    pub fn read_again(&mut self) {
        for source in &mut self.sources {
            source.seen = stamps(&source.files);
            source.take(&self.certificates);
        }
    }
}

impl Source {
    fn take(&mut self, certificates: &Certificates) {
        self.taken = self.seen.clone();
        let table = self.table;
        let renewed = (self.renew)();
        let is_short = |file| std::fs::File::open(file).is_err_and(|error| is_shortage(&error));
        if renewed.is_err() && self.files.iter().any(is_short) {
            // The process is short of descriptors or memory. The files may be fine, so retry at the next
            // poll.
            return self.taken.clear();
        }
        match &renewed {
            Ok(()) => tracing::info!(table, "read the changed certificate files"),
            Err(error) => {
                tracing::error!(table, %error, "cannot use the changed certificate files; the old ones stay in use");
            }
        }
        let Some((used, at)) = &self.certificate else { return };
        let status = &mut lock(&certificates.statuses)[*at];
        if renewed.is_ok() {
            status.until_unix_s = until(used);
            status.issuer = used.issuer().unwrap_or_default();
            status.renewed += 1;
        }
        status.refused = renewed.err();
    }
}

impl Certificates {
    /// The status of each certificate.
    pub fn status(&self) -> Vec<CertificateStatus> {
        lock(&self.statuses).clone()
    }
}

/// Returns a certificate's expiry time in Unix seconds, or 0 if the certificate cannot be read.
fn until(used: &CertificateUse) -> u64 {
    let until = used.validity().map(|validity| validity.until);
    until
        .ok()
        .and_then(|at| at.duration_since(SystemTime::UNIX_EPOCH).ok())
        .map_or(0, |d| d.as_secs())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::super::tests::Authority;
    use super::*;

    fn copy(from: &Path, to: &Path) {
        let was = fs::metadata(to).and_then(|file| file.modified()).ok();
        fs::copy(from, to).unwrap();
        // Advance the modification time explicitly, because the file system's timestamps may be too
        // coarse to show the change.
        let later = was.unwrap_or(SystemTime::now()) + Duration::from_secs(1);
        fs::File::options().write(true).open(to).unwrap().set_modified(later).unwrap();
    }

    /// The node keeps its old certificate if the new key has not been written yet, or if the new
    /// files are damaged.
    #[test]
    fn certificates_reload_once_the_files_are_stable_and_the_key_matches() {
        let authority = Authority::new();
        let old = authority.certify("renewal-old");
        let new = authority.certify("renewal-new");
        let tls = ClientTls {
            certificate: old.certificate.clone(),
            key: old.key.clone(),
            ca: Some(old.ca.clone()),
            crl: None,
            client_certificate: ClientCertificate::Need,
        };
        let mut loader = CertificateLoader::default();
        let server = loader.acceptor("client_tls", &tls, |_| ()).unwrap();
        let certificates = loader.certificates();
        let first = server.current();
        let reload_and_expect = |wanted: (u64, bool)| {
            let status = certificates.status().remove(0);
            assert_eq!((status.renewed, status.refused.is_some()), wanted, "{status:?}");
        };
        loader.reload_if_changed();
        loader.reload_if_changed();
        reload_and_expect((0, false));
        copy(&new.certificate, &old.certificate);
        loader.reload_if_changed();
        reload_and_expect((0, false)); // the file may still be changing
        loader.reload_if_changed();
        reload_and_expect((0, true)); // the key does not match
        assert!(Arc::ptr_eq(&first, &server.current()));
        copy(&new.key, &old.key);
        loader.reload_if_changed();
        loader.reload_if_changed();
        reload_and_expect((1, false));
        let second = server.current();
        assert!(!Arc::ptr_eq(&first, &second));
        fs::write(&old.certificate, "no certificate").unwrap();
        loader.read_again();
        reload_and_expect((1, true));
        fs::remove_file(&old.key).unwrap();
        loader.reload_if_changed();
        loader.reload_if_changed();
        reload_and_expect((1, true));
        assert!(Arc::ptr_eq(&second, &server.current()));
        let until = certificates.status()[0].until_unix_s;
        assert!(until > 0, "that of the one in use");
    }
}
