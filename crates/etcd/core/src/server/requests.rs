//! Turns calls into proposals or reads.
//!
//! If a proposal is refused, it was never appended to a log, so the server retries it once there is
//! a leader. If a proposal is accepted, it may or may not survive a leader change. The server then
//! retries it if the store can recognize a duplicate (`resubmission`).
//!
//! A call with a sequence number may itself be a retry. Even if the server rejects this attempt, an
//! earlier attempt may have succeeded. The server therefore returns the cached reply from the
//! duplicate table if there is one, and otherwise reports that the outcome is unknown.

use prost::Message;
use quorate_contracts::{Proposal, Refusal as NotTaken, RequestId, ServiceOutput, Time};

use super::barrier::{Waiting, Work};
use super::call::{CallId, ClientReply, Context, Request, Response};
use super::callers::admit;
use super::pacing::returns_many_keys;
use super::resubmission::Submitted;
use super::{Server, Step};
use crate::command::{AuthChange, Body, Command, Outcome};
use crate::messages::etcdserverpb as pb;
use crate::store::{Store, WRITE_BYTES, is_read_only, is_serializable, needs_space};
use crate::{Refusal, Sequence, check};

/// A call whose proposal is in flight.
#[derive(Debug)]
pub(super) struct Pending {
    pub(super) call: CallId,
    until: Time,
    pub(super) proposal: Proposal,
    /// Whether the client assigned the call's sequence number. Otherwise, this server assigned one.
    pub(super) tagged: bool,
    /// The sequence number that this server assigned. If the client numbered the call, this is the number
    /// that the server was going to assign next.
    pub(super) sequence: Sequence,
    pub(super) submitted: Submitted,
    /// Whether the proposal was refused without an effect, and must be proposed again.
    pub(super) refused: bool,
    /// Whether the proposal was repeated while an earlier copy could still be applied.
    pub(super) has_copies: bool,
    /// Whether the leader changed, or a snapshot was installed, while the proposal was in flight.
    pub(super) leader_failed: bool,
    /// Whether this is a compaction that must wait until the space is freed.
    pub(super) physical: bool,
}

impl Pending {
    /// If the call has a sequence number and this server has already applied an earlier attempt,
    /// returns the outcome of that attempt.
    fn done_before(&self, store: &Store) -> Option<Outcome> {
        if !self.tagged {
            return None;
        }
        let command = Command::decode(self.proposal.command()).ok()?;
        store.clients().done(&command.tag?, &command.body)
    }
}

impl Server {
    pub(super) fn call(
        &mut self,
        call: CallId,
        context: &Context,
        request: Request,
        step: &mut Step<'_>,
    ) {
        if context.requires_leader && self.leader.is_none() {
            return self.wait_for_leader(call, context, request, step);
        }
        if context.needs_barrier_for(&request) {
            return self.check_after_barrier(call, context, request, step);
        }
        self.run_call(call, context, request, step);
    }

    pub(super) fn run_call(
        &mut self,
        call: CallId,
        context: &Context,
        request: Request,
        step: &mut Step<'_>,
    ) {
        if let Err(refusal) = self.try_call(call, context, request, step) {
            step.answer(call, Err(refusal));
        }
    }

    fn try_call(
        &mut self,
        call: CallId,
        context: &Context,
        request: Request,
        step: &mut Step<'_>,
    ) -> Result<(), Refusal> {
        check_request(&request)?;
        context.check_request(&request, step.store)?;
        let caller = admit(self.caller(step.now, context, step.store)?, &request, step.store)?;
        if is_answered_locally(&request) {
            self.answer_read(call, caller, request, step);
            return Ok(());
        }
        let body = match request {
            Request::Known => {
                let header = self.header(step.store.revision());
                step.answer(call, Ok(Response::Done(header)));
                return Ok(());
            }
            Request::Txn(txn) if !is_read_only(&txn) => Body::Txn(txn),
            Request::Put(put) => Body::Put(put),
            Request::DeleteRange(request) => Body::DeleteRange(request),
            Request::Compact(request) => Body::Compact(request),
            Request::LeaseGrant(request) => {
                Body::LeaseGrant(self.with_id(request, context, step.store))
            }
            Request::LeaseRevoke(request) => Body::LeaseRevoke(request),
            Request::Alarm(request) if check::changes_alarms(&request) => Body::Alarm(request),
            Request::AuthChange(change) => match password_to_hash(&change) {
                Some(password) => {
                    let until = self.request_deadline(step.now);
                    self.passwords.hashing(call, context.clone(), change, until);
                    step.reply(ClientReply::HashPassword { call, password });
                    return Ok(());
                }
                None => Body::Auth(without_password(change)),
            },
            Request::OpenClient(client) => Body::OpenClient(client),
            // Skip the barrier only if the request does not ask for the lease's keys. The keys come
            // from local state, so reading them requires a barrier.
            Request::LeaseTimeToLive(request) if !request.keys => {
                self.time_to_live(call, &request, step);
                return Ok(());
            }
            read => {
                let work = Work::Read { call, caller, request: Box::new(read) };
                self.barriers.wait(Waiting { until: self.request_deadline(step.now), work });
                return Ok(());
            }
        };
        self.propose_call(call, Command { tag: context.tag, number: None, caller, body }, step)
    }

