//! Converts messages to and from protobuf's JSON mapping. Bytes are encoded in base64, 64-bit
//! numbers as strings, and enums by name.

use std::borrow::Cow;
use std::sync::LazyLock;

use bytes::Bytes;
use prost::Message;
use prost_reflect::{
    DescriptorPool, DeserializeOptions, DynamicMessage, Kind, MessageDescriptor, MethodDescriptor,
    SerializeOptions,
};
use quorate_etcd::grpc::Status;
use quorate_etcd::messages::DESCRIPTORS;
use quorate_etcd::methods::OPERATION_BYTES;
use quorate_etcd::{Buffers, Code, Refusal};
use serde::Deserialize;
use serde_json::{Deserializer, Value};

/// Descriptors of all messages, decoded on first use.
static POOL: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(DESCRIPTORS).expect("compiled from our own files"));

/// Looks up a method's descriptor by its gRPC path.
pub(super) fn describe(method: &str) -> Result<MethodDescriptor, Status> {
    let (service, name) = method.trim_start_matches('/').split_once('/').unwrap_or_default();
    let service = POOL.get_service_by_name(service);
    let found = service.and_then(|service| service.methods().find(|method| method.name() == name));
    found.ok_or_else(|| super::methods::unknown(method))
}

/// Converts the first JSON value to protobuf. As in etcd, empty input is treated as an empty
/// message, and trailing input is ignored.
pub(super) fn parse(
    text: &[u8],
    message: &MessageDescriptor,
    memory: &Buffers,
) -> Result<Bytes, Status> {
    if text.trim_ascii().is_empty() {
        return Ok(Bytes::new());
    }
    // Reserve memory for each JSON value, because a few characters can expand to a whole protobuf message.
    let values = text.iter().filter(|byte| matches!(byte, b'{' | b',')).count();
    let _parsed = memory.try_hold(values * OPERATION_BYTES).ok_or(Refusal::RequestsFull)?;
    read(text, message).map_err(|error| Status::new(Code::InvalidArgument, error.to_string()))
}

fn read(text: &[u8], message: &MessageDescriptor) -> Result<Bytes, serde_json::Error> {
    let text = without_line_breaks(text, message)?;
    // Ignore unknown fields, since they may be meant for newer servers.
    let known = DeserializeOptions::new().deny_unknown_fields(false);
    let mut values = Deserializer::from_slice(&text);
    let read = DynamicMessage::deserialize_with_options(message.clone(), &mut values, &known)?;
    Ok(read.encode_to_vec().into())
}

/// Removes line breaks from base64 fields. Tools such as `base64` insert them, and Go's decoder ignores them.
fn without_line_breaks<'a>(
    text: &'a [u8],
    message: &MessageDescriptor,
) -> Result<Cow<'a, [u8]>, serde_json::Error> {
    // Line breaks in JSON strings are always escaped, so text without a backslash needs no changes.
    if !text.contains(&b'\\') {
        return Ok(text.into());
    }
    let mut value = Value::deserialize(&mut Deserializer::from_slice(text))?;
    join_lines(&mut value, &Kind::Message(message.clone()));
    Ok(serde_json::to_vec(&value)?.into())
}

/// Removes line breaks from `bytes` fields, recursively. String fields are unchanged.
fn join_lines(value: &mut Value, kind: &Kind) {
    match (value, kind) {
        (Value::String(text), Kind::Bytes) => text.retain(|c| !matches!(c, '\r' | '\n')),
        (Value::Array(values), kind) => {
            values.iter_mut().for_each(|value| join_lines(value, kind));
        }
        (Value::Object(fields), Kind::Message(message)) => {
            for (name, value) in fields {
                let field = message.get_field_by_name(name);
                if let Some(field) = field.or_else(|| message.get_field_by_json_name(name)) {
                    join_lines(value, &field.kind());
                }
            }
        }
        _ => {}
    }
}

/// Converts a message to JSON. The output uses protobuf field names and omits fields that have
/// default values.
pub(super) fn write(message: &MessageDescriptor, bytes: Bytes) -> Result<String, Status> {
    let internal = |error: &dyn std::fmt::Display| Status::new(Code::Internal, error.to_string());
    let message =
        DynamicMessage::decode(message.clone(), bytes).map_err(|error| internal(&error))?;
    let options = SerializeOptions::new().use_proto_field_name(true);
    let mut text = serde_json::Serializer::new(Vec::new());
    message.serialize_with_options(&mut text, &options).map_err(|error| internal(&error))?;
    String::from_utf8(text.into_inner()).map_err(|error| internal(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &[u8], message: &MessageDescriptor) -> Result<Bytes, Status> {
        super::parse(text, message, &Buffers::default())
    }

    fn request(method: &str) -> MessageDescriptor {
        describe(method).expect("it is in the API").input()
    }

    /// Parses a JSON message and serializes it again.
    fn again(method: &str, text: &str) -> String {
        let message = request(method);
        write(&message, parse(text.as_bytes(), &message).expect(text)).expect(text)
    }

    /// KV-8: bytes are encoded in base64, 64-bit numbers as strings, and enums by name. Default
    /// values are omitted.
    #[test]
    fn a_message_is_written_as_protobufs_json() {
        let text = r#"{"key":"Zm9v","limit":"3","sort_order":"DESCEND","serializable":true}"#;
        assert_eq!(again("/etcdserverpb.KV/Range", text), text);
    }

    /// KV-8: line breaks are ignored in base64 fields and preserved in strings.
    #[test]
    fn base64_may_have_line_breaks() {
        let range = |key: &str| again("/etcdserverpb.KV/Range", &format!(r#"{{"key":"{key}"}}"#));
        for key in [r"YWI=\n", r"YW\r\nI=", r"YWI\u000a", "YWI"] {
            assert_eq!(range(key), r#"{"key":"YWI="}"#, "{key}");
        }
        let txn = r#"{"success":[{"requestPut":{"key":"YWJj\n"}}]}"#;
        let joined = r#"{"success":[{"request_put":{"key":"YWJj"}}]}"#;
        assert_eq!(again("/etcdserverpb.KV/Txn", txn), joined);
        let user = r#"{"name":"a\nb"}"#;
        assert_eq!(again("/etcdserverpb.Auth/UserAdd", user), user);
    }

    /// KV-8: as in etcd, a unary call reads only one JSON value, and an empty body is treated as an
    /// empty message.
    #[test]
    fn parsing_ignores_trailing_data_and_rejects_malformed_json() {
        let range = request("/etcdserverpb.KV/Range");
        let first = parse(br#"{"key":"YQ=="}"#, &range);
        assert!(first.is_ok());
        assert_eq!(parse(br#"{"key":"YQ=="} x"#, &range), first);
        assert_eq!(parse(br#"{"key":"YQ==","nothing":1}"#, &range), first);
        assert_eq!(parse(b" \n", &range), Ok(Bytes::new()));
        for malformed in [&b"{"[..], b"[]", b"x", br#"{"key":"Y Q="}"#, br#"{"key":"\n"#] {
            assert!(parse(malformed, &range).is_err(), "{malformed:?}");
        }
    }
}
