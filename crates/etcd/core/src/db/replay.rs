//! Applies entries from etcd's log to a store, as etcd would on restart.

use prost::Message;
use quorate_contracts::{EntryId, LogIndex, StateMachine, Term, WireWriter};

use super::wal::{Wal, WalEntry, WalError};
use crate::command::{AuthChange, Body, Caller, Command};
use crate::messages::etcdserverpb as pb;
use crate::store::Store;

/// The calling user and auth revision.
#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(string, tag = "2")]
    user: String,
    #[prost(uint64, tag = "3")]
    auth_revision: u64,
}

/// etcd's `InternalRaftRequest`, without reads, membership requests and lease checkpoints.
#[derive(Clone, PartialEq, Message)]
struct Request {
    #[prost(message, optional, tag = "100")]
    header: Option<Header>,
    #[prost(message, optional, tag = "4")]
    put: Option<pb::PutRequest>,
    #[prost(message, optional, tag = "5")]
    delete_range: Option<pb::DeleteRangeRequest>,
    #[prost(message, optional, tag = "6")]
    txn: Option<pb::TxnRequest>,
    #[prost(message, optional, tag = "7")]
    compaction: Option<pb::CompactionRequest>,
    #[prost(message, optional, tag = "8")]
    lease_grant: Option<pb::LeaseGrantRequest>,
    #[prost(message, optional, tag = "9")]
    lease_revoke: Option<pb::LeaseRevokeRequest>,
    #[prost(message, optional, tag = "10")]
    alarm: Option<pb::AlarmRequest>,
    #[prost(message, optional, tag = "1000")]
    auth_enable: Option<pb::AuthEnableRequest>,
    #[prost(message, optional, tag = "1011")]
    auth_disable: Option<pb::AuthDisableRequest>,
    #[prost(message, optional, tag = "1100")]
    user_add: Option<pb::AuthUserAddRequest>,
    #[prost(message, optional, tag = "1101")]
    user_delete: Option<pb::AuthUserDeleteRequest>,
    #[prost(message, optional, tag = "1103")]
    user_change_password: Option<pb::AuthUserChangePasswordRequest>,
    #[prost(message, optional, tag = "1104")]
    user_grant_role: Option<pb::AuthUserGrantRoleRequest>,
    #[prost(message, optional, tag = "1105")]
    user_revoke_role: Option<pb::AuthUserRevokeRoleRequest>,
    #[prost(message, optional, tag = "1200")]
    role_add: Option<pb::AuthRoleAddRequest>,
    #[prost(message, optional, tag = "1201")]
    role_delete: Option<pb::AuthRoleDeleteRequest>,
    #[prost(message, optional, tag = "1203")]
    role_grant_permission: Option<pb::AuthRoleGrantPermissionRequest>,
    #[prost(message, optional, tag = "1204")]
    role_revoke_permission: Option<pb::AuthRoleRevokePermissionRequest>,
}

/// A v2 API request, which etcd 3.5 and earlier use to publish member names.
#[derive(Clone, PartialEq, Message)]
struct OldRequest {
    #[prost(string, tag = "2")]
    method: String,
    #[prost(string, tag = "3")]
    path: String,
}

