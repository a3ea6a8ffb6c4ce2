//! Limits the number of large replies in memory, across all transports. Each large reply needs a
//! permit (`ReplyPermit`).
//!
//! A permit is held until the reply is sent or the client times out (`connection_state::READ_TIMEOUT`). That
//! can take a long time, so a call must hold no other resource while it waits for a permit. For
//! this reason, `unary` reserves request memory only after it has the permit. Similarly, `ranges`
//! drops its first chunk before waiting and reads it again afterwards.

use std::sync::Arc;

use bytes::Bytes;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::request_op::Request as Op;
use quorate_etcd::server::Request;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum number of concurrent large replies. A chunked reply keeps two chunks in memory. A
/// reply that cannot be split is kept in memory in full.
const REPLIES_MAX: usize = 64;
/// Replies with at most this many keys do not need a permit. This exempts elections, which often
/// read only the first key of a large range.
const FEW_KEYS: i64 = 16;

/// The pool of permits.
#[derive(Clone)]
pub(super) struct ReplyPermits(Arc<Semaphore>);

/// A permit for one large reply, released on drop.
pub(super) type ReplyPermit = OwnedSemaphorePermit;

impl Default for ReplyPermits {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(REPLIES_MAX)))
    }
}

impl ReplyPermits {
    /// Waits for a permit.
    pub(super) async fn take(&self) -> Option<ReplyPermit> {
        self.0.clone().acquire_owned().await.ok()
    }

    /// Takes a permit if one is free.
    pub(super) fn take_now(&self) -> Option<ReplyPermit> {
        self.0.clone().try_acquire_owned().ok()
    }

    /// Waits for a permit if the reply to this request may be large.
    pub(super) async fn take_for(&self, request: &Request) -> Option<ReplyPermit> {
        if may_be_large(request) { self.take().await } else { None }
    }
}

/// Attaches a permit to a buffer. The permit is released when the last slice of the buffer is
/// dropped.
pub(super) fn with_permit(bytes: Bytes, permit: Option<ReplyPermit>) -> Bytes {
    match permit {
        Some(permit) => Bytes::from_owner(PermittedBytes { bytes, _permit: permit }),
        None => bytes,
    }
}

struct PermittedBytes {
    bytes: Bytes,
    _permit: ReplyPermit,
}

impl AsRef<[u8]> for PermittedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Whether the reply to a request can contain more than `FEW_KEYS` keys.
pub(super) fn may_be_large(request: &Request) -> bool {
    let keys = match request {
        Request::Range(range) => keys_of_range(range),
        Request::DeleteRange(delete) => keys_of_delete(delete),
        Request::Txn(txn) => keys_of_txn(txn),
        _ => 0,
    };
    keys > FEW_KEYS
}

fn keys_of_range(range: &pb::RangeRequest) -> i64 {
    match range.limit {
        _ if range.count_only => 0,
        _ if range.range_end.is_empty() => 1,
        limit if limit > 0 => limit,
        _ => i64::MAX,
    }
}

fn keys_of_delete(delete: &pb::DeleteRangeRequest) -> i64 {
    match delete.prev_kv {
        false => 0,
        true if delete.range_end.is_empty() => 1,
        true => i64::MAX,
    }
}

fn keys_of_txn(txn: &pb::TxnRequest) -> i64 {
    let keys = |ops: &[pb::RequestOp]| ops.iter().map(keys_of_op).fold(0, i64::saturating_add);
    keys(&txn.success).max(keys(&txn.failure))
}

