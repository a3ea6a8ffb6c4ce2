//! A `quorate-guest` child process, and the packet socket that serves as its standard input.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::process::Stdio;

use quorate_contracts::{NodeId, WireFormat};
use quorate_guests::{CONTROL_VERSION, Order, Report};
use quorate_runtime::net::child::{socket_pair, try_send};
use tokio::net::UnixDatagram;
use tokio::process::{Child, Command};

pub(super) struct Process {
    pub(super) id: Option<u32>,
    /// The nodes to which a connection is currently being opened for this process.
    pub(super) dialling: RefCell<BTreeSet<NodeId>>,
    socket: UnixDatagram,
}

impl Process {
    /// Starts the child process and sends it `first` as its initial message. Dropping the returned
    /// `Child` kills the process.
    pub(super) fn start(mut command: Command, first: &Order) -> io::Result<(Self, Child)> {
        let (own, theirs) = socket_pair()?;
        let own = std::os::unix::net::UnixDatagram::from(own);
        own.set_nonblocking(true)?;
        own.send(&first.encoded())?;
        command.arg(format!("--control={CONTROL_VERSION}"));
        let child = command.stdin(theirs).stdout(Stdio::null()).kill_on_drop(true).spawn()?;
        // If memory runs out, the kernel kills the process rather than the node. Some containers
        // forbid this.
        _ = child.id().map(|id| std::fs::write(format!("/proc/{id}/oom_score_adj"), "500"));
        let socket = UnixDatagram::from_std(own)?;
        Ok((Self { id: child.id(), dialling: RefCell::default(), socket }, child))
    }

    pub(super) async fn order(&self, order: &Order) {
        // Ignore the error: `report` detects that the process has exited.
        _ = self.socket.send(&order.encoded()).await;
    }

    /// Sends an order, unless the process is not reading.
    pub(super) fn try_order(&self, order: &Order) {
        _ = try_send(&self.socket, &order.encoded(), &[]);
    }

    /// Receives the next report. Returns `None` once the process has exited.
    pub(super) async fn report(&self, buffer: &mut [u8]) -> Option<Report> {
        let length = match self.socket.recv(buffer).await {
            // Retry once. If the process exited without reading all its messages, `recv` returns an
            // error before it returns the remaining reports.
            Err(_) => self.socket.recv(buffer).await.ok()?,
            Ok(length) => length,
        };
        Report::from_slice(&buffer[..length]).ok()
    }

    /// Passes a connection to the process. If the process is not reading, the connection is closed
    /// and the peer will reconnect.
    pub(super) fn pass(&self, order: &Order, fds: &[OwnedFd]) {
        _ = try_send(&self.socket, &order.encoded(), &Vec::from_iter(fds.iter().map(AsFd::as_fd)));
    }
}
