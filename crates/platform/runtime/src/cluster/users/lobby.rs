//! Limits the number of unauthenticated connections on a port.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;

use crate::threads::sync::lock;

/// The set of connections that have not logged in yet. When it is full, a new connection evicts the oldest. A
/// legitimate client logs in at once, so idle unauthenticated connections cannot lock it out.
#[derive(Clone)]
pub struct Lobby {
    seats_max: usize,
    seats: Arc<Mutex<Seats>>,
}

#[derive(Default)]
struct Seats {
    next: u64,
    taken: BTreeMap<u64, oneshot::Sender<()>>,
}

/// A connection's place in the lobby. The connection drops it when it logs in.
pub struct LobbySlot {
    number: u64,
    seats: Arc<Mutex<Seats>>,
}

/// Notifies a connection that it has been evicted from the lobby.
pub struct Eviction(oneshot::Receiver<()>);

impl Eviction {
    /// Completes when the connection is evicted. The caller must then close the connection.
    pub async fn wait(self) {
        if self.0.await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl Lobby {
    /// The lobby of a port that admits this many connections.
    pub fn new(connections_max: u64) -> Self {
        Self { seats_max: (connections_max as usize / 4).max(1), seats: Arc::default() }
    }

    pub(super) fn enter(&self) -> (LobbySlot, Eviction) {
        let (evict, evicted) = oneshot::channel();
        let mut seats = lock(&self.seats);
        if seats.taken.len() >= self.seats_max
            && let Some((_, oldest)) = seats.taken.pop_first()
        {
            _ = oldest.send(());
        }
        let number = seats.next;
        seats.next += 1;
        seats.taken.insert(number, evict);
        (LobbySlot { number, seats: self.seats.clone() }, Eviction(evicted))
    }
}

impl Drop for LobbySlot {
    fn drop(&mut self) {
        lock(&self.seats).taken.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_full_lobby_evicts_the_oldest_connection_that_has_not_logged_in() {
        let lobby = Lobby::new(8);
        let (_, logged_in) = lobby.enter();
        let [(_a, oldest), (_b, older), (_c, newest)] = [(); 3].map(|()| lobby.enter());
        let evicted =
            [logged_in, oldest, older, newest].map(|it| it.wait().now_or_never().is_some());
        assert_eq!(evicted, [false, true, false, false]);
    }
}
