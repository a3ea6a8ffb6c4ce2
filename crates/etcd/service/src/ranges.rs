//! Sends a large range as a single gRPC message. The message is built and sent in chunks, all of
//! which are read at the same revision.
//!
//! Because a gRPC message starts with its length, the size of the range is computed first, a batch
//! of keys at a time. Each chunk is then read only after the client has consumed the previous one,
//! so at most two chunks are in memory. If the revision is compacted before the first byte is sent,
//! the read starts over. If it is compacted later, the call fails.
//!
//! If a range is filtered or is not sorted by key, its reply is built all at once. The `reply_limit`
//! module limits the number of concurrent large replies, whether or not they are chunked.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;
use quorate_etcd::grpc::{Status, decode};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_etcd::server::{Context, Request, Response};
use quorate_etcd::store::{has_filters, is_in_order, rest_of};
use quorate_etcd::{Code, Refusal, check};

use super::api::Api;
use super::body::Sender;
use super::outgoing::{Outgoing, Reply};
use super::reply_limit::ReplyPermit;
use super::upload::Requests;

/// The chunk size. A reply smaller than this is not split.
pub(super) const PIECE_BYTES: usize = 1 << 20;
/// The number of keys to process per step when computing the size of a range. One step takes a few
/// milliseconds.
const KEYS_PER_STEP: u64 = 20_000;
/// The maximum number of attempts to read a range. An attempt fails if the revision is compacted
/// while the range's size is being computed.
const TRIES: usize = 3;

/// The reply to a range request.
enum RangeReply {
    /// A complete message.
    Whole(Reply),
    /// The first chunk of the frame, and the rest of the range.
    Pieces(Bytes, UnreadRange, ReplyPermit),
}

/// The unread part of a range.
#[derive(Clone)]
struct UnreadRange {
    request: pb::RangeRequest,
    next: Bytes,
    /// How many more keys may be returned; `None` means no limit.
    limit: Option<i64>,
}

impl UnreadRange {
    /// Builds the request for the next chunk, which is read locally at the same revision as the
    /// rest of the range.
    fn request(&self) -> pb::RangeRequest {
        let limit = self.limit.unwrap_or(0);
        let request = pb::RangeRequest { limit, serializable: true, ..self.request.clone() };
        rest_of(request, &self.next)
    }

    /// Advances the cursor by the given number of keys. Returns whether any keys remain.
    fn advance(&mut self, keys: usize, next: Option<Bytes>) -> bool {
        self.limit = self.limit.map(|limit| limit - keys as i64);
        match next {
            Some(next) if self.limit != Some(0) => {
                self.next = next;
                true
            }
            _ => false,
        }
    }
}

/// Answers `KV/Range`.
pub(super) async fn answer(api: &Api, context: &Context, message: Bytes, out: Outgoing) {
    match ranged(api, context, message).await {
        Ok(RangeReply::Whole(reply)) => out.reply(Ok(reply)).await,
        Ok(RangeReply::Pieces(head, rest, _permit)) => send(api, context, rest, head, out).await,
        Err(status) => out.reply(Err(status)).await,
    }
}

/// Answers `KV/RangeStream`. All messages are read at the same revision. The last message carries
/// the header and the key count.
pub(super) async fn stream(
    api: &Api,
    context: &Context,
    requests: &mut Requests,
    out: &Sender,
) -> Result<(), Status> {
    let request: pb::RangeRequest = decode(requests.only().await?)?;
    check::range(&request)?;
    refuse_orders(&request)?;
    if !is_in_order(&request) {
        let Response::Range(response) =
            *api.group_handle.call(context, Request::Range(request)).await?
        else {
            return Err(not_a_range());
        };
        let _ = out.send(Ok(chunk(response))).await; // the client may have gone
        return Ok(());
    }
    let (first, next) = piece(api, context, request.clone(), true).await?;
    let seen = first.header.map_or(0, |header| header.revision);
    let revision = if request.revision > 0 { request.revision } else { seen };
    let limit = (request.limit > 0).then_some(request.limit);
    let request = pb::RangeRequest { revision, ..request };
    let mut rest = UnreadRange { request, next: Bytes::new(), limit };
    let pb::RangeResponse { mut kvs, ref header, more, count } = first;
    let mut next = next;
    while rest.advance(kvs.len(), next) {
        let response = pb::RangeResponse { kvs, ..Default::default() };
        if out.send(Ok(chunk(response))).await.is_err() {
            return Ok(());
        }
        let (read, behind) = piece(api, context, rest.request(), false).await?;
        kvs = read.kvs;
        next = behind;
    }
    let _ = out.send(Ok(chunk(pb::RangeResponse { header: *header, kvs, more, count }))).await;
    Ok(())
}

/// Rejects the sort orders and filters that etcd does not support in `RangeStream`.
fn refuse_orders(request: &pb::RangeRequest) -> Result<(), Status> {
    let order = (request.sort_target(), request.sort_order());
    let is_ordered = !matches!(order, (_, SortOrder::None) | (SortTarget::Key, SortOrder::Ascend));
    let refused = |text: &'static str| Err(Status::new(Code::Unimplemented, text));
    match (is_ordered, has_filters(request)) {
        (true, _) => refused("RangeStream does not support custom sort orders"),
        (_, true) => refused("RangeStream does not support revision filters"),
        _ => Ok(()),
    }
}

fn chunk(response: pb::RangeResponse) -> Bytes {
    pb::RangeStreamResponse { range_response: Some(response) }.encode_to_vec().into()
}

fn not_a_range() -> Status {
    Status::new(Code::Internal, "unexpected response to a range request")
}

