//! Changes to etcd's users and roles.

use bytes::Bytes;
use quorate_etcd::check;
use quorate_etcd::command::AuthChange;
use quorate_etcd::messages::{authpb, etcdserverpb as pb};

use super::requests::{key, range_end};
use crate::choices::Choices;

const KINDS: [(&str, usize); 11] = [
    ("add user", 4),
    ("add role", 4),
    ("grant role", 6),
    ("grant permission", 6),
    ("enable", 3),
    ("disable", 1),
    ("delete user", 1),
    ("delete role", 1),
    ("change password", 1),
    ("revoke role", 1),
    ("revoke permission", 2),
];

/// The name of a user or a role.
pub(super) fn user(c: &mut Choices<'_>) -> String {
    c.name(&["root", "root", "a"])
}

pub(super) fn change(c: &mut Choices<'_>) -> AuthChange {
    let name = user(c);
    match c.kind(&KINDS) {
        "add user" => AuthChange::UserAdd(pb::AuthUserAddRequest {
            name,
            options: c.option(|c| authpb::UserAddOptions { no_password: c.flag() }),
            hashed_password: c.text(),
            ..Default::default()
        }),
        "add role" => AuthChange::RoleAdd(pb::AuthRoleAddRequest { name }),
        "grant role" => {
            AuthChange::UserGrantRole(pb::AuthUserGrantRoleRequest { user: name, role: user(c) })
        }
        "grant permission" => AuthChange::RoleGrantPermission(grant(c, name)),
        "enable" => AuthChange::Enable(pb::AuthEnableRequest {}),
        "disable" => AuthChange::Disable(pb::AuthDisableRequest {}),
        "delete user" => AuthChange::UserDelete(pb::AuthUserDeleteRequest { name }),
        "delete role" => AuthChange::RoleDelete(pb::AuthRoleDeleteRequest { role: name }),
        "change password" => AuthChange::UserChangePassword(pb::AuthUserChangePasswordRequest {
            name,
            hashed_password: c.text(),
            ..Default::default()
        }),
        "revoke role" => {
            AuthChange::UserRevokeRole(pb::AuthUserRevokeRoleRequest { name, role: user(c) })
        }
        _ => {
            let (key, range_end) = range(c);
            let request = pb::AuthRoleRevokePermissionRequest { role: name, key, range_end };
            AuthChange::RoleRevokePermission(request)
        }
    }
}

/// A key range. It often covers all keys, so that grants and revocations affect the same range.
fn range(c: &mut Choices<'_>) -> (Bytes, Bytes) {
    let zero = Bytes::from_static(b"\0");
    c.option(|c| (key(c), range_end(c))).unwrap_or((zero.clone(), zero))
}

fn grant(c: &mut Choices<'_>, name: String) -> pb::AuthRoleGrantPermissionRequest {
    let (key, range_end) = range(c);
    let permission = authpb::Permission { perm_type: c.below(4) as i32, key, range_end };
    let mut request = pb::AuthRoleGrantPermissionRequest { name, perm: Some(permission) };
    if check::grant(&request).is_err() {
        request.perm.iter_mut().for_each(|it| it.range_end.clear());
    }
    request
}
