//! Stock etcd clients, which neither number nor retry their writes (KV-4).
//!
//! Each write uses a key or lease of its own, so its reply and the final state show whether it was
//! applied twice. If the servers never time out, each write must succeed unless its server crashes
//! or is out of space.

use std::collections::BTreeMap;

use quorate_contracts::{NodeId, Random};
use quorate_etcd::Refusal;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_etcd::server::{
    CallId, ClientReply, ClientRequest, Context, Request, Response, Server,
};
use quorate_etcd::store::Store;
use quorate_sim::{Cluster, Handle};

use super::requests::{self, delete, equals, get, put_if, read};
use crate::Failure;

/// The first call id of this workload. The Clerks use lower ids.
const FIRST_CALL: u64 = 3 << 32;
const IN_FLIGHT_MAX: usize = 12;

/// A write. The number names its key.
#[derive(Clone, Copy, Debug)]
enum Write {
    Put(u64),
    CreateIfAbsent(u64),
    Delete(u64),
    GrantLease,
}

struct Call {
    write: Write,
    node: NodeId,
    /// The server's process generation, which changes when it crashes.
    generation: u64,
}

/// What the clients know about a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Known {
    WrittenAt(i64),
    Deleted,
    Unknown,
}

/// All stock clients in a run.
pub(super) struct StockClients {
    group: Handle<Server>,
    random: Random,
    /// Whether the servers wait for longer than any fault lasts.
    servers_outwait_faults: bool,
    last_call: u64,
    calls: BTreeMap<CallId, Call>,
    keys: BTreeMap<u64, Known>,
}

impl StockClients {
    pub(super) fn new(group: Handle<Server>, random: Random, servers_outwait_faults: bool) -> Self {
        Self {
            group,
            random,
            servers_outwait_faults,
            last_call: FIRST_CALL,
            calls: BTreeMap::new(),
            keys: BTreeMap::new(),
        }
    }

    /// The number of calls that wait for a running server.
    pub(super) fn open_calls(&self) -> usize {
        self.calls.len()
    }

    /// Forgets the calls whose server process is not among those that serve.
    pub(super) fn forget_lost(&mut self, serving: &BTreeMap<NodeId, u64>) {
        self.calls.retain(|_, call| serving.get(&call.node) == Some(&call.generation));
    }

    /// Sends a write to any server, with some probability.
    pub(super) fn begin(&mut self, cluster: &mut Cluster) -> Result<(), Failure> {
        if self.calls.len() >= IN_FLIGHT_MAX || !self.random.chance_ppm(50_000) {
            return Ok(());
        }
        let node = cluster.any_member(&mut self.random);
        if !cluster.is_up(node) {
            return Ok(());
        }
        self.last_call += 1;
        let call = CallId(self.last_call);
        let write = self.draw();
        let generation = cluster.generation(node);
        let request = Box::new(write.request());
        if cluster.request(
            &self.group,
            node,
            ClientRequest::Call { call, context: Context::default(), request },
        )? {
            self.calls.insert(call, Call { write, node, generation });
        }
        Ok(())
    }

    fn draw(&mut self) -> Write {
        let written = self.keys.iter().find(|(_, known)| matches!(known, Known::WrittenAt(_)));
        let write = match (self.random.below(10), written) {
            (0, _) => Write::GrantLease,
            (1..5, Some((key, _))) => Write::Delete(*key),
            (1..8, _) => Write::Put(self.last_call),
            _ => Write::CreateIfAbsent(self.last_call),
        };
        if let Write::Put(key) | Write::CreateIfAbsent(key) | Write::Delete(key) = write {
            self.keys.insert(key, Known::Unknown);
        }
        write
    }

    /// Handles a server's reply. Returns `false` if it belongs to another workload.
    pub(super) fn replied(&mut self, reply: &ClientReply) -> Result<bool, Failure> {
        let ClientReply::Answer { call, result, .. } = reply else { return Ok(false) };
        let Some(Call { write, node, .. }) = self.calls.remove(call) else { return Ok(false) };
        let failure =
            |property| Failure::safety(property, format!("{write:?} at {node}: {result:?}"));
        let written_at = |header: Option<pb::ResponseHeader>| {
            Known::WrittenAt(header.map_or(0, |header| header.revision))
        };
        match (write, result.as_deref()) {
            (Write::Put(key), Ok(Response::Put(put))) if put.prev_kv.is_none() => {
                self.keys.insert(key, written_at(put.header));
            }
            (Write::CreateIfAbsent(key), Ok(Response::Txn(txn))) if txn.succeeded => {
                self.keys.insert(key, written_at(txn.header));
            }
            (Write::Delete(key), Ok(Response::DeleteRange(delete))) if delete.deleted == 1 => {
                self.keys.insert(key, Known::Deleted);
            }
            (Write::GrantLease, Ok(Response::LeaseGrant(_))) => {}
            (_, Ok(_) | Err(Refusal::LeaseExists)) => return Err(failure("exactly once")),
            // The network may duplicate a proposal, so a refusal does not show that it had no effect.
            (_, Err(Refusal::NoSpace | Refusal::TooManyRequests)) => {}
            (_, Err(Refusal::Timeout | Refusal::TimeoutLeaderFailed))
                if !self.servers_outwait_faults => {}
            (_, Err(_)) => return Err(failure("a stock client's writes are done")),
        }
        Ok(true)
    }

    /// Checks that no write was applied twice, and that no acknowledged write was lost.
    pub(super) fn check(&self, store: &Store) -> Result<(), Failure> {
        for (number, known) in &self.keys {
            let found = read(store, &get(&key(*number))).pop();
            let fits = match (known, &found) {
                (_, Some(kv)) if kv.version != 1 => false,
                (Known::WrittenAt(at), found) => {
                    found.as_ref().is_some_and(|kv| kv.mod_revision == *at)
                }
                (Known::Deleted, found) => found.is_none(),
                (Known::Unknown, _) => true,
            };
            if !fits {
                let what = format!("{} is {found:?}, its client knows {known:?}", key(*number));
                return Err(Failure::safety("exactly once", what));
            }
        }
        Ok(())
    }
}

fn key(number: u64) -> String {
    format!("stock/{}", number - FIRST_CALL)
}

impl Write {
    fn request(self) -> Request {
        let put = |number| pb::PutRequest { prev_kv: true, ..requests::put(&key(number), "") };
        match self {
            Self::Put(number) => Request::Put(put(number)),
            Self::CreateIfAbsent(number) => {
                let is_absent =
                    equals(&key(number), CompareTarget::Version, TargetUnion::Version(0));
                put_if(vec![is_absent], vec![put(number)])
            }
            Self::Delete(number) => delete(&key(number)),
            Self::GrantLease => Request::LeaseGrant(pb::LeaseGrantRequest { ttl: 3, id: 0 }),
        }
    }
}
