//! Parses the parameters of operations that read metadata.

use quorate_namespace::{Ask, CreateOptions, parse_rwx};

use super::Call;
use crate::json::{json, reply};
use crate::operation::{LocationsReply, Operation, QueryReply};
use crate::request::{Result, invalid};
use crate::response::Response;

pub(super) fn list(call: Call<'_>) -> Result<Operation> {
    Ok(Operation::List(call.query(Ask::List { after: String::new() })))
}

pub(super) fn list_batch(call: Call<'_>) -> Result<Operation> {
    let after = call.request.owned("startafter").unwrap_or_default();
    call.ask(Ask::List { after }, QueryReply::Batch)
}

pub(super) fn check_access(call: Call<'_>) -> Result<Operation> {
    let bits = parse_rwx(&call.request.required("fsaction")?);
    let bits = bits.ok_or_else(|| invalid("fsaction", "Expected three characters such as r-x."))?;
    call.ask(Ask::Access { bits }, QueryReply::Empty)
}

pub(super) fn block_locations(call: Call<'_>) -> Result<Operation> {
    let ids = call.request.flag("nodes", false)?;
    locations(call, if ids { LocationsReply::BlocksWithIds } else { LocationsReply::Blocks })
}

pub(super) fn locations(call: Call<'_>, reply: LocationsReply) -> Result<Operation> {
    let range = call.range()?;
    Ok(Operation::Locations(call.query(range), reply))
}

pub(super) fn home(call: &Call<'_>, below: &str) -> Result<Operation> {
    Ok(Operation::Respond(Response::path(&format!("/user/{}{below}", call.context.caller.user))))
}

/// A `trashInterval` of 0 makes Hadoop's shell send a plain `DELETE`, which uses the server's trash.
pub(super) fn server_defaults(call: Call<'_>) -> Result<Operation> {
    Ok(Operation::Respond(reply!(
        r#"{"FsServerDefaults":{"replication":"# (call.context.settings.replication)
        r#","encryptDataTransfer":false,"defaultStoragePolicyId":7,"writePacketSize":65536"#
        r#","fileBufferSize":4096,"checksumType":2,"trashInterval":0,"keyProviderUri":"""#
        r#","blockSize":"# (CreateOptions::default().block_size) r#","bytesPerChecksum":512}}"#
    )))
}
