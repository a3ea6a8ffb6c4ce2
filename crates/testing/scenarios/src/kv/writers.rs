//! Additional callers that share a Clerk (KV-4). They test the case in which one client has several
//! writes in flight, each with its own sequence number.
//!
//! Each caller uses a conditional transaction to increment its own key. No other caller writes to
//! that key, so the comparison must succeed even if the request is retried. The reply is too large
//! for the store to cache in full. If the reply is lost, the caller must get the result from the
//! cached summary.

use std::collections::BTreeMap;

use quorate_contracts::{Random, Time};
use quorate_etcd::clerk::{Answer, ClerkReply, ClerkRequestId};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_etcd::server::{Request, Response};
use quorate_etcd::store::Store;

use super::clients::{ClerkIndex, Clients};
use super::requests::{equals, get, put, put_if, read};
use crate::Failure;

/// The first request id of this workload. Other workloads use lower ids.
const FIRST_ASK: u64 = 1 << 32;
/// A size that exceeds any reply that the store caches in full.
const LARGE_BYTES: usize = 1_500;
/// The maximum number of Clerks with extra callers.
const CLERKS_MAX: usize = 3;

struct Writer {
    clerk: ClerkIndex,
    /// The counter's key. The writer switches to a new key after an unknown outcome.
    key: String,
    keys: u64,
    /// The number that was written last.
    count: u64,
    is_waiting: bool,
}

/// All extra callers in a run.
pub(super) struct Writers {
    all: Vec<Writer>,
    random: Random,
    asked: BTreeMap<ClerkRequestId, usize>,
    next_ask: u64,
}

impl Writers {
    pub(super) fn new(clerks: usize, mut random: Random) -> Self {
        let each = random.between(1, 4) as usize;
        let writer = |at: usize| {
            let key = format!("count/{at}/1");
            Writer { clerk: at / each, key, keys: 1, count: 0, is_waiting: false }
        };
        let all = (0..each * clerks.min(CLERKS_MAX)).map(writer).collect();
        Self { all, random, asked: BTreeMap::new(), next_ask: FIRST_ASK }
    }

    /// Lets each idle caller start a write with some probability.
    pub(super) fn begin(&mut self, now: Time, clients: &mut Clients) {
        for (at, writer) in self.all.iter_mut().enumerate() {
            if writer.is_waiting || !self.random.chance_ppm(100_000) {
                continue;
            }
            writer.is_waiting = true;
            self.next_ask += 1;
            let id = ClerkRequestId(self.next_ask);
            self.asked.insert(id, at);
            clients.ask(now, writer.clerk, id, writer.request());
        }
    }

    /// Handles a Clerk's result. Returns `false` if it belongs to another workload.
    pub(super) fn handle_reply(
        &mut self,
        reply: &ClerkReply,
        clients_expire: bool,
    ) -> Result<bool, Failure> {
        let Some(at) = self.asked.remove(&reply.id) else { return Ok(false) };
        let writer = &mut self.all[at];
        writer.is_waiting = false;
        match &reply.answer {
            Answer::Done(response) if succeeded(response) => writer.count += 1,
            Answer::Unknown if clients_expire => {
                writer.keys += 1;
                writer.key = format!("count/{at}/{}", writer.keys);
                writer.count = 0;
            }
            answer => {
                let what = format!("{} after {}: {answer:?}", writer.key, writer.count);
                return Err(Failure::safety("exactly once", what));
            }
        }
        Ok(true)
    }

    /// Checks that each key holds its last acknowledged number.
    pub(super) fn check(&self, store: &Store) -> Result<(), Failure> {
        for Writer { key, count, .. } in &self.all {
            let writes = read(store, &get(key)).first().map_or(0, |kv| kv.version);
            if writes != *count as i64 {
                let what = format!("{key} was written {writes} times, its caller knows of {count}");
                return Err(Failure::safety("exactly once", what));
            }
        }
        Ok(())
    }
}

impl Writer {
    fn request(&self) -> Request {
        let version = TargetUnion::Version(self.count as i64);
        let is_last = equals(&self.key, CompareTarget::Version, version);
        let value = format!("{:>LARGE_BYTES$}", self.count + 1);
        put_if(vec![is_last], vec![pb::PutRequest { prev_kv: true, ..put(&self.key, &value) }])
    }
}

fn succeeded(response: &Response) -> bool {
    match response {
        Response::Txn(reply) => reply.succeeded,
        Response::DoneBefore(left) => succeeded(left),
        _ => false,
    }
}
