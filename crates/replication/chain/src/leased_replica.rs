//! Combines a replica and its lease holder into a single process for the driver to run.
//!
//! The first node to propose a view creates the chain. The others join at the tail.

use std::time::Duration;

use quorate_contracts::{ChainService, Input, NodeId, Output, Process, Record, Time, When};
use quorate_views::{
    Change, Epoch, Holder, LeaseTerms, Member, Nonce, Role, ViewServerRequest, ViewUpdate,
};

use crate::{ChainReply, ChainRequest, LeasedView, Message, Reason, Replica, Transfer};

/// The retry interval for a proposal to create the chain.
const CREATE_RETRY: Duration = Duration::from_millis(300);

/// A replica and its lease.
pub(crate) struct LeasedReplica<S: ChainService> {
    name: String,
    replica: Replica<S>,
    holder: Holder,
    create_at: Time,
    out: Vec<Output<Replica<S>>>,
}

/// A request to a leased replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum LeasedRequest<R> {
    /// A request to the replica itself.
    Replica(ChainRequest<R>),
    /// An update from the configuration service.
    Update(ViewUpdate),
    /// Removes a member from the chain. The member will rejoin if it has `Config::joins` set.
    Remove(NodeId, Reason),
}

/// An output of a leased replica.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum LeasedReply<R> {
    /// A reply to a client of the service.
    Client(R),
    /// A request to the configuration service.
    Views(ViewServerRequest),
    /// A proposal to the configuration service, and the reason for it.
    Change(Change, Reason),
    /// An event for operators.
    Transfer(Transfer),
}

impl<S: ChainService> LeasedReplica<S> {
    /// Wraps a replica of the named chain. `first` is the first lease nonce, and its upper 32 bits
    /// are random.
    pub(crate) fn new(
        name: impl Into<String>,
        replica: Replica<S>,
        terms: LeaseTerms,
        first: Nonce,
    ) -> Self {
        let holder = Holder::new(terms, first);
        Self { name: name.into(), replica, holder, create_at: Time::ZERO, out: Vec::new() }
    }

    /// The replica.
    pub(crate) fn replica(&self) -> &Replica<S> {
        &self.replica
    }

    pub(crate) fn replica_mut(&mut self) -> &mut Replica<S> {
        &mut self.replica
    }

    /// Passes a configuration update to the replica before the lease holder acknowledges the
    /// update.
    fn receive(&mut self, now: Time, update: ViewUpdate, out: &mut Vec<Output<Self>>) {
        self.holder.receive(update);
        match self.holder.views().get(&self.name).cloned() {
            Some(view) => {
                let leased_view = LeasedView {
                    view,
                    silent: self.holder.silent().clone(),
                    disconnected: self.holder.disconnected().clone(),
                    lease_until: self.holder.until(),
                    present_until: self.holder.present_until(),
                };
                self.drive(now, Input::Requested(ChainRequest::ViewChanged(leased_view)), out);
            }
            // The chain has been deleted. The replica's lease runs out.
            None if self.replica.view().epoch > Epoch(0) => {}
            None if now >= self.create_at && now < self.holder.present_until() => {
                self.create_at = now + CREATE_RETRY;
                let first = self.replica.founder();
                out.extend(first.map(|it| self.change(Epoch(0), vec![it], Reason::Creates)));
            }
            None => {}
        }
    }

    fn change(&self, from: Epoch, members: Vec<Member>, reason: Reason) -> Output<Self> {
        let change = Change { name: self.name.clone(), from, members };
        reply(LeasedReply::Change(change, reason))
    }

    fn remove(&self, node: NodeId, reason: Reason, out: &mut Vec<Output<Self>>) {
        let view = self.replica.view();
        let mut members = view.members.clone();
        members.retain(|member| member.node != node);
        if members.iter().any(|member| member.role == Role::Serving) {
            out.push(self.change(view.epoch, members, reason));
        }
    }

    fn drive(&mut self, now: Time, input: Input<Replica<S>>, out: &mut Vec<Output<Self>>) {
        let mut wanted = std::mem::take(&mut self.out);
        self.replica.step(now, input, &mut wanted);
        if std::mem::take(&mut self.replica.needs_lease) {
            self.holder.keep_lease();
        }
        for output in wanted.drain(..) {
            out.push(match output {
                Output::Persist { mark, record } => Output::Persist { mark, record },
                Output::Send { when, to, message } => Output::Send { when, to, message },
                Output::ReadLog { from, to, bytes_max } => Output::ReadLog { from, to, bytes_max },
                Output::Snapshot(work) => Output::Snapshot(work),
                Output::Reply { when, reply: ChainReply::Client(reply) } => {
                    Output::Reply { when, reply: LeasedReply::Client(reply) }
                }
                Output::Reply { reply: ChainReply::Change { from, members, reason }, .. } => {
                    self.change(from, members, reason)
                }
                Output::Reply { reply: ChainReply::Transfer(transfer), .. } => {
                    reply(LeasedReply::Transfer(transfer))
                }
                Output::Reply { reply: ChainReply::AskView, .. } => {
                    self.holder.ask_soon();
                    continue;
                }
            });
        }
        self.out = wanted;
    }
}

fn reply<S: ChainService>(reply: LeasedReply<S::Reply>) -> Output<LeasedReplica<S>> {
    Output::Reply { when: When::Now, reply }
}

impl<S: ChainService> Process for LeasedReplica<S> {
    type Message = Message<S::Message>;
    type Request = LeasedRequest<S::Request>;
    type Reply = LeasedReply<S::Reply>;
    type Record = Record;

    fn deadline(&self) -> Option<(Time, &'static str)> {
        let renewal = (self.holder.deadline(), "the lease must be renewed");
        self.replica.deadline().into_iter().chain([renewal]).min()
    }

    fn step(&mut self, now: Time, input: Input<Self>, out: &mut Vec<Output<Self>>) {
        let input = match input {
            Input::Requested(LeasedRequest::Update(update)) => {
                return self.receive(now, update, out);
            }
            Input::Requested(LeasedRequest::Remove(node, why)) => {
                return self.remove(node, why, out);
            }
            Input::Requested(LeasedRequest::Replica(request)) => Input::Requested(request),
            Input::Wake => {
                if self.replica.deadline().is_some_and(|(at, _)| at <= now) {
                    self.drive(now, Input::Wake, out);
                }
                let ask = self.holder.wake(now).map(ViewServerRequest::Ask);
                out.extend(ask.map(|ask| reply(LeasedReply::Views(ask))));
                return;
            }
            Input::WallClock { unix_ms } => Input::WallClock { unix_ms },
            Input::Received { from, message } => Input::Received { from, message },
            Input::MemberLost { member } => Input::MemberLost { member },
            Input::Persisted { mark } => Input::Persisted { mark },
            Input::Read { from, entries } => Input::Read { from, entries },
            Input::Snapshot(result) => Input::Snapshot(result),
            Input::DiskSpace(room) => Input::DiskSpace(room),
            Input::CompactionRequest { through, is_urgent } => {
                Input::CompactionRequest { through, is_urgent }
            }
            Input::DiskFailed { reason } => Input::DiskFailed { reason },
        };
        self.drive(now, input, out);
    }
}
