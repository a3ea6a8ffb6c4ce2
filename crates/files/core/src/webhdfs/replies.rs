//! Formats answers and outcomes as JSON, with the same fields and field order as HDFS.

use quorate_namespace::objects::{LostVersions, Position, RewindStep};
use quorate_namespace::{
    Answer, Done, Error, ErrorKind, Inode, Outcome, Query, QueryKind, Slice, Trashed,
};

use crate::webhdfs::json::{Each, Json, json, reply};
use crate::webhdfs::operation::{EditReply, QueryReply};
use crate::webhdfs::response::Response;
use crate::webhdfs::snapshot_name::snapshot_name;

impl QueryReply {
    /// The response for a query's result.
    pub fn reply(self, result: Result<Answer, Error>) -> Response {
        match (self, result) {
            (Self::Redirect(step), result) => first_step(&step.0, result).err().unwrap_or(step.1),
            (_, Err(error)) => error.into(),
            (Self::Empty, Ok(_)) => Response::empty(),
            (Self::Status, Ok(Answer::Status(inode))) => {
                reply!(r#"{"FileStatus":"# (Status("", &inode)) "}")
            }
            (Self::Summary, Ok(Answer::Status(inode))) => {
                reply!(r#"{"ContentSummary":"# (Summary(&inode)) "}")
            }
            (Self::Quota, Ok(Answer::Status(inode))) => quota_usage(&inode),
            (Self::Acl, Ok(Answer::Status(inode))) => acl_status(&inode),
            (Self::Batch, Ok(Answer::Listing { entries, remaining })) => {
                batch(statuses(&entries), remaining)
            }
            (Self::BatchWithTotals(caller), Ok(Answer::Listing { entries, remaining })) => {
                let is_open = |inode: &Inode| inode.is_directory() && caller.may_list(inode);
                let entries = entries
                    .iter()
                    .map(|(name, inode)| Totalled(Status(name, inode), is_open(inode)));
                batch(Each(entries), remaining)
            }
            (Self::Xattrs(form), Ok(Answer::Status(inode))) => form.reply(&inode.xattrs),
            (Self::Trash, Ok(Answer::Trash(entries))) => {
                reply!(r#"{"Trash":["# (Each(entries.iter())) "]}")
            }
            _ => mismatch(),
        }
    }
}

impl EditReply {
    /// The response for an edit's outcome.
    pub fn reply(self, outcome: Outcome) -> Response {
        match (self, outcome) {
            (Self::BooleanIfFound, Err(error)) if is_missing(&error) => {
                reply!(r#"{"boolean":false}"#)
            }
            (_, Err(error)) => error.into(),
            (Self::Empty, Ok(_)) => Response::empty(),
            (Self::Boolean | Self::BooleanIfFound, Ok(Done::Bool(value))) => {
                reply!(r#"{"boolean":"# (value) "}")
            }
            (Self::Created(location), Ok(_)) => Response::pointing(201, location),
            (Self::Snapshot(directory, name), Ok(Done::Snapshot(unix_ms))) => {
                let name = name.unwrap_or_else(|| snapshot_name(unix_ms));
                Response::path(&format!("{}/.snapshot/{name}", directory.trim_end_matches('/')))
            }
            (Self::Record, Ok(Done::Appended { offset, duplicate })) => {
                reply!(r#"{"Record":{"offset":"# (offset) r#","duplicate":"# (duplicate) "}}")
            }
            _ => Response::bad_request("This request id was used for another operation."),
        }
    }
}

/// A rename into a missing directory stays an error, although HDFS replies false. opendal ignores
/// that reply, and would lose the upload that it was renaming.
fn is_missing(error: &Error) -> bool {
    error.kind == ErrorKind::NotFound && !error.message.starts_with("Parent directory")
}

fn mismatch() -> Response {
    Response::exception(500, "java.lang.IllegalStateException", "The answer does not fit the query")
}

/// Returns the slice to read for an `Open` or a `Checksum`, or the error response to send. As in
/// HDFS, an offset at the end of the file is an error unless the file is empty.
pub fn opened(query: &Query, result: Result<Answer, Error>) -> Result<Slice, Response> {
    let (Answer::Slice(slice), QueryKind::Read { offset, .. }) = (result?, &query.ask) else {
        return Err(mismatch());
    };
    let end = slice.file_length;
    let path = &query.path;
    if *offset >= end.max(1) {
        let message = format!("Offset={offset} out of the range [0, {end}); OPEN, path={path}");
        return Err(Response::refused(&message));
    }
    Ok(slice)
}

/// Checks a query result before the redirect. At this step, HDFS uses a different error message for
/// a missing file.
fn first_step(query: &Query, result: Result<Answer, Error>) -> Result<(), Response> {
    match result {
        Err(error) if error.message.starts_with("File does not exist") => {
            Err(Response::not_found(&format!("File {} not found.", query.path)))
        }
        Ok(Answer::Status(_)) => Ok(()),
        result => opened(query, result).map(drop),
    }
}

/// Writes the reply to `LISTSTATUS` page by page, so even a very large listing needs little memory.
#[derive(Default, Debug)]
pub struct Listing {
    started: bool,
}

impl Listing {
    /// Encodes one page of the listing. The last page also closes the JSON document.
    pub fn page(&mut self, answer: &Answer) -> Vec<u8> {
        let Answer::Listing { entries, remaining } = answer else { return mismatch().body };
        let mut body = Vec::with_capacity(64 + 256 * entries.len());
        if !std::mem::replace(&mut self.started, true) {
            body.extend(br#"{"FileStatuses":{"FileStatus":["#);
        } else if !entries.is_empty() {
            body.push(b',');
        }
        statuses(entries).write(&mut body);
        if *remaining == 0 {
            body.extend(b"]}}");
        }
        body
    }
}

fn batch(statuses: impl Json, remaining: u64) -> Response {
    reply!(r#"{"DirectoryListing":{"partialListing":{"FileStatuses":{"FileStatus":["#
        (statuses) r#"]}},"remainingEntries":"# (remaining) "}}")
}

fn statuses(entries: &[(String, Inode)]) -> impl Json {
    Each(entries.iter().map(|(name, inode)| Status(name, inode)))
}

struct Status<'a>(&'a str, &'a Inode);

impl Json for Status<'_> {
    fn write(&self, out: &mut Vec<u8>) {
        let Self(name, inode) = self;
        let file = inode.file();
        let directory = inode.directory().unwrap_or_default();
        json!(out => r#"{"accessTime":"# (inode.accessed_ms));
        if !inode.acl.is_empty() {
            json!(out => r#","aclBit":true"#);
        }
        json!(out =>
            r#","blockSize":"# (file.map_or(0, |file| file.block_size))
            r#","childrenNum":"# (directory.children)
            r#","fileId":"# (inode.id)
            r#","group":"# (*inode.group)
            r#","length":"# (file.map_or(0, |file| file.length))
            r#","modificationTime":"# (inode.modified_ms)
            r#","owner":"# (*inode.owner)
            r#","pathSuffix":"# (name)
            r#","permission":"# (Octal(inode.permission))
            r#","replication":"# (file.map_or(0, |file| file.replication)));
        if directory.snapshottable {
            json!(out => r#","snapshotEnabled":true"#);
        }
        json!(out => r#","storagePolicy":0,"type":"# (type_name(inode)) "}");
    }
}

/// A status, and whether to add the totals to it.
struct Totalled<'a>(Status<'a>, bool);

impl Json for Totalled<'_> {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        if self.1 {
            out.pop();
            json!(out => r#","ContentSummary":"# (Summary(self.0.1)) "}");
        }
    }
}

struct Octal(u16);

impl Json for Octal {
    fn write(&self, out: &mut Vec<u8>) {
        let digits = [9, 6, 3, 0].iter().fold(0, |all, shift| all * 10 + (self.0 >> shift & 7));
        json!(out => "\"" (digits) "\"");
    }
}

impl Json for Trashed {
    fn write(&self, out: &mut Vec<u8>) {
        json!(out => r#"{"id":"# (self.id) r#","path":"# (self.path)
            r#","type":"# (type_name(&self.inode)) r#","length":"# (self.inode.usage().length)
            r#","deletionTime":"# (self.deleted_ms) r#","expiryTime":"# (self.expires_ms) "}");
    }
}

impl Response {
    /// The reply with one page of a rewind.
    pub fn rewound(steps: &[RewindStep], lost: &LostVersions, next: Option<&Position>) -> Self {
        reply!(r#"{"Rewind":{"steps":["# (Each(steps.iter())) r#"],"lost":["# (Each(lost.keys.iter()))
            r#"],"erasedPrefix":"# (lost.erased_prefix) r#","next":"# (next) "}}")
    }
}

impl Json for RewindStep {
    fn write(&self, out: &mut Vec<u8>) {
        json!(out => r#"{"key":"# (self.key) r#","version":"# (self.version.map(|id| id.to_string()))
            r#","length":"# (self.length) "}");
    }
}

impl Json for Position {
    fn write(&self, out: &mut Vec<u8>) {
        json!(out => r#"{"key":"# (self.key) r#","below":"# (self.below) "}");
    }
}

fn type_name(inode: &Inode) -> &'static str {
    if inode.is_directory() { "DIRECTORY" } else { "FILE" }
}

/// Returns the name quota and the space quota. A value of -1 means unlimited.
fn quotas(inode: &Inode) -> [i64; 2] {
    let directory = inode.directory().unwrap_or_default();
    [directory.name_quota, directory.space_quota].map(|quota| quota.map_or(-1, u64::cast_signed))
}

struct Summary<'a>(&'a Inode);

impl Json for Summary<'_> {
    fn write(&self, out: &mut Vec<u8>) {
        let usage = self.0.usage();
        let [names, space] = quotas(self.0);
        json!(out => r#"{"directoryCount":"# (usage.directories)
            r#","ecPolicy":"# (if self.0.is_directory() { "" } else { "Replicated" })
            r#","fileCount":"# (usage.files) r#","length":"# (usage.length) r#","quota":"# (names)
            r#","snapshotDirectoryCount":0,"snapshotFileCount":0,"snapshotLength":0"#
            r#","snapshotSpaceConsumed":0,"spaceConsumed":"# (usage.space)
            r#","spaceQuota":"# (space) r#","typeQuota":{}}"#);
    }
}

fn quota_usage(inode: &Inode) -> Response {
    let usage = inode.usage();
    let [names, space] = quotas(inode);
    reply!(r#"{"QuotaUsage":{"fileAndDirectoryCount":"# (usage.names()) r#","quota":"# (names)
        r#","spaceConsumed":"# (usage.space) r#","spaceQuota":"# (space) r#","typeQuota":{}}}"#)
}

fn acl_status(inode: &Inode) -> Response {
    reply!(r#"{"AclStatus":{"entries":["# (Each(inode.acl.iter().map(ToString::to_string)))
        r#"],"group":"# (*inode.group) r#","owner":"# (*inode.owner)
        r#","permission":"# (Octal(inode.permission))
        r#","stickyBit":"# (inode.permission > 0o777) "}}")
}
