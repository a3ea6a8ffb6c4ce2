//! The table of operations.

mod data;
mod edits;
mod queries;

use quorate_namespace::{AclChange, CallId, Change, Edit, Query, QueryKind, XattrChange};

use crate::webhdfs::json::{object, reply};
use crate::webhdfs::operation::{Context, EditReply, LocationsReply, Operation, QueryReply};
use crate::webhdfs::request::{Request, Result, invalid};
use crate::webhdfs::response::Response;
use crate::webhdfs::url::single_slashes;

/// An authenticated request.
struct Call<'a> {
    request: &'a Request<'a>,
    context: Context<'a>,
    path: String,
}

type Handler = fn(Call<'_>) -> Result<Operation>;

/// The method, the name and the handler of each operation. The most frequent ones come first.
const ROUTES: &[(&str, &str, Handler)] = &[
    ("GET", "GETFILESTATUS", |call| call.ask(QueryKind::Status, QueryReply::Status)),
    ("GET", "OPEN", data::open),
    ("PUT", "CREATE", data::create),
    ("POST", "APPEND", data::append),
    ("PUT", "MKDIRS", edits::make_directory),
    ("PUT", "RENAME", edits::rename),
    ("DELETE", "DELETE", edits::delete),
    ("GET", "LISTSTATUS", queries::list),
    ("GET", "LISTSTATUS_BATCH", queries::list_batch),
    ("GET", "GETFILELINKSTATUS", |call| call.ask(QueryKind::Status, QueryReply::Status)),
    ("GET", "GETCONTENTSUMMARY", |call| call.ask(QueryKind::Summary, QueryReply::Summary)),
    ("GET", "GETQUOTAUSAGE", |call| call.ask(QueryKind::Summary, QueryReply::Quota)),
    ("GET", "GETACLSTATUS", |call| call.ask(QueryKind::Status, QueryReply::Acl)),
    ("GET", "CHECKACCESS", queries::check_access),
    ("GET", "GETFILECHECKSUM", data::checksum),
    ("GET", "GETFILEBLOCKLOCATIONS", queries::block_locations),
    ("GET", "GET_BLOCK_LOCATIONS", |call| queries::locations(call, LocationsReply::Located)),
    ("GET", "GETHOMEDIRECTORY", |call| queries::home(&call, "")),
    ("GET", "GETTRASHROOT", |call| queries::home(&call, "/.Trash")),
    ("GET", "GETDELEGATIONTOKEN", |_| Ok(Operation::Respond(reply!(Token: ())))),
    ("GET", "GETSERVERDEFAULTS", queries::server_defaults),
    ("GET", "GETSTATUS", |_| Ok(Operation::Capacity)),
    ("POST", "CONCAT", edits::concat),
    ("POST", "TRUNCATE", edits::truncate),
    ("PUT", "SETREPLICATION", edits::set_replication),
    ("PUT", "SETOWNER", edits::set_owner),
    ("PUT", "SETPERMISSION", edits::set_permission),
    ("PUT", "SETTIMES", edits::set_times),
    ("PUT", "SETQUOTA", edits::set_quota),
    ("PUT", "SETACL", |call| edits::set_acl(call, AclChange::Set, true)),
    ("PUT", "MODIFYACLENTRIES", |call| edits::set_acl(call, AclChange::Modify, true)),
    ("PUT", "REMOVEACLENTRIES", |call| edits::set_acl(call, AclChange::Remove, false)),
    ("PUT", "REMOVEDEFAULTACL", |call| call.change(Change::SetAcl(AclChange::RemoveDefault))),
    ("PUT", "REMOVEACL", |call| call.change(Change::SetAcl(AclChange::RemoveAll))),
    ("GET", "GETXATTRS", queries::get_xattrs),
    ("GET", "LISTXATTRS", queries::list_xattrs),
    ("PUT", "SETXATTR", edits::set_xattr),
    ("PUT", "REMOVEXATTR", |call| edits::change_xattr(call, XattrChange::Remove)),
    ("PUT", "ALLOWSNAPSHOT", |call| call.change(Change::AllowSnapshots { allowed: true })),
    ("PUT", "DISALLOWSNAPSHOT", |call| call.change(Change::AllowSnapshots { allowed: false })),
    ("PUT", "CREATESNAPSHOT", edits::create_snapshot),
    ("PUT", "RENAMESNAPSHOT", edits::rename_snapshot),
    ("DELETE", "DELETESNAPSHOT", edits::delete_snapshot),
    ("PUT", "CREATESYMLINK", |_| Err(Response::unsupported("Symlinks not supported"))),
    // HDFS does not have the following operations.
    ("POST", "RECORDAPPEND", data::record_append),
    ("PUT", "CLONE", edits::clone),
    ("GET", "LISTTRASH", |call| call.ask(QueryKind::Trash, QueryReply::Trash)),
    ("PUT", "UNDELETE", edits::undelete),
    ("DELETE", "EXPUNGE", edits::expunge),
    ("GET", "GETHEALTH", |_| Ok(Operation::Health)),
    ("GET", "FSCK", |call| {
        Ok(Operation::Fsck(call.query(QueryKind::Walk { after: String::new() })))
    }),
    ("GET", "CHECKREPLICA", queries::check_replica),
    ("PUT", "DRAIN", edits::drain),
    ("GET", "PLANREWIND", |call| queries::plan_rewind(call).map(Operation::PlanRewind)),
    ("PUT", "REWIND", |call| queries::plan_rewind(call).map(Operation::Rewind)),
];

impl Request<'_> {
    /// Validates the request, and returns the operation that the server must perform.
    pub fn operation(&self, context: Context<'_>) -> Operation {
        self.route(context).unwrap_or_else(Operation::Respond)
    }

    fn route(&self, context: Context<'_>) -> Result<Operation> {
        let path = self.path()?;
        self.check_user()?;
        // HDFS refuses doubled slashes only in the path of a new file or directory.
        let is_op = |name: &str| self.text("op").is_some_and(|op| op.eq_ignore_ascii_case(name));
        let path = if is_op("CREATE") || is_op("MKDIRS") { path } else { single_slashes(path) };
        self.handler()?(Call { request: self, context, path })
    }

    /// Looks up the operation's handler. If the operation is unknown, Hadoop's client recognizes
    /// the error and falls back to an older operation.
    fn handler(&self) -> Result<Handler> {
        let op =
            self.text("op").ok_or_else(|| Response::unsupported("op=NULL is not supported"))?;
        let method = if self.method == "HEAD" { "GET" } else { self.method };
        let route =
            ROUTES.iter().find(|route| route.1.eq_ignore_ascii_case(op) && route.0 == method);
        let unknown = || invalid("op", &format!("{op} is not a valid {method} operation."));
        route.map(|route| route.2).ok_or_else(unknown)
    }
}

