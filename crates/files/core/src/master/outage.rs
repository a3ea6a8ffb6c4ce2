//! Answers in place of a master that has failed or is stalled. The data path has no timeouts for its
//! own master, so each of its requests must still get one reply.

use std::collections::BTreeSet;

use quorate_contracts::NodeId;
use quorate_namespace::ChunkId;

use super::io::{Reply, Request, Ticket};
use super::remotes::Remote;
use super::to_data_path;
use crate::error::Error;
use crate::link::{Call, FromMaster, Job, Notice, ToMaster};
use crate::remote::{Down, ToVoter, Up};

/// What happens to a request that no master can take.
#[derive(Debug)]
pub enum OutageDisposition {
    /// The request has no effect, and gets this reply.
    Refused(Reply),
    /// The request is dropped, because its sender will repeat it or does not need it.
    Dropped,
    /// The sender will not repeat the request, so it must be queued until the master is back.
    Kept(Request),
}

impl Request {
    /// Refuses the request with `error`. If the whole group is `parked`, workers are given that explanation.
    /// Pass `parked` only if all members can decode that message.
    pub fn reject_during_outage(self, error: Error, parked: Option<&str>) -> OutageDisposition {
        if let Some(requester) = Requester::of(&self) {
            return OutageDisposition::Refused(requester.fail(error));
        }
        let answer = |from: Remote, ToVoter(message)| match message {
            // This error makes the node ask another voter.
            Up::Ask(id, _) => OutageDisposition::Refused(from.answer(id, Err(Error::NoLeader))),
            _ => OutageDisposition::Dropped,
        };
        let explain = |node: NodeId, text: &str| {
            OutageDisposition::Refused(Remote::Worker(node).send(Down::Parked(text.to_owned())))
        };
        match (self, parked) {
            (Self::Worker(node, ToVoter(Up::Heartbeat(_))), Some(text)) => explain(node, text),
            (Self::Worker(node, message), _) => answer(Remote::Worker(node), message),
            (Self::Data(ToMaster(Call::Learner(node, it))), _) => answer(Remote::Learner(node), it),
            (
                kept @ (Self::Limit(_)
                | Self::Tune(_)
                | Self::Topology(_)
                | Self::Data(ToMaster(Call::Compacted { .. }))),
                _,
            ) => OutageDisposition::Kept(kept),
            _ => OutageDisposition::Dropped,
        }
    }
}

/// A part of this node that waits for a reply.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Requester {
    Client(Ticket),
    Upload(Job),
    Stream(u64),
    Reader(ChunkId),
}

impl Requester {
    fn of(request: &Request) -> Option<Self> {
        Some(match request {
            Request::Change(ticket, _)
            | Request::Query(ticket, _)
            | Request::Locate(ticket, _)
            | Request::Health(ticket)
            | Request::Drain(ticket, ..)
            | Request::WouldLoseData(ticket, _) => Self::Client(*ticket),
            Request::Data(ToMaster(Call::Commit(job, _))) => Self::Upload(*job),
            Request::Data(ToMaster(Call::Allocate { stream, .. })) => Self::Stream(*stream),
            Request::Data(ToMaster(Call::Locate(chunk))) => Self::Reader(*chunk),
            _ => return None,
        })
    }

    fn answered_by(reply: &Reply) -> Option<Self> {
        match reply {
            Reply::Data(FromMaster(Notice::Committed(job, _))) => Some(Self::Upload(*job)),
            Reply::Data(FromMaster(Notice::Allocated(stream, _))) => Some(Self::Stream(*stream)),
            Reply::Data(FromMaster(Notice::Located(chunk, _))) => Some(Self::Reader(*chunk)),
            other => other.ticket().map(Self::Client),
        }
    }

    fn fail(self, error: Error) -> Reply {
        match self {
            Self::Client(ticket) => Reply::Failed(ticket, error),
            Self::Upload(job) => to_data_path(Notice::Committed(job, Err(error))),
            // Neither an unused allocation nor a lookup changes a file.
            Self::Stream(_) | Self::Reader(_) if error == Error::Unknown => {
                self.fail(Error::NoLeader)
            }
            Self::Stream(id) => to_data_path(Notice::Allocated(id, Err(error))),
            Self::Reader(chunk) => to_data_path(Notice::Located(chunk, Err(error))),
        }
    }
}

/// This node's requests that its master has yet to answer. The list outlives the master.
#[derive(Default, Debug)]
pub struct Unanswered(BTreeSet<Requester>);

impl Unanswered {
    /// Notes a request on its way to the master.
    pub fn add(&mut self, request: &Request) {
        self.0.extend(Requester::of(request));
    }

