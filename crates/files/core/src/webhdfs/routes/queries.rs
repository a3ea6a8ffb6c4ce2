//! Parses the parameters of operations that read metadata.

use quorate_contracts::NodeId;
use quorate_namespace::objects::{ObjectQuery, Position, Rewind};
use quorate_namespace::{CreateOptions, Query, QueryKind, parse_rwx};

use super::Call;
use crate::webhdfs::json::{object, reply};
use crate::webhdfs::operation::{LocationsReply, Operation, QueryReply};
use crate::webhdfs::request::{Result, invalid};
use crate::webhdfs::response::Response;
use crate::webhdfs::xattrs::{XattrsReply, parse_name};

/// The permission bit that allows reading.
const READ: u8 = 4;

pub(super) fn list(call: Call<'_>) -> Result<Operation> {
    Ok(Operation::List(call.query(QueryKind::List { after: String::new() })))
}

pub(super) fn list_batch(call: Call<'_>) -> Result<Operation> {
    let after = call.request.owned("startafter").unwrap_or_default();
    let caller = call.request.flag("totals", false)?.then(|| Box::new(call.context.caller.clone()));
    call.ask(
        QueryKind::List { after },
        caller.map_or(QueryReply::Batch, QueryReply::BatchWithTotals),
    )
}

pub(super) fn get_xattrs(call: Call<'_>) -> Result<Operation> {
    let encodings = call.request.keywords("encoding", "XAttrCodec", &["TEXT", "HEX", "BASE64"])?;
    let encoding = Some(*encodings.first().ok_or_else(|| call.request.missing("encoding"))?);
    let names: Vec<_> = call.request.texts("xattr.name").map(parse_name).collect::<Result<_>>()?;
    let caller = call.context.caller.clone();
    names.iter().try_for_each(|name| caller.check_xattr(name))?;
    let reply = XattrsReply { caller, names, encoding };
    call.ask(QueryKind::Access { bits: READ }, QueryReply::Xattrs(Box::new(reply)))
}

pub(super) fn list_xattrs(call: Call<'_>) -> Result<Operation> {
    let reply =
        XattrsReply { caller: call.context.caller.clone(), names: Vec::new(), encoding: None };
    call.ask(QueryKind::Status, QueryReply::Xattrs(Box::new(reply)))
}

pub(super) fn check_replica(call: Call<'_>) -> Result<Operation> {
    let node = NodeId(call.request.id("node")?.ok_or_else(|| call.request.missing("node"))?);
    let offset = call.request.size("offset", 0)?.unwrap_or(0);
    let file_id = call.request.id("fileid")?;
    Ok(Operation::CheckReplica(call.query(QueryKind::Read { offset, length: 1, file_id }), node))
}

/// Keys are sent after a slash, because an empty value or `null` would count as no value.
pub(super) fn plan_rewind(call: Call<'_>) -> Result<Query> {
    let key = |name| {
        let key = call.request.text(name).unwrap_or("/").strip_prefix('/').map(str::to_owned);
        key.ok_or_else(|| invalid(name, "Expected a slash, followed by a key."))
    };
    let to_ms = call.request.signed("time")?.ok_or_else(|| call.request.missing("time"))?;
    let from = Position { key: key("from")?, below: call.request.id("below")? };
    let rewind = Rewind { prefix: key("prefix")?, to_ms, from };
    let ask = match call.request.flag("acceptlost", false)? {
        true => ObjectQuery::Rewind(rewind),
        false => ObjectQuery::ExactRewind(rewind),
    };
    Ok(call.query(QueryKind::Object(ask.into())))
}

pub(super) fn check_access(call: Call<'_>) -> Result<Operation> {
    let bits = parse_rwx(&call.request.required("fsaction")?);
    let bits = bits.ok_or_else(|| invalid("fsaction", "Expected three characters such as r-x."))?;
    call.ask(QueryKind::Access { bits }, QueryReply::Empty)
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
    Ok(Operation::Respond(reply!(FsServerDefaults: object!(
        replication: call.context.settings.replication, encryptDataTransfer: false,
        defaultStoragePolicyId: 7, writePacketSize: 65_536, fileBufferSize: 4_096, checksumType: 2,
        trashInterval: 0, keyProviderUri: "", blockSize: CreateOptions::default().block_size,
        bytesPerChecksum: 512,
    ))))
}
