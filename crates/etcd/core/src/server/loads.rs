//! Proposes the steps of imports and restores, and the list of prefixes whose sizes the store tracks.

use quorate_contracts::{RequestId, ServiceOutput, load};

use super::{CallId, ClientReply, Server, Step};
use crate::command::{Body, Command};

/// The maximum number of proposed steps that have not been applied yet. Above this limit, the oldest step
/// is treated as lost.
const WAITING_MAX: usize = 16;

impl Server {
    pub(super) fn propose_load(&mut self, call: CallId, load: load::Step, step: &mut Step<'_>) {
        let command = Command::of_server(Body::Load(load));
        let (id, proposal) = self.proposal(Some(self.config.limits), &command);
        self.loads.push_back((id, call));
        step.out.push(ServiceOutput::Propose(proposal));
        if self.loads.len() > WAITING_MAX {
            self.answer_load(Some(self.loads[0].0), None, step);
        }
    }

    /// Answers an import or restore step if this server proposed it. If `reply` is `None`, the sender
    /// retries the step.
    pub(super) fn answer_load(
        &mut self,
        id: Option<RequestId>,
        reply: Option<&load::Reply>,
        step: &mut Step<'_>,
    ) {
        let at = self.loads.iter().position(|(waiting, _)| Some(*waiting) == id);
        if let Some((_, call)) = at.and_then(|at| self.loads.remove(at)) {
            step.reply(ClientReply::Loaded { call, reply: reply.cloned().map(Box::new) });
        }
    }

    /// On the leader, proposes the granted prefixes if they differ from those whose sizes the store tracks.
    pub(super) fn propose_prefixes(&mut self, step: &mut Step<'_>) {
        let differs = |all: &&Vec<String>| !step.store.prefixes().map(|it| it.0).eq(all.iter());
        if let Some(prefixes) = self.prefixes.as_ref().filter(differs) {
            self.propose_own(Body::CountPrefixes(prefixes.clone()), step.out);
        }
    }
}
