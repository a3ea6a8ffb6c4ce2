//! Gives a replica's process the certificates that its node uses. The node passes copies of the last
//! valid files, so the process can start while the files on disk are being replaced or are invalid.

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use quorate_contracts::wire_format;
use rustix::fs::{MemfdFlags, memfd_create};
use rustls::{ClientConfig, ServerConfig};

use quorate_runtime::tls::{ClientCertificate, ClientTls, MemberTls, Reloadable};

/// The kind of TLS peer that a certificate is for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Peers {
    Members,
    /// Clients without a certificate of their own, with an optional one, and with a required one.
    AnonymousClients,
    AnyClients,
    CertifiedClients,
}

wire_format!(enum Peers {
    1 => Members, 2 => AnonymousClients, 3 => AnyClients, 4 => CertifiedClients,
});

impl Peers {
    pub(super) fn clients(tls: &ClientTls) -> Self {
        match tls.client_certificate {
            ClientCertificate::None => Self::AnonymousClients,
            ClientCertificate::Want => Self::AnyClients,
            ClientCertificate::Need | ClientCertificate::Always => Self::CertifiedClients,
        }
    }

    /// Describes copies as if they were files of the configuration.
    fn settings(self, copies: &[impl AsRawFd]) -> ClientTls {
        let path = |fd: &dyn AsRawFd| PathBuf::from(format!("/proc/self/fd/{}", fd.as_raw_fd()));
        let mut paths = copies.iter().map(|fd| path(fd));
        ClientTls {
            certificate: paths.next().unwrap_or_default(),
            key: paths.next().unwrap_or_default(),
            ca: paths.next(),
            crl: paths.next(),
            client_certificate: match self {
                Self::AnonymousClients => ClientCertificate::None,
                Self::AnyClients => ClientCertificate::Want,
                Self::Members | Self::CertifiedClients => ClientCertificate::Need,
            },
        }
    }
}

/// Copies the files into memory, and checks the copies.
pub(super) fn copy(peers: Peers, tls: &ClientTls) -> io::Result<Vec<Rc<OwnedFd>>> {
    let mut paths = vec![&tls.certificate, &tls.key];
    if peers != Peers::AnonymousClients {
        paths.extend(tls.ca.iter().chain(&tls.crl));
    }
    let copies = paths
        .into_iter()
        .map(|path| copy_file(path).map(Rc::new))
        .collect::<io::Result<Vec<_>>>()?;
    peers.settings(&copies).check().map_err(io::Error::other)?;
    Ok(copies)
}

fn copy_file(path: &Path) -> io::Result<OwnedFd> {
    let mut copy = File::from(memfd_create("certificate", MemfdFlags::CLOEXEC)?);
    io::Write::write_all(&mut copy, &std::fs::read(path)?)?;
    Ok(copy.into())
}

/// The child's TLS configurations.
#[derive(Default)]
pub(super) struct Configurations {
    pub(super) members: Option<(Reloadable<ServerConfig>, Reloadable<ClientConfig>)>,
    pub(super) clients: Option<Reloadable<ServerConfig>>,
}

impl Configurations {
    /// Loads the copies that the node has sent. New connections use them.
    pub(super) fn load(&mut self, peers: Peers, copies: &[OwnedFd]) -> io::Result<()> {
        let tls = peers.settings(copies);
        if peers != Peers::Members {
            let server = tls.acceptor().map_err(io::Error::other)?;
            self.clients = Some(renewed(self.clients.take(), server));
            return Ok(());
        }
        let ClientTls { certificate, key, ca, .. } = tls;
        let tls = MemberTls { certificate, key, ca: ca.unwrap_or_default() };
        let server = tls.acceptor().map_err(io::Error::other)?;
        let client = tls.dialler().map_err(io::Error::other)?;
        let (old_server, old_client) = self.members.take().unzip();
        self.members = Some((renewed(old_server, server), renewed(old_client, client)));
        Ok(())
    }
}

fn renewed<T>(old: Option<Reloadable<T>>, value: Arc<T>) -> Reloadable<T> {
    old.inspect(|old| old.set(value.clone())).unwrap_or_else(|| Reloadable::new(value))
}
