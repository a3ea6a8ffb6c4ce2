//! Performs the socket actions that a server or a gateway requests.

use std::rc::Rc;
use std::sync::Arc;

use quorate_redis::{ConnectionId, Port as PortKind, Request, Response};
use quorate_runtime::net::Port;
use tokio::sync::Notify;
use tokio::task::JoinHandle;

use super::output::OutputBudget;
use super::sockets::{Socket, Sockets};

pub(super) struct Connections {
    pub(super) sockets: Rc<Sockets>,
    pub(super) output: Rc<OutputBudget>,
    ports: Vec<(PortKind, Rc<Port>)>,
    acceptors: Vec<JoinHandle<()>>,
    /// Sockets that have had replies queued during this event loop iteration.
    unflushed: Vec<Rc<Socket>>,
}

impl Connections {
    pub(super) fn new(
        ports: Vec<(PortKind, Port)>,
        output_bytes: usize,
        waker: Arc<Notify>,
    ) -> Self {
        let sockets = Sockets::new(waker);
        let output = Rc::new(OutputBudget::new(output_bytes));
        let ports = ports.into_iter().map(|(kind, port)| (kind, Rc::new(port))).collect();
        Self { sockets, output, ports, acceptors: Vec::new(), unflushed: Vec::new() }
    }

    /// Starts or stops accepting clients. The ports stay open for another process.
    pub(super) fn set_accepting(&mut self, accepts: bool) {
        if !accepts {
            self.acceptors.drain(..).for_each(|acceptor| acceptor.abort());
        } else if self.acceptors.is_empty() {
            for (kind, port) in &self.ports {
                self.acceptors.push(self.sockets.clone().accept(*kind, port.clone()));
            }
        }
    }

    pub(super) fn close_ports(&mut self) {
        self.set_accepting(false);
        self.ports.clear();
    }

    fn socket(&self, id: ConnectionId) -> Option<Rc<Socket>> {
        self.sockets.open.borrow().get(&id).cloned()
    }

    /// Returns `None` if the connection has closed.
    pub(super) fn apply(&mut self, response: Response) -> Option<()> {
        match response {
            Response::Send(id, bytes) => {
                let socket = self.socket(id)?;
                let length = bytes.len();
                socket.outbox.push_owned(bytes);
                self.unflushed.push(socket);
                self.output.add(length, &self.sockets);
            }
            Response::Close(id) => self.socket(id)?.close(),
            Response::Throttle(id, is_throttled) => self.socket(id)?.throttle(is_throttled),
            Response::AwaitWritable(id) => {
                let socket = self.socket(id)?;
                let sockets = self.sockets.clone();
                let resume = move || sockets.push(Request::Writable(id));
                match self.output.must_pause(socket.outbox.backlog()) {
                    true => socket.outbox.on_sent(resume),
                    false => resume(),
                }
            }
            Response::AwaitRoom => self.output.report_room_soon(&self.sockets),
            Response::CaughtUp(..) => {}
        }
        Some(())
    }

    pub(super) fn flush(&mut self) {
        self.unflushed.drain(..).for_each(|socket| socket.outbox.flush());
    }
}
