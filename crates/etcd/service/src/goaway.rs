//! Graceful shutdown using HTTP/2 GOAWAY. The server answers calls that arrived before the GOAWAY
//! and ignores later ones. A client can safely retry an ignored call on another node, whereas an
//! error response would not tell it whether the call took effect.

use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::time::Duration;

use super::connection_state::ConnectionState;
use super::stopping::Stopping;

/// The time limit for the final flush. A slow reader may lose the last messages.
const TIMEOUT: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_millis(5);
/// Closed connections are pruned when the list has doubled in size and has at least this many
/// entries.
const FEW: usize = 64;

/// The HTTP/2 connections that one thread serves.
#[derive(Default)]
pub(super) struct Http2Connections {
    open: RefCell<Vec<Weak<ConnectionState>>>,
    forget_at: std::cell::Cell<usize>,
}

impl Http2Connections {
    /// Registers a new connection.
    pub(super) fn register(&self, wire: &Rc<ConnectionState>) {
        let mut open = self.open.borrow_mut();
        if open.len() >= self.forget_at.get().max(FEW) {
            open.retain(|wire| wire.strong_count() > 0);
            self.forget_at.set(2 * open.len());
        }
        open.push(Rc::downgrade(wire));
    }

    /// Sends GOAWAY on every connection.
    pub(super) fn send_goaway(&self) {
        self.wires().iter().for_each(|wire| wire.output().leave());
    }

    /// Waits until all responses have ended and all output is written, or the time limit passes.
    pub(super) async fn flush(&self, stopping: &Stopping) {
        let sent = async {
            while stopping.has_open_responses()
                || self.wires().iter().any(|wire| !wire.state().pending().is_empty())
            {
                tokio::time::sleep(POLL).await;
            }
        };
        drop(tokio::time::timeout(TIMEOUT, sent).await);
    }

    fn wires(&self) -> Vec<Rc<ConnectionState>> {
        self.open.borrow().iter().filter_map(Weak::upgrade).collect()
    }
}
