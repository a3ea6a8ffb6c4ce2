//! The accept loop. Every port of a node uses it, with the port's own TLS settings and limit.

use std::fmt::Display;
use std::io::{self, Write};
use std::net::{Ipv6Addr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rustix::net::{AddressFamily, SocketFlags, SocketType, sockopt};
use rustls::ServerConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use super::owner::OwnerCheck;
use super::{Activity, Channel, Limit, Slot, Stream};
use crate::budget::MeterStatus;
use crate::error::ServeError;
use crate::os::log_rate_limit::LogRateLimit;
use crate::threads::supervision::restart_owner;
use crate::threads::sync::{Mutex, lock};
use crate::tls::{HandshakeFailures, Reloadable, handshakes};

/// The listen backlog, capped by `net.core.somaxconn`. It is large because thousands of clients
/// reconnect at once when a leader fails. If the queue overflowed, their connection attempts would
/// be retried only after one, three and seven seconds.
const BACKLOG: i32 = 65_535;
/// How long to wait after `accept` fails. The usual cause is a lack of file descriptors.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// The first byte of a TLS connection (RFC 8446, 5.1).
const TLS_HANDSHAKE: u8 = 22;
/// How long a refused client has to finish its handshake and to read the refusal.
const REFUSAL_TIME: Duration = Duration::from_secs(1);

/// Limits the number of refusals that are being sent at once, across all ports. Their descriptors come out of
/// the node's reserve.
static REFUSALS: Semaphore = Semaphore::const_new(8);

/// A bound listener. It can move to another thread before it accepts.
pub struct Port {
    listener: TcpListener,
    /// The kind of peer that uses the port, such as `members`.
    peer_kind: &'static str,
    /// How the port treats its connections.
    pub options: PortOptions,
}

/// How a port treats its connections. By default, it accepts any number of plaintext connections.
#[derive(Clone, Default)]
pub struct PortOptions {
    /// The TLS configuration, if the port uses TLS.
    pub tls: Option<Reloadable<ServerConfig>>,
    /// Whether a port with TLS also accepts plaintext.
    pub also_plain: bool,
    /// Whether the port admits other Unix users even if the process is set to owner-only.
    pub admits_other_users: bool,
    /// The limit on concurrent connections.
    pub limit: Option<Limit>,
    /// The idle time before TCP keepalive probes start.
    pub keepalive: Option<Duration>,
    /// How long output may stay unacknowledged before the kernel closes the connection.
    pub user_timeout: Option<Duration>,
    /// The size of the kernel's send buffer. By default, the kernel lets it grow to megabytes.
    pub send_buffer_bytes: Option<usize>,
}

impl PortOptions {
    /// Sets the options of a socket, and disables Nagle's algorithm.
    pub fn apply(&self, socket: &impl AsFd) -> io::Result<()> {
        sockopt::set_tcp_nodelay(socket, true)?;
        if let Some(idle) = self.keepalive {
            sockopt::set_socket_keepalive(socket, true)?;
            sockopt::set_tcp_keepidle(socket, idle)?;
        }
        if let Some(bytes) = self.send_buffer_bytes {
            sockopt::set_socket_send_buffer_size(socket, bytes)?;
        }
        if let Some(limit) = self.user_timeout {
            sockopt::set_tcp_user_timeout(
                socket,
                limit.as_millis().try_into().unwrap_or(u32::MAX),
            )?;
        }
        Ok(())
    }
}

impl Port {
    /// Binds an address. `peer_kind` describes the kind of peer that uses the port.
    pub fn bind(
        address: impl ToSocketAddrs + Display,
        peer_kind: &'static str,
    ) -> Result<Self, ServeError> {
        let bound = TcpListener::bind(&address).and_then(|listener| Self::new(listener, peer_kind));
        bound.map_err(|error| ServeError::Listen {
            address: address.to_string(),
            what: peer_kind,
            error,
        })
    }

    /// Like [`Self::bind`]. If `is_dual_stack`, a wildcard address covers both IPv4 and IPv6, as far
    /// as the host has them.
    pub fn bind_families(
        address: impl ToSocketAddrs + Display,
        is_dual_stack: bool,
        peer_kind: &'static str,
    ) -> Result<Self, ServeError> {
        let parsed = address.to_string().parse::<SocketAddr>().ok();
        let wildcard = parsed.filter(|it| is_dual_stack && it.ip().is_unspecified());
        match wildcard.map(|it| bind_dual_stack(it.port()).and_then(|it| Self::new(it, peer_kind)))
        {
            Some(Ok(port)) => Ok(port),
            Some(Err(error)) if error.kind() == io::ErrorKind::AddrInUse => {
                Err(ServeError::Listen { address: address.to_string(), what: peer_kind, error })
            }
            Some(Err(_)) | None => Self::bind(address, peer_kind),
        }
    }

    /// Takes over a bound listener.
    pub fn new(listener: TcpListener, peer_kind: &'static str) -> io::Result<Self> {
        rustix::net::listen(&listener, BACKLOG)?;
        listener.set_nonblocking(true)?;
        Ok(Self { listener, peer_kind, options: PortOptions::default() })
    }

    /// Returns another handle to the same listener, with the same options.
    pub fn try_clone(&self) -> io::Result<Self> {
        let Self { listener, peer_kind, options } = self;
        Ok(Self { listener: listener.try_clone()?, peer_kind, options: options.clone() })
    }

    /// Returns the listener, for a child process to accept on.
    pub fn into_descriptor(self) -> OwnedFd {
        self.listener.into()
    }

    /// Replaces the options.
    pub fn with(self, options: PortOptions) -> Self {
        Self { options, ..self }
    }

    /// Logs a warning if other machines can reach the port.
    pub fn warn_if_open(&self, text: &str) {
        if let Some(address) = self.listener.local_addr().ok().filter(|at| !at.ip().is_loopback()) {
            tracing::warn!(%address, "{text}");
        }
    }

    /// Warns that other machines can reach the port, unless it is protected.
    pub fn warn_unless(self, is_protected: bool) -> Self {
        if !is_protected {
            self.warn_if_open("listening beyond loopback, without TLS or authentication");
        }
        self
    }

    /// Waits until a client connects, without accepting the connection.
    pub fn wait_for_client(&self) -> impl Future<Output = io::Result<()>> + use<> {
        // Wrap the listener in a `TcpStream`, because tokio's listener cannot wait for a connection
        // without accepting it.
        let listener = self.listener.try_clone();
        async { tokio::net::TcpStream::from_std(OwnedFd::from(listener?).into())?.readable().await }
    }

    /// Like [`Self::try_clone`], but waits while the process has no free descriptor.
    pub async fn clone_when_possible(&self) -> Self {
        loop {
            match self.try_clone() {
                Ok(port) => return port,
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
    }

    /// Closes each new connection, so that its client can try another node, until the future is
    /// dropped.
    pub async fn refuse_all(&self) {
        self.clone_when_possible().await.with(PortOptions::default()).accept(drop).await;
    }

    /// Passes each new connection to `serve`, until the future is dropped.
    pub async fn accept(self, mut serve: impl FnMut(Accepted)) {
        let Self { listener, peer_kind, options } = self;
        let listener = match tokio::net::TcpListener::from_std(listener) {
            Ok(listener) => listener,
            Err(error) => return restart_owner(&format!("port for {peer_kind}"), error),
        };
        let address = listener.local_addr().ok();
        let guarded = if options.admits_other_users { None } else { address };
        let admission = Admission::new(peer_kind, options);
        let mut owner = OwnerCheck::default();
        loop {
            let accepted = listener.accept().await;
            let (socket, peer) = match accepted.and_then(|(it, peer)| Ok((it.into_std()?, peer))) {
                Ok((socket, peer)) => (socket, canonical(peer)),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection on the port for {peer_kind}");
                    sleep(RETRY_DELAY).await;
                    continue;
                }
            };
            if let Some(address) = guarded
                && !owner.admits(peer, address).await
            {
                continue;
            }
            if let Some(accepted) = admission.admit(socket, peer).await {
                serve(accepted);
            }
        }
    }
}

/// Applies a port's options and its limit to new connections. They may come from a listener in
/// another process.
pub struct Admission {
    peer_kind: &'static str,
    shared: Arc<(PortOptions, HandshakeFailures)>,
    logged: Mutex<LogRateLimit<()>>,
}

impl Admission {
    /// `peer_kind` describes the kind of peer that connects.
    pub fn new(peer_kind: &'static str, options: PortOptions) -> Self {
        let shared = Arc::new((options, HandshakeFailures::new(peer_kind)));
        Self { peer_kind, shared, logged: Mutex::default() }
    }

    /// Takes a nonblocking socket. Returns `None` if the limit has refused it.
    pub async fn admit(&self, socket: TcpStream, peer: SocketAddr) -> Option<Accepted> {
        let mut accepted =
            Accepted { socket, peer, slot: Slot::default(), shared: self.shared.clone() };
        let Some(limit) = &self.shared.0.limit else { return Some(accepted) };
        match limit.admit().await {
            Ok(slot) => {
                accepted.slot = slot;
                Some(accepted)
            }
            Err(refusal) => {
                log_refusal(&mut lock(&self.logged), self.peer_kind, peer, limit);
                accepted.refuse(refusal);
                None
            }
        }
    }
}

fn bind_dual_stack(port: u16) -> io::Result<TcpListener> {
    let socket = rustix::net::socket_with(
        AddressFamily::INET6,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        None,
    )?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    sockopt::set_ipv6_v6only(&socket, false)?;
    rustix::net::bind(&socket, &SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)))?;
    Ok(socket.into())
}

