//! Reads the queues from the most up-to-date replica, and checks the servers' replies against them.

use bytes::Bytes;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::mvccpb::KeyValue;
use quorate_etcd::prefix_end;
use quorate_etcd::store::Store;

use crate::Failure;

pub(super) const LOCK: &str = "lock";
pub(super) const ELECTION: &str = "election";

/// The keys of a queue at a revision, oldest first. Returns `None` if no replica can tell.
pub(super) fn at(newest: Option<&Store>, name: &str, revision: i64) -> Option<Vec<KeyValue>> {
    let key = Bytes::from(format!("{name}/"));
    let range_end = prefix_end(&key).into();
    let request = pb::RangeRequest { key, range_end, revision, ..Default::default() };
    let mut keys = newest?.range(&request).ok()?.kvs;
    keys.sort_by_key(|kv| kv.create_revision);
    Some(keys)
}

/// Checks that a key was the oldest of its queue when a server said so.
pub(super) fn check_first(
    newest: Option<&Store>,
    name: &str,
    key: &Bytes,
    header: Option<pb::ResponseHeader>,
) -> Result<(), Failure> {
    let revision = header.unwrap_or_default().revision;
    let Some(keys) = at(newest, name, revision) else { return Ok(()) };
    let property = match keys.iter().position(|kv| kv.key == key) {
        Some(0) => return Ok(()),
        Some(_) => "first come, first served",
        None => "mutual exclusion",
    };
    let keys: Vec<_> = keys.iter().map(|kv| &kv.key).collect();
    Err(Failure::safety(property, format!("{key:?} leads {keys:?} at revision {revision}")))
}
