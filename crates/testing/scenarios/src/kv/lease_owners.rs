//! Simulated lease owners (KV-1, KV-5). Each owner sends renewals to random servers, and eventually
//! revokes or abandons its lease.
//!
//! A renewed lease must last for its full TTL after the renewal was requested. This must hold on
//! every member that has applied the grant, even if the leader changes.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_contracts::{Random, Time};
use quorate_etcd::LeaseId;
use quorate_etcd::clerk::{Answer, ClerkReply, ClerkRequestId};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::server::{
    ClientReply, ClientRequest, Context, Request, Response, Server, StreamId,
};
use quorate_sim::{Cluster, Handle, Violation};

use super::clients::Clients;
use crate::Failure;

/// The first request id and stream id of this workload. Other workloads use lower ids.
const FIRST: u64 = 2 << 32;
const TTL: i64 = 3;
/// The minimum lifetime of a lease in true time. This value assumes that the leader's clock runs 5%
/// fast, which is the most that `FaultProfile` allows.
const LIFETIME_MIN: Duration = Duration::from_millis(2_850);

/// An owner's current activity.
#[derive(Debug)]
enum Activity {
    Nothing,
    Grant,
    /// The owner is attaching a key to the lease.
    Put(LeaseId),
    Keep(OwnedLease),
    Revoke,
}

#[derive(Debug)]
struct OwnedLease {
    lease: LeaseId,
    /// Any member that has applied this revision must have the lease.
    since: i64,
    /// The lease is guaranteed to exist until this time.
    until: Time,
}

/// All lease owners. Each has at most one pending Clerk request.
pub(super) struct LeaseOwners {
    all: Vec<Activity>,
    /// The owner and send time of each unanswered keep-alive.
    asked: BTreeMap<StreamId, (usize, Time)>,
    random: Random,
    group: Handle<Server>,
    next: u64,
    /// The probability per tick that a lease is renewed, in parts per million.
    pub(super) renews_ppm: u32,
}

impl LeaseOwners {
    pub(super) fn new(clerks: usize, group: Handle<Server>, random: Random) -> Self {
        let all = (0..clerks.min(2)).map(|_| Activity::Nothing).collect();
        Self { all, asked: BTreeMap::new(), random, group, next: FIRST, renews_ppm: 5_000 }
    }

    /// Occasionally renews leases, and checks that no lease has expired early.
    pub(super) fn run(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        for at in 0..self.all.len() {
            let Activity::Keep(kept) = &self.all[at] else { continue };
            kept.check(cluster, &self.group)?;
            let id = kept.lease.0;
            if self.random.chance_ppm(self.renews_ppm) {
                self.renew(at, id, cluster)?;
            }
        }
        Ok(())
    }

    fn renew(&mut self, at: usize, id: i64, cluster: &mut Cluster) -> Result<(), Violation> {
        self.next += 1;
        let stream = StreamId(self.next);
        let node = cluster.any_member(&mut self.random);
        self.asked.insert(stream, (at, cluster.now()));
        let context = Context::default();
        let request = pb::LeaseKeepAliveRequest { id };
        cluster.request(
            &self.group,
            node,
            ClientRequest::KeepAlive { stream, context, request },
        )?;
        Ok(())
    }

    /// Submits the owners' next requests.
    pub(super) fn begin(&mut self, now: Time, clients: &mut Clients) {
        for at in 0..self.all.len() {
            match &self.all[at] {
                Activity::Nothing if self.random.chance_ppm(10_000) => {
                    let grant = pb::LeaseGrantRequest { ttl: TTL, id: 0 };
                    self.ask(now, at, Activity::Grant, Request::LeaseGrant(grant), clients);
                }
                Activity::Keep(kept) if self.random.chance_ppm(500) => {
                    let revoke = pb::LeaseRevokeRequest { id: kept.lease.0 };
                    self.ask(now, at, Activity::Revoke, Request::LeaseRevoke(revoke), clients);
                }
                _ => {}
            }
        }
    }

    /// Submits a request. The last digit of its id identifies the owner.
    fn ask(
        &mut self,
        now: Time,
        at: usize,
        doing: Activity,
        request: Request,
        clients: &mut Clients,
    ) {
        self.all[at] = doing;
        self.next += 1;
        let id = ClerkRequestId(self.next * 10 + at as u64);
        clients.ask(now, at, id, request);
    }

    /// Handles a Clerk's result. Returns `false` if it belongs to another workload.
    pub(super) fn handle_reply(
        &mut self,
        now: Time,
        reply: &ClerkReply,
        clients: &mut Clients,
    ) -> bool {
        if reply.id.0 < FIRST * 10 {
            return false;
        }
        let at = (reply.id.0 % 10) as usize;
        let doing = std::mem::replace(&mut self.all[at], Activity::Nothing);
        let Answer::Done(response) = &reply.answer else { return true };
        match (doing, &**response) {
            (Activity::Grant, Response::LeaseGrant(granted)) => {
                let key = format!("leased/{}", granted.id).into();
                let value = "kept".into();
                let put = pb::PutRequest { key, value, lease: granted.id, ..Default::default() };
                let doing = Activity::Put(LeaseId(granted.id));
                self.ask(now, at, doing, Request::Put(put), clients);
            }
            (Activity::Put(lease), Response::Put(put)) => {
                let since = put.header.as_ref().map_or(0, |header| header.revision);
                self.all[at] = Activity::Keep(OwnedLease { lease, since, until: Time::ZERO });
            }
            _ => {}
        }
        true
    }

    /// Handles a server's reply.
    pub(super) fn replied(&mut self, now: Time, reply: &ClientReply) -> Result<(), Failure> {
        // Ignore other replies. In particular, a closed stream does not count as a successful
        // renewal.
        let ClientReply::KeepAlive { stream, response } = reply else { return Ok(()) };
        let Some((at, asked)) = self.asked.remove(stream) else { return Ok(()) };
        let Activity::Keep(kept) = &mut self.all[at] else { return Ok(()) };
        if response.id != kept.lease.0 {
            return Ok(()); // the reply is for an earlier lease
        }
        if response.ttl > 0 {
            kept.until = kept.until.max(asked + LIFETIME_MIN);
        } else if now < kept.until {
            return Err(broken(kept, "a server says that it is gone"));
        } else {
            self.all[at] = Activity::Nothing;
        }
        Ok(())
    }
}

impl OwnedLease {
    fn check(&self, cluster: &Cluster, group: &Handle<Server>) -> Result<(), Failure> {
        if cluster.now() >= self.until {
            return Ok(());
        }
        let stores = cluster.replicas(group).map(|replica| replica.machine());
        let mut knowing = stores.filter(|store| store.revision().0 >= self.since);
        match knowing.all(|store| store.leases().any(|(id, _)| id == self.lease)) {
            true => Ok(()),
            false => Err(broken(self, "a member has it no more")),
        }
    }
}

fn broken(kept: &OwnedLease, how: &str) -> Failure {
    let what = format!("lease {} was promised until {}: {how}", kept.lease, kept.until);
    Failure::safety("a lease that is kept alive lives", what)
}
