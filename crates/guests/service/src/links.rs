//! Sets up connections for guest processes. After the handshake between members, the node passes
//! the socket to the process, so no data flows through the node.
//!
//! With TLS, the process also gets a key that is exported from the session. It opens no other link, so
//! the node's own key stays away from the guests. Below level 15, and for an edge outside the cluster,
//! the process gets a Unix socket instead, and a thread in the node encrypts the traffic.

use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::rc::Rc;
use std::time::Duration;

use quorate_contracts::{Feature, NodeId};
use quorate_guests::{Greeting, Order, Peer};
use quorate_runtime::members::passing;
use quorate_runtime::net::child::descriptor;
use quorate_runtime::net::{Accepted, Channel, Limit, Port};
use quorate_runtime::threads::tasks::spawn_local;
use tokio::time::timeout;

use super::local_guests::LocalGuests;
use super::process::Process;
use super::{exports, modules};

const GREETING_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects a local process to the replica of the same guest on node `to`.
pub(super) async fn dial(
    local_guests: Rc<LocalGuests>,
    name: String,
    process: Rc<Process>,
    to: NodeId,
) {
    if !process.dialling.borrow_mut().insert(to) {
        return;
    }
    // The process may ask for another link while this task still waits for the end of the first.
    let is_dialling = Cell::new(true);
    let finish = || {
        if is_dialling.replace(false) {
            process.dialling.borrow_mut().remove(&to);
        }
    };
    let deliver = |fds: Vec<OwnedFd>| {
        process.pass(&Order::Link(Peer::Dialled(to)), &fds);
        finish();
    };
    _ = connect(&local_guests, name, to, deliver).await;
    finish();
}

async fn connect(
    local_guests: &LocalGuests,
    name: String,
    to: NodeId,
    deliver: impl FnOnce(Vec<OwnedFd>),
) -> io::Result<()> {
    if to == local_guests.node() {
        let (near, far) = UnixStream::pair()?;
        replica(local_guests, &name)?.pass(&Order::Link(Peer::Member(to)), &[far.into()]);
        deliver(vec![near.into()]);
    } else if local_guests.connector.tls().is_some()
        && local_guests.level.has(Feature::SixthRelease)
    {
        let channel = local_guests.dial(to, &Greeting::KeyedReplica(name)).await?;
        passing::await_end_of_session(channel, deliver).await?;
    } else {
        let channel = local_guests.dial(to, &Greeting::Replica(name)).await?;
        deliver(vec![descriptor(channel.detach()?)?]);
    }
    Ok(())
}

/// Accepts connections from edges that run outside the cluster.
pub(super) async fn accept_edges(local_guests: Rc<LocalGuests>, mut port: Port) {
    port.options.limit = Some(Limit::metered_waiting(local_guests.budget.handshakes.clone()));
    async fn serve(local_guests: Rc<LocalGuests>, accepted: Accepted) -> Option<()> {
        let (channel, _slot) = accepted.into_channel().await?;
        read_greeting(local_guests, Peer::Remote, channel).await.ok()
    }
    port.accept(|accepted| drop(spawn_local(serve(local_guests.clone(), accepted)))).await;
}

/// Reads a connection's greeting and then hands the connection over.
pub(super) async fn read_greeting(
    local_guests: Rc<LocalGuests>,
    peer: Peer,
    channel: Channel,
) -> io::Result<()> {
    let mut greeting = [0; Greeting::BYTES];
    timeout(GREETING_TIMEOUT, channel.read_exact(&mut greeting)).await??;
    match Greeting::from_padded(&greeting).map_err(io::Error::other)? {
        Greeting::Replica(name) => {
            if peer == Peer::Remote {
                check_remote_edge(&local_guests, &name)?;
            }
            replica(&local_guests, &name)?
                .pass(&Order::Link(peer), &[descriptor(channel.detach()?)?])
        }
        Greeting::KeyedReplica(name) if peer != Peer::Remote => {
            let process = replica(&local_guests, &name)?;
            spawn_local(passing::end_session(channel, move |fds| {
                process.pass(&Order::Link(peer), &fds)
            }));
        }
        Greeting::Module(hash) if peer != Peer::Remote => {
            modules::send(&local_guests, hash, &channel).await?
        }
        Greeting::Export(name) if peer != Peer::Remote => {
            timeout(GREETING_TIMEOUT, exports::accept(&local_guests, &name, channel)).await??
        }
        Greeting::KeyedReplica(_) | Greeting::Module(_) | Greeting::Export(_) => {}
    }
    Ok(())
}

/// A remote edge would bypass TLS, and could forge a client's address.
fn check_remote_edge(local_guests: &LocalGuests, name: &str) -> io::Result<()> {
    let guest = local_guests.guest(name).ok_or(ErrorKind::NotFound)?;
    if guest
        .record
        .borrow()
        .spec
        .options
        .as_ref()
        .is_some_and(|it| it.tls.is_some() || it.proxy_protocol)
    {
        guest.complain(
            "refused `quorate guest edge`, which supports neither --tls nor --proxy-protocol"
                .into(),
        );
        return Err(ErrorKind::PermissionDenied.into());
    }
    Ok(())
}

pub(super) fn replica(local_guests: &LocalGuests, name: &str) -> io::Result<Rc<Process>> {
    local_guests
        .guest(name)
        .and_then(|guest| guest.replica.borrow().clone())
        .ok_or(ErrorKind::NotFound.into())
}
