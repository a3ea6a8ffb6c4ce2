//! Operations that transfer file data. Clients expect a two-step exchange, so the first request is
//! redirected to the same address with `data=true`. A client can avoid the extra round trip by
//! setting this parameter itself.

use quorate_namespace::{Change, CreateOptions, Edit, QueryKind};

use super::Call;
use super::edits::{mode, replication};
use crate::webhdfs::json::{object, reply};
use crate::webhdfs::operation::{EditReply, Operation, QueryReply};
use crate::webhdfs::request::{PREFIX, Result, invalid};
use crate::webhdfs::response::Response;
use crate::webhdfs::url::{COMPONENT, HOST, PATH, encode};

/// The accepted create flags. Only `OVERWRITE` and `APPEND` are interpreted. The others are hints
/// about syncing and placement.
const CREATE_FLAGS: &[&str] = &[
    "CREATE",
    "OVERWRITE",
    "APPEND",
    "SYNC_BLOCK",
    "LAZY_PERSIST",
    "NEW_BLOCK",
    "NO_LOCAL_WRITE",
    "SHOULD_REPLICATE",
    "IGNORE_CLIENT_LOCALITY",
    "NO_LOCAL_RACK",
];

pub(super) fn open(call: Call<'_>) -> Result<Operation> {
    match (call.range()?, call.redirect()?) {
        (QueryKind::Read { offset, file_id, .. }, Some(redirect)) => {
            Ok(call.redirect_after(QueryKind::Read { offset, length: 0, file_id }, redirect))
        }
        (range, _) => Ok(Operation::Open(call.query(range))),
    }
}

pub(super) fn checksum(call: Call<'_>) -> Result<Operation> {
    let whole =
        QueryKind::Read { offset: 0, length: u64::MAX, file_id: call.request.id("fileid")? };
    Ok(match call.redirect()? {
        Some(redirect) => call.redirect_after(QueryKind::Status, redirect),
        None => Operation::Checksum(call.query(whole)),
    })
}

pub(super) fn create(call: Call<'_>) -> Result<Operation> {
    let change = Change::Create { options: create_options(&call)?, extents: Vec::new() };
    if let Some(redirect) = call.redirect()? {
        return Ok(Operation::Respond(redirect));
    }
    let created = call.url(if call.context.tls { "swebhdfs://" } else { "webhdfs://" }, "");
    Ok(Operation::Upload(call.edit(change)?, EditReply::Created(created)))
}

fn create_options(call: &Call<'_>) -> Result<CreateOptions> {
    let request = call.request;
    let default = CreateOptions::default();
    let flags = request.keywords("createflag", "CreateFlag", CREATE_FLAGS)?;
    if flags.contains(&"APPEND") {
        return Err(invalid("createflag", "APPEND is not supported here. Use op=APPEND."));
    }
    Ok(CreateOptions {
        overwrite: request.flag("overwrite", false)? || flags.contains(&"OVERWRITE"),
        parents: request.flag("createparent", true)?,
        mode: mode(call, default.mode.masked)?,
        replication: replication(call)?,
        block_size: request.size("blocksize", 1)?.unwrap_or(default.block_size),
    })
}

pub(super) fn append(call: Call<'_>) -> Result<Operation> {
    let change = Change::Append { record: None, extents: Vec::new() };
    Ok(match call.redirect()? {
        Some(redirect) => call.redirect_after(QueryKind::Status, redirect),
        None => Operation::Upload(call.edit(change)?, EditReply::Empty),
    })
}

/// Appends a record. The call id identifies the record within its file, and is stored for as long
/// as the file exists. If `remember` is set, the id also identifies the request. A retry is then
/// recognized even after the file has been renamed or replaced.
pub(super) fn record_append(call: Call<'_>) -> Result<Operation> {
    let record = call.id()?;
    let id = if call.request.flag("remember", false)? { record } else { None };
    let change = Change::Append { record, extents: Vec::new() };
    Ok(Operation::Record(Edit { id, ..call.edit(change)? }, EditReply::Record))
}

impl Call<'_> {
    /// Returns the redirect, or `None` if the request already has `data=true`.
    fn redirect(&self) -> Result<Option<Response>> {
        self.request.size("buffersize", 1)?;
        if self.request.flag("data", false)? {
            return Ok(None);
        }
        let mut url = self.url(if self.context.tls { "https://" } else { "http://" }, PREFIX);
        self.request.push_data_query(&mut url);
        let in_body = self.request.flag("noredirect", false)?;
        Ok(Some(if in_body { reply!(Location: url) } else { Response::pointing(307, url) }))
    }

    fn redirect_after(self, check: QueryKind, redirect: Response) -> Operation {
        let query = self.query(check);
        Operation::Query(query.clone(), QueryReply::Redirect(Box::new((query, redirect))))
    }

    fn url(&self, scheme: &str, prefix: &str) -> String {
        let mut url = String::with_capacity(192) + scheme;
        encode(self.context.host, HOST, &mut url);
        url.push_str(prefix);
        // Escape the slashes if the path has dot segments. Otherwise clients would normalize the
        // URL and access a different file.
        let has_dots = self.path.split('/').any(|name| matches!(name, "." | ".."));
        url.push('/');
        encode(&self.path[1..], if has_dots { COMPONENT } else { PATH }, &mut url);
        url
    }
}