/// Gives an IPv4 client of an IPv6 socket its IPv4 address, which ACLs and limits expect.
fn canonical(mut peer: SocketAddr) -> SocketAddr {
    peer.set_ip(peer.ip().to_canonical());
    peer
}

fn log_refusal(logged: &mut LogRateLimit<()>, peer_kind: &str, peer: SocketAddr, limit: &Limit) {
    if let Some(more) = logged.admit(Instant::now(), peer.ip(), ()) {
        let MeterStatus { service, name, used, limit, .. } = limit.meter().status();
        let more = std::num::NonZero::new(more);
        tracing::warn!(%peer, service, budget = name, used, limit, more, "refused a connection: too many {peer_kind}; see `descriptors` in `[budget]`");
    }
}

/// A new connection. It can move to the thread that will serve it, which then sets it up.
pub struct Accepted {
    socket: TcpStream,
    /// The address that the client connects from.
    pub peer: SocketAddr,
    slot: Slot,
    shared: Arc<(PortOptions, HandshakeFailures)>,
}

impl Accepted {
    /// The connection's activity, for a port with [`Limit::evicting`].
    pub fn activity(&self) -> Arc<Activity> {
        self.slot.activity()
    }

    /// Sends a refusal and closes the connection. If many clients are being refused, one on a port
    /// with TLS is only disconnected.
    fn refuse(self, refusal: Bytes) {
        if refusal.is_empty() {
            return;
        }
        let Ok(permit) = REFUSALS.try_acquire() else {
            if self.shared.0.tls.is_none() {
                _ = (&self.socket).write(&refusal);
            }
            return;
        };
        tokio::spawn(timeout(REFUSAL_TIME, async move {
            let _permit = permit;
            let (mut stream, _) = self.into_stream().await?;
            stream.write_all(&refusal).await.ok()?;
            stream.shutdown().await.ok()?;
            // Closing with unread input would reset the connection, and might discard the refusal.
            while stream.read(&mut [0; 1024]).await.ok()? > 0 {}
            Some(())
        }));
    }

