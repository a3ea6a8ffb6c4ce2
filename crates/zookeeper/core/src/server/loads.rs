//! Proposes the steps of imports and restores, and blocks reads of an unfinished import.

use quorate_contracts::load::{Reply, Step as LoadStep};
use quorate_contracts::{RequestId, ServiceOutput};

use super::{ClientReply, ConnectionId, Server, Step};
use crate::command::Body;
use crate::path::is_below;
use crate::wire::Request;

/// The maximum number of proposed steps that have not been applied yet. Above this limit, the oldest step
/// is treated as lost.
const WAITING_MAX: usize = 16;

impl Server {
    pub(super) fn propose_load(
        &mut self,
        connection: ConnectionId,
        load: LoadStep,
        step: &mut Step,
    ) {
        let proposal = self.new_proposal(|_| Body::Load(load));
        self.loads.push_back((proposal.id(), connection));
        step.out.push(ServiceOutput::Propose(proposal));
        if self.loads.len() > WAITING_MAX {
            self.answer_load(self.loads[0].0, None, step);
        }
    }

    /// Answers an import or restore step if this server proposed it. If `reply` is `None`, the connection
    /// is closed and the sender retries the step.
    pub(super) fn answer_load(
        &mut self,
        id: RequestId,
        reply: Option<Box<Reply>>,
        step: &mut Step,
    ) {
        let at = self.loads.iter().position(|(waiting, _)| *waiting == id);
        if let Some((_, connection)) = at.and_then(|at| self.loads.remove(at)) {
            step.reply(match reply {
                Some(reply) => ClientReply::Loaded { connection, reply },
                None => ClientReply::Close { connection },
            });
        }
    }
}

/// Whether the answer to a read depends on the znodes at or below `top`.
pub(super) fn reads_below(request: &Request<'_>, top: &str) -> bool {
    match request {
        Request::Exists { path, .. }
        | Request::GetData { path, .. }
        | Request::GetAcl { path }
        | Request::GetChildren { path, .. }
        | Request::ListAfter { path, .. } => is_below(path, top),
        Request::GetAllChildrenNumber { path } => is_below(path, top) || is_below(top, path),
        Request::MultiRead(reads) => reads.iter().any(|(_, path)| is_below(path, top)),
        _ => false,
    }
}
