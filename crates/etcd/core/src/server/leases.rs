//! Handles keep-alive and TTL requests. They are forwarded to the leader, because only the leader
//! tracks lease deadlines.
//!
//! The leader waits for a read barrier before it answers, so that a deposed leader cannot confirm a
//! renewal.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{NodeId, RequestId, ServiceOutput, Time};

use super::barrier::{Waiting, Work};
use super::call::{CallId, ClientReply, Context, Response, StreamId};
use super::rights::Confined;
use super::{Outputs, Server, ServerMessage, Step};
use crate::messages::etcdserverpb as pb;
use crate::{LeaseId, Refusal};

/// The retry interval for queries to the leader.
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// A pending lease query.
#[derive(Debug)]
struct PendingQuery {
    requester: Requester,
    lease: LeaseId,
    until: Time,
    ask_again_at: Time,
}

#[derive(Debug)]
enum Requester {
    /// A lease renewal. The response header is built when the request arrives.
    KeepAlive { stream: StreamId, header: pb::ResponseHeader, requires_leader: bool },
    /// A query for the remaining TTL.
    TimeToLive { call: CallId, keys: bool },
}

/// Lease queries waiting for the leader's response.
#[derive(Debug)]
pub(super) struct PendingQueries {
    by_ticket: BTreeMap<u64, PendingQuery>,
    next_ticket: u64,
}

impl PendingQueries {
    /// Creates an empty table. Tickets start at a different number after each restart. Otherwise, a late
    /// answer about one lease could be mistaken for the answer about another.
    pub(super) fn new(first: RequestId) -> Self {
        Self { by_ticket: BTreeMap::new(), next_ticket: first.0 }
    }
}

impl Server {
    pub(super) fn keep_alive(
        &mut self,
        stream: StreamId,
        context: &Context,
        lease: LeaseId,
        step: &mut Step<'_>,
    ) {
        let permitted = self.caller(step.now, context, step.store).and_then(|caller| {
            step.store.auth().check_known(caller.as_ref())?;
            step.store.may_write_leased(caller.as_ref(), lease)
        });
        if let Err(refusal) = permitted {
            return step.reply(ClientReply::End { stream, refusal });
        }
        let header = self.header(step.store.revision());
        let owns =
            |user: Confined| user.has_lease(lease.0) && user.has_leased_keys(lease, step.store);
        if context.check(owns).is_err() {
            // Report the lease as expired, so that a client that has migrated to this cluster requests a
            // new one. An error would end the stream, which the client also uses to renew its other leases.
            let response = pb::LeaseKeepAliveResponse { header: Some(header), id: lease.0, ttl: 0 };
            return step.reply(ClientReply::KeepAlive { stream, response });
        }
        let requires_leader = context.requires_leader;
        self.ask(Requester::KeepAlive { stream, header, requires_leader }, lease, step);
    }

    pub(super) fn time_to_live(
        &mut self,
        call: CallId,
        request: &pb::LeaseTimeToLiveRequest,
        step: &mut Step<'_>,
    ) {
        self.ask(Requester::TimeToLive { call, keys: request.keys }, LeaseId(request.id), step);
    }

    fn ask(&mut self, requester: Requester, lease: LeaseId, step: &mut Step<'_>) {
        let ticket = self.asked.next_ticket;
        self.asked.next_ticket += 1;
        let renew = matches!(requester, Requester::KeepAlive { .. });
        let until = self.request_deadline(step.now);
        let ask_again_at = step.now + ASK_AGAIN;
        self.asked.by_ticket.insert(ticket, PendingQuery { requester, lease, until, ask_again_at });
        self.send_ask(ticket, lease, renew, step.out);
    }

    fn send_ask(&self, ticket: u64, lease: LeaseId, renew: bool, out: &mut Outputs) {
        if let Some(to) = self.leader {
            let message = ServerMessage::Ask { ticket, lease, renew };
            out.push(ServiceOutput::Send { to, message });
        }
    }

    /// Retries unanswered queries and fails those that have timed out.
    pub(super) fn ask_again(&mut self, step: &mut Step<'_>) {
        let now = step.now;
        for (_, asking) in self.asked.by_ticket.extract_if(.., |_, asking| asking.until <= now) {
            match asking.requester {
                Requester::KeepAlive { stream, .. } => {
                    step.reply(ClientReply::End { stream, refusal: Refusal::Timeout })
                }
                Requester::TimeToLive { call, .. } => step.answer(call, Err(Refusal::Timeout)),
            }
        }
        self.repeat_queries(|asking| asking.ask_again_at <= now, step);
    }

