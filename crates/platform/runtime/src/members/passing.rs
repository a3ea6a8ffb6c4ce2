//! Passes another replica's connection from the node, which has admitted it, to the replica's process.
//!
//! If the node's TLS session ends there, the process also gets a *lifeline*, a Unix socket that carries a key
//! from that session. A Redis replica binds a second session to it, and a guest encrypts its messages with it.
//! The node keeps its handle to the connection until the lifeline closes, so it can still end the
//! connection if the peer's certificate is revoked.

use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use rustls::ServerConfig;
use tokio::io::AsyncReadExt;

use crate::members::second_session;
use crate::net::Channel;
use crate::net::child::{descriptor, into_channel};
use crate::tls::Reloadable;

/// Runs the node's side of the hand-over. If a second TLS session is used, this returns only when the
/// connection has ended.
pub async fn pass(channel: Channel, deliver: impl FnOnce(Vec<OwnedFd>)) -> io::Result<()> {
    if !second_session::is_agreed(&channel) {
        deliver(vec![descriptor(channel.detach()?)?]);
        return Ok(());
    }
    end_session(channel, deliver).await
}

/// Tells the dialler that TLS has ended, and passes the socket with a key that only its two ends know.
/// Returns when the connection has ended.
pub async fn end_session(channel: Channel, deliver: impl FnOnce(Vec<OwnedFd>)) -> io::Result<()> {
    let key = second_session::end_first(&channel).await?;
    hand_over(channel, key, deliver).await
}

/// The dialler's side of [`end_session`].
pub async fn await_end_of_session(
    channel: Channel,
    deliver: impl FnOnce(Vec<OwnedFd>),
) -> io::Result<()> {
    let key = second_session::await_end_of_first(&channel).await?;
    hand_over(channel, key, deliver).await
}

async fn hand_over(
    channel: Channel,
    key: second_session::Key,
    deliver: impl FnOnce(Vec<OwnedFd>),
) -> io::Result<()> {
    let (mut near, far) = UnixStream::pair()?;
    near.write_all(&key)?;
    near.set_nonblocking(true)?;
    let _revocable = channel.shared();
    deliver(vec![channel.into_socket().into_std()?.into(), far.into()]);
    _ = tokio::net::UnixStream::from_std(near)?.read_u8().await;
    Ok(())
}

/// Runs the child process's side of the hand-over. Keep the lifeline open for as long as the connection is in
/// use.
pub async fn receive(
    fds: Vec<OwnedFd>,
    tls: Option<Reloadable<ServerConfig>>,
) -> io::Result<(Channel, Option<UnixStream>)> {
    let mut fds = fds.into_iter();
    let channel = into_channel(fds.next().ok_or(io::ErrorKind::InvalidInput)?)?;
    let Some(mut lifeline) = fds.next().map(UnixStream::from) else { return Ok((channel, None)) };
    let config = tls.ok_or(io::ErrorKind::InvalidInput)?.current();
    // The node has written the key before it sent the descriptors, so this does not wait.
    let mut key = second_session::Key::default();
    lifeline.read_exact(&mut key)?;
    Ok((second_session::accept(channel.into_socket(), config, key).await?, Some(lifeline)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rustix::net::{Shutdown, shutdown};
    use rustls::pki_types::ServerName;
    use tokio::sync::oneshot;

    use super::*;
    use crate::net::channel::tests::both;
    use crate::tls::tests::{Authority, client, server};
    use crate::tls::{ClientCertificate, SECOND_SESSION};

    #[test]
    fn the_node_can_end_a_connection_for_as_long_as_the_process_has_it() {
        let authority = Authority::new();
        let mut server = server(&authority, ClientCertificate::Need);
        Arc::make_mut(&mut server).alpn_protocols = vec![SECOND_SESSION.to_vec()];
        let node = async |socket| {
            let first = Channel::accept(socket, server.clone()).await.unwrap();
            let handle = first.share().unwrap();
            let (sender, fds) = oneshot::channel();
            let process = async {
                let tls = Some(Reloadable::new(server.clone()));
                let (second, _lifeline) = receive(fds.await.unwrap(), tls).await.unwrap();
                second.read_exact(&mut [0; 5]).await.unwrap();
                shutdown(&*handle.upgrade().unwrap(), Shutdown::Both).unwrap();
                assert!(second.read_exact(&mut [0]).await.is_err());
            };
            tokio::join!(pass(first, |fds| _ = sender.send(fds)), process).0.unwrap();
            assert!(handle.upgrade().is_none());
        };
        let dialler = async |socket| {
            let name = ServerName::try_from("127.0.0.1").unwrap();
            let client = client(&authority);
            let offer = second_session::with_offer(&client);
            let first = Channel::connect(socket, offer, name.clone()).await.unwrap();
            let second = second_session::dial(first, client, name).await.unwrap();
            second.write_all(b"hello").await.map(|()| second)
        };
        both(node, dialler).1.unwrap();
    }
}