    /// Returns another descriptor of the socket, for another process to serve.
    pub fn duplicate(&self) -> io::Result<OwnedFd> {
        Ok(self.socket.try_clone()?.into())
    }

    /// Adds the host name that a TLS client asks for (SNI). Its first message stays in the socket.
    /// Returns `None`, and logs a failed handshake, if the client stays silent.
    pub async fn with_server_name(self) -> Option<(Self, Option<String>)> {
        let (options, failures) = &*self.shared;
        if options.tls.is_none() {
            return Some((self, None));
        }
        let socket = tokio::net::TcpStream::from_std(self.socket).ok()?;
        let name = handshakes::peek_server_name(&socket).await;
        let name = name.inspect_err(|reason| failures.log(self.peer, reason)).ok()?;
        Some((Self { socket: socket.into_std().ok()?, ..self }, name))
    }

    /// Sets up the socket without TLS.
    pub fn into_socket(self) -> io::Result<(tokio::net::TcpStream, Slot)> {
        self.shared.0.apply(&self.socket)?;
        Ok((tokio::net::TcpStream::from_std(self.socket)?, self.slot))
    }

    /// Sets up the connection for async reads and writes. Returns `None` if that fails, and logs a
    /// failed TLS handshake.
    pub async fn into_stream(self) -> Option<(Stream, Slot)> {
        let peer = self.peer;
        let shared = self.shared.clone();
        let (socket, slot) = self.into_socket().ok()?;
        let (options, failures) = &*shared;
        slot.wait_for_input(&socket).await.ok()?;
        let Some(tls) = &options.tls else { return Some((Stream::Plain(socket), slot)) };
        // Box the handshake's future, so that it does not enlarge the task of every plaintext connection.
        let stream = Box::pin(secure(socket, tls.current(), options.also_plain)).await;
        Some((stream.inspect_err(|reason| failures.log(peer, reason)).ok()?, slot))
    }

    /// Like [`Self::into_stream`], but for callers that wait for readiness themselves.
    pub async fn into_channel(self) -> Option<(Channel, Slot)> {
        let (stream, slot) = self.into_stream().await?;
        Some((stream.into(), slot))
    }
}

