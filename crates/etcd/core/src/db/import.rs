//! Imports an etcd database into a store, including all retained revisions, leases, users, roles and alarms.
//!
//! Membership and Raft state belong to the source cluster and are not imported.

use std::io::{Read, Seek};

use prost::Message;

use super::{Database, DbError, REVISION_BYTES, bucket, name};
use crate::messages::authpb::{Role, User};
use crate::messages::etcdserverpb::AlarmMember;
use crate::messages::leasepb::Lease;
use crate::messages::mvccpb::KeyValue;
use crate::store::{Auth, Position, Store, StoreBuilder, Version};
use crate::{LeaseId, Revision};

/// Reads a whole database.
pub fn import<R: Read + Seek>(database: &mut Database<R>) -> Result<Store, DbError> {
    import_prefix(database, b"")
}

/// Reads a database, but imports only the keys that have the prefix.
pub fn import_prefix<R: Read + Seek>(
    database: &mut Database<R>,
    prefix: &[u8],
) -> Result<Store, DbError> {
    let mut builder = StoreBuilder::default();
    database.visit(bucket::META, &mut |key, value| {
        if [name::COMPACTED, name::COMPACTING].contains(&key) {
            builder.compacted(position(value)?.revision);
        }
        Ok(())
    })?;
    database.visit(bucket::LEASE, &mut |_, value| {
        let Lease { id, ttl, .. } = Lease::decode(value).map_err(|_| odd("a lease"))?;
        builder.lease(LeaseId(id), ttl);
        Ok(())
    })?;
    database.visit(bucket::ALARM, &mut |key, _| {
        let alarm = AlarmMember::decode(key).map_err(|_| odd("an alarm"))?;
        builder.alarm(alarm.member_id, alarm.alarm());
        Ok(())
    })?;
    builder.auth(auth(database)?);
    let found =
        database.visit(bucket::KEY, &mut |key, value| version(&mut builder, prefix, key, value))?;
    if found { Ok(builder.finish()) } else { Err(odd("a database without keys: etcd's API v2?")) }
}

/// Metadata about the etcd member that wrote a database.
#[derive(Debug, Default)]
pub struct Member {
    /// The index of the last log entry applied to the database.
    pub applied: u64,
    /// The storage format's version, such as `3.5.0`. A database that Quorate has exported has none.
    pub version: Option<String>,
    /// The number of members in its cluster.
    pub members: u64,
}

/// Reads the member's metadata from a database.
pub fn member<R: Read + Seek>(database: &mut Database<R>) -> Result<Member, DbError> {
    let mut found = Member::default();
    for bucket in [bucket::CLUSTER, bucket::META, bucket::MEMBERS] {
        database.visit(bucket, &mut |key, value| {
            match key {
                _ if bucket == bucket::MEMBERS => found.members += 1,
                name::APPLIED => {
                    found.applied = value.first_chunk().map_or(0, |it| u64::from_be_bytes(*it));
                }
                name::CLUSTER_VERSION | name::STORAGE_VERSION => {
                    found.version = Some(String::from_utf8_lossy(value).into());
                }
                _ => {}
            }
            Ok(())
        })?;
    }
    Ok(found)
}

fn odd(what: &str) -> DbError {
    DbError::Content(what.to_string())
}

fn position(name: &[u8]) -> Result<Position, DbError> {
    let number =
        |at: usize| name.get(at..)?.first_chunk().map(|number| i64::from_be_bytes(*number));
    let (Some(revision), Some(sub)) = (number(0), number(9)) else { return Err(odd("a revision")) };
    let sub = u32::try_from(sub).map_err(|_| odd("a revision with more than 2^32 changes"))?;
    Ok(Position { revision: Revision(revision), sub })
}

fn version(
    builder: &mut StoreBuilder,
    prefix: &[u8],
    name: &[u8],
    value: &[u8],
) -> Result<(), DbError> {
    let at = position(name)?;
    let kv = KeyValue::decode(value).map_err(|_| odd("a key and its value"))?;
    // `etcdutl snapshot restore --bump-revision` writes an empty record, which only raises the revision.
    if value.is_empty() || !kv.key.starts_with(prefix) {
        builder.reach(at.revision);
        return Ok(());
    }
    let deleted = name.get(REVISION_BYTES) == Some(&b't');
    let wrong = at.revision < Revision::FIRST || (!deleted && kv.version < 1);
    if kv.key.is_empty() || wrong || kv.create_revision > at.revision.0 {
        return Err(odd(&format!("the version at revision {}", at.revision)));
    }
    builder.version(&match deleted {
        true => Version::tombstone(&kv.key, at),
        false => Version {
            key: &kv.key,
            value: &kv.value,
            at,
            created: Revision(kv.create_revision),
            version: kv.version as u64,
            lease: LeaseId(kv.lease),
        },
    });
    Ok(())
}

fn auth<R: Read + Seek>(database: &mut Database<R>) -> Result<Auth, DbError> {
    let mut enabled = false;
    let mut revision = 1;
    database.visit(bucket::AUTH, &mut |key, value| {
        match key {
            name::ENABLED => enabled = value == [1],
            name::REVISION => revision = value.first_chunk().map_or(1, |n| u64::from_be_bytes(*n)),
            _ => {}
        }
        Ok(())
    })?;
    let mut users = Vec::new();
    let mut roles = Vec::new();
    database.visit(bucket::USERS, &mut |_, value| {
        users.push(User::decode(value).map_err(|_| odd("a user"))?);
        Ok(())
    })?;
    database.visit(bucket::ROLES, &mut |_, value| {
        roles.push(Role::decode(value).map_err(|_| odd("a role"))?);
        Ok(())
    })?;
    Auth::from_records(enabled, revision, users, roles)
        .ok_or_else(|| odd("a name that is not UTF-8"))
}
