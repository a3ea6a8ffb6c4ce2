//! Checks members' certificates in a cluster that has its own authority. A certificate is valid only
//! for the node that it names. Once that node or its CA is revoked, open connections are closed too.

use std::cell::RefCell;
use std::io;
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::sync::Weak;

use quorate_contracts::NodeId;
use quorate_roster::{Records, node_name};
use rustix::net::{Shutdown, shutdown};

use super::KnownMembers;
use super::handshake::Refused;
use super::revocation::issuer_of;
use crate::net::Channel;
use crate::threads::tasks::spawn_essential;
use crate::tls::common_name;

/// A connection, and the keys that would revoke its certificate.
struct Open {
    keys: [String; 2],
    socket: Weak<OwnedFd>,
}

impl Open {
    fn is_revoked(&self, records: &Records) -> bool {
        self.keys.iter().any(|key| records.is_revoked(key))
    }
}

/// The incoming connections on all lanes, and the outgoing ones that nothing else would close.
pub struct Certified {
    known: KnownMembers,
    open: RefCell<Vec<Open>>,
}

impl Certified {
    /// Starts watching for revocations.
    pub fn start(known: &KnownMembers) -> Rc<Self> {
        let certified = Rc::new(Self { known: known.clone(), open: RefCell::default() });
        spawn_essential("member revocation", certified.clone().close_revoked());
        certified
    }

    /// Checks a connection that this node has opened, and closes it once `node` is revoked.
    pub fn watch(&self, node: NodeId, channel: &Channel) -> io::Result<()> {
        self.admit(node, channel).map_err(io::Error::other)
    }

    pub(super) fn admit(&self, node: NodeId, channel: &Channel) -> Result<(), Refused> {
        let name = node_name(node);
        let own = channel.peer_certificate().filter(|it| common_name(it).as_ref() == Some(&name));
        let issuer = own.and_then(|it| issuer_of(&it)).ok_or(Refused::Revoked(node))?;
        let new =
            Open { keys: [name, issuer], socket: channel.share().map_err(Refused::HandshakeIo)? };
        if new.is_revoked(&self.known.records()) {
            return Err(Refused::Revoked(node));
        }
        let mut open = self.open.borrow_mut();
        open.retain(|it| it.socket.strong_count() > 0);
        open.push(new);
        Ok(())
    }

    async fn close_revoked(self: Rc<Self>) {
        let mut changes = self.known.watch_records();
        while changes.changed().await.is_ok() {
            let records = self.known.records();
            let mut open = self.open.borrow_mut();
            for revoked in open.extract_if(.., |it| it.is_revoked(&records)) {
                _ = revoked.socket.upgrade().map(|socket| shutdown(&*socket, Shutdown::Both));
            }
        }
    }
}
