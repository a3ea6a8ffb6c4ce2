//! Graceful shutdown of calls without GOAWAY: the JSON gateway, WebSockets and all of HTTP/1.1. A
//! call that is still open gets the error `server stopped`, and its response ends properly.

use std::rc::Rc;

use quorate_etcd::Refusal;
use quorate_etcd::grpc::Status;
use tokio::sync::watch;

/// The shutdown state of one thread.
#[derive(Default)]
pub(super) struct Stopping {
    has_stopped: watch::Sender<bool>,
    responses: Rc<()>,
}

/// Delays the shutdown briefly, until a response has been passed to its connection.
pub(super) struct OpenResponse(#[expect(dead_code, reason = "it is only counted")] Rc<()>);

impl Stopping {
    /// Ends all calls that are still waiting. Call this only after the group has sent its last replies.
    pub(super) fn stop(&self) {
        self.has_stopped.send_replace(true);
    }

    /// Runs a call that can wait indefinitely, until the node stops.
    pub(super) async fn unless_stopped<T>(
        &self,
        call: impl Future<Output = T>,
    ) -> Result<T, Status> {
        let mut has_stopped = self.has_stopped.subscribe();
        tokio::select! {
            biased;
            ended = call => Ok(ended),
            _ = has_stopped.wait_for(|it| *it) => Err(Refusal::Stopped.into()),
        }
    }

    pub(super) fn open_response(&self) -> OpenResponse {
        OpenResponse(self.responses.clone())
    }

    pub(super) fn has_open_responses(&self) -> bool {
        Rc::strong_count(&self.responses) > 1
    }
}
