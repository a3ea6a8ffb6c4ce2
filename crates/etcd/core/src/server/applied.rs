//! Converts command outcomes to replies.

use quorate_contracts::RequestId;

use super::barrier::{Waiting, Work};
use super::call::{CallId, Response};
use super::pacing::SMALL_REPLY_BYTES;
use super::requests::Pending;
use super::{Server, Step};
use crate::command::{Body, Event, Outcome, Reply};
use crate::messages::etcdserverpb as pb;
use crate::{Refusal, Revision};

impl Server {
    pub(super) fn applied(
        &mut self,
        id: Option<RequestId>,
        outcome: Outcome,
        events: &[Event],
        step: &mut Step<'_>,
    ) {
        self.applying.add(step.now, step.store.last_work());
        for event in events {
            match event {
                Event::TokenIssued { token, user } => self.passwords.issued(step.now, token, user),
                Event::TokensVoid { of } => self.passwords.void(of.as_ref()),
                Event::Compacted(_) => {
                    self.is_compaction_unfinished = step.store.mvcc().is_compaction_unfinished();
                    self.finish_compaction(step);
                }
                Event::CompactionFinished => {
                    self.is_compaction_unfinished = false;
                    self.answer_compacted(step);
                }
                Event::Loaded(reply) => {
                    self.end_fenced_watches(step);
                    self.answer_load(id, Some(reply), step);
                }
                Event::Probed(receiver) => {
                    if let Some(probe) = id
                        && *receiver == self.numbering.id
                    {
                        self.probe_applied(probe, step);
                    }
                }
                // A leader answers lease queries only once it has taken over expiry.
                Event::TakeOverExpiry(_) => {
                    self.update_timers(event, step.store);
                    self.ask_new_leader(step);
                }
                event => self.update_timers(event, step.store),
            }
        }
        if events.contains(&Event::Written) {
            self.deliver_written(step);
            self.make_room(step);
        }
        let Some(id) = id else { return };
        if matches!(outcome.result, Err(Refusal::ClientUnknown))
            && self.pending.get(&id).is_some_and(|pending| !pending.tagged)
        {
            return self.write_was_early(id, step);
        }
        if let Some(pending) = self.pending.remove(&id) {
            // The outcome is unknown. An earlier copy of the proposal may have been applied before the
            // client id expired, in an entry that this server skipped by installing a snapshot.
            if pending.leader_failed && matches!(outcome.result, Err(Refusal::ClientUnknown)) {
                return step.answer(pending.call, Err(Refusal::TimeoutLeaderFailed));
            }
            // A retry gets the cached refusal. It must not raise the alarm again, because an operator may
            // have disarmed the alarm in the meantime.
            let is_new = !pending.tagged || !events.is_empty();
            if is_new && matches!(outcome.result, Err(Refusal::NoSpace)) {
                self.raise_space_alarm(step);
            }
            let auth_revision = step.store.auth().revision();
            if let Some(again) = self.passwords.take_if_auth_changed(pending.call, auth_revision) {
                return self.authenticate(pending.call, &again, step);
            }
            self.reply_with_outcome(&pending, outcome, step);
        }
    }

    /// Replies to a call with its outcome.
    pub(super) fn reply_with_outcome(
        &mut self,
        pending: &Pending,
        outcome: Outcome,
        step: &mut Step<'_>,
    ) {
        match self.response(pending.call, outcome) {
            Ok(response) if pending.physical && self.is_compacting(step) => {
                self.compacting.push((pending.call, response));
            }
            Ok(response) if !self.has_room_after_write(&response) => {
                step.answer(pending.call, Err(Refusal::ReplyDropped));
            }
            Err(Refusal::NoSpace) => {
                self.count_refused_write(step.store);
                step.answer(pending.call, Err(Refusal::NoSpace));
            }
            result => step.answer(pending.call, result),
        }
    }

    /// Whether there is memory for the reply to an applied write. Unlike a read, the write cannot wait for
    /// memory, so unsent replies may grow to twice their limit.
    fn has_room_after_write(&self, response: &Response) -> bool {
        let used = self.replies.used();
        let limit = self.replies.limit();
        let fits = |bytes| bytes <= SMALL_REPLY_BYTES || used + bytes <= limit.saturating_mul(2);
        used <= limit / 8 || fits(response.memory_bytes())
    }

    fn is_compacting(&self, step: &Step<'_>) -> bool {
        step.store.mvcc().has_garbage() || self.is_compaction_unfinished
    }

    /// On the leader, proposes the last step of a compaction once it is due.
    pub(super) fn finish_compaction(&mut self, step: &mut Step<'_>) {
        if self.leads() && self.is_compacting(step) && !step.store.mvcc().has_garbage() {
            self.propose_own(Body::FinishCompaction, step.out);
        }
    }

    /// Replies to physical compaction requests once all garbage has been collected. Clients expect
    /// these requests to take a long time.
    pub(super) fn answer_compacted(&mut self, step: &mut Step<'_>) {
        if !self.is_compacting(step) {
            for (call, response) in self.compacting.drain(..) {
                step.answer(call, Ok(response));
            }
        }
    }

    /// Runs the work that was waiting for a read barrier to complete.
    pub(super) fn barrier_passed(&mut self, id: RequestId, step: &mut Step<'_>) {
        for waiting in self.barriers.passed(id) {
            self.work(waiting, step);
        }
    }

    fn work(&mut self, waiting: Waiting, step: &mut Step<'_>) {
        match waiting.work {
            Work::Read { call, caller, request } => {
                self.answer_read(call, caller, *request, step);
            }
            Work::Call { call, context, request } => self.run_call(call, &context, *request, step),
            Work::Lease { from, ticket, lease, renew } => {
                self.answer_about_lease(from, ticket, lease, renew, step);
            }
        }
    }

    fn response(&mut self, call: CallId, outcome: Outcome) -> Result<Response, Refusal> {
        let token = self.passwords.take_issued(call);
        let header = self.header(outcome.revision);
        match (outcome.result, token) {
            (Ok(Reply::Done), Some(token)) => {
                let header = Some(header);
                Ok(Response::Authenticate(pb::AuthenticateResponse { header, token }))
            }
            (Err(Refusal::DoneBefore), _) => {
                Ok(Response::DoneBefore(Box::new(Response::Done(header))))
            }
            (result, _) => Ok(with_header(result?, header)),
        }
    }

    /// Builds a response header.
    pub(super) fn header(&self, revision: Revision) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: self.config.cluster_id.0,
            member_id: self.config.node.0,
            revision: revision.0,
            raft_term: self.term.0,
        }
    }
}

fn with_header(reply: Reply, header: pb::ResponseHeader) -> Response {
    let of = Some(header);
    match reply {
        Reply::Put(reply) => Response::Put(pb::PutResponse { header: of, ..reply }),
        Reply::DeleteRange(reply) => {
            Response::DeleteRange(pb::DeleteRangeResponse { header: of, ..reply })
        }
        Reply::Txn(reply) => Response::Txn(pb::TxnResponse { header: of, ..reply }),
        Reply::LeaseGrant(reply) => {
            Response::LeaseGrant(pb::LeaseGrantResponse { header: of, ..reply })
        }
        Reply::Alarm(reply) => Response::Alarm(pb::AlarmResponse { header: of, ..reply }),
        Reply::Done => Response::Done(header),
        Reply::DoneBefore(left) => Response::DoneBefore(Box::new(with_header(*left, header))),
    }
}
