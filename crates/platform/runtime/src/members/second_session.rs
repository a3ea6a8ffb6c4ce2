//! Moves a member's TLS connection to a child process. A session cannot leave its process, so the
//! dialler starts a second one on the same socket, once the node has admitted it in the first.
//!
//! ```text
//! first session    dials ── ALPN "quorate-second-session", hello, preamble ──▶ node
//!                  dials ◀── 0 ── node       which gives the socket and the key to its child
//! second session   dials ── proof 32 ──▶ child
//!
//! key     exported from the first session (RFC 5705)
//! proof   HMAC-SHA-256(key, the same export from the second session)
//! ```
//!
//! The proof shows that both sessions have the same ends, so the node's checks hold for the second.
//! Each side is silent while it waits, so no byte of the second session is read as one of the first.
//! A node that does not know the protocol ignores the offer, and relays the first session.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use ring::hmac;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ServerConfig};
use tokio::net::TcpStream;

use super::HELLO_TIMEOUT;
use crate::net::Channel;
use crate::tls::SECOND_SESSION;

/// Binds the second session to the first.
pub(crate) type Key = [u8; 32];

/// Any other byte is a rejection.
const GO_AHEAD: u8 = 0;
const LABEL: &[u8] = b"EXPORTER-quorate-second-session";

pub(crate) fn with_offer(config: &ClientConfig) -> Arc<ClientConfig> {
    let mut config = config.clone();
    config.alpn_protocols = vec![SECOND_SESSION.to_vec()];
    Arc::new(config)
}

/// Whether both ends have agreed on a second session.
pub(crate) fn is_agreed(first: &Channel) -> bool {
    first.has_protocol(SECOND_SESSION)
}

/// Runs the dialler's side. If the node closes the connection, the first session is returned unchanged. The
/// caller then handles it like any connection that is refused after its handshake.
pub(crate) async fn dial(
    first: Channel,
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
) -> io::Result<Channel> {
    let mut answer = [0];
    if first.read_exact(&mut answer).await.is_err() || answer != [GO_AHEAD] {
        return Ok(first);
    }
    let key = hmac::Key::new(hmac::HMAC_SHA256, &first.export_key(LABEL)?);
    let second = Channel::connect(first.into_socket(), config, name).await?;
    second.write_all(hmac::sign(&key, &second.export_key(LABEL)?).as_ref()).await?;
    Ok(second)
}

/// Runs the node's side, and returns the key. Afterwards, the node must not read from or write to the socket.
pub(crate) async fn end_first(first: &Channel) -> io::Result<Key> {
    tokio::time::timeout(HELLO_TIMEOUT, first.write_all(&[GO_AHEAD])).await??;
    first.export_key(LABEL)
}

/// Runs the dialling node's side, if that node also passes its socket to a child process.
pub(crate) async fn await_end_of_first(first: &Channel) -> io::Result<Key> {
    let mut answer = [0];
    tokio::time::timeout(HELLO_TIMEOUT, first.read_exact(&mut answer)).await??;
    if answer != [GO_AHEAD] {
        return Err(ErrorKind::ConnectionRefused.into());
    }
    first.export_key(LABEL)
}

/// Runs the child process's side.
pub(crate) async fn accept(
    socket: TcpStream,
    config: Arc<ServerConfig>,
    key: Key,
) -> io::Result<Channel> {
    let handshake = async {
        let second = Channel::accept(socket, config).await?;
        let mut proof = [0; 32];
        second.read_exact(&mut proof).await?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
        match hmac::verify(&key, &second.export_key(LABEL)?, &proof) {
            Ok(()) => Ok(second),
            Err(_) => {
                Err(io::Error::new(ErrorKind::InvalidData, "the node has admitted another peer"))
            }
        }
    };
    tokio::time::timeout(HELLO_TIMEOUT, handshake).await?
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::channel::tests::both;
    use crate::tls::ClientCertificate;
    use crate::tls::tests::{Authority, client, server};

    fn name() -> ServerName<'static> {
        "127.0.0.1".try_into().unwrap()
    }

    /// Returns what the child reads, if it has been given the key that `choose` returns.
    fn received(choose: fn(Key) -> Key) -> io::Result<[u8; 5]> {
        let authority = Authority::new();
        let client = client(&authority);
        let mut server = server(&authority, ClientCertificate::Need);
        Arc::make_mut(&mut server).alpn_protocols = vec![SECOND_SESSION.to_vec()];
        let node = async |socket| {
            let first = Channel::accept(socket, server.clone()).await?;
            assert!(is_agreed(&first));
            let key = choose(end_first(&first).await?);
            let second = accept(first.into_socket(), server.clone(), key).await?;
            let mut message = [0; 5];
            second.read_exact(&mut message).await.map(|()| message)
        };
        let dialler = async |socket| {
            let first = Channel::connect(socket, with_offer(&client), name()).await.unwrap();
            let second = dial(first, client.clone(), name()).await.unwrap();
            _ = second.write_all(b"hello").await;
            second
        };
        both(node, dialler).0
    }

    #[test]
    fn only_the_peer_of_the_first_session_gets_a_second() {
        assert_eq!(&received(|key| key).unwrap(), b"hello");
        assert_eq!(received(|_| [7; 32]).unwrap_err().kind(), ErrorKind::InvalidData);
    }

    #[test]
    fn a_node_that_does_not_know_the_protocol_keeps_the_first_session() {
        let authority = Authority::new();
        let offer = with_offer(&client(&authority));
        let (node, dialler) = both(
            async |socket| {
                Channel::accept(socket, server(&authority, ClientCertificate::Need)).await
            },
            async |socket| Channel::connect(socket, offer, name()).await,
        );
        assert!(!is_agreed(&node.unwrap()) && !is_agreed(&dialler.unwrap()));
    }
}