impl Call<'_> {
    fn query(self, ask: QueryKind) -> Query {
        Query { caller: self.context.caller, path: self.path, ask }
    }

    fn ask(self, ask: QueryKind, reply: QueryReply) -> Result<Operation> {
        Ok(Operation::Query(self.query(ask), reply))
    }

    /// Parses the `offset` and `length` parameters into a byte range.
    fn range(&self) -> Result<QueryKind> {
        let offset = self.request.size("offset", 0)?.unwrap_or(0);
        let length = self.request.size("length", 0)?.unwrap_or(u64::MAX);
        Ok(QueryKind::Read { offset, length, file_id: self.request.id("fileid")? })
    }

    fn id(&self) -> Result<Option<CallId>> {
        match (self.request.id("client")?, self.request.id("sequence")?) {
            (Some(client), Some(sequence)) => Ok(Some(CallId { client, sequence })),
            (None, None) => Ok(None),
            _ => Err(Response::bad_request("A request id needs both client and sequence.")),
        }
    }

    fn edit(self, change: Change) -> Result<Edit> {
        let id = self.id()?;
        let Context { caller, unix_ms, .. } = self.context;
        Ok(Edit { id, unix_ms, caller, path: self.path, change })
    }

    /// An edit with an empty reply.
    fn change(self, change: Change) -> Result<Operation> {
        Ok(Operation::Edit(self.edit(change)?, EditReply::Empty))
    }

    /// An edit with a boolean reply.
    fn attempt(self, change: Change) -> Result<Operation> {
        Ok(Operation::Edit(self.edit(change)?, EditReply::Boolean))
    }

    /// An edit for which HDFS replies false if the path does not exist.
    fn attempt_if_found(self, change: Change) -> Result<Operation> {
        Ok(Operation::Edit(self.edit(change)?, EditReply::BooleanIfFound))
    }
}
