//! A specialized encoder for range replies, which is worthwhile because most calls are single-key
//! reads. It computes the size of the reply once and writes the reply directly into the frame. The
//! generated code would recompute the sizes of nested messages and make an extra copy.

use bytes::Bytes;
use prost::encoding::encoded_len_varint;

use crate::grpc::begin_frame;
use crate::messages::etcdserverpb::{RangeResponse, ResponseHeader};
use crate::messages::mvccpb::KeyValue;

/// Encodes a reply as a gRPC frame.
pub(crate) fn frame_range(reply: &RangeResponse) -> Bytes {
    let RangeResponse { header, kvs, more, count } = reply;
    let header = header.as_ref().map(|header| (header_bytes(header), header));
    let numbers = number_bytes(u64::from(*more)) + number_bytes(*count as u64);
    let kvs_bytes: usize = kvs.iter().map(|kv| message_bytes(kv_bytes(kv))).sum();
    let bytes = header.map_or(0, |(bytes, _)| message_bytes(bytes)) + kvs_bytes + numbers;
    let mut out = begin_frame(bytes);
    if let Some((bytes, header)) = header {
        begin(&mut out, 1, bytes);
        number(&mut out, 1, header.cluster_id);
        number(&mut out, 2, header.member_id);
        number(&mut out, 3, header.revision as u64);
        number(&mut out, 4, header.raft_term);
    }
    for kv in kvs {
        begin(&mut out, 2, kv_bytes(kv));
        text(&mut out, 1, &kv.key);
        number(&mut out, 2, kv.create_revision as u64);
        number(&mut out, 3, kv.mod_revision as u64);
        number(&mut out, 4, kv.version as u64);
        text(&mut out, 5, &kv.value);
        number(&mut out, 6, kv.lease as u64);
    }
    number(&mut out, 3, u64::from(*more));
    number(&mut out, 4, *count as u64);
    out.into()
}

fn header_bytes(header: &ResponseHeader) -> usize {
    let ResponseHeader { cluster_id, member_id, revision, raft_term } = *header;
    [cluster_id, member_id, revision as u64, raft_term].into_iter().map(number_bytes).sum()
}

fn kv_bytes(kv: &KeyValue) -> usize {
    let numbers = [kv.create_revision, kv.mod_revision, kv.version, kv.lease];
    let numbers: usize = numbers.into_iter().map(|number| number_bytes(number as u64)).sum();
    numbers + text_bytes(&kv.key) + text_bytes(&kv.value)
}

/// The encoded size of an integer field. A field with the value zero is not encoded.
pub(crate) fn number_bytes(value: u64) -> usize {
    if value == 0 { 0 } else { 1 + encoded_len_varint(value) }
}

/// The encoded size of a bytes field. An empty field is not encoded.
pub(crate) fn text_bytes(text: &[u8]) -> usize {
    if text.is_empty() { 0 } else { message_bytes(text.len()) }
}

/// The encoded size of an embedded message with the given length.
pub(crate) fn message_bytes(bytes: usize) -> usize {
    1 + encoded_len_varint(bytes as u64) + bytes
}

fn number(out: &mut Vec<u8>, field: u8, value: u64) {
    if value != 0 {
        out.push(field << 3);
        put_varint(out, value);
    }
}

fn text(out: &mut Vec<u8>, field: u8, text: &[u8]) {
    if !text.is_empty() {
        begin(out, field, text.len());
        out.extend_from_slice(text);
    }
}

/// Writes the tag and length of a length-delimited field.
fn begin(out: &mut Vec<u8>, field: u8, bytes: usize) {
    out.push(field << 3 | 2);
    put_varint(out, bytes as u64);
}

/// Writes a varint, with seven bits per byte.
pub(crate) fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message;

    use super::*;
    use crate::grpc::frame;

    /// Generates a mix of zero, small and full-width numbers.
    fn any_number() -> impl Strategy<Value = i64> {
        prop_oneof![0i64..300, any::<i64>()]
    }

    proptest! {
        /// KV-8: the output is identical to that of the generated code.
        #[test]
        fn a_packed_range_reply_matches_the_protobuf_encoding(
            header in prop::option::of([any_number(), any_number(), any_number(), any_number()]),
            kvs in prop::collection::vec(("[a-z]{0,3}", prop::collection::vec(any::<u8>(), 0..200), [any_number(), any_number(), any_number(), any_number()]), 0..4),
            more: bool,
            count in any_number(),
        ) {
            let header = header.map(|[cluster, member, revision, term]| ResponseHeader {
                cluster_id: cluster as u64, member_id: member as u64, revision, raft_term: term as u64,
            });
            let kvs = kvs.into_iter().map(|(key, value, [create_revision, mod_revision, version, lease])| KeyValue {
                key: key.into(), value: value.into(), create_revision, mod_revision, version, lease,
            });
            let reply = RangeResponse { header, kvs: kvs.collect(), more, count };
            prop_assert_eq!(frame_range(&reply), frame(&reply.encode_to_vec()));
        }
    }
}
