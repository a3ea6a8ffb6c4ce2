//! Watch and keep-alive streams. A stream ends when its connection closes. To resume a watch on
//! another server, open a new watch that starts after the last revision received.

use bytes::Bytes;
use prost::Message;

use super::shell::{Stream, while_alive};
use super::{Kv, KvError, pb};

/// A stream of watch events.
pub struct Watching(Received<pb::WatchResponse>);

/// A bidirectional stream that yields replies and accepts further requests.
pub struct Received<M> {
    stream: Stream,
    message: std::marker::PhantomData<fn() -> M>,
}

impl<M: Message + Default> Received<M> {
    /// Waits for the next reply, or returns `None` if the stream ended cleanly. There is no timeout, but a dead or
    /// stalled server causes an error within a few seconds. This method is cancel-safe.
    pub async fn next(&mut self) -> Option<Result<M, KvError>> {
        let Stream { server, responses, .. } = &mut self.stream;
        let next = async { responses.next().await.transpose() };
        let message = while_alive(server, next).await.transpose()?;
        Some(
            message
                .map_err(KvError::from)
                .and_then(|message| quorate_etcd::grpc::decode(message).map_err(KvError::Failed)),
        )
    }

    /// Sends another request on the stream.
    pub async fn ask(&self, request: &impl Message) -> Result<(), KvError> {
        let sent = self.stream.requests.send(request.encode_to_vec().into()).await;
        sent.map_err(|_| KvError::Unreachable("the stream has ended".to_string()))
    }
}

impl Watching {
    /// Waits for the next response, which either contains events or reports that a watch has ended.
    pub async fn next(&mut self) -> Option<Result<pb::WatchResponse, KvError>> {
        self.0.next().await
    }
}

impl Kv {
    /// Watches a range of keys.
    pub async fn watch(&self, create: pb::WatchCreateRequest) -> Result<Watching, KvError> {
        let create = pb::watch_request::RequestUnion::CreateRequest(create);
        let request = pb::WatchRequest { request_union: Some(create) };
        self.begin("/etcdserverpb.Watch/Watch", &request).await.map(Watching)
    }

    /// Renews a lease and returns a keep-alive stream. Each request sent on the stream renews the
    /// lease again.
    pub async fn keep_alive(
        &self,
        id: i64,
    ) -> Result<Received<pb::LeaseKeepAliveResponse>, KvError> {
        let request = pb::LeaseKeepAliveRequest { id };
        self.begin("/etcdserverpb.Lease/LeaseKeepAlive", &request).await
    }

    /// Opens any streaming method by its gRPC name and sends the first request.
    pub async fn begin<M>(
        &self,
        method: &str,
        first: &impl Message,
    ) -> Result<Received<M>, KvError> {
        let first = Bytes::from(first.encode_to_vec());
        let stream = self.servers.stream(method, &first).await?;
        Ok(Received { stream, message: std::marker::PhantomData })
    }
}
