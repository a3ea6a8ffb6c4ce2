//! A client that acquires a lock or wins an election, with a new lease each time. It may also cancel its
//! call, or retry it on another server while the first server is still processing it.

use std::collections::BTreeSet;

use bytes::Bytes;
use quorate_contracts::{NodeId, Random};
use quorate_etcd::Refusal;
use quorate_etcd::grpc::Status;
use quorate_etcd::locks::{LockReply, LockRequest};
use quorate_etcd::messages::{etcdserverpb as pb, v3electionpb as election, v3lockpb as lock};
use quorate_etcd::server::{Context, Request};
use quorate_etcd::store::Store;
use quorate_sim::Cluster;

use super::calls::{Calls, Event, Ticket};
use super::queues::{self, ELECTION};
use crate::Failure;

/// The TTL of a lease that outlasts the run, like one that its client keeps alive.
const LASTING_TTL: i64 = 100_000;
const SHORT_TTL: i64 = 2;

/// The probabilities of a client's actions in each tick, in parts per million.
const BEGIN_PPM: u32 = 100_000;
const CANCEL_PPM: u32 = 4_000;
const REPEAT_PPM: u32 = 4_000;
const RELEASE_PPM: u32 = 15_000;
const PROCLAIM_PPM: u32 = 15_000;
/// The probability that a server notices that the client has abandoned an earlier call.
const NOTICE_PPM: u32 = 20_000;

#[derive(Clone, Debug)]
enum State {
    Idle,
    Granting,
    Waiting,
    /// The call has failed or is cancelled, and the server has yet to finish it.
    Leaving,
    Holding(Grant),
    Releasing(Grant),
    Revoking,
}

#[derive(Clone, Debug)]
struct Grant {
    key: Bytes,
    revision: i64,
    leader: Option<election::LeaderKey>,
}

#[derive(Debug)]
pub(super) struct Contender {
    pub(super) name: &'static str,
    random: Random,
    state: State,
    /// The call or request that the state waits for.
    pending: Option<Ticket>,
    /// Earlier calls with this lease, whose servers think that the client still waits.
    stale: BTreeSet<Ticket>,
    lease: i64,
    is_lasting: bool,
    /// Whether the lease has been used for only one call. If not, the client revokes it at the end.
    is_single: bool,
    /// Whether the client cancels its call before the first answer can arrive.
    cancels_early: bool,
    pub(super) grants: u64,
}

impl Contender {
    pub(super) fn new(number: u64, name: &'static str, random: Random) -> Self {
        Self {
            name,
            random,
            state: State::Idle,
            pending: None,
            stale: BTreeSet::new(),
            lease: (number.cast_signed() + 1) << 32,
            is_lasting: true,
            is_single: true,
            cancels_early: false,
            grants: 0,
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle)
    }

    pub(super) fn describe(&self) -> String {
        format!("{}/{:x} is {:?}", self.name, self.lease, self.state)
    }

    /// The key that the client holds under a lasting lease, and the revision of the grant.
    pub(super) fn held(&self) -> Option<(&Bytes, i64)> {
        match &self.state {
            State::Holding(grant) if self.is_lasting => Some((&grant.key, grant.revision)),
            _ => None,
        }
    }

    /// Acts for one tick. Once the faults have ended, a client only finishes what it has begun.
    pub(super) fn act(
        &mut self,
        cluster: &Cluster,
        calls: &mut Calls,
        faults_have_ended: bool,
        may_release: bool,
    ) {
        if self.random.chance_ppm(NOTICE_PPM) {
            self.stale.pop_first().into_iter().for_each(|ticket| calls.cancel(ticket));
        }
        let node = cluster.any_member(&mut self.random);
        let mut chance = |ppm| cluster.is_up(node) && self.random.chance_ppm(ppm);
        match (self.state.clone(), self.pending) {
            (State::Idle, _) if !faults_have_ended && chance(BEGIN_PPM) => {
                self.begin(cluster, calls, node)
            }
            (State::Waiting, Some(ticket))
                if self.cancels_early || (!faults_have_ended && chance(CANCEL_PPM)) =>
            {
                self.state = State::Leaving;
                calls.cancel(ticket);
            }
            (State::Waiting, Some(ticket)) if !faults_have_ended && chance(REPEAT_PPM) => {
                self.is_single = false;
                self.stale.insert(ticket);
                self.wait(cluster, calls, node);
            }
            (State::Waiting, None) if chance(BEGIN_PPM) => self.wait(cluster, calls, node),
            (State::Holding(grant), _) if may_release && chance(RELEASE_PPM) => {
                self.state = State::Releasing(grant);
                self.pending = None;
            }
            (State::Holding(Grant { leader: leader @ Some(_), .. }), None)
                if !faults_have_ended && chance(PROCLAIM_PPM) =>
            {
                let value = self.random.next_u64().to_string().into();
                let request = LockRequest::Proclaim(election::ProclaimRequest { leader, value });
                self.pending = Some(calls.start(cluster, node, &Context::default(), request));
            }
            (State::Releasing(Grant { key, leader, .. }), None) if chance(BEGIN_PPM) => {
                let request = match leader {
                    Some(_) => LockRequest::Resign(election::ResignRequest { leader }),
                    None => LockRequest::Unlock(lock::UnlockRequest { key }),
                };
                self.pending = Some(calls.start(cluster, node, &Context::default(), request));
            }
            (State::Revoking, None) if chance(BEGIN_PPM) => {
                let request = Request::LeaseRevoke(pb::LeaseRevokeRequest { id: self.lease });
                self.pending = Some(calls.ask(cluster, node, request));
            }
            _ => {}
        }
    }

