//! Turns an authenticated connection into a descriptor that a child process can use.

use std::io::{self, ErrorKind};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::net::{Channel, Detached};
use crate::threads::supervision::spawn_temporary_thread;

/// A relay closes its connection if the other member stops reading for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
const RELAY_BYTES: usize = 64 << 10;

/// Returns the connection's socket. A TLS session cannot be passed on, so with TLS this returns a
/// Unix socket, and a thread relays its data until either side closes.
pub fn descriptor(channel: Detached) -> io::Result<OwnedFd> {
    if let Some(stream) = channel.as_plain() {
        return Ok(stream.try_clone()?.into());
    }
    let (near, far) = UnixStream::pair()?;
    near.set_nonblocking(true)?;
    spawn_temporary_thread("tls relay", move || {
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(relay(channel, near))
    })?;
    Ok(far.into())
}

/// Turns a descriptor into a connection. A Unix socket is used like a TCP socket.
pub fn into_channel(socket: OwnedFd) -> io::Result<Channel> {
    let socket = std::net::TcpStream::from(socket);
    socket.set_nonblocking(true)?;
    Ok(Channel::plain(tokio::net::TcpStream::from_std(socket)?))
}

async fn relay(channel: Detached, local: UnixStream) -> io::Result<()> {
    let channel = channel.attach()?;
    let mut local = tokio::net::UnixStream::from_std(local)?;
    let (mut reader, mut writer) = local.split();
    let outward = async {
        let mut buffer = vec![0; RELAY_BYTES];
        while let count @ 1.. = reader.read(&mut buffer).await? {
            timeout(WRITE_TIMEOUT, channel.write_all(&buffer[..count])).await??;
        }
        Ok(())
    };
    let inward = async {
        let mut buffer = BytesMut::new();
        loop {
            buffer.reserve(RELAY_BYTES);
            match channel.try_read(&mut buffer) {
                Ok(1..) => writer.write_all_buf(&mut buffer).await?,
                Err(error) if error.kind() == ErrorKind::WouldBlock => channel.readable().await?,
                end => return end.map(drop),
            }
        }
    };
    tokio::select! {
        result = outward => result,
        result = inward => result,
    }
}
