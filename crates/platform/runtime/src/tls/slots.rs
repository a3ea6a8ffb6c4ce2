//! Limits the number of concurrent TLS handshakes, and admits the newest waiting client first.
//!
//! A client gives up after a timeout and connects again. In a first-in, first-out queue that is
//! longer than this timeout, every client would give up before its turn, and the retries would keep
//! the queue that long. The newest client has the most time left.

use std::io;

use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use crate::threads::sync::{Mutex, lock};

/// A last-in, first-out semaphore.
pub(super) struct Slots(Mutex<State>);

struct State {
    free: usize,
    waiting: Vec<oneshot::Sender<Slot>>,
}

/// The permission to run one handshake. Dropping it admits the next client.
pub(super) struct Slot(&'static Slots);

impl Slots {
    pub(super) const fn new(free: usize) -> Self {
        Self(Mutex::new(State { free, waiting: Vec::new() }))
    }

    /// Waits for a slot for a socket that has input. Fails if the client disconnects while it
    /// waits, because answering its buffered `ClientHello` would waste a signature.
    pub(super) async fn acquire(&'static self, socket: &TcpStream) -> io::Result<Slot> {
        let turn = {
            let mut state = lock(&self.0);
            if state.free > 0 {
                state.free -= 1;
                return Ok(Slot(self));
            }
            let (sender, turn) = oneshot::channel();
            state.waiting.push(sender);
            turn
        };
        let slot = turn.await.map_err(io::Error::other)?;
        if socket.ready(Interest::READABLE).await?.is_read_closed() {
            let reason = "the client disconnected while it waited for other handshakes";
            return Err(io::Error::new(io::ErrorKind::ConnectionAborted, reason));
        }
        Ok(slot)
    }

    /// Removes the newest waiter. If there is none, counts one more slot as free.
    fn next_waiter_or_free(&self) -> Option<oneshot::Sender<Slot>> {
        let mut state = lock(&self.0);
        let newest = state.waiting.pop();
        if newest.is_none() {
            state.free += 1;
        }
        newest
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        while let Some(waiter) = self.0.next_waiter_or_free() {
            let Err(unsent) = waiter.send(Self(self.0)) else { return };
            // That waiter has gone. Forget the slot, because dropping it would release it a second time.
            std::mem::forget(unsent);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    /// Returns a client that has sent something, and the server's end of its connection.
    async fn connect() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.write_all(b"hello").await.unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        socket.readable().await.unwrap();
        (client, socket)
    }

    #[tokio::test]
    async fn the_newest_client_that_still_waits_goes_first() {
        static SLOTS: Slots = Slots::new(1);
        let (_client, socket) = connect().await;
        let running = SLOTS.acquire(&socket).await.unwrap();
        let [mut older, mut newer, cancelled] = [(); 3].map(|()| {
            let mut waiter = Box::pin(SLOTS.acquire(&socket));
            assert!(waiter.as_mut().now_or_never().is_none());
            waiter
        });
        drop(cancelled);
        drop(running);
        assert!(older.as_mut().now_or_never().is_none());
        drop(newer.as_mut().await.unwrap());
        drop(older.await.unwrap());
        assert_eq!(lock(&SLOTS.0).free, 1);
    }

    #[tokio::test]
    async fn a_client_that_has_disconnected_gets_no_slot() {
        static SLOTS: Slots = Slots::new(1);
        let (client, socket) = connect().await;
        let running = SLOTS.acquire(&socket).await.unwrap();
        let mut waiter = Box::pin(SLOTS.acquire(&socket));
        assert!(waiter.as_mut().now_or_never().is_none());
        drop(client);
        while !socket.ready(Interest::READABLE).await.unwrap().is_read_closed() {
            tokio::task::yield_now().await;
        }
        drop(running);
        assert!(waiter.await.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionAborted));
        assert_eq!(lock(&SLOTS.0).free, 1);
    }
}