    fn begin(&mut self, cluster: &Cluster, calls: &mut Calls, node: NodeId) {
        self.lease += 1;
        self.is_lasting = self.random.chance_ppm(700_000);
        self.cancels_early = self.random.chance_ppm(100_000);
        self.is_single = true;
        let ttl = if self.is_lasting { LASTING_TTL } else { SHORT_TTL };
        let request = Request::LeaseGrant(pb::LeaseGrantRequest { ttl, id: self.lease });
        self.state = State::Granting;
        self.pending = Some(calls.ask(cluster, node, request));
    }

    fn wait(&mut self, cluster: &Cluster, calls: &mut Calls, node: NodeId) {
        let name = Bytes::from(self.name);
        let lease = self.lease;
        let request = match self.name {
            ELECTION => {
                LockRequest::Campaign(election::CampaignRequest { name, lease, value: "a".into() })
            }
            _ => LockRequest::Lock(lock::LockRequest { name, lease }),
        };
        let requires_leader = self.random.chance_ppm(300_000);
        let context = Context { requires_leader, ..Context::default() };
        self.pending = Some(calls.start(cluster, node, &context, request));
    }

    /// Handles an event of any client's call. Returns a key that must never exist from now on.
    pub(super) fn receive(
        &mut self,
        newest: Option<&Store>,
        ticket: Ticket,
        event: &Event,
    ) -> Result<Option<Bytes>, Failure> {
        if self.pending != Some(ticket) {
            return Ok(None);
        }
        if matches!(event, Event::Ended { .. } | Event::Answered(_)) {
            self.pending = None;
        }
        match (self.state.clone(), event) {
            (State::Granting, Event::Answered(Ok(()))) => self.state = State::Waiting,
            (State::Granting, _) => self.state = State::Idle,
            (State::Waiting, Event::Reply(Ok(reply))) => self.take(newest, reply)?,
            (State::Waiting, Event::Reply(Err(status))) => {
                self.check_error(status)?;
                self.state = State::Leaving;
            }
            // The server has crashed, and the client repeats its call.
            (State::Waiting, Event::Ended { .. }) => self.is_single = false,
            (State::Leaving, Event::Ended { is_in_doubt }) => return Ok(self.finish(*is_in_doubt)),
            (State::Holding(grant), Event::Reply(Ok(LockReply::Proclaim(reply)))) => {
                queues::check_first(newest, self.name, &grant.key, reply.header)?;
            }
            (State::Releasing(_), Event::Reply(Ok(_))) => return Ok(self.finish(false)),
            (State::Revoking, Event::Answered(Ok(()) | Err(Refusal::LeaseNotFound))) => {
                self.state = State::Idle;
            }
            _ => {}
        }
        Ok(None)
    }

    fn take(&mut self, newest: Option<&Store>, reply: &LockReply) -> Result<(), Failure> {
        let (header, key, leader) = match reply.clone() {
            LockReply::Lock(reply) => (reply.header, reply.key, None),
            LockReply::Campaign(election::CampaignResponse { header, leader }) => {
                (header, leader.clone().unwrap_or_default().key, leader)
            }
            reply => panic!("a waiter is answered with {reply:?}"),
        };
        queues::check_first(newest, self.name, &key, header)?;
        let revision = header.unwrap_or_default().revision;
        self.state = State::Holding(Grant { key, revision, leader });
        self.grants += 1;
        Ok(())
    }

    /// Checks that a waiter with a live lease loses its place in the queue only through one of its own calls.
    fn check_error(&self, status: &Status) -> Result<(), Failure> {
        if self.is_lasting && self.is_single && status.refusal().is_none() {
            let what = format!("{}, and gets {status:?}", self.describe());
            return Err(Failure::safety("a waiter keeps its place", what));
        }
        Ok(())
    }

    /// Ends the use of the lease. If the client knows that its key is gone, it keeps the lease alive.
    fn finish(&mut self, is_in_doubt: bool) -> Option<Bytes> {
        let is_gone = self.is_single && !is_in_doubt;
        self.state = if is_gone { State::Idle } else { State::Revoking };
        self.pending = None;
        is_gone.then(|| format!("{}/{:x}", self.name, self.lease).into())
    }
}
