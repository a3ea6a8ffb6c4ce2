//! Runs clients' TLS handshakes on worker threads. Each handshake can take milliseconds of CPU
//! time. Without the workers, thousands of reconnecting clients could delay heartbeats long enough
//! to trigger an election.
//!
//! Handshakes between members do not use these workers, so they never queue behind client
//! handshakes.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustix::net::{RecvFlags, recv};
use rustls::ServerConfig;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::slots::Slots;
use crate::threads::supervision::spawn_essential_thread;
use crate::threads::sync::{Mutex, lock};

/// How long a client may take to start its handshake. A second timeout of the same length applies
/// to finishing it. Time spent waiting in the queue does not count.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
/// After this long, a handshake no longer counts towards the concurrency limit, so that slow
/// clients do not block others.
const SLOT_TIME: Duration = Duration::from_millis(100);
/// The most bytes that rustls reads at once. Even a ClientHello with a post-quantum key is under 2 KiB.
const HELLO_BYTES_MAX: usize = 4096;
const WORKERS_MAX: usize = 8;
/// The workers run at a lower priority than the threads that serve connected clients.
const NICENESS: i32 = 5;

/// Limits the number of concurrent handshakes. When many clients reconnect at once, this lets the
/// first ones finish without competing with all the others.
static SLOTS: Slots = Slots::new(64);

/// Completes the server's side of a handshake. The socket stays registered with the caller's runtime.
pub(crate) async fn accept(
    socket: TcpStream,
    config: Arc<ServerConfig>,
) -> io::Result<TlsStream<TcpStream>> {
    next_worker()?.spawn(complete_handshake(socket, config)).await?
}

/// Reads the server name (SNI) from a ClientHello without consuming it. Returns `None` for any other input,
/// so that the handshake itself reports the error.
pub(crate) async fn peek_server_name(socket: &TcpStream) -> io::Result<Option<String>> {
    let peek = || {
        let mut input = [0; HELLO_BYTES_MAX];
        let (length, _) = recv(socket, &mut input, RecvFlags::PEEK)?;
        let mut parser = rustls::server::Acceptor::default();
        parser.read_tls(&mut &input[..length])?;
        match parser.accept() {
            Ok(Some(hello)) => Ok(hello.client_hello().server_name().map(Into::into)),
            Ok(None) if length < input.len() => Err(io::ErrorKind::WouldBlock.into()),
            Ok(None) | Err(_) => Ok(None),
        }
    };
    let wait_for_hello = async {
        loop {
            let is_closed = socket.ready(Interest::READABLE).await?.is_read_closed();
            match socket.try_io(Interest::READABLE, peek) {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                Err(_) if is_closed => return Ok(None),
                Err(_) => {}
                Ok(name) => return Ok(name),
            }
        }
    };
    timeout(TIMEOUT, wait_for_hello).await?
}

async fn complete_handshake(
    socket: TcpStream,
    config: Arc<ServerConfig>,
) -> io::Result<TlsStream<TcpStream>> {
    timeout(TIMEOUT, socket.readable()).await??;
    let slot = SLOTS.acquire(&socket).await?;
    let mut handshake = TlsAcceptor::from(config).accept(socket);
    if let Ok(finished) = timeout(SLOT_TIME, &mut handshake).await {
        return finished;
    }
    drop(slot);
    timeout(TIMEOUT, handshake).await?
}

/// Picks a worker in round-robin order. There is one worker for every two cores, and each is
/// started on first use.
fn next_worker() -> io::Result<Handle> {
    static COUNT: LazyLock<usize> = LazyLock::new(|| {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        (cores / 2).clamp(1, WORKERS_MAX)
    });
    static WORKERS: Mutex<Vec<Handle>> = Mutex::new(Vec::new());
    let mut workers = lock(&WORKERS);
    if workers.len() < *COUNT {
        workers.push(start_worker()?);
    }
    workers.rotate_right(1);
    Ok(workers[0].clone())
}

fn start_worker() -> io::Result<Handle> {
    // New clients and the input of running handshakes arrive through Tokio's global queue. Check it after
    // every task, so that they do not wait behind a series of slow signatures.
    let runtime = Builder::new_current_thread().global_queue_interval(1).enable_time().build()?;
    let handle = runtime.handle().clone();
    spawn_essential_thread("tls handshakes", move || {
        // On Linux this affects only the calling thread.
        _ = rustix::process::nice(NICENESS);
        runtime.block_on(std::future::pending::<()>());
    })?;
    Ok(handle)
}
