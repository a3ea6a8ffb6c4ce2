//! Runs clients' TLS handshakes on worker threads. Each handshake can take milliseconds of CPU
//! time. Without the workers, thousands of reconnecting clients could delay heartbeats long enough
//! to trigger an election.
//!
//! Handshakes between members do not use these workers, so they never queue behind client
//! handshakes.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use rustls::ServerConfig;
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
    // New clients and the input of running handshakes arrive through the global queue. They must
    // not wait there behind signatures.
    let runtime = Builder::new_current_thread().global_queue_interval(1).enable_time().build()?;
    let handle = runtime.handle().clone();
    spawn_essential_thread("tls handshakes", move || {
        // On Linux this affects only the calling thread.
        _ = rustix::process::nice(NICENESS);
        runtime.block_on(std::future::pending::<()>());
    })?;
    Ok(handle)
}