    /// Repeats all queries, because the previous leader may have lost them.
    pub(super) fn ask_new_leader(&mut self, step: &mut Step<'_>) {
        self.repeat_queries(|_| true, step);
    }

    fn repeat_queries(&mut self, is_due: impl Fn(&PendingQuery) -> bool, step: &mut Step<'_>) {
        let mut again = Vec::new();
        for (ticket, asking) in self.asked.by_ticket.iter_mut().filter(|(_, it)| is_due(it)) {
            asking.ask_again_at = step.now + ASK_AGAIN;
            again.push((
                *ticket,
                asking.lease,
                matches!(asking.requester, Requester::KeepAlive { .. }),
            ));
        }
        again
            .into_iter()
            .for_each(|(ticket, lease, renew)| self.send_ask(ticket, lease, renew, step.out));
    }

    /// Ends keep-alive streams that require a leader, so that their clients can fail over before their leases expire.
    pub(super) fn end_leaderless_keep_alives(&mut self, step: &mut Step<'_>) {
        self.asked.by_ticket.retain(|_, asking| match asking.requester {
            Requester::KeepAlive { stream, requires_leader: true, .. } => {
                step.reply(ClientReply::End { stream, refusal: Refusal::NoLeader });
                false
            }
            _ => true,
        });
    }

    pub(super) fn forget_keep_alives(&mut self, gone: StreamId) {
        let is_gone = |asking: &PendingQuery| matches!(asking.requester, Requester::KeepAlive { stream, .. } if stream == gone);
        self.asked.by_ticket.retain(|_, asking| !is_gone(asking));
    }

    pub(super) fn handle_message(
        &mut self,
        from: NodeId,
        message: ServerMessage,
        step: &mut Step<'_>,
    ) {
        match message {
            ServerMessage::Ask { ticket, lease, renew } if self.leads() => {
                let work = Work::Lease { from, ticket, lease, renew };
                self.barriers.wait(Waiting { until: self.request_deadline(step.now), work });
            }
            // Ignore the query, because this server is not the leader. The sender will retry with
            // the next leader.
            ServerMessage::Ask { .. } => {}
            ServerMessage::Answer { ticket, ttl, granted } => {
                self.lease_answered(ticket, ttl, granted, step)
            }
        }
    }

    /// Answers a lease query after leadership has been confirmed.
    pub(super) fn answer_about_lease(
        &mut self,
        to: NodeId,
        ticket: u64,
        lease: LeaseId,
        renew: bool,
        step: &mut Step<'_>,
    ) {
        if !self.leads() || !self.clock.owns_expiry() {
            return;
        }
        let granted = step.store.lease(lease).map_or(0, |lease| lease.ttl);
        let ttl = match (granted, renew) {
            (0, _) => -1,
            (_, true) if self.clock.renew(lease, granted) => granted,
            (_, true) => 0,
            (_, false) => self.clock.remaining(lease).unwrap_or(-1),
        };
        let message = ServerMessage::Answer { ticket, ttl, granted };
        step.out.push(ServiceOutput::Send { to, message });
    }

    fn lease_answered(&mut self, ticket: u64, ttl: i64, granted: i64, step: &mut Step<'_>) {
        let Some(PendingQuery { requester, lease: LeaseId(id), .. }) =
            self.asked.by_ticket.remove(&ticket)
        else {
            return;
        };
        match requester {
            Requester::KeepAlive { stream, header, .. } => {
                let response =
                    pb::LeaseKeepAliveResponse { header: Some(header), id, ttl: ttl.max(0) };
                step.reply(ClientReply::KeepAlive { stream, response });
            }
            Requester::TimeToLive { call, keys } => {
                let lease = step.store.lease(LeaseId(id));
                let attached = lease.into_iter().flat_map(|lease| lease.keys.iter().cloned());
                let response = pb::LeaseTimeToLiveResponse {
                    header: Some(self.header(step.store.revision())),
                    id,
                    ttl,
                    granted_ttl: granted,
                    keys: if keys { attached.collect() } else { Vec::new() },
                };
                step.answer(call, Ok(Response::LeaseTimeToLive(response)));
            }
        }
    }
}