    /// Records a reply. Returns false if the request has already been reported as failed, in which case the
    /// reply must be dropped.
    pub fn complete(&mut self, reply: &Reply) -> bool {
        Requester::answered_by(reply).is_none_or(|requester| self.0.remove(&requester))
    }

    /// Fails all requests. Their outcome is unknown.
    pub fn fail_all(&mut self) -> impl Iterator<Item = Reply> + use<> {
        std::mem::take(&mut self.0).into_iter().map(|requester| requester.fail(Error::Unknown))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_contracts::{
        RaftService, RequestId, Service, ServiceInput, ServiceOutput, Term, Time,
    };
    use quorate_namespace::Command;

    use super::*;
    use crate::heartbeat::{Heartbeat, Orders};
    use crate::remote::FromVoter;
    use crate::{Config, Master, State};

    const NODE: NodeId = NodeId(1);

    fn step(master: &mut Master, input: ServiceInput<'_, Master>) -> Vec<ServiceOutput<Master>> {
        let mut out = Vec::new();
        master.step(Time::ZERO, input, &State::default(), &mut out);
        out
    }

    fn elect(master: &mut Master) {
        step(master, ServiceInput::Leader { leader: Some(NODE), term: Term(3) });
    }

    fn orders(master: &mut Master, sequence: u64, session: u64) -> Orders {
        let heartbeat = Box::new(Heartbeat { boot: 5, sequence, session, ..Heartbeat::default() });
        let request = Request::Data(ToMaster(Call::Heartbeat(NODE, heartbeat)));
        match step(master, ServiceInput::Requested(request)).pop() {
            Some(ServiceOutput::Reply(Reply::Data(FromMaster(Notice::Orders(_, it))))) => *it,
            _ => panic!("a heartbeat gets orders"),
        }
    }

    fn change() -> Request {
        Request::Change(9, Command::Allocate { replication: 1 })
    }

    fn proposed(master: &mut Master) -> Vec<RequestId> {
        let id = |it| if let ServiceOutput::Propose(it) = it { Some(it.id()) } else { None };
        step(master, ServiceInput::Wake).into_iter().filter_map(id).collect()
    }

    #[test]
    fn a_restarted_leader_asks_for_all_chunks_and_is_still_obeyed() {
        let mut old = Master::new(NODE, Config::default(), RequestId::first(1 << 40));
        elect(&mut old);
        let session = orders(&mut old, 1, 0).session;
        let last = orders(&mut old, 2, session);
        let mut new = old.restarted(2 << 40).unwrap().restarted(3 << 40).unwrap();
        elect(&mut new);
        let first = orders(&mut new, 3, session);
        assert!(first.session != session && first.fence > last.fence, "{first:?} after {last:?}");
    }

    #[test]
    fn a_restarted_master_keeps_its_limit_and_repeats_no_command_or_id() {
        let mut old = Master::new(NODE, Config::default(), RequestId::first(1 << 40));
        elect(&mut old);
        for request in [Request::Limit(77), change()] {
            step(&mut old, ServiceInput::Requested(request));
        }
        let before = proposed(&mut old);
        let mut new = old.restarted(2 << 40).unwrap();
        elect(&mut new);
        assert_eq!((before.len(), proposed(&mut new).len(), new.limit), (1, 0, Some(77)));
        step(&mut new, ServiceInput::Requested(change()));
        assert!(matches!(proposed(&mut new)[..], [id] if id != before[0]));
    }

    #[test]
    fn a_request_in_flight_fails_once_as_unknown() {
        let mut unanswered = Unanswered::default();
        [Request::Health(8), change()].iter().for_each(|request| unanswered.add(request));
        assert!(unanswered.complete(&Reply::Failed(8, Error::Busy)));
        let failed: Vec<Reply> = unanswered.fail_all().collect();
        assert!(matches!(failed[..], [Reply::Failed(9, Error::Unknown)]));
        assert!(!unanswered.complete(&Reply::Failed(9, Error::NoLeader)));
    }

    #[test]
    fn only_settings_wait_for_the_end_of_an_outage() {
        let reject_during_outage =
            |request: Request, parked| request.reject_during_outage(Error::NoLeader, parked);
        let heartbeat = || Request::Worker(NodeId(7), ToVoter(Up::Heartbeat(Box::default())));
        assert!(matches!(
            reject_during_outage(Request::Topology(Arc::default()), None),
            OutageDisposition::Kept(_)
        ));
        assert!(matches!(
            reject_during_outage(change(), None),
            OutageDisposition::Refused(Reply::Failed(9, _))
        ));
        assert!(matches!(reject_during_outage(heartbeat(), None), OutageDisposition::Dropped));
        assert!(matches!(
            reject_during_outage(heartbeat(), Some("parked")),
            OutageDisposition::Refused(Reply::Worker(_, FromVoter(Down::Parked(_))))
        ));
    }
}
