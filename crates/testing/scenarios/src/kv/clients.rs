//! The key/value clients (Clerks) and their simulated network. Calls and replies can be delayed,
//! lost or duplicated, and connections break when a server crashes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_contracts::{Input, NodeId, Output, Process, Random, Time};
use quorate_etcd::clerk::{Attempt, Clerk, ClerkMessage, ClerkReply, ClerkRequest, ClerkRequestId};
use quorate_etcd::command::Tag;
use quorate_etcd::server::{
    CallId, ClientReply, ClientRequest, Context, Request, Response, Server,
};
use quorate_etcd::{ClientId, Refusal};
use quorate_sim::{Cluster, Handle, Mailbox, Violation};

/// A timeout longer than any fault phase, so that requests never time out.
const TIMEOUT: Duration = Duration::from_secs(10_000);

/// A Clerk's index.
pub(crate) type ClerkIndex = usize;

/// A message in flight.
#[derive(Clone)]
enum Envelope {
    Call {
        from: ClerkIndex,
        to: NodeId,
        attempt: Attempt,
        tag: Option<Tag>,
        request: Box<Request>,
    },
    Answer {
        to: ClerkIndex,
        from: NodeId,
        attempt: Attempt,
        result: Result<Box<Response>, Refusal>,
    },
    Lost {
        to: ClerkIndex,
        member: NodeId,
    },
}

/// All Clerks of a run.
pub(crate) struct Clients {
    clerks: Vec<Clerk>,
    group: Handle<Server>,
    /// The messages that are not yet in the cluster's queue, each with the time of its arrival.
    outbox: Vec<(Time, Envelope)>,
    arrivals: Mailbox<Envelope>,
    last_call: u64,
    calls: BTreeMap<CallId, (ClerkIndex, Attempt, NodeId)>,
    random: Random,
    /// The loss rate of calls and replies, in parts per million.
    pub(crate) loss_ppm: u32,
    /// The duplication rate of calls and replies, in parts per million.
    pub(crate) doubled_ppm: u32,
    /// A separate random stream for message duplication, so that enabling it does not change other
    /// random choices.
    doubles: Random,
    /// The maximum delay in microseconds.
    pub(crate) delay_us: u64,
    /// The pairs of Clerk and server that cannot reach each other.
    pub(crate) cut: BTreeSet<(ClerkIndex, NodeId)>,
    /// Enables a deliberate bug that retries writes without their sequence numbers.
    pub(crate) untagged: bool,
    /// Enables a deliberate bug that sends potentially stale reads to arbitrary servers.
    pub(crate) scattered: bool,
    clerk_replies: Vec<(ClerkIndex, ClerkReply)>,
}