    pub(super) fn propose_call(
        &mut self,
        call: CallId,
        mut command: Command,
        step: &mut Step<'_>,
    ) -> Result<(), Refusal> {
        let tagged = command.tag.is_some();
        self.check_size(&command.body, tagged, step)?;
        if !tagged && self.replies.room() == 0 && returns_many_keys(&command.body) {
            return Err(Refusal::RepliesFull);
        }
        let sequence = self.numbering.next;
        if !tagged {
            command.number = Some(self.number_write(step));
        }
        let (id, proposal) = self.proposal(Some(self.config.limits), &command);
        let until = self.request_deadline(step.now);
        let pending = Pending {
            call,
            until,
            proposal: proposal.clone(),
            tagged,
            sequence,
            submitted: Submitted { at: step.now, order: id },
            refused: false,
            has_copies: false,
            leader_failed: false,
            physical: matches!(&command.body, Body::Compact(request) if request.physical),
        };
        self.pending.insert(id, pending);
        step.out.push(ServiceOutput::Propose(proposal));
        Ok(())
    }

    /// Checks the request's size. The limits in the log entry decide whether the store has room, but
    /// a write that will clearly be refused is kept out of the log.
    fn check_size(
        &mut self,
        body: &Body,
        tagged: bool,
        step: &mut Step<'_>,
    ) -> Result<(), Refusal> {
        let bytes = match body {
            Body::Put(put) => put.encoded_len(),
            Body::Txn(txn) => txn.encoded_len(),
            Body::DeleteRange(request) => request.encoded_len(),
            Body::LeaseGrant(request) => request.encoded_len(),
            _ => return Ok(()),
        };
        if bytes > self.config.request_bytes_max {
            return Err(Refusal::RequestTooLarge);
        }
        let store = step.store;
        let limits = &self.config.limits;
        let bytes = bytes as u64 + WRITE_BYTES;
        if has_space_alarm(store)
            && needs_space(body)
            && (store.bytes() + bytes > limits.quota_bytes
                || store.memory_bytes() + bytes > limits.data_memory_bytes)
        {
            self.raise_space_alarm(step);
            // A call with a sequence number is still proposed, because an earlier attempt may have
            // succeeded. The alarm will be applied before the call.
            if !tagged {
                self.count_refused_write(store);
                return Err(Refusal::NoSpace);
            }
        }
        Ok(())
    }

    /// Raises the cluster-wide NOSPACE alarm, unless it is already active.
    pub(super) fn raise_space_alarm(&mut self, step: &mut Step<'_>) {
        if !has_space_alarm(step.store) {
            let alarm = pb::AlarmRequest {
                action: pb::alarm_request::AlarmAction::Activate.into(),
                member_id: self.config.node.0,
                alarm: pb::AlarmType::Nospace.into(),
            };
            self.propose_as_root(Body::Alarm(alarm), step);
        }
    }

    /// If the request has no lease id, picks one that is unused on this server. If a concurrent
    /// grant takes the same id first, the client gets an error.
    fn with_id(
        &mut self,
        mut request: pb::LeaseGrantRequest,
        context: &Context,
        store: &Store,
    ) -> pb::LeaseGrantRequest {
        while request.id == 0
            || (self.chosen_lease == request.id
                && store.lease(crate::LeaseId(request.id)).is_some())
        {
            let random = (self.random.next_u64() >> 1) as i64;
            request.id = context.confined().map_or(random, |user| user.lease_id(random));
            self.chosen_lease = request.id;
        }
        request
    }

