//! Key edits from the dashboard. Each edit is one transaction.

use quorate_etcd::locks::if_equal;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::compare::TargetUnion;
use quorate_etcd::messages::etcdserverpb::request_op::Request as KeyOp;
use quorate_etcd::server::{Context, Request, Response};
use quorate_etcd::{Code, Refusal};
use quorate_runtime::catalog::edits::{
    Author, EditError, EditResult, PendingEdit, base64, in_time, read_edit,
};
use serde::Deserialize;
use serde_json::Value;

use super::super::group_handle::GroupHandle;

/// The name of each [`Edit`].
pub(crate) const ACTS: [&str; 2] = ["put_key", "delete_key"];

/// An edit to a key. Each edit specifies the revision that the key is expected to have.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(tag = "act", deny_unknown_fields)]
enum Edit {
    /// Sets a key's value. An expected revision of 0 means that the key must not exist yet.
    #[serde(rename = "put_key")]
    Put {
        key: String,
        #[serde(deserialize_with = "base64")]
        value: Vec<u8>,
        mod_revision: u32,
    },
    #[serde(rename = "delete_key")]
    Delete { key: String, mod_revision: u32 },
}

/// Applies an edit and returns the new revision.
pub(crate) fn edit(group_handle: &GroupHandle, edit: &Value, author: &Author) -> PendingEdit {
    let group_handle = group_handle.clone();
    let edit = read_edit(edit);
    let author = author.clone();
    in_time(async move { make(&group_handle, edit?, &author).await })
}

async fn make(group_handle: &GroupHandle, edit: Edit, author: &Author) -> EditResult {
    match edit {
        Edit::Put { key, value, mod_revision } => {
            author.note("put key", &key);
            let put = pb::PutRequest {
                key: key.clone().into(),
                value: value.into(),
                // An existing key keeps its lease.
                ignore_lease: mod_revision > 0,
                ..Default::default()
            };
            transact(group_handle, key, mod_revision, KeyOp::RequestPut(put)).await
        }
        Edit::Delete { key, mod_revision } => {
            author.note("delete key", &key);
            let delete = pb::DeleteRangeRequest { key: key.clone().into(), ..Default::default() };
            transact(group_handle, key, mod_revision, KeyOp::RequestDeleteRange(delete)).await
        }
    }
}

/// Runs `act` if the key was last modified at `revision`.
async fn transact(
    group_handle: &GroupHandle,
    key: String,
    revision: u32,
    act: KeyOp,
) -> EditResult {
    let txn = if_equal(&key.into(), TargetUnion::ModRevision(revision.into()), act);
    match group_handle.call(&Context::default(), Request::Txn(txn)).await {
        Ok(reply) => match *reply {
            Response::Txn(reply) if reply.succeeded => {
                Ok(reply.header.map(|header| header.revision))
            }
            _ => Err(EditError::Moved),
        },
        Err(Refusal::Stopped) => Err(EditError::Unknown),
        Err(refusal) if refusal.code() == Code::Unavailable => Err(EditError::Unknown),
        Err(refusal) => Err(EditError::Refused(refusal.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An edit must specify a revision, because it could otherwise overwrite a value that the user
    /// has not seen.
    #[test]
    fn an_edit_requires_the_expected_mod_revision() {
        let edit = |text: &str| serde_json::from_str::<Edit>(text).ok();
        let put = edit(r#"{"act": "put_key", "key": "a", "value": "eA==", "mod_revision": 0}"#);
        let expected = Edit::Put { key: "a".into(), value: b"x".to_vec(), mod_revision: 0 };
        assert_eq!(put, Some(expected));
        assert_eq!(edit(r#"{"act": "put_key", "key": "a", "value": "eA=="}"#), None);
    }
}