impl Clients {
    pub(crate) fn new(
        group: Handle<Server>,
        count: usize,
        members: &[NodeId],
        mut random: Random,
        loss_ppm: u32,
    ) -> Self {
        let mut clerk = |_| {
            let id = u128::from(random.next_u64()) << 64 | u128::from(random.next_u64());
            Clerk::new(members.to_vec(), ClientId(id))
        };
        let clerks = (0..count).map(&mut clerk).collect();
        let delay_us = random.between(100, 20_000);
        let doubles = random.derive("doubles");
        Self {
            clerks,
            group,
            outbox: Vec::new(),
            arrivals: Mailbox::default(),
            last_call: 0,
            calls: BTreeMap::new(),
            random,
            loss_ppm,
            doubled_ppm: 0,
            doubles,
            delay_us,
            cut: BTreeSet::new(),
            untagged: false,
            scattered: false,
            clerk_replies: Vec::new(),
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.clerks.len()
    }

    pub(crate) fn pending_requests(&self) -> usize {
        self.clerks.iter().map(Clerk::pending_requests).sum()
    }

    pub(crate) fn ask(
        &mut self,
        now: Time,
        clerk_index: ClerkIndex,
        id: ClerkRequestId,
        request: Request,
    ) {
        let ask = ClerkRequest { id, request, timeout: TIMEOUT };
        self.step(now, clerk_index, Input::Requested(ask));
    }

    /// Takes the results that the Clerks have produced since the last call.
    pub(crate) fn take_clerk_replies(&mut self) -> Vec<(ClerkIndex, ClerkReply)> {
        std::mem::take(&mut self.clerk_replies)
    }

    /// Delivers due messages and fires the Clerks' timers.
    pub(crate) fn run(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        let now = cluster.now();
        while let Some((_, mail)) = self.arrivals.pop() {
            self.deliver(mail, cluster)?;
        }
        for clerk_index in 0..self.clerks.len() {
            if self.clerks[clerk_index].deadline().is_some_and(|(at, _)| at <= now) {
                self.step(now, clerk_index, Input::Wake);
            }
        }
        Ok(())
    }

    /// Sends the new messages. Call it before time passes.
    pub(crate) fn flush(&mut self, cluster: &mut Cluster) {
        for (at, mail) in self.outbox.drain(..) {
            cluster.post_to_client(at, &self.arrivals, mail);
        }
    }

    /// Handles a server's reply. Returns `false` if the reply is not a response to a call.
    pub(crate) fn replied(&mut self, now: Time, from: NodeId, reply: &ClientReply) -> bool {
        let ClientReply::Answer { call, result, .. } = reply else { return false };
        if let Some((to, attempt, _)) = self.calls.remove(call) {
            self.post(now, Envelope::Answer { to, from, attempt, result: result.clone() });
        }
        true
    }

    /// Handles a server crash. If `noticed` is true, the server's connections close. Otherwise they
    /// stay open but deliver nothing.
    pub(crate) fn crashed(&mut self, now: Time, node: NodeId, noticed: bool) {
        let gone: Vec<CallId> =
            self.calls.iter().filter(|(_, (.., to))| *to == node).map(|(call, _)| *call).collect();
        let mut clerks: Vec<ClerkIndex> = gone
            .iter()
            .filter_map(|call| self.calls.remove(call))
            .map(|(clerk_index, ..)| clerk_index)
            .collect();
        clerks.dedup();
        if noticed {
            for to in clerks {
                self.post(now, Envelope::Lost { to, member: node });
            }
        }
    }

    fn step(&mut self, now: Time, clerk_index: ClerkIndex, input: Input<Clerk>) {
        let mut out = Vec::new();
        self.clerks[clerk_index].step(now, input, &mut out);
        for output in out {
            match output {
                Output::Send {
                    to, message: ClerkMessage::Call { attempt, tag, request }, ..
                } => {
                    self.post(now, Envelope::Call { from: clerk_index, to, attempt, tag, request });
                }
                Output::Reply { reply, .. } => self.clerk_replies.push((clerk_index, reply)),
                _ => {}
            }
        }
    }

    fn post(&mut self, now: Time, mail: Envelope) {
        let is_carried = !matches!(mail, Envelope::Lost { .. });
        let is_lost = self.random.chance_ppm(self.loss_ppm) && is_carried;
        let at = now + Duration::from_micros(self.random.below(self.delay_us));
        if self.doubles.chance_ppm(self.doubled_ppm) && is_carried {
            // The duplicate may arrive before the original or long after it, even if the original
            // is lost.
            let again = now + Duration::from_micros(self.doubles.below(20 * self.delay_us));
            self.outbox.push((again, mail.clone()));
        }
        if !is_lost {
            self.outbox.push((at, mail));
        }
    }

    fn deliver(&mut self, mail: Envelope, cluster: &mut Cluster) -> Result<(), Violation> {
        let now = cluster.now();
        match mail {
            Envelope::Call { from, to, .. }
                if self.cut.contains(&(from, to)) || !cluster.listed_members().contains(&to) =>
            {
                self.post(now, Envelope::Lost { to: from, member: to });
            }
            Envelope::Call { from, to, attempt, tag, request } => {
                let to = if self.scattered && is_serializable(&request) {
                    cluster.any_member(&mut self.random)
                } else {
                    to
                };
                self.last_call += 1;
                let call = CallId(self.last_call);
                self.calls.insert(call, (from, attempt, to));
                let tag = if self.untagged { None } else { tag };
                let context = Context { tag, ..Context::default() };
                if !cluster.request(
                    &self.group,
                    to,
                    ClientRequest::Call { call, context, request },
                )? {
                    self.calls.remove(&call);
                    self.post(now, Envelope::Lost { to: from, member: to });
                }
            }
            Envelope::Answer { to, from, attempt, result } => {
                let message = ClerkMessage::Answer { attempt, result };
                self.step(now, to, Input::Received { from, message });
            }
            Envelope::Lost { to, member } => self.step(now, to, Input::MemberLost { member }),
        }
        Ok(())
    }
}

fn is_serializable(request: &Request) -> bool {
    matches!(request, Request::Range(range) if range.serializable)
}
