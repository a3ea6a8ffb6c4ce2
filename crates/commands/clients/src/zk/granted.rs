//! Lets `zk create` take over a znode that was created for a user's grant. The server refuses to create the
//! znode again, so the command sets its ACL and data instead. The writes are conditional on version 0, so
//! only one caller can succeed.

use quorate_client::{AclEntry, ClientError, Connection, ErrorCode, Stat};
use quorate_zookeeper::tree::{acl_of_grants, anyone, perms};

use crate::zk::child_path;

pub(super) const EXISTS: i32 = ErrorCode::NodeExists as i32;

/// Sets the data and ACL of an unmodified znode that was created for a grant. Fails with [`EXISTS`] for any
/// other znode.
pub(super) fn take_over(
    connection: &mut Connection,
    path: &str,
    data: &[u8],
    acl: &[AclEntry],
) -> Result<(), ClientError> {
    if !is_free(connection, path).unwrap_or(false) {
        return Err(ClientError::Refused(EXISTS));
    }
    let lost = [ErrorCode::BadVersion, ErrorCode::NoAuth].map(|code| code as i32);
    fill(connection, path, data, acl).map_err(|error| match error {
        ClientError::Refused(code) if lost.contains(&code) => ClientError::Refused(EXISTS),
        other => other,
    })
}

fn is_free(connection: &mut Connection, path: &str) -> Result<bool, ClientError> {
    let (acl, stat) = connection.acl(path)?;
    if acl != acl_of_grants() || !is_untouched(&stat) {
        return Ok(false);
    }
    for child in connection.children(path, false)? {
        if connection.acl(&child_path(path, &child))?.0 != acl_of_grants() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether a persistent znode is empty, has never been changed, and has never lost a child.
fn is_untouched(stat: &Stat) -> bool {
    (stat.version, stat.aversion, stat.data_length, stat.ephemeral_owner) == (0, 0, 0, 0)
        && stat.cversion == stat.num_children
}

fn fill(
    connection: &mut Connection,
    path: &str,
    data: &[u8],
    acl: &[AclEntry],
) -> Result<(), ClientError> {
    // An ACL cannot be set in a transaction, so this takes several steps. The ACL is set first, so that an
    // invalid ACL changes nothing and the data is never world-readable. The temporary extra entry keeps the
    // permissions that the next two steps need.
    let interim = [acl, &[for_anyone(perms::WRITE | perms::ADMIN)]].concat();
    let version = connection.set_acl(path, interim, 0)?.aversion;
    match connection.set(path, data, 0) {
        Ok(_) => connection.set_acl(path, acl.to_vec(), version).map(drop).map_err(half_done),
        Err(refusal @ ClientError::Refused(_)) => {
            connection.set_acl(path, acl_of_grants(), version).map_err(half_done)?;
            Err(refusal)
        }
        Err(error) => Err(half_done(error)),
    }
}

fn half_done(error: ClientError) -> ClientError {
    let cause = format!("the znode may still be writable by anyone; see `zk get-acl`: {error}");
    ClientError::Unknown(std::io::Error::other(cause))
}

fn for_anyone(perms: i32) -> AclEntry {
    AclEntry { perms, identity: anyone() }
}
