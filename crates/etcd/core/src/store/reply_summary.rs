//! Summaries of replies that are too large for the duplicate table (KV-4). A summary keeps the
//! outcome and omits the data that the call read.
//!
//! A summary takes only a few bytes, so it is always stored. The full reply can often be rebuilt
//! from the summary and the retried request. For example, this works for lease grants and for puts
//! and deletes without `prev_kv`.

use crate::command::{Body, Outcome, Reply};
use crate::messages::etcdserverpb as pb;
use crate::messages::etcdserverpb::request_op::Request;
use crate::messages::etcdserverpb::response_op::Response;
use crate::{Refusal, Revision};

/// Strips keys, values and per-operation responses from a reply.
pub(super) fn short(reply: &Reply) -> Reply {
    match reply {
        Reply::Put(_) => Reply::Put(pb::PutResponse::default()),
        Reply::DeleteRange(pb::DeleteRangeResponse { deleted, .. }) => {
            Reply::DeleteRange(pb::DeleteRangeResponse { deleted: *deleted, ..Default::default() })
        }
        Reply::Txn(pb::TxnResponse { succeeded, .. }) => {
            Reply::Txn(pb::TxnResponse { succeeded: *succeeded, ..Default::default() })
        }
        Reply::DoneBefore(reply) => short(reply),
        Reply::LeaseGrant(_) | Reply::Alarm(_) | Reply::Done => reply.clone(),
    }
}

/// Reconstructs a call's outcome from its request and summary. The summary is missing if the entry
/// was loaded from an older snapshot.
pub(super) fn outcome(revision: Revision, kept: Option<Reply>, body: &Body) -> Outcome {
    let result = match kept {
        Some(kept) => Ok(completed(kept, revision, body)),
        None => match body {
            Body::Put(put) if !put.prev_kv => Ok(Reply::Put(pb::PutResponse::default())),
            Body::Compact(_) | Body::LeaseRevoke(_) | Body::Auth(_) => Ok(Reply::Done),
            _ => Err(Refusal::DoneBefore),
        },
    };
    Outcome { revision, result }
}

/// Expands a summary into the full reply if no information is missing.
fn completed(kept: Reply, revision: Revision, body: &Body) -> Reply {
    let is_whole = match body {
        Body::Put(put) => !put.prev_kv,
        Body::DeleteRange(request) => !request.prev_kv,
        Body::Txn(txn) => return completed_txn(kept, revision, txn),
        _ => true,
    };
    if is_whole { kept } else { Reply::DoneBefore(Box::new(kept)) }
}

/// Reconstructs the full reply of a transaction if the executed branch contains only puts without
/// `prev_kv`.
fn completed_txn(kept: Reply, revision: Revision, txn: &pb::TxnRequest) -> Reply {
    let Reply::Txn(pb::TxnResponse { succeeded, .. }) = kept else { return kept };
    let branch = if succeeded { &txn.success } else { &txn.failure };
    let is_put =
        |op: &pb::RequestOp| matches!(&op.request, Some(Request::RequestPut(put)) if !put.prev_kv);
    if !branch.iter().all(is_put) {
        return Reply::DoneBefore(Box::new(kept));
    }
    let header = Some(pb::ResponseHeader { revision: revision.0, ..Default::default() });
    let put = Response::ResponsePut(pb::PutResponse { header, prev_kv: None });
    let responses = vec![pb::ResponseOp { response: Some(put) }; branch.len()];
    Reply::Txn(pb::TxnResponse { succeeded, responses, ..Default::default() })
}
