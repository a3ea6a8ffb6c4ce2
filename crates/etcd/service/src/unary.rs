//! Dispatches unary calls by gRPC path, for both gRPC and the JSON gateway.

use bytes::Bytes;
use prost::Message;
use quorate_etcd::Refusal;
use quorate_etcd::grpc::{Status, decode};
use quorate_etcd::messages::health;
use quorate_etcd::methods::{decode_request, decoding_bytes};
use quorate_etcd::server::{Context, Request};
use tokio::sync::SemaphorePermit;

use super::api::{Api, kib};
use super::locks;
use super::methods::unknown;
use super::outgoing::Reply;
use super::ranges::PIECE_BYTES;

impl Api {
    /// Decodes and runs one call.
    pub(super) async fn unary(
        &self,
        method: &str,
        context: &Context,
        message: Bytes,
    ) -> Result<Reply, Status> {
        if locks::is_lock_or_election(method) {
            let answer = Box::pin(locks::answer(self, method, context, message));
            return Ok(answer.await?.into());
        }
        let decoded = self.shared.memory.requests.try_hold(decoding_bytes(method, &message));
        let _decoded = decoded.ok_or(Refusal::RequestsFull)?;
        match decode_request(method, message.clone()) {
            Some(request) => self.call(context, message.len(), request?).await,
            None => {
                let _room = self.reserve_room(message.len()).await;
                Box::pin(self.call_member_api(method, context, message)).await
            }
        }
    }

    /// Runs a call on the store. The call acquires its large-reply permit first and only then
    /// reserves `bytes` of request memory. This order prevents slow readers from tying up the
    /// request memory budget.
    pub(super) async fn call(
        &self,
        context: &Context,
        bytes: usize,
        request: Request,
    ) -> Result<Reply, Status> {
        if let Request::Authenticate(login) = &request
            && let Some(response) = Box::pin(self.log_in(context, login)).await?
        {
            return Ok(Reply::from(&response));
        }
        let needs_admin = request.needs_admin();
        let may_disarm = matches!(request, Request::Alarm(_)) && request.is_write() && !needs_admin;
        if needs_admin {
            Box::pin(self.audit_request(context, &request)).await?;
        }
        let permit = self.shared.large.take_for(&request).await;
        let _room = self.reserve_room(bytes).await;
        let response = self.group_handle.call(context, request).await?;
        if may_disarm {
            Box::pin(self.audit_disarmed(context, &response)).await?;
        }
        let reply = Reply::from(&*response);
        let is_large = reply.framed.len() > PIECE_BYTES;
        Ok(Reply { permit: if is_large { permit } else { None }, ..reply })
    }

    /// Reserves memory for a request, waiting if necessary.
    async fn reserve_room(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        self.shared.room.acquire_many(kib(bytes).min(self.shared.room_kib)).await.ok()
    }

    /// Dispatches maintenance, cluster and health calls.
    async fn call_member_api(
        &self,
        method: &str,
        context: &Context,
        message: Bytes,
    ) -> Result<Reply, Status> {
        let reply = match method {
            "/etcdserverpb.Maintenance/Status" => self.status(context).await?.encode_to_vec(),
            "/etcdserverpb.Maintenance/Defragment" => {
                self.defragment(context).await?.encode_to_vec()
            }
            "/etcdserverpb.Maintenance/MoveLeader" => {
                self.move_leader(context, decode(message)?).await?.encode_to_vec()
            }
            "/etcdserverpb.Maintenance/Downgrade" => {
                return Err(self.downgrade(context, decode(message)?).await);
            }
            "/etcdserverpb.Cluster/MemberList" => {
                self.member_list(context, decode(message)?).await?.encode_to_vec()
            }
            "/etcdserverpb.Cluster/MemberAdd" => {
                self.member_add(context, decode(message)?).await?.encode_to_vec()
            }
            "/etcdserverpb.Cluster/MemberRemove" => {
                self.member_remove(context, decode(message)?).await?.encode_to_vec()
            }
            "/etcdserverpb.Cluster/MemberUpdate" => {
                self.member_update(context, decode(message)?).await?.encode_to_vec()
            }
            "/etcdserverpb.Cluster/MemberPromote" => {
                self.member_promote(context, decode(message)?).await?.encode_to_vec()
            }
            "/grpc.health.v1.Health/Check" => {
                let health::HealthCheckRequest { service } = decode(message)?;
                self.health(&service)?.encode_to_vec()
            }
            _ => return Err(unknown(method)),
        };
        Ok(reply.into())
    }
}
