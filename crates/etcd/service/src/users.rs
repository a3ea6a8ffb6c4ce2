//! Admits the cluster's users, checks the grants that maintenance calls need, and writes
//! administrative calls to the audit log.

use std::net::SocketAddr;
use std::sync::Arc;

use quorate_etcd::Refusal;
use quorate_etcd::command::AuthChange;
use quorate_etcd::grpc::Status;
use quorate_etcd::server::{Context, Request, Response, Rights};
use quorate_runtime::users::{ADMIN, AuditEntry, BACKUP, GrantKind, Login, MEMBERS, UserWatch};

use super::api::Api;

/// The grant that admits a user. Its scopes are prefixes, for which any text will do.
pub(crate) const GRANT: GrantKind = GrantKind { name: "etcd", check_scope: Some(|_| Ok(())) };

/// Checks a new connection. Returns its rights, and a future that completes when they change.
pub(super) fn admit(
    users: &UserWatch,
    certificate: Option<&[u8]>,
    peer: SocketAddr,
) -> Option<(Arc<Rights>, impl Future<Output = ()> + use<>)> {
    let (login, users) = (users.admit(certificate, GRANT.name, peer)?, users.clone());
    let Login { user, .. } = &login;
    let rights = Rights {
        user: user.name.clone(),
        number: user.number,
        prefixes: user.scope(GRANT.name)?.into_parts(),
        may_back_up: user.has(BACKUP),
        may_change_members: user.has(MEMBERS),
        is_admin: user.is_admin(),
    };
    Some((Arc::new(rights), async move {
        users.revoked(&login, &[GRANT.name, BACKUP, MEMBERS, ADMIN]).await
    }))
}

impl Api {
    /// Fails unless the caller is an administrator of the store. A user of the cluster must also
    /// pass `has_grant`, and the action then goes to the audit log.
    pub(super) async fn check_grant(
        &self,
        context: &Context,
        has_grant: fn(&Rights) -> bool,
        action: &str,
    ) -> Result<(), Status> {
        self.group_handle.call(context, Request::Admin).await?;
        self.audit(context, has_grant, action).await
    }

    /// Writes an action to the audit log, and fails unless the caller passes `has_grant`.
    async fn audit(
        &self,
        context: &Context,
        has_grant: fn(&Rights) -> bool,
        action: &str,
    ) -> Result<(), Status> {
        let Some((rights, users)) = context.rights.as_ref().zip(self.info.users.as_ref()) else {
            return Ok(());
        };
        let (user, action) = (rights.user.clone(), format!("etcd {action}"));
        let entry =
            |outcome: &str| AuditEntry { user, from: None, action, outcome: outcome.into() };
        if !has_grant(rights) {
            users.audit().refuse(&entry("refused"));
            return Err(Refusal::PermissionDenied.into());
        }
        users.audit().record(entry("requested")).await;
        Ok(())
    }

    /// Writes a call that needs the grant `admin` to the audit log, before it runs.
    pub(super) async fn audit_request(
        &self,
        context: &Context,
        request: &Request,
    ) -> Result<(), Status> {
        let action = match request {
            Request::AuthChange(change) => describe(change),
            Request::Alarm(alarm) => format!("alarm raise {}", alarm.alarm().as_str_name()),
            _ => return Ok(()),
        };
        self.audit(context, |user| user.is_admin, &action).await
    }

    /// Writes the alarms that a call has cleared to the audit log. A call without an effect leaves
    /// no entry, so that a user cannot push the actions of others out of the log.
    pub(super) async fn audit_disarmed(
        &self,
        context: &Context,
        response: &Response,
    ) -> Result<(), Status> {
        let Response::Alarm(response) = response else { return Ok(()) };
        for cleared in &response.alarms {
            let action = format!("alarm disarm {}", cleared.alarm().as_str_name());
            self.audit(context, |_| true, &action).await?;
        }
        Ok(())
    }
}

/// Describes a change in etcdctl's words, without passwords.
fn describe(change: &AuthChange) -> String {
    let range = |key: &[u8], end: &[u8]| format!("{} {}", key.escape_ascii(), end.escape_ascii());
    match change {
        AuthChange::Enable(_) => "auth enable".into(),
        AuthChange::Disable(_) => "auth disable".into(),
        AuthChange::UserAdd(it) => format!("user add {}", it.name),
        AuthChange::UserDelete(it) => format!("user delete {}", it.name),
        AuthChange::UserChangePassword(it) => format!("user passwd {}", it.name),
        AuthChange::UserGrantRole(it) => format!("user grant-role {} {}", it.user, it.role),
        AuthChange::UserRevokeRole(it) => format!("user revoke-role {} {}", it.name, it.role),
        AuthChange::RoleAdd(it) => format!("role add {}", it.name),
        AuthChange::RoleDelete(it) => format!("role delete {}", it.role),
        AuthChange::RoleGrantPermission(it) => {
            let permission = it.perm.clone().unwrap_or_default();
            let access = permission.perm_type().as_str_name();
            let keys = range(&permission.key, &permission.range_end);
            format!("role grant-permission {} {access} {keys}", it.name)
        }
        AuthChange::RoleRevokePermission(it) => {
            format!("role revoke-permission {} {}", it.role, range(&it.key, &it.range_end))
        }
    }
}