    /// Handles a proposal that was refused before it reached a log.
    pub(super) fn refused(&mut self, id: RequestId, reason: NotTaken, step: &mut Step<'_>) {
        let Some(pending) = self.pending.get_mut(&id) else { return };
        if let Some(outcome) = pending.done_before(step.store) {
            if let Some(pending) = self.pending.remove(&id) {
                self.reply_with_outcome(&pending, outcome, step);
            }
            return;
        }
        let tagged = pending.tagged;
        // The refusal concerns only one copy, and another may be in the log.
        let certain = !pending.has_copies;
        match reason {
            NotTaken::NoLeader | NotTaken::Transferring | NotTaken::TooFewReplicas => {
                pending.refused = true;
            }
            NotTaken::Busy | NotTaken::TooLarge | NotTaken::NoRoom if !certain => {
                pending.refused = true;
            }
            // Do not report a definite failure, because an earlier attempt by the client may have
            // taken effect or may take effect later.
            NotTaken::Busy if tagged => self.give_up(id, Refusal::Timeout, step),
            NotTaken::NoRoom if tagged => self.give_up(id, Refusal::NoRoom, step),
            NotTaken::Busy => self.give_up(id, Refusal::TooManyRequests, step),
            NotTaken::NoRoom => self.give_up(id, Refusal::NoSpace, step),
            NotTaken::TooLarge => self.give_up(id, Refusal::RequestTooLarge, step),
        }
    }

    fn give_up(&mut self, id: RequestId, refusal: Refusal, step: &mut Step<'_>) {
        if let Some(pending) = self.pending.remove(&id) {
            self.proposals_failed += 1;
            step.answer(pending.call, Err(refusal));
        }
    }

    /// Fails calls that have timed out. If a call may have reached a log, its outcome is unknown.
    pub(super) fn give_up_overdue(&mut self, step: &mut Step<'_>) {
        let now = step.now;
        for (_, pending) in self.pending.extract_if(.., |_, pending| pending.until <= now) {
            let refusal =
                if pending.leader_failed { Refusal::TimeoutLeaderFailed } else { Refusal::Timeout };
            self.proposals_failed += 1;
            step.answer(pending.call, Err(refusal));
        }
        for waiting in self.barriers.overdue(now) {
            if let Work::Read { call, .. } | Work::Call { call, .. } = waiting.work {
                step.answer(call, Err(Refusal::Timeout));
            }
        }
    }
}

fn has_space_alarm(store: &Store) -> bool {
    store.alarms().any(|(_, alarm)| alarm == pb::AlarmType::Nospace)
}

/// Whether a read skips the barrier and is served from the local state, which may be stale.
fn is_answered_locally(request: &Request) -> bool {
    match request {
        Request::Range(range) | Request::RangePiece { range, .. } => range.serializable,
        Request::RangeBytes(..) => true,
        Request::Txn(txn) => is_read_only(txn) && is_serializable(txn),
        _ => false,
    }
}

fn check_request(request: &Request) -> Result<(), Refusal> {
    match request {
        Request::Range(request)
        | Request::RangePiece { range: request, .. }
        | Request::RangeBytes(request, _) => check::range(request),
        Request::Put(request) => check::put(request),
        Request::DeleteRange(request) => check::delete_range(request),
        Request::Txn(request) => check::txn(request),
        Request::AuthChange(AuthChange::RoleGrantPermission(request)) => check::grant(request),
        _ => Ok(()),
    }
}

/// Returns the password that must be hashed before the change is proposed. Any hash supplied by the
/// client is ignored.
fn password_to_hash(change: &AuthChange) -> Option<String> {
    let no_password = |options: &Option<crate::messages::authpb::UserAddOptions>| {
        options.as_ref().is_some_and(|options| options.no_password)
    };
    match change {
        AuthChange::UserAdd(user) if !no_password(&user.options) => Some(user.password.clone()),
        AuthChange::UserChangePassword(user) => Some(user.password.clone()),
        _ => None,
    }
}

/// Discards the password in a request that adds a passwordless user.
fn without_password(mut change: AuthChange) -> AuthChange {
    if let AuthChange::UserAdd(user) = &mut change {
        user.password.clear();
        user.hashed_password.clear();
    }
    change
}