async fn ranged(api: &Api, context: &Context, message: Bytes) -> Result<RangeReply, Status> {
    let request: pb::RangeRequest = decode(message)?;
    if !is_in_order(&request) {
        // This range cannot be read in chunks.
        return api.call(context, 0, Request::Range(request)).await.map(RangeReply::Whole);
    }
    let mut tries = 1;
    loop {
        match begin(api, context, request.clone()).await {
            Err(status) if tries < TRIES && request.revision <= 0 && is_compacted(&status) => {
                tries += 1;
            }
            answered => return answered,
        }
    }
}

fn is_compacted(status: &Status) -> bool {
    status.refusal() == Some(Refusal::Compacted)
}

/// Reads the first chunk. If the range is large and no permit is free, drops the chunk, waits for a
/// permit and tries again.
async fn begin(
    api: &Api,
    context: &Context,
    request: pb::RangeRequest,
) -> Result<RangeReply, Status> {
    let mut permit = api.shared.large.take_now();
    loop {
        let (first, next) = piece(api, context, request.clone(), true).await?;
        let Some(next) = next else { return Ok(RangeReply::Whole(first.encode_to_vec().into())) };
        if let Some(permit) = permit {
            let begun = Box::pin(in_pieces(api, context, request, first, next)).await;
            return begun.map(|(head, rest)| RangeReply::Pieces(head, rest, permit));
        }
        drop(first);
        permit = Some(api.shared.large.take().await.ok_or(Refusal::Stopped)?);
    }
}

/// Computes the size of a range that spans several chunks. Returns the start of the gRPC frame and
/// the part of the range that is still unread.
async fn in_pieces(
    api: &Api,
    context: &Context,
    request: pb::RangeRequest,
    first: pb::RangeResponse,
    next: Bytes,
) -> Result<(Bytes, UnreadRange), Status> {
    let seen = first.header.map_or(0, |header| header.revision);
    let revision = if request.revision > 0 { request.revision } else { seen };
    let limit = (request.limit > 0).then(|| request.limit - first.kvs.len() as i64);
    let rest = UnreadRange { request: pb::RangeRequest { revision, ..request }, next, limit };
    let encoded = api.shared.memory.replies.hold(0).attach(first.encode_to_vec().into());
    drop(first);
    let bytes = measure(api, context, &rest).await? + encoded.len() as u64;
    Ok((head(bytes, &encoded)?, rest))
}

/// Encodes the frame prefix and the first chunk. Later chunks can simply be appended, because
/// protobuf decoders merge concatenated messages.
fn head(bytes: u64, first: &[u8]) -> Result<Bytes, Status> {
    let length = u32::try_from(bytes).map_err(|_| {
        Status::new(Code::ResourceExhausted, "the response would exceed 4 GiB: set a limit")
    })?;
    let mut head = BytesMut::with_capacity(5 + first.len());
    head.put_u8(0);
    head.put_u32(length);
    head.put_slice(first);
    Ok(head.freeze())
}

async fn measure(api: &Api, context: &Context, rest: &UnreadRange) -> Result<u64, Status> {
    let mut rest = rest.clone();
    let mut bytes = 0;
    loop {
        let request = Request::RangeBytes(rest.request(), KEYS_PER_STEP);
        let Response::RangeBytes(more, keys, next) =
            *api.group_handle.call(context, request).await?
        else {
            return Err(Status::new(Code::Internal, "unexpected response while measuring a range"));
        };
        bytes += more;
        if !rest.advance(keys as usize, next) {
            return Ok(bytes);
        }
    }
}

async fn send(api: &Api, context: &Context, mut rest: UnreadRange, head: Bytes, out: Outgoing) {
    let mut ready = head;
    while out.send_piece(ready).await.is_ok() {
        let (read, next) = match piece(api, context, rest.request(), false).await {
            Ok(piece) => piece,
            Err(status) => return out.fail(&status),
        };
        let keys = read.kvs.len();
        // Send only the key/value pairs, because the header and the count were in the first chunk.
        ready = pb::RangeResponse { kvs: read.kvs, ..Default::default() }.encode_to_vec().into();
        if !rest.advance(keys, next) {
            let _ = out.send_piece(ready).await; // the client may have gone
            return;
        }
    }
}

async fn piece(
    api: &Api,
    context: &Context,
    range: pb::RangeRequest,
    is_first: bool,
) -> Result<(pb::RangeResponse, Option<Bytes>), Status> {
    let piece = Request::RangePiece { range, bytes_max: PIECE_BYTES, is_first };
    match *api.group_handle.call(context, piece).await? {
        Response::RangePiece(response, next) => Ok((response, next)),
        _ => Err(not_a_range()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// KV-9: unsupported options fail with the same error messages as in etcd, even if only a count
    /// is requested.
    #[test]
    fn range_stream_rejects_custom_sort_orders_and_revision_filters() {
        let all = pb::RangeRequest { key: "a".into(), ..Default::default() };
        let ordered = |target: SortTarget, order: SortOrder| pb::RangeRequest {
            sort_target: target.into(),
            sort_order: order.into(),
            ..all.clone()
        };
        let filtered = pb::RangeRequest { min_mod_revision: 2, ..all.clone() };
        let descending = ordered(SortTarget::Key, SortOrder::Descend);
        let orders = Some("RangeStream does not support custom sort orders");
        for (request, expected) in [
            (ordered(SortTarget::Key, SortOrder::Ascend), None),
            (ordered(SortTarget::Mod, SortOrder::None), None),
            (ordered(SortTarget::Mod, SortOrder::Ascend), orders),
            (pb::RangeRequest { count_only: true, ..descending }, orders),
            (filtered, Some("RangeStream does not support revision filters")),
        ] {
            let refused = refuse_orders(&request).err();
            assert_eq!(refused.as_ref().map(|status| &*status.message), expected, "{request:?}");
        }
    }
}
