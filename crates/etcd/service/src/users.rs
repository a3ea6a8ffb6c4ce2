//! Admits the cluster's users, and checks the grants that maintenance calls need.

use std::net::SocketAddr;
use std::sync::Arc;

use quorate_etcd::Refusal;
use quorate_etcd::grpc::Status;
use quorate_etcd::server::{Context, Request, Rights};
use quorate_runtime::users::{AuditEntry, BACKUP, GrantKind, Login, MEMBERS, UserWatch};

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
    };
    Some((
        Arc::new(rights),
        async move { users.revoked(&login, &[GRANT.name, BACKUP, MEMBERS]).await },
    ))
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
}