/// Converts a logged password to a hash. Up to etcd 3.4, the log contains the plaintext password.
/// In later versions, it contains a base64-encoded hash.
pub type HashPassword<'a> = &'a dyn Fn(LoggedPassword<'_>) -> String;

/// A password in etcd's log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LoggedPassword<'a> {
    /// The plaintext password.
    Plain(&'a str),
    /// The password's hash, encoded in base64.
    Hashed(&'a str),
}

/// A summary of a log replay.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Replayed {
    /// The number of log entries that were missing from the database.
    pub entries: u64,
    /// The last entry in the log. To find the member with the complete log, pick the highest term
    /// and break ties by the highest index.
    pub last: EntryId,
    /// The number of entries beyond the member's commit index. These writes may nevertheless have
    /// been acknowledged to clients.
    pub uncommitted: u64,
}

impl Wal {
    /// Applies the log entries to the imported store. Returns `None` if the database was already up to date.
    pub fn replay(
        self,
        store: &mut Store,
        hash: HashPassword<'_>,
    ) -> Result<Option<Replayed>, WalError> {
        let commands: Vec<_> =
            self.entries.iter().map(|entry| command(entry, hash)).collect::<Result<_, _>>()?;
        for (entry, command) in self.entries.iter().zip(commands) {
            let Some(command) = command else { continue };
            let mut bytes = WireWriter::default();
            command.encode(&mut bytes);
            // Ignore rejections, because etcd rejected the same commands.
            store.apply(LogIndex(entry.index), &bytes.finish(), &mut Vec::new());
        }
        let Some(last) = self.entries.last() else { return Ok(None) };
        let uncommitted = last.index.saturating_sub(self.commit.max(self.applied));
        let entries = self.entries.len() as u64;
        let last = EntryId::new(LogIndex(last.index), Term(last.term));
        Ok(Some(Replayed { entries, last, uncommitted }))
    }
}

/// Converts a log entry to the equivalent store command, if there is one.
fn command(entry: &WalEntry, hash: HashPassword<'_>) -> Result<Option<Command>, WalError> {
    let is_old = OldRequest::decode(&entry.data[..])
        .is_ok_and(|old| !old.method.is_empty() && old.path.starts_with('/'));
    if entry.kind != 0 || entry.data.is_empty() || is_old {
        return Ok(None);
    }
    let request = Request::decode(entry.data.clone());
    let request = request.map_err(|_| WalError::Unknown { index: entry.index })?;
    let caller = request.header.clone().filter(|header| !header.user.is_empty());
    let caller = caller.map(|Header { user, auth_revision }| Caller { user, auth_revision });
    let body = request.body(hash);
    Ok(body.map(|body| Command { caller, ..Command::of_server(body) }))
}

impl Request {
    fn body(self, hash: HashPassword<'_>) -> Option<Body> {
        let keys = self
            .put
            .map(Body::Put)
            .or(self.delete_range.map(Body::DeleteRange))
            .or(self.txn.map(Body::Txn));
        let leases =
            self.lease_grant.map(Body::LeaseGrant).or(self.lease_revoke.map(Body::LeaseRevoke));
        let maintenance = self.compaction.map(Body::Compact).or(self.alarm.map(Body::Alarm));
        let added = self.user_add.map(|mut user| {
            hashed(&mut user.password, &mut user.hashed_password, hash);
            AuthChange::UserAdd(user)
        });
        let changed = self.user_change_password.map(|mut user| {
            hashed(&mut user.password, &mut user.hashed_password, hash);
            AuthChange::UserChangePassword(user)
        });
        let auth =
            self.auth_enable.map(AuthChange::Enable).or(self.auth_disable.map(AuthChange::Disable));
        let users = added.or(changed).or(self.user_delete.map(AuthChange::UserDelete));
        let granted = self
            .user_grant_role
            .map(AuthChange::UserGrantRole)
            .or(self.user_revoke_role.map(AuthChange::UserRevokeRole));
        let roles =
            self.role_add.map(AuthChange::RoleAdd).or(self.role_delete.map(AuthChange::RoleDelete));
        let permissions = self.role_grant_permission.map(AuthChange::RoleGrantPermission);
        let permissions =
            permissions.or(self.role_revoke_permission.map(AuthChange::RoleRevokePermission));
        let change = auth.or(users).or(granted).or(roles).or(permissions).map(Body::Auth);
        keys.or(leases).or(maintenance).or(change)
    }
}

/// Replaces a logged password with its hash, unless the user has no password.
fn hashed(password: &mut String, hashed: &mut String, hash: HashPassword<'_>) {
    let logged = match (password.is_empty(), hashed.is_empty()) {
        (_, false) => LoggedPassword::Hashed(hashed),
        (false, true) => LoggedPassword::Plain(password),
        (true, true) => return,
    };
    let found = hash(logged);
    *hashed = found;
    password.clear();
}

#[cfg(test)]
mod tests {
    use super::super::wal::tests::Writer;
    use super::*;

    fn put(key: &str) -> Request {
        let key = key.to_owned().into();
        let value = "v".into();
        Request {
            put: Some(pb::PutRequest { key, value, ..Default::default() }),
            ..Default::default()
        }
    }

    /// KV-8: logged writes, leases and users are applied. Rejected requests and membership entries have no effect.
    #[test]
    fn wal_entries_newer_than_the_database_are_replayed() {
        let mut writer = Writer::default().next();
        let old = OldRequest {
            method: "PUT".to_owned(),
            path: "/0/members/8e9e05c52164694d/attributes".to_owned(),
        };
        let user = |name: &str, password: &str, hashed_password: &str| Request {
            user_add: Some(pb::AuthUserAddRequest {
                name: name.to_owned(),
                password: password.to_owned(),
                hashed_password: hashed_password.to_owned(),
                ..Default::default()
            }),
            ..Default::default()
        };
        let lease = pb::LeaseGrantRequest { ttl: 100, id: 7 };
        let unknown_lease = pb::PutRequest { key: "none".into(), lease: 99, ..Default::default() };
        let requests = [
            Vec::new(),
            old.encode_to_vec(),
            put("a").encode_to_vec(),
            Request { lease_grant: Some(lease), ..Default::default() }.encode_to_vec(),
            Request { put: Some(unknown_lease), ..Default::default() }.encode_to_vec(),
            user("ann", "typed", "").encode_to_vec(),
            user("bob", "", "aGFzaA==").encode_to_vec(),
            put("b").encode_to_vec(),
        ];
        for (index, data) in (1..).zip(requests) {
            writer.entry(3, index, data);
        }
        writer.commit(7);
        let mut wal = Wal::after(0);
        wal.read(&writer.bytes, true).unwrap();
        let mut store = Store::default();
        let hash = |logged: LoggedPassword<'_>| format!("{logged:?}");
        let replayed = wal.replay(&mut store, &hash).unwrap().unwrap();
        assert_eq!((replayed.entries, replayed.uncommitted), (8, 1));
        assert_eq!(replayed.last, EntryId::new(LogIndex(8), Term(3)));
        assert_eq!((store.keys(), store.revision().0, store.leases().len()), (2, 3, 1));
        let hashes: Vec<_> = store.auth().user_records().map(|user| user.password).collect();
        assert_eq!(hashes, [&b"Plain(\"typed\")"[..], b"Hashed(\"aGFzaA==\")"]);
        assert_eq!(Wal::after(8).replay(&mut store, &hash), Ok(None));
    }
}
