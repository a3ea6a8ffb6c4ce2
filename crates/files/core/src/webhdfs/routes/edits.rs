//! Parses the parameters of operations that change metadata.

use quorate_contracts::NodeId;
use quorate_namespace::{AclChange, AclEntry, Change, Mode, RenameMode, XattrChange};

use super::Call;
use crate::webhdfs::operation::{EditReply, Operation};
use crate::webhdfs::request::{Result, invalid};
use crate::webhdfs::response::Response;
use crate::webhdfs::snapshot_name::snapshot_name;
use crate::webhdfs::url::single_slashes;
use crate::webhdfs::xattrs::{parse_name, parse_value};

const DIRECTORY_PERMISSION: u16 = 0o755;

pub(super) fn mode(call: &Call<'_>, default: u16) -> Result<Mode> {
    let masked = call.request.permission("permission")?.unwrap_or(default);
    Ok(Mode { masked, unmasked: call.request.permission("unmaskedpermission")?.unwrap_or(masked) })
}

pub(super) fn replication(call: &Call<'_>) -> Result<u16> {
    Ok(call.request.replication()?.unwrap_or(call.context.settings.replication))
}

pub(super) fn make_directory(call: Call<'_>) -> Result<Operation> {
    let mode = mode(&call, DIRECTORY_PERMISSION)?;
    call.attempt(Change::MakeDirectory { mode })
}

/// Always replies with a boolean. HDFS sends an empty body if rename options are given, but that
/// breaks Python's `hdfs` package.
pub(super) fn rename(call: Call<'_>) -> Result<Operation> {
    let request = call.request;
    let known = ["NONE", "OVERWRITE", "TO_TRASH"];
    let options = request.keywords("renameoptions", "Options.Rename", &known)?;
    let mode = match request.id("fileid")? {
        Some(id) => RenameMode::Repeatable(id),
        None if options.is_empty() => RenameMode::Into,
        None if options.contains(&"OVERWRITE") => RenameMode::Overwrite,
        None => RenameMode::Exact,
    };
    let change = Change::Rename { destination: request.destination()?, mode };
    if mode == RenameMode::Into { call.attempt_if_found(change) } else { call.attempt(change) }
}

pub(super) fn clone(call: Call<'_>) -> Result<Operation> {
    let destination = call.request.destination()?;
    call.attempt(Change::Copy { destination })
}

pub(super) fn delete(call: Call<'_>) -> Result<Operation> {
    let recursive = call.request.flag("recursive", false)?;
    let skip = call.request.flag("skiptrash", false)?;
    let keep_ms = if skip { 0 } else { call.context.settings.trash_ms };
    call.attempt(Change::Delete { recursive, keep_ms })
}

pub(super) fn undelete(call: Call<'_>) -> Result<Operation> {
    let destination = call.request.text("destination").map(|_| call.request.destination());
    let id = call.request.id("id")?;
    let destination = destination.transpose()?;
    call.attempt(Change::Undelete { id, destination })
}

pub(super) fn concat(call: Call<'_>) -> Result<Operation> {
    let list = single_slashes(call.request.required("sources")?);
    // Sources are absolute, so a comma that is not followed by a slash is part of a name.
    let mut sources: Vec<_> = list.split(",/").map(str::to_owned).collect();
    sources[1..].iter_mut().for_each(|source| source.insert(0, '/'));
    call.change(Change::Concat { sources })
}

pub(super) fn truncate(call: Call<'_>) -> Result<Operation> {
    let length = call.request.size("newlength", 0)?;
    let length = length.ok_or_else(|| call.request.missing("newlength"))?;
    call.attempt(Change::Truncate { length })
}

pub(super) fn set_replication(call: Call<'_>) -> Result<Operation> {
    let replication = replication(&call)?;
    call.attempt_if_found(Change::SetReplication { replication })
}

