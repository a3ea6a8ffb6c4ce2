//! The lane of all instances. After the handshake, each connection says what it is for.
//!
//! ```text
//! preamble   purpose 1 | length 1 | the chain's name
//! ```

use std::io;
use std::time::Duration;

use quorate_contracts::NodeId;
use tokio::time::timeout;

use crate::chains::{Chain, backups};
use quorate_runtime::members::passing;
use quorate_runtime::members::{Connector, Lane};
use quorate_runtime::net::{Channel, Detached};
use quorate_runtime::service::StartContext;
use quorate_runtime::threads::tasks::spawn_local;

const PREAMBLE_TIMEOUT: Duration = Duration::from_secs(5);

/// What a connection is for.
#[derive(Clone, Copy)]
pub(in crate::chains) enum Purpose {
    /// Another replica's messages.
    Replica = 1,
    Gateway = 2,
    /// A snapshot for a backup.
    Backup = 3,
}

impl Purpose {
    /// Returns a connector for this purpose, from one for the lane.
    pub(in crate::chains) fn connector(self, lane: &Connector, chain: &str) -> Connector {
        lane.with_preamble([&[self as u8, chain.len() as u8], chain.as_bytes()].concat())
    }
}

/// Passes each connection to its chain. The other node dials again if this one does not know the chain yet.
pub(super) fn open(node: &mut StartContext<'_>, lane: Lane, chain: Chain) -> Connector {
    node.open_lane(lane, move |peer, channel| {
        let chain = chain.clone();
        spawn_local(async move {
            if let Err(error) = serve(&chain, peer, channel).await {
                tracing::debug!(%peer, %error, "closed a connection for an instance");
            }
        });
    })
}

async fn serve(chain: &Chain, peer: NodeId, channel: Detached) -> io::Result<()> {
    let channel = channel.attach()?;
    let (purpose, name) = timeout(PREAMBLE_TIMEOUT, read_preamble(&channel)).await??;
    let supervisor = chain.named.borrow().get(&name).cloned().ok_or(io::ErrorKind::NotFound)?;
    match purpose {
        Purpose::Replica => {
            passing::pass(channel, move |fds| supervisor.pass_connection(peer, fds)).await?
        }
        Purpose::Gateway => supervisor.accept_gateway(peer, channel.detach()?),
        Purpose::Backup => backups::serve(supervisor, peer, channel).await,
    }
    Ok(())
}

async fn read_preamble(channel: &Channel) -> io::Result<(Purpose, String)> {
    let mut header = [0; 2];
    channel.read_exact(&mut header).await?;
    let mut name = vec![0; header[1].into()];
    channel.read_exact(&mut name).await?;
    let mut purposes = [Purpose::Replica, Purpose::Gateway, Purpose::Backup].into_iter();
    let purpose = purposes.find(|it| *it as u8 == header[0]).ok_or(io::ErrorKind::InvalidData)?;
    Ok((purpose, String::from_utf8(name).map_err(io::Error::other)?))
}
