//! Maps unary gRPC methods to request and response types. Both servers and clients use this
//! mapping.

use bytes::Bytes;
use prost::Message;

use crate::command::AuthChange;
use crate::grpc::{OPEN_CLIENT, Status, begin_frame, decode, frame};
use crate::messages::etcdserverpb as pb;
use crate::packed::frame_range;
use crate::server::{Request, Response};

macro_rules! calls {
    ($($method:literal $($request:ident)::+ => $response:ident;)*) => {
        /// The gRPC method name of a request.
        pub fn method(request: &Request) -> &'static str {
            match request {
                $(calls!(@pattern _message $($request)::+) => $method,)*
                Request::OpenClient(_) => OPEN_CLIENT,
                // Internal requests from the driver have no method name.
                Request::RangePiece { .. } | Request::RangeBytes(..) | Request::Admin | Request::Known => "",
            }
        }

        /// Encodes a request.
        pub fn encode_request(request: &Request) -> Vec<u8> {
            match request {
                $(calls!(@pattern message $($request)::+) => message.encode_to_vec(),)*
                _ => Vec::new(),
            }
        }

        /// Decodes a request. Returns `None` if the method is unknown.
        pub fn decode_request(method: &str, message: Bytes) -> Option<Result<Request, Status>> {
            match method {
                $($method => Some(decode(message).map(|message| calls!(@pattern message $($request)::+))),)*
                _ => None,
            }
        }

        /// Decodes the reply to a method.
        pub fn decode_response(method: &str, message: Bytes) -> Result<Response, Status> {
            match method {
                $($method => calls!(@response message $response),)*
                _ => calls!(@response message Done),
            }
        }
    };
    (@pattern $message:ident Auth::$change:ident) => { Request::AuthChange(AuthChange::$change($message)) };
    (@pattern $message:ident $request:ident) => { Request::$request($message) };
    // Any header-only message type works here, because they all have the same encoding.
    (@response $message:ident Done) => {
        decode($message).map(|pb::CompactionResponse { header }| Response::Done(header.unwrap_or_default()))
    };
    (@response $message:ident $response:ident) => { decode($message).map(Response::$response) };
}

calls! {
    "/etcdserverpb.KV/Range" Range => Range;
    "/etcdserverpb.KV/Put" Put => Put;
    "/etcdserverpb.KV/DeleteRange" DeleteRange => DeleteRange;
    "/etcdserverpb.KV/Txn" Txn => Txn;
    "/etcdserverpb.KV/Compact" Compact => Done;
    "/etcdserverpb.Lease/LeaseGrant" LeaseGrant => LeaseGrant;
    "/etcdserverpb.Lease/LeaseRevoke" LeaseRevoke => Done;
    "/etcdserverpb.Lease/LeaseTimeToLive" LeaseTimeToLive => LeaseTimeToLive;
    "/etcdserverpb.Lease/LeaseLeases" LeaseLeases => LeaseLeases;
    "/etcdserverpb.Maintenance/Alarm" Alarm => Alarm;
    "/etcdserverpb.Maintenance/Hash" Hash => Hash;
    "/etcdserverpb.Maintenance/HashKV" HashKv => HashKv;
    "/etcdserverpb.Auth/AuthEnable" Auth::Enable => Done;
    "/etcdserverpb.Auth/AuthDisable" Auth::Disable => Done;
    "/etcdserverpb.Auth/AuthStatus" AuthStatus => AuthStatus;
    "/etcdserverpb.Auth/Authenticate" Authenticate => Authenticate;
    "/etcdserverpb.Auth/UserAdd" Auth::UserAdd => Done;
    "/etcdserverpb.Auth/UserGet" UserGet => UserGet;
    "/etcdserverpb.Auth/UserList" UserList => UserList;
    "/etcdserverpb.Auth/UserDelete" Auth::UserDelete => Done;
    "/etcdserverpb.Auth/UserChangePassword" Auth::UserChangePassword => Done;
    "/etcdserverpb.Auth/UserGrantRole" Auth::UserGrantRole => Done;
    "/etcdserverpb.Auth/UserRevokeRole" Auth::UserRevokeRole => Done;
    "/etcdserverpb.Auth/RoleAdd" Auth::RoleAdd => Done;
    "/etcdserverpb.Auth/RoleGet" RoleGet => RoleGet;
    "/etcdserverpb.Auth/RoleList" RoleList => RoleList;
    "/etcdserverpb.Auth/RoleDelete" Auth::RoleDelete => Done;
    "/etcdserverpb.Auth/RoleGrantPermission" Auth::RoleGrantPermission => Done;
    "/etcdserverpb.Auth/RoleRevokePermission" Auth::RoleRevokePermission => Done;
}

