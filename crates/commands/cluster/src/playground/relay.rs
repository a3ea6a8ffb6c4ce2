//! A proxy in front of each member port. It identifies the connecting member from its hello message
//! (see `members/handshake.rs` in the `runtime` crate). While a link is cut, the proxy silently drops
//! all traffic, as if a cable had been unplugged. When the link is restored, the proxy closes both
//! ends of the old connections.

use std::collections::BTreeSet;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_cli::cluster::NodeEntry;
use quorate_contracts::NodeId;
use quorate_runtime::net::owner::OwnerCheck;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use super::bind;

/// The size of the hello message. Its fields, with sizes in bytes, are
/// `"QRTM" | version 4 | cluster 8 | node 8 | incarnation 8 | to node 8`.
const HELLO_BYTES: usize = 40;
/// How long to wait for the hello message.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// A pair of members, with the smaller id first. Cutting a link affects both directions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct MemberPair(NodeId, NodeId);

impl MemberPair {
    pub(super) fn between(a: NodeId, b: NodeId) -> Self {
        Self(a.min(b), a.max(b))
    }
}

/// The set of links that are currently cut.
#[derive(Clone, Debug, Default)]
pub(super) struct Cuts(Arc<watch::Sender<BTreeSet<MemberPair>>>);

impl Cuts {
    /// Cuts a link. Returns false if it was cut already.
    pub(super) fn cut(&self, link: MemberPair) -> bool {
        self.0.send_if_modified(|cuts| cuts.insert(link))
    }

    /// Heals a link. Returns false if it was not cut.
    pub(super) fn heal(&self, link: MemberPair) -> bool {
        self.0.send_if_modified(|cuts| cuts.remove(&link))
    }

    pub(super) fn all(&self) -> Vec<[NodeId; 2]> {
        self.0.borrow().iter().map(|link| [link.0, link.1]).collect()
    }

    fn are(&self, link: MemberPair) -> bool {
        self.0.borrow().contains(&link)
    }

    /// Waits until the link is in the given state.
    async fn until(&self, link: MemberPair, cut: bool) {
        let _ = self.0.subscribe().wait_for(|cuts| cuts.contains(&link) == cut).await;
    }
}

/// Binds a relay for each member, and returns the tasks that run the relays.
pub(super) fn open(
    nodes: &[NodeEntry],
    cuts: &Cuts,
) -> io::Result<Vec<impl Future<Output = ()> + Send + use<>>> {
    let own = |node: &NodeEntry| Some((node.id, node.member, node.member_listen?));
    let relay = |(id, listener, member): (NodeId, SocketAddr, SocketAddr)| {
        Ok(relay(bind(listener)?, id, member, cuts.clone()))
    };
    nodes.iter().filter_map(own).map(relay).collect()
}

async fn relay(listener: TcpListener, to: NodeId, member: SocketAddr, cuts: Cuts) {
    let Ok(address) = listener.local_addr() else { return };
    // The member port takes each relayed connection for one of its own Unix user.
    let mut owner = OwnerCheck::default();
    loop {
        match listener.accept().await {
            Ok((dials, peer)) => {
                if owner.admits(peer, address).await {
                    tokio::spawn(carry(dials, to, member, cuts.clone()));
                }
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

/// Forwards traffic on one connection until either end closes it, or until the link is restored
/// after being cut. If an error occurs, the member will reconnect.
async fn carry(mut dials: TcpStream, to: NodeId, member: SocketAddr, cuts: Cuts) -> io::Result<()> {
    let mut hello = [0; HELLO_BYTES];
    tokio::time::timeout(HELLO_TIMEOUT, dials.read_exact(&mut hello)).await??;
    let link = MemberPair::between(dialler_of(&hello), to);
    if cuts.are(link) {
        // The link is cut, so do not forward even the hello message.
        cuts.until(link, false).await;
        return Ok(());
    }
    let mut dialled = TcpStream::connect(member).await?;
    dials.set_nodelay(true)?;
    dialled.set_nodelay(true)?;
    dialled.write_all(&hello).await?;
    tokio::select! {
        over = copy_bidirectional(&mut dials, &mut dialled) => over.map(drop)?,
        // While the link is cut, keep both connections open but forward nothing.
        () = cuts.until(link, true) => cuts.until(link, false).await,
    }
    Ok(())
}

/// The id of the member that sent this hello.
fn dialler_of(hello: &[u8; HELLO_BYTES]) -> NodeId {
    let mut id = [0; 8];
    id.copy_from_slice(&hello[16..24]);
    NodeId(u64::from_be_bytes(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(from: u64) -> [u8; HELLO_BYTES] {
        let mut hello = [7; HELLO_BYTES];
        hello[16..24].copy_from_slice(&from.to_be_bytes());
        hello
    }

    #[test]
    fn the_hello_identifies_the_dialling_node() {
        assert_eq!(dialler_of(&hello(3)), NodeId(3));
    }

    /// An intact link forwards data. A cut link forwards nothing, and its connections stay open
    /// until it is restored. Other links are unaffected.
    #[tokio::test]
    async fn a_cut_link_drops_traffic_and_closes_its_connections_when_healed() {
        let member = bind(([127, 0, 0, 1], 0).into()).unwrap();
        let listener = bind(([127, 0, 0, 1], 0).into()).unwrap();
        let at = member.local_addr().unwrap();
        let address = listener.local_addr().unwrap();
        let cuts = Cuts::default();
        tokio::spawn(relay(listener, NodeId(2), at, cuts.clone()));

        let mut received = [0; HELLO_BYTES];
        let mut one = [0; 1];
        let mut first = TcpStream::connect(address).await.unwrap();
        first.write_all(&hello(1)).await.unwrap();
        let (mut heard, _) = member.accept().await.unwrap();
        heard.read_exact(&mut received).await.unwrap();
        assert_eq!(received, hello(1));
        first.write_all(b"a").await.unwrap();
        heard.read_exact(&mut one).await.unwrap();

        assert!(
            cuts.cut(MemberPair::between(NodeId(2), NodeId(1)))
                && !cuts.cut(MemberPair::between(NodeId(1), NodeId(2)))
        );
        assert_eq!(cuts.all(), [[NodeId(1), NodeId(2)]]);
        tokio::task::yield_now().await;
        let mut second = TcpStream::connect(address).await.unwrap();
        second.write_all(&hello(1)).await.unwrap();
        let mut third = TcpStream::connect(address).await.unwrap();
        third.write_all(&hello(3)).await.unwrap();
        let (mut of_third, _) = member.accept().await.unwrap();
        of_third.read_exact(&mut received).await.unwrap();
        assert_eq!(received, hello(3), "what was said over the cut link arrived");

        assert!(cuts.heal(MemberPair::between(NodeId(1), NodeId(2))));
        assert_eq!(heard.read(&mut one).await.unwrap(), 0, "the old connection went on");
        assert_eq!(second.read(&mut one).await.unwrap_or(0), 0);
    }
}