pub(super) fn set_owner(call: Call<'_>) -> Result<Operation> {
    match (call.request.owned("owner"), call.request.owned("group")) {
        (None, None) => Err(Response::bad_request("Both owner and group are empty.")),
        (owner, group) => call.change(Change::SetOwner { owner, group }),
    }
}

pub(super) fn set_permission(call: Call<'_>) -> Result<Operation> {
    let permission = mode(&call, DIRECTORY_PERMISSION)?.masked;
    call.change(Change::SetPermission { permission })
}

pub(super) fn set_times(call: Call<'_>) -> Result<Operation> {
    let time = |name| call.request.signed(name).map(|time| time.filter(|&time| time != -1));
    let modified_ms = time("modificationtime")?;
    let accessed_ms = time("accesstime")?;
    call.change(Change::SetTimes { modified_ms, accessed_ms })
}

/// Java's `Long.MAX_VALUE` leaves a quota unchanged, and -1 removes it.
pub(super) fn set_quota(call: Call<'_>) -> Result<Operation> {
    let limit = |given: i64| (given != i64::MAX).then(|| given.try_into().ok());
    let names = call.request.signed("namespacequota")?.and_then(limit);
    let space = call.request.signed("storagespacequota")?.and_then(limit);
    call.change(Change::SetQuota { names, space })
}

pub(super) fn set_acl(
    call: Call<'_>,
    change: fn(Vec<AclEntry>) -> AclChange,
    needs_bits: bool,
) -> Result<Operation> {
    let list = call.request.required("aclspec")?;
    let entries = list.split(',').map(|text| {
        let why = || format!("\"{text}\" is not an ACL entry such as user:alice:r-x.");
        AclEntry::parse(text, needs_bits).ok_or_else(|| invalid("aclspec", &why()))
    });
    call.change(Change::SetAcl(change(entries.collect::<Result<_>>()?)))
}

pub(super) fn set_xattr(call: Call<'_>) -> Result<Operation> {
    call.request.required("flag")?;
    let flags = call.request.keywords("flag", "XAttrSetFlag", &["CREATE", "REPLACE"])?;
    let [create, replace] = ["CREATE", "REPLACE"].map(|flag| flags.contains(&flag));
    let value = parse_value(call.request.text("xattr.value").unwrap_or_default())?.into();
    change_xattr(call, XattrChange::Set { value, create, replace })
}

pub(super) fn change_xattr(call: Call<'_>, change: XattrChange) -> Result<Operation> {
    let name = parse_name(&call.request.required("xattr.name")?)?;
    call.change(Change::Xattr { name, change })
}

pub(super) fn create_snapshot(call: Call<'_>) -> Result<Operation> {
    let given = call.request.owned("snapshotname");
    let name = given.clone().unwrap_or_else(|| snapshot_name(call.context.unix_ms));
    let reply = EditReply::Snapshot(call.path.clone(), given);
    Ok(Operation::Edit(call.edit(Change::CreateSnapshot { name })?, reply))
}

pub(super) fn rename_snapshot(call: Call<'_>) -> Result<Operation> {
    let old = call.request.required("oldsnapshotname")?;
    let new = call.request.required("snapshotname")?;
    call.change(Change::RenameSnapshot { old, new })
}

pub(super) fn delete_snapshot(call: Call<'_>) -> Result<Operation> {
    let name = call.request.required("snapshotname")?;
    call.change(Change::DeleteSnapshot { name })
}

pub(super) fn drain(Call { request, context, .. }: Call<'_>) -> Result<Operation> {
    context.caller.check_superuser("drain")?;
    let node = NodeId(request.id("node")?.ok_or_else(|| request.missing("node"))?);
    Ok(Operation::Drain { node, cancel: request.flag("cancel", false)? })
}

/// A superuser empties the trash of all users, unless the request asks for its own.
pub(super) fn expunge(mut call: Call<'_>) -> Result<Operation> {
    call.context.caller.superuser &= !call.request.flag("own", false)?;
    call.change(Change::Expunge)
}
