//! Maintenance calls that operate on this member: status, defragmentation, downgrade and leadership
//! transfer.

use std::time::Duration;

use quorate_contracts::{GroupId, NodeId};
use quorate_etcd::grpc::Status;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::downgrade_request::DowngradeAction;
use quorate_etcd::messages::health::HealthCheckResponse;
use quorate_etcd::messages::health::health_check_response::ServingStatus;
use quorate_etcd::server::{Context, Request};
use quorate_etcd::{Code, Refusal};
use quorate_raft::TransferOutcome;
use quorate_runtime::groups::{AdminCommand, Incoming};
use quorate_runtime::status::{GroupStatus, NodeStatus};
use tokio::sync::oneshot;

use super::api::Api;
use super::{ETCD_MINOR, ETCD_VERSION};

/// How long to wait for the target of a transfer to become leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(20);

impl Api {
    /// The status of this node and of its key/value group.
    pub(super) async fn node_status(&self) -> Result<(NodeStatus, GroupStatus), Status> {
        let status = self.ask_control(|control| async move { control.inbox.status().await });
        let status = status.await?.ok_or(Refusal::Stopped)?;
        let group = status.groups.iter().find(|group| group.name == "kv").cloned();
        let group = group.ok_or(Refusal::Stopped)?;
        Ok((status, group))
    }

    pub(super) async fn status(&self, context: &Context) -> Result<pb::StatusResponse, Status> {
        self.group_handle.call(context, Request::Known).await?;
        let (status, group) = self.node_status().await?;
        // Report at least 1, because the JSON encoding omits zeros and clients expect a size.
        let kv = status.services.get::<crate::Status>();
        let bytes = kv.bytes.max(1) as i64;
        Ok(pb::StatusResponse {
            header: self.info.header(group.term, kv.revision),
            version: ETCD_VERSION.to_string(),
            db_size: bytes,
            leader: group.leader.map_or(0, |leader| leader.0),
            raft_index: group.commit,
            raft_term: group.term,
            raft_applied_index: group.applied,
            errors: errors(group.leader.is_some(), &kv.alarms),
            db_size_in_use: bytes,
            is_learner: group.role.is_learner(),
            storage_version: ETCD_MINOR.to_string(),
            db_size_quota: self.info.limits.get().quota_bytes as i64,
            // No downgrade is ever in progress.
            downgrade_info: Some(pb::DowngradeInfo::default()),
        })
    }

    /// Does nothing, because space freed by compaction is reused at once. As in etcd, the reply has no header.
    pub(super) async fn defragment(
        &self,
        context: &Context,
    ) -> Result<pb::DefragmentResponse, Status> {
        self.check_admin(context).await?;
        Ok(pb::DefragmentResponse::default())
    }

    /// Always fails, because there is no older storage version to downgrade to, and thus never a
    /// downgrade to cancel.
    pub(super) async fn downgrade(
        &self,
        context: &Context,
        request: pb::DowngradeRequest,
    ) -> Status {
        match (self.check_admin(context).await, request.action()) {
            (Err(status), _) => status,
            (Ok(()), DowngradeAction::Cancel) => Refusal::NoInflightDowngrade.into(),
            (Ok(()), _) => Refusal::InvalidDowngradeTarget.into(),
        }
    }

    /// Fails unless the caller has administrator rights.
    pub(super) async fn check_admin(&self, context: &Context) -> Result<(), Status> {
        self.group_handle.call(context, Request::Admin).await?;
        Ok(())
    }

    pub(super) async fn move_leader(
        &self,
        context: &Context,
        request: pb::MoveLeaderRequest,
    ) -> Result<pb::MoveLeaderResponse, Status> {
        self.check_grant(context, |user| user.may_change_members, "move-leader").await?;
        let (status, group) = self.node_status().await?;
        if !group.role.is_leader() {
            return Err(Refusal::NotLeader.into());
        }
        let to = NodeId(request.target_id);
        if to != self.info.node {
            self.lead(to).await?;
        }
        let header = self.info.header(group.term, status.services.get::<crate::Status>().revision);
        Ok(pb::MoveLeaderResponse { header })
    }

    async fn lead(&self, to: NodeId) -> Result<(), Status> {
        let (answer, outcome) = oneshot::channel();
        let command = AdminCommand::Lead(to, answer);
        self.info.control.run(|it| it.inbox.push(Incoming::Command(GroupId::KEY_VALUE, command)));
        match outcome.await {
            Ok(TransferOutcome::SteppedDown { .. }) => self.wait_until_led_by(to).await,
            Ok(TransferOutcome::NotLeader { .. }) => Err(Refusal::NotLeader.into()),
            Ok(TransferOutcome::NoSuchVoter) => Err(Refusal::BadLeaderTransferee.into()),
            Ok(TransferOutcome::TimedOut { .. } | TransferOutcome::Busy) | Err(_) => {
                Err(Refusal::TimeoutLeaderFailed.into())
            }
        }
    }

    async fn wait_until_led_by(&self, leader: NodeId) -> Result<(), Status> {
        let wait = async {
            while self.node_status().await?.1.leader != Some(leader) {
                tokio::time::sleep(POLL).await;
            }
            Ok(())
        };
        let waited = tokio::time::timeout(TRANSFER_TIMEOUT, wait).await;
        waited.unwrap_or(Err(Refusal::TimeoutLeaderFailed.into()))
    }

    /// Answers the gRPC health check. The only supported service name is the empty string, which
    /// refers to the whole server.
    pub(super) fn health(&self, service: &str) -> Result<HealthCheckResponse, Status> {
        if service.is_empty() {
            Ok(HealthCheckResponse { status: ServingStatus::Serving.into() })
        } else {
            Err(Status::new(Code::NotFound, "unknown service"))
        }
    }
}

/// A cheap read for health checks.
pub(super) fn probe() -> pb::RangeRequest {
    let key = bytes::Bytes::from_static(b"health");
    pb::RangeRequest { key, limit: 1, keys_only: true, ..Default::default() }
}

/// Builds the `errors` field of a status response. The errors are listed in the same order as in
/// etcd.
fn errors(has_leader: bool, alarms: &[(u64, i32)]) -> Vec<String> {
    let no_leader = (!has_leader).then(|| Refusal::NoLeader.to_string());
    no_leader.into_iter().chain(alarms.iter().map(|(id, kind)| alarm_text(*id, *kind))).collect()
}

/// Formats an alarm as etcd does.
fn alarm_text(member: u64, alarm: i32) -> String {
    let kind = pb::AlarmType::try_from(alarm).unwrap_or(pb::AlarmType::None);
    format!("memberID:{member} alarm:{} ", kind.as_str_name())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// KV-8: the order of errors matters, because scripts read the first one that `endpoint status`
    /// prints.
    #[test]
    fn a_missing_leader_is_reported_before_alarms() {
        let alarms = [(2, pb::AlarmType::Nospace.into())];
        let alarm = "memberID:2 alarm:NOSPACE ";
        assert_eq!(errors(false, &alarms), ["etcdserver: no leader", alarm]);
        assert_eq!(errors(true, &alarms), [alarm]);
    }
}
