//! Logs in the cluster's users, checks the grants that maintenance calls need, and records administrative
//! calls and refusals.

use quorate_etcd::Refusal;
use quorate_etcd::command::AuthChange;
use quorate_etcd::grpc::Status;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::server::{Context, Request, Response, Rights, Ungranted};
use quorate_runtime::cluster::users::{ADMIN, AuditEntry, BACKUP, Grant, MEMBERS, Refusals};

use super::admission::{GRANT, is_anonymous};
use super::api::Api;

/// Records a request that a user's prefixes do not cover, with the grant that would allow it.
pub(super) fn note_refusal(refusals: &Refusals, rights: &Rights, refused: Option<Ungranted>) {
    if let Some(Ungranted { action, prefix }) = refused {
        let grant = Grant::narrowed(GRANT.name, prefix.as_deref());
        refusals.record(&rights.user, GRANT.name, &action, grant);
    }
}

/// The name of the least privileged grant that satisfies `has_grant`.
fn grant_for(has_grant: fn(&Rights) -> bool) -> &'static str {
    match () {
        () if has_grant(&Rights { may_back_up: true, ..Rights::default() }) => BACKUP,
        () if has_grant(&Rights { may_change_members: true, ..Rights::default() }) => MEMBERS,
        () => ADMIN,
    }
}

impl Api {
    /// Answers `Authenticate` if it is about a user of the cluster. A client with a certificate can
    /// also log in as one of the store's own users.
    pub(super) async fn log_in(
        &self,
        context: &Context,
        request: &pb::AuthenticateRequest,
    ) -> Result<Option<Response>, Status> {
        let Some(users) = &self.info.users else { return Ok(None) };
        let Ok(login) = users.by_password(&request.name, &request.password) else {
            return if is_anonymous(context) { Err(Refusal::AuthFailed.into()) } else { Ok(None) };
        };
        if !login.user.may_enter(GRANT.name) {
            return Err(Refusal::PermissionDenied.into());
        }
        let (node, group) = self.node_status().await?;
        let header = self.info.header(group.term, node.services.get::<crate::Status>().revision);
        let token = request.password.clone();
        Ok(Some(Response::Authenticate(pb::AuthenticateResponse { header, token })))
    }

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
        if !has_grant(rights) {
            users.refusals().record(&rights.user, GRANT.name, action, grant_for(has_grant).into());
        }
        let user = rights.user.clone();
        let action = format!("etcd {action}");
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
