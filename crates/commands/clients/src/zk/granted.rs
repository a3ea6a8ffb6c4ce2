//! Lets `zk create` take over a znode that a grant has created. The server refuses to create it
//! again, so the command sets its data at version 0, which only one caller can do.

use std::time::Duration;

use quorate_cli::admin::Address;
use quorate_cli::servers::Endpoints;
use quorate_cli::target::{Api, Target, one_admin};
use quorate_cli::{api, request};
use quorate_client::{AclEntry, ClientError, Connection, ErrorCode, Stat};
use quorate_zk::tree::{anyone, perms};

use crate::zk::child_path;

pub(super) const EXISTS: i32 = ErrorCode::NodeExists as i32;
const TIMEOUT: Duration = Duration::from_secs(6);

/// Gives a grant's untouched znode its data and ACL, and refuses any other with [`EXISTS`].
/// `servers` is the flag `--servers`.
pub(super) fn take_over(
    connection: &mut Connection,
    servers: &[String],
    path: &str,
    data: &[u8],
    acl: &[AclEntry],
) -> Result<(), ClientError> {
    if !is_free(connection, servers, path).unwrap_or(false) {
        return Err(ClientError::Refused(EXISTS));
    }
    let lost = [ErrorCode::BadVersion, ErrorCode::NoAuth].map(|code| code as i32);
    fill(connection, path, data, acl).map_err(|error| match error {
        ClientError::Refused(code) if lost.contains(&code) => ClientError::Refused(EXISTS),
        other => other,
    })
}

fn is_free(connection: &mut Connection, servers: &[String], path: &str) -> Option<bool> {
    let (acl, stat) = connection.acl(path).ok()?;
    if acl != [for_anyone(perms::ALL)] || !is_untouched(&stat) {
        return Some(false);
    }
    let grants = grants(servers)?;
    let is_granted = |path: &str| grants.iter().any(|grant| creates(grant, path));
    Some(
        is_granted(path)
            && connection
                .children(path, false)
                .ok()?
                .iter()
                .all(|it| is_granted(&child_path(path, it))),
    )
}

/// Whether a persistent znode is empty, has never been changed, and has never lost a child.
fn is_untouched(stat: &Stat) -> bool {
    (stat.version, stat.aversion, stat.data_length, stat.ephemeral_owner) == (0, 0, 0, 0)
        && stat.cversion == stat.num_children
}

/// A grant creates its path and the ancestors.
fn creates(grant: &str, path: &str) -> bool {
    let below = grant.strip_prefix("zookeeper:").and_then(|scope| scope.strip_prefix(path));
    below.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// The grants that the user may see, unless the servers belong to another system.
fn grants(servers: &[String]) -> Option<Vec<String>> {
    Target::in_use().ok()??;
    if !servers.is_empty() {
        let own = Endpoints::find(Api::ZooKeeper, &[], false).ok()?.addresses;
        servers.iter().find(|server| own.contains(server))?;
    }
    let admin = Address::resolve(&one_admin(None).ok()?).ok()?;
    Some(request::send(&admin, &api::GRANTS, TIMEOUT).ok()?.into_iter().map(String::from).collect())
}

fn fill(
    connection: &mut Connection,
    path: &str,
    data: &[u8],
    acl: &[AclEntry],
) -> Result<(), ClientError> {
    let open = vec![for_anyone(perms::ALL)];
    if acl == open {
        return connection.set(path, data, 0).map(drop);
    }
    // No transaction can set an ACL. It goes first, so that an invalid one changes nothing and the
    // data is never world-readable. The extra entry keeps the rights that the next two steps need.
    let interim = [acl, &[for_anyone(perms::WRITE | perms::ADMIN)]].concat();
    let version = connection.set_acl(path, interim, 0)?.aversion;
    match connection.set(path, data, 0) {
        Ok(_) => connection.set_acl(path, acl.to_vec(), version).map(drop).map_err(half_done),
        Err(refusal @ ClientError::Refused(_)) => {
            connection.set_acl(path, open, version).map_err(half_done)?;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_grant_creates_its_path_and_the_ancestors() {
        for (grant, path, expected) in [
            ("zookeeper:/a/b", "/a/b", true),
            ("zookeeper:/a/b", "/a", true),
            ("zookeeper:/a", "/", false),
            ("zookeeper:/a", "/a/b", false),
            ("zookeeper:/ab", "/a", false),
            ("zookeeper", "/a", false),
            ("read:zookeeper:/a", "/a", false),
            ("files:/a", "/a", false),
        ] {
            assert_eq!(creates(grant, path), expected, "{grant} {path}");
        }
    }
}