async fn secure(
    socket: tokio::net::TcpStream,
    tls: Arc<ServerConfig>,
    also_plain: bool,
) -> io::Result<Stream> {
    let mut first = [0];
    if also_plain
        && timeout(handshakes::TIMEOUT, socket.peek(&mut first)).await?? == 1
        && first[0] != TLS_HANDSHAKE
    {
        return Ok(Stream::Plain(socket));
    }
    Ok(Stream::Tls(Box::new(handshakes::accept(socket, tls).await?)))
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use tokio::sync::mpsc::unbounded_channel;

    use super::*;
    use crate::budget::{Meter, Unit};
    use crate::os::raise_open_files;
    use crate::threads::tasks::spawn_blocking;

    /// ZK-11: the listen backlog is large enough for all the clients that reconnect when a leader
    /// fails.
    #[tokio::test]
    async fn the_listen_backlog_is_larger_than_the_default() {
        const CLIENTS: usize = 1_500;
        let most = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap_or_default();
        if most.trim().parse().unwrap_or(0) < CLIENTS {
            return; // the system's backlog limit is too low
        }
        raise_open_files();
        let port = Port::bind("127.0.0.1:0", "clients").unwrap();
        let address = port.listener.local_addr().unwrap();
        let timeout = Duration::from_secs(20);
        let connect = |_| TcpStream::connect_timeout(&address, timeout).unwrap();
        let waiting: Vec<TcpStream> = (0..CLIENTS).map(connect).collect();
        assert_eq!(waiting.len(), CLIENTS);
    }

    #[tokio::test]
    async fn a_dual_stack_port_sees_each_client_in_its_own_family() {
        let has_ipv6 = TcpListener::bind("[::1]:0").is_ok();
        let port = Port::bind_families("0.0.0.0:0", true, "clients").unwrap();
        let number = port.listener.local_addr().unwrap().port();
        let (sender, mut accepted) = unbounded_channel();
        tokio::spawn(port.accept(move |connection| drop(sender.send(connection))));
        for host in ["127.0.0.1"].into_iter().chain(has_ipv6.then_some("::1")) {
            let client = TcpStream::connect((host, number)).unwrap();
            assert_eq!(accepted.recv().await.unwrap().peer, client.local_addr().unwrap());
        }
    }

    /// Opens a port with room for one connection, and connects twice. Returns the second client,
    /// and the first and further connections that the port passes on.
    async fn connect_twice(
        limit: Limit,
    ) -> (TcpStream, Accepted, tokio::sync::mpsc::UnboundedReceiver<Accepted>) {
        let mut port = Port::bind("127.0.0.1:0", "clients").unwrap();
        port.options.limit = Some(limit);
        let [_first, second] =
            [(); 2].map(|()| TcpStream::connect(port.listener.local_addr().unwrap()).unwrap());
        let (sender, mut accepted) = unbounded_channel();
        tokio::spawn(port.accept(move |connection| drop(sender.send(connection))));
        (second, accepted.recv().await.unwrap(), accepted)
    }

    #[tokio::test]
    async fn at_a_waiting_limit_a_client_is_served_when_another_leaves() {
        let meter = Meter::unlisted("connections", Unit::Descriptors, 1);
        let (second, first, mut accepted) = connect_twice(Limit::metered_waiting(meter)).await;
        tokio::task::yield_now().await;
        assert!(accepted.is_empty());
        drop(first);
        assert_eq!(accepted.recv().await.unwrap().peer, second.local_addr().unwrap());
    }

    #[tokio::test]
    async fn a_new_client_evicts_a_silent_one() {
        let meter = Meter::unlisted("connections", Unit::Descriptors, 1);
        let (second, first, mut accepted) = connect_twice(Limit::evicting(meter)).await;
        assert!(first.activity().unless_evicted(std::future::pending::<()>()).await.is_none());
        drop(first);
        assert_eq!(accepted.recv().await.unwrap().peer, second.local_addr().unwrap());
    }

    #[tokio::test]
    async fn at_a_refusing_limit_a_client_is_told_why() {
        let meter = Meter::unlisted("connections", Unit::Descriptors, 1);
        let limit = Limit::metered(meter.clone(), "full".to_owned());
        let (mut second, _first, accepted) = connect_twice(limit).await;
        second.write_all(b"a request that is never read").unwrap();
        let read = spawn_blocking(move || {
            let mut text = String::new();
            second.read_to_string(&mut text).map(|_| text)
        });
        assert_eq!(read.await.unwrap().unwrap(), "full");
        assert!(accepted.is_empty());
        assert_eq!((meter.used(), meter.status().refusals), (1, 1));
    }
}
