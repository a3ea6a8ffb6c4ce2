//! How other services use the file system: by WebHDFS requests inside the process, or through a grant for a child
//! process.

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use hyper::Request;
use tokio::sync::{mpsc, oneshot};

/// With this many orders queued, callers wait.
const ORDERS_MAX: usize = 256;

/// The way to this node's file service, from any thread.
#[derive(Clone)]
pub(crate) struct FileSystem(mpsc::Sender<FileOrder>);

/// A WebHDFS reply. 2xx is done, 4xx is refused, and 5xx is unknown.
pub(crate) struct FileReply {
    pub(crate) status: u16,
    pub(crate) body: Bytes,
}

/// Lets a process on this machine act as one user, until it is dropped.
pub(crate) struct Grant {
    /// A loopback port that serves WebHDFS without TLS.
    pub(crate) address: SocketAddr,
    pub(crate) token: String,
    pub(super) _revoke: oneshot::Sender<()>,
}

/// What the file service receives. An empty `user` is the superuser.
pub(crate) enum FileOrder {
    Call { user: String, request: Box<Request<Bytes>>, answer: Answer<FileReply> },
    Grant { user: String, answer: Answer<Grant> },
}

type Answer<T> = oneshot::Sender<io::Result<T>>;

impl FileSystem {
    pub(super) fn new() -> (Self, mpsc::Receiver<FileOrder>) {
        let (sender, orders) = mpsc::channel(ORDERS_MAX);
        (Self(sender), orders)
    }

    /// Makes a request as `user`, or as the superuser if that is empty. `target` is the encoded path and query. There
    /// are no redirects. After an error the outcome is unknown.
    pub(crate) async fn call(
        &self,
        user: &str,
        method: &str,
        target: &str,
        body: Bytes,
    ) -> io::Result<FileReply> {
        let request = Request::builder().method(method).uri(target).body(body);
        let request = Box::new(request.map_err(io::Error::other)?);
        self.order(|answer| FileOrder::Call { user: user.into(), request, answer }).await
    }

    pub(crate) async fn grant(&self, user: &str) -> io::Result<Grant> {
        self.order(|answer| FileOrder::Grant { user: user.into(), answer }).await
    }

    async fn order<T>(&self, order: impl FnOnce(Answer<T>) -> FileOrder) -> io::Result<T> {
        let (answer, answered) = oneshot::channel();
        // If the service has stopped, the dropped order says so.
        _ = self.0.send(order(answer)).await;
        answered.await.map_err(|_| io::Error::other("the file service has stopped on this node"))?
    }
}