/// Encodes a reply as a gRPC frame.
pub fn frame_response(response: &Response) -> Bytes {
    match response {
        Response::Range(reply) | Response::RangePiece(reply, _) => frame_range(reply),
        Response::DoneBefore(left) => frame_response(left),
        Response::RangeBytes(..) => frame(&[]),
        Response::Put(reply) => frame_message(reply),
        Response::DeleteRange(reply) => frame_message(reply),
        Response::Txn(reply) => frame_message(reply),
        Response::LeaseGrant(reply) => frame_message(reply),
        Response::LeaseTimeToLive(reply) => frame_message(reply),
        Response::LeaseLeases(reply) => frame_message(reply),
        Response::Alarm(reply) => frame_message(reply),
        Response::Hash(reply) => frame_message(reply),
        Response::HashKv(reply) => frame_message(reply),
        Response::AuthStatus(reply) => frame_message(reply),
        Response::Authenticate(reply) => frame_message(reply),
        Response::UserGet(reply) => frame_message(reply),
        Response::UserList(reply) => frame_message(reply),
        Response::RoleGet(reply) => frame_message(reply),
        Response::RoleList(reply) => frame_message(reply),
        Response::Done(header) => frame_message(&pb::CompactionResponse { header: Some(*header) }),
    }
}

fn frame_message(message: &impl Message) -> Bytes {
    let mut framed = begin_frame(message.encoded_len());
    message.encode(&mut framed).expect("a vector grows");
    framed.into()
}

/// The memory that one operation or comparison of a transaction takes once it is decoded. On the
/// wire it can be as short as two bytes.
pub const OPERATION_BYTES: usize = 320;

/// Estimates the memory that decoding a request takes beyond its own size.
pub fn decoding_bytes(method: &str, message: &[u8]) -> usize {
    if method == "/etcdserverpb.KV/Txn" { operations(message, 0) * OPERATION_BYTES } else { 0 }
}

/// Counts the operations and comparisons of an encoded transaction, up to the first error.
fn operations(txn: &[u8], depth: usize) -> usize {
    /// The field of an operation that holds a transaction.
    const NESTED: u32 = 4;
    /// The protobuf decoder rejects deeper nesting, so it need not be counted.
    const DEPTH_MAX: usize = 50;
    let nested = |op| {
        let txns = embedded(op).filter(|(field, _)| *field == NESTED && depth < DEPTH_MAX);
        txns.map(|(_, txn)| operations(txn, depth + 1)).sum::<usize>()
    };
    embedded(txn).map(|(field, op)| if field == 1 { 1 } else { 1 + nested(op) }).sum()
}

/// The length-delimited fields of a message, with their numbers.
fn embedded(mut message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
    std::iter::from_fn(move || {
        while !message.is_empty() {
            let (field, kind) = decode_key(&mut message).ok()?;
            if kind == WireType::LengthDelimited {
                let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                return Some((field, message.split_off(..length)?));
            }
            skip_field(kind, field, &mut message, DecodeContext::default()).ok()?;
        }
        None
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::only_message;

    #[test]
    fn nested_operations_are_counted_before_they_are_decoded() {
        let inner = pb::TxnRequest { failure: vec![Default::default(); 700], ..Default::default() };
        let nested = pb::RequestOp { request: Some(pb::request_op::Request::RequestTxn(inner)) };
        let compare = vec![Default::default(); 5];
        let txn = pb::TxnRequest { compare, success: vec![nested; 2], ..Default::default() };
        assert_eq!(operations(&txn.encode_to_vec(), 0), 5 + 2 * 701);
        assert!(2 * size_of::<pb::RequestOp>() <= OPERATION_BYTES);
    }

    /// KV-8: requests and replies survive a round trip between client and server.
    #[test]
    fn requests_and_replies_round_trip() {
        let put = pb::PutRequest { key: "k".into(), value: "v".into(), ..Default::default() };
        let user = pb::AuthUserAddRequest { name: "bob".into(), ..Default::default() };
        for request in [Request::Put(put), Request::AuthChange(AuthChange::UserAdd(user))] {
            let bytes = encode_request(&request).into();
            assert_eq!(decode_request(method(&request), bytes), Some(Ok(request)));
        }
        let header = pb::ResponseHeader { revision: 7, ..Default::default() };
        let grant = pb::LeaseGrantResponse { header: Some(header), id: 5, ..Default::default() };
        for (method, response) in [
            ("/etcdserverpb.KV/Compact", Response::Done(header)),
            ("/etcdserverpb.Lease/LeaseGrant", Response::LeaseGrant(grant)),
        ] {
            let message = only_message(&frame_response(&response)).expect("it is whole");
            assert_eq!(decode_response(method, message), Ok(response));
        }
        assert_eq!(decode_request("/etcdserverpb.KV/Nothing", Bytes::new()), None);
    }
}