fn keys_of_op(op: &pb::RequestOp) -> i64 {
    match &op.request {
        Some(Op::RequestRange(range)) => keys_of_range(range),
        Some(Op::RequestPut(put)) => put.prev_kv.into(),
        Some(Op::RequestDeleteRange(delete)) => keys_of_delete(delete),
        Some(Op::RequestTxn(nested)) => keys_of_txn(nested),
        None => 0,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::path::PathBuf;
    use std::pin::{Pin, pin};
    use std::rc::Rc;
    use std::task::{self, Poll, Waker};
    use std::time::Duration;

    use prost::Message;
    use quorate_contracts::{GroupId, NodeId};
    use quorate_etcd::messages::etcdserverpb::response_op::Response as OpReply;
    use quorate_etcd::messages::mvccpb::KeyValue;
    use quorate_etcd::server::{Context, Response};
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};
    use tokio::sync::Notify;
    use tokio::time::{sleep, timeout};

    use super::super::api::{Api, NodeInfo, Schemes, Shared};
    use super::super::connection_state::tests::asked;
    use super::super::group_handle::GroupHandle;
    use super::super::message::{Caller, GroupMessage};
    use super::super::outgoing::{Outgoing, Reply};
    use super::super::{gateway, listen, ranges};
    use super::*;
    use quorate_runtime::groups::Inbox;
    use quorate_runtime::threads::Remote;
    use quorate_runtime::threads::event_loop::RequestQueue;

    /// Creates an `Api` that has no store behind it. Also returns the queue that receives its
    /// calls.
    pub(crate) fn api() -> (Rc<Api>, RequestQueue<GroupMessage>) {
        let inbox = Inbox::new(Arc::new(Notify::new()));
        let info = NodeInfo {
            control: Remote::channel().0,
            cluster_id: quorate_contracts::ClusterId(1),
            node: NodeId(1),
            schemes: Schemes { peer: "http", client: "http" },
            limits: crate::api::ApiLimits {
                request_bytes_max: 1 << 20,
                quota_bytes: 1 << 30,
                learners_max: 1,
            }
            .into(),
            catalog: quorate_runtime::catalog::Catalog(&[]),
            names: Vec::new(),
            log: PathBuf::new(),
            users: None,
        };
        let queue = inbox.requests(GroupId::KEY_VALUE);
        (Api::new(GroupHandle::new(queue.clone()), info, Shared::new(Default::default(), 1)), queue)
    }

    fn poll<F: Future>(call: Pin<&mut F>) -> Poll<F::Output> {
        call.poll(&mut task::Context::from_waker(Waker::noop()))
    }

    /// Answers the next queued call. Returns false if there is none.
    fn answer(queue: &RequestQueue<GroupMessage>, response: Response) -> bool {
        match queue.take().pop_front() {
            Some(GroupMessage::Call { caller: Caller::Task(task), .. }) => {
                task.send((Ok(Box::new(response)), Default::default())).is_ok()
            }
            _ => false,
        }
    }

    /// Asserts that a call waits for a permit before it reaches the store, and that the permit is
    /// released together with the reply.
    async fn assert_takes_a_permit<T>(
        api: &Api,
        queue: &RequestQueue<GroupMessage>,
        call: impl Future<Output = T>,
        response: Response,
    ) {
        let mut call = pin!(call);
        let places = &api.shared.large.0;
        places.forget_permits(REPLIES_MAX);
        assert!(poll(call.as_mut()).is_pending() && queue.take().is_empty(), "it does not wait");
        places.add_permits(1);
        assert!(poll(call.as_mut()).is_pending());
        assert!(answer(queue, response), "the store is not asked");
        let reply = call.await;
        assert_eq!(places.available_permits(), 0, "the reply is still there");
        drop(reply);
        assert_eq!(places.available_permits(), 1);
        places.add_permits(REPLIES_MAX - 1);
    }

    fn all() -> pb::RangeRequest {
        pb::RangeRequest { key: vec![0].into(), range_end: vec![0].into(), ..Default::default() }
    }

    fn txn(ops: Vec<Op>) -> pb::TxnRequest {
        let success = ops.into_iter().map(|op| pb::RequestOp { request: Some(op) }).collect();
        pb::TxnRequest { success, ..Default::default() }
    }

    /// KV-1, KV-8: large ranges also need a permit when they come through the gateway or in a transaction.
    #[tokio::test]
    async fn large_gateway_and_txn_replies_take_a_permit() {
        let (api, queue) = api();
        let large = KeyValue { value: vec![b'x'; 2 << 20].into(), ..Default::default() };
        let range = pb::RangeResponse { kvs: vec![large], ..Default::default() };
        let json = hyper::Request::new(Bytes::from(r#"{"key":"AA==","range_end":"AA=="}"#).into());
        let asked = gateway::answer(api.clone(), "/etcdserverpb.KV/Range", json);
        assert_takes_a_permit(&api, &queue, asked, Response::Range(range.clone())).await;
        let message = txn(vec![Op::RequestRange(all())]).encode_to_vec().into();
        let context = Context::default();
        let asked = api.unary("/etcdserverpb.KV/Txn", &context, message);
        let responses = vec![pb::ResponseOp { response: Some(OpReply::ResponseRange(range)) }];
        let response = pb::TxnResponse { responses, ..Default::default() };
        assert_takes_a_permit(&api, &queue, asked, Response::Txn(response)).await;
    }

    /// ZK-20 (applied to etcd): a large range read drops its first chunk while waiting for a
    /// permit, and reads the chunk again afterwards.
    #[test]
    fn a_range_holds_no_chunk_while_it_waits_for_a_permit() {
        let (api, queue) = api();
        let (_client, wire, stream) = asked(Duration::MAX);
        let out = Outgoing::new(wire, stream, api.counts.begin(""));
        let context = Context::default();
        let message = all().encode_to_vec().into();
        let mut call = pin!(ranges::answer(&api, &context, message, out));
        let piece = || Response::RangePiece(pb::RangeResponse::default(), Some(Bytes::from("b")));
        let places = &api.shared.large.0;
        places.forget_permits(REPLIES_MAX);
        assert!(poll(call.as_mut()).is_pending() && answer(&queue, piece()));
        assert!(poll(call.as_mut()).is_pending() && queue.take().is_empty(), "it does not wait");
        places.add_permits(1);
        assert!(
            poll(call.as_mut()).is_pending() && answer(&queue, piece()),
            "it is not read again"
        );
        assert_eq!(places.available_permits(), 0);
    }

    /// ZK-20 (applied to etcd): if a client stops reading, the server closes its HTTP/2 stream or
    /// HTTP/1.1 connection and releases the permit.
    #[tokio::test]
    async fn a_stalled_reader_loses_its_permit() {
        let (api, queue) = api();
        let places = &api.shared.large.0;
        let send_timeout = Duration::from_millis(200);
        let (_client, wire, stream) = asked(send_timeout);
        let out = Outgoing::new(wire.clone(), stream, api.counts.begin(""));
        let reply = Reply { permit: api.shared.large.take_now(), ..vec![0_u8; 1 << 20].into() };
        out.reply(Ok(reply)).await;
        assert_eq!(
            (wire.state().is_open(stream), places.available_permits()),
            (false, REPLIES_MAX)
        );

        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let mut client = TcpStream::connect(address).await.expect("the listener is open");
        let (socket, peer) = listener.accept().await.expect("the client connected");
        quorate_runtime::net::PortOptions {
            user_timeout: Some(send_timeout),
            ..Default::default()
        }
        .apply(&socket)
        .expect("the kernel knows these options");
        let text = r#"{"key":"AA==","range_end":"AA=="}"#;
        let head = format!("POST /v3/kv/range HTTP/1.1\r\nContent-Length: {}\r\n", text.len());
        let request = format!("{head}\r\n{text}");
        client.write_all(request.as_bytes()).await.expect("it is connected");
        // Use a value that is too large to fit in the socket buffers.
        let large = KeyValue { value: vec![b'x'; 16 << 20].into(), ..Default::default() };
        let range = pb::RangeResponse { kvs: vec![large], ..Default::default() };
        let answered = async {
            while !answer(&queue, Response::Range(range.clone())) {
                sleep(Duration::from_millis(1)).await;
            }
            assert_eq!(places.available_permits(), REPLIES_MAX - 1);
        };
        let served = listen::serve(api.clone(), socket, Default::default(), peer, None, None);
        let both = async { tokio::join!(served, answered) };
        timeout(Duration::from_secs(60), both).await.expect("the stalled client is dropped");
        assert_eq!(places.available_permits(), REPLIES_MAX);
    }

    /// KV-7: writes and small reads never wait behind slow readers.
    #[test]
    fn only_requests_that_may_return_many_keys_need_a_permit() {
        let one = || pb::RangeRequest { range_end: Bytes::new(), ..all() };
        let delete = |prev_kv| {
            let pb::RangeRequest { key, range_end, .. } = all();
            pb::DeleteRangeRequest { key, range_end, prev_kv }
        };
        for (request, is_large) in [
            (Request::Range(all()), true),
            (Request::Range(pb::RangeRequest { limit: 16, ..all() }), false),
            (Request::Range(pb::RangeRequest { count_only: true, ..all() }), false),
            (Request::Put(pb::PutRequest::default()), false),
            (Request::DeleteRange(delete(false)), false),
            (Request::DeleteRange(delete(true)), true),
            (Request::Txn(txn(vec![Op::RequestRange(one()), Op::RequestRange(one())])), false),
            (Request::Txn(txn(vec![Op::RequestTxn(txn(vec![Op::RequestRange(all())]))])), true),
        ] {
            assert_eq!(may_be_large(&request), is_large, "{request:?}");
        }
    }
}
