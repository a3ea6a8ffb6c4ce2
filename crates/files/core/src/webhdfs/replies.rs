//! Formats answers and outcomes as JSON, with the same fields and field order as HDFS.

use quorate_namespace::objects::{LostVersions, Position, RewindStep};
use quorate_namespace::{
    Answer, Done, Error, ErrorKind, Inode, Outcome, Query, QueryKind, Slice, Trashed,
};
use serde::Serialize;

use crate::webhdfs::json::{object, reply};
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
            (Self::Status, Ok(Answer::Status(inode))) => reply!(FileStatus: status("", &inode)),
            (Self::Summary, Ok(Answer::Status(inode))) => reply!(ContentSummary: summary(&inode)),
            (Self::Quota, Ok(Answer::Status(inode))) => quota_usage(&inode),
            (Self::Acl, Ok(Answer::Status(inode))) => acl_status(&inode),
            (Self::Batch, Ok(Answer::Listing { entries, remaining })) => {
                batch(entries.iter().map(|(name, inode)| status(name, inode)), remaining)
            }
            (Self::BatchWithTotals(caller), Ok(Answer::Listing { entries, remaining })) => {
                let is_open = |inode: &Inode| inode.is_directory() && caller.may_list(inode);
                let entries = entries.iter().map(|(name, inode)| {
                    let totals = is_open(inode).then(|| object!(ContentSummary: summary(inode)));
                    object!(#[serde(flatten)] status: status(name, inode), #[serde(flatten)] totals: totals)
                });
                batch(entries, remaining)
            }
            (Self::Xattrs(form), Ok(Answer::Status(inode))) => form.reply(&inode.xattrs),
            (Self::Trash, Ok(Answer::Trash(entries))) => {
                reply!(Trash: Vec::from_iter(entries.iter().map(trashed)))
            }
            _ => mismatch(),
        }
    }
}

impl EditReply {
    /// The response for an edit's outcome.
    pub fn reply(self, outcome: Outcome) -> Response {
        match (self, outcome) {
            (Self::BooleanIfFound, Err(error)) if is_missing(&error) => reply!(boolean: false),
            (_, Err(error)) => error.into(),
            (Self::Empty, Ok(_)) => Response::empty(),
            (Self::Boolean | Self::BooleanIfFound, Ok(Done::Bool(value))) => reply!(boolean: value),
            (Self::Created(location), Ok(_)) => Response::pointing(201, location),
            (Self::Snapshot(directory, name), Ok(Done::Snapshot(unix_ms))) => {
                let name = name.unwrap_or_else(|| snapshot_name(unix_ms));
                Response::path(&format!("{}/.snapshot/{name}", directory.trim_end_matches('/')))
            }
            (Self::Record, Ok(Done::Appended { offset, duplicate })) => {
                reply!(Record: object!(offset: offset, duplicate: duplicate))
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
        for (index, (name, inode)) in entries.iter().enumerate() {
            body.extend((index > 0).then_some(b','));
            serde_json::to_writer(&mut body, &status(name, inode)).expect("all keys are strings");
        }
        if *remaining == 0 {
            body.extend(b"]}}");
        }
        body
    }
}

fn batch(statuses: impl Iterator<Item: Serialize>, remaining: u64) -> Response {
    let listing = object!(FileStatuses: object!(FileStatus: Vec::from_iter(statuses)));
    reply!(DirectoryListing: object!(partialListing: listing, remainingEntries: remaining))
}

fn status(name: &str, inode: &Inode) -> impl Serialize {
    let file = inode.file();
    let directory = inode.directory().unwrap_or_default();
    object!(
        accessTime: inode.accessed_ms,
        #[serde(flatten)] acl: (!inode.acl.is_empty()).then_some(object!(aclBit: true)),
        blockSize: file.map_or(0, |file| file.block_size), childrenNum: directory.children,
        fileId: inode.id, group: &*inode.group, length: file.map_or(0, |file| file.length),
        modificationTime: inode.modified_ms, owner: &*inode.owner, pathSuffix: name,
        permission: permission(inode), replication: file.map_or(0, |file| file.replication),
        #[serde(flatten)] snapshots: directory.snapshottable.then_some(object!(snapshotEnabled: true)),
        storagePolicy: 0, r#type: type_name(inode),
    )
}

fn permission(inode: &Inode) -> String {
    format!("{:o}", inode.permission & 0o7777)
}

fn trashed(entry: &Trashed) -> impl Serialize {
    object!(
        id: entry.id, path: &entry.path, r#type: type_name(&entry.inode),
        length: entry.inode.usage().length, deletionTime: entry.deleted_ms, expiryTime: entry.expires_ms,
    )
}

impl Response {
    /// The reply with one page of a rewind.
    pub fn rewound(steps: &[RewindStep], lost: &LostVersions, next: Option<&Position>) -> Self {
        let steps = steps.iter().map(|it| {
            object!(key: &it.key, version: it.version.map(|id| id.to_string()), length: it.length)
        });
        reply!(Rewind: object!(
            steps: Vec::from_iter(steps), lost: &lost.keys, erasedPrefix: &lost.erased_prefix,
            next: next.map(|it| object!(key: &it.key, below: it.below)),
        ))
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

fn summary(inode: &Inode) -> impl Serialize {
    let usage = inode.usage();
    let [names, space] = quotas(inode);
    object!(
        directoryCount: usage.directories, ecPolicy: if inode.is_directory() { "" } else { "Replicated" },
        fileCount: usage.files, length: usage.length, quota: names,
        snapshotDirectoryCount: 0, snapshotFileCount: 0, snapshotLength: 0, snapshotSpaceConsumed: 0,
        spaceConsumed: usage.space, spaceQuota: space, typeQuota: serde_json::Map::new(),
    )
}

fn quota_usage(inode: &Inode) -> Response {
    let usage = inode.usage();
    let [names, space] = quotas(inode);
    reply!(QuotaUsage: object!(
        fileAndDirectoryCount: usage.names(), quota: names,
        spaceConsumed: usage.space, spaceQuota: space, typeQuota: serde_json::Map::new(),
    ))
}

fn acl_status(inode: &Inode) -> Response {
    reply!(AclStatus: object!(
        entries: Vec::from_iter(inode.acl.iter().map(ToString::to_string)),
        group: &*inode.group, owner: &*inode.owner,
        permission: permission(inode), stickyBit: inode.permission > 0o777,
    ))
}
