//! The public tests of MIT 6.824 lab 3 (3A, 3B), with their original names, parameters and limits (KV-10).
//!
//! An *append* is implemented by creating a new key that has the target key as its prefix. A read
//! concatenates the values of those keys in creation order. This is the usual way to build a queue
//! in etcd, and a duplicate append shows up as a second version of its key. Our store retains old
//! versions, so the snapshot size test has to request a compaction.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_checker::models::kv::{Input, Output};
use quorate_checker::models::{Kv, register};
use quorate_checker::{ClientId, History, Nanos, OpId, Value};
use quorate_contracts::{NodeId, Random, RequestId, Snapshottable, Time};
use quorate_etcd::clerk::{Answer, ClerkRequestId};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::server::{Request, Response, Server, ServerConfig};
use quorate_etcd::store::Store;
use quorate_raft::Limits as RaftLimits;
use quorate_sim::{NetworkOptions, World, WorldOptions};

use super::clients::{ClerkIndex, Clients};
use super::requests::{self, put};
use crate::labs::{INSTANT_STORE, TIMING};
use crate::{Failure, Report, RunOptions, Summary, Test, check_history, guarded};

/// The catalogue's name.
pub const NAME: &str = "kv-lab";

type Checked = Result<(), Failure>;

/// One test.
#[derive(Clone, Copy)]
pub struct Row {
    /// The test's name in the labs.
    pub name: &'static str,
    clients: usize,
    servers: u64,
    faults: Faults,
    /// The log size limit (`maxraftstate`), if the test has one.
    log_bytes: Option<u64>,
    test: fn(&mut Lab) -> Checked,
}

/// The faults enabled in a generic test.
#[derive(Clone, Copy)]
struct Faults {
    unreliable: bool,
    crash: bool,
    partitions: bool,
    random_keys: bool,
}

const fn generic(
    name: &'static str,
    clients: usize,
    servers: u64,
    faults: &str,
    log_bytes: Option<u64>,
) -> Row {
    special(name, clients, servers, faults, log_bytes, Lab::generic)
}

const fn special(
    name: &'static str,
    clients: usize,
    servers: u64,
    faults: &str,
    log_bytes: Option<u64>,
    test: fn(&mut Lab) -> Checked,
) -> Row {
    Row { name, clients, servers, faults: Faults::of(faults), log_bytes, test }
}

/// All tests, in the labs' order. The four flags enable an unreliable network, crashes, partitions
/// and random keys, in that order.
pub const CATALOGUE: &[Row] = &[
    generic("TestBasic3A", 1, 5, "", None),
    special("TestSpeed3A", 1, 3, "", None, Lab::speed),
    generic("TestConcurrent3A", 5, 5, "", None),
    generic("TestUnreliable3A", 5, 5, "u", None),
    special("TestUnreliableOneKey3A", 5, 3, "u", None, Lab::one_key),
    special("TestOnePartition3A", 3, 5, "", None, Lab::one_partition),
    generic("TestManyPartitionsOneClient3A", 1, 5, "p", None),
    generic("TestManyPartitionsManyClients3A", 5, 5, "p", None),
    generic("TestPersistOneClient3A", 1, 5, "c", None),
    generic("TestPersistConcurrent3A", 5, 5, "c", None),
    generic("TestPersistConcurrentUnreliable3A", 5, 5, "uc", None),
    generic("TestPersistPartition3A", 5, 5, "cp", None),
    generic("TestPersistPartitionUnreliable3A", 5, 5, "ucp", None),
    generic("TestPersistPartitionUnreliableLinearizable3A", 15, 7, "ucpr", None),
    special("TestSnapshotRPC3B", 1, 3, "", Some(1000), Lab::snapshot_rpc),
    special("TestSnapshotSize3B", 1, 3, "", Some(1000), Lab::snapshot_size),
    special("TestSpeed3B", 1, 3, "", Some(1000), Lab::speed),
    generic("TestSnapshotRecover3B", 1, 5, "c", Some(1000)),
    generic("TestSnapshotRecoverManyClients3B", 20, 5, "c", Some(1000)),
    generic("TestSnapshotUnreliable3B", 5, 5, "u", Some(1000)),
    generic("TestSnapshotUnreliableRecover3B", 5, 5, "uc", Some(1000)),
    generic("TestSnapshotUnreliableRecoverConcurrentPartition3B", 5, 5, "ucp", Some(1000)),
    generic(
        "TestSnapshotUnreliableRecoverConcurrentPartitionLinearizable3B",
        15,
        7,
        "ucpr",
        Some(1000),
    ),
];

impl Faults {
    const fn of(letters: &str) -> Self {
        let mut faults =
            Self { unreliable: false, crash: false, partitions: false, random_keys: false };
        let letters = letters.as_bytes();
        let mut at = 0;
        while at < letters.len() {
            match letters[at] {
                b'u' => faults.unreliable = true,
                b'c' => faults.crash = true,
                b'p' => faults.partitions = true,
                _ => faults.random_keys = true,
            }
            at += 1;
        }
        faults
    }
}

impl Test for Row {
    fn name(&self) -> &'static str {
        self.name
    }

    fn run(&self, seed: u64, options: &RunOptions) -> Result<Summary, Box<Report>> {
        let mut lab = Lab::new(*self, seed, options.trace);
        match guarded(|| {
            (self.test)(&mut lab).and_then(|()| lab.check_history(options.checker_steps))
        }) {
            Ok(()) => Ok(Summary::of(seed, &lab.world)),
            Err(failure) => {
                let setting = format!("{} clerks, {} servers", self.clients, self.servers);
                let name = format!("{NAME} --name {}", self.name);
                Err(Box::new(Report::of(name, seed, setting, failure, &lab.world)))
            }
        }
    }
}

impl Row {
    fn world(&self, trace: bool) -> WorldOptions {
        let network = if self.faults.unreliable {
            NetworkOptions::LABRPC_UNRELIABLE
        } else {
            NetworkOptions::LABRPC
        };
        let limits = RaftLimits {
            snapshot_log_bytes: self.log_bytes.unwrap_or(u64::MAX),
            trailing_entries: 0,
            ..RaftLimits::default()
        };
        WorldOptions {
            nodes: self.servers,
            network,
            store: INSTANT_STORE,
            timing: TIMING,
            limits,
            trace,
            ..WorldOptions::production()
        }
    }
}

/// The clients' tick interval.
const CLIENT_TICK: Duration = Duration::from_millis(2);
/// The time limit for one test, as in the labs.
const TEST_MAX: Duration = Duration::from_secs(120);

/// The tester.
struct Lab {
    row: Row,
    world: World<Server>,
    clients: Clients,
    random: Random,
    history: History<Input, Output>,
    open: BTreeMap<ClerkRequestId, (OpId, String, bool)>,
    answers: BTreeMap<ClerkRequestId, Response>,
    next_ask: u64,
    partition_at: Time,
}

/// The expected state of a client's own key in the generic test.
#[derive(Clone, Default)]
struct Own {
    waits_for: Option<ClerkRequestId>,
    reads: bool,
    value: String,
    appended: u64,
}

impl Lab {
    fn new(row: Row, seed: u64, trace: bool) -> Self {
        let make = |node, seed: u64| {
            let config = ServerConfig::new(node, RequestId::first(seed));
            (Store::default(), Server::new(config, seed))
        };
        let world = World::new(seed, row.world(trace), make);
        let random = Random::new(seed).derive(row.name);
        let mut clients = Clients::new(
            world.group().clone(),
            row.clients,
            &world.ids(),
            random.derive("clerks"),
            0,
        );
        clients.delay_us = 500;
        if row.faults.unreliable {
            clients.delay_us = 26_000;
            clients.loss_ppm = 100_000;
        }
        Self {
            row,
            world,
            clients,
            random,
            history: History::new(),
            open: BTreeMap::new(),
            answers: BTreeMap::new(),
            next_ask: 0,
            partition_at: Time::ZERO,
        }
    }

    fn tick_clients(&mut self) -> Checked {
        let now = self.world.now();
        self.clients.run(&mut self.world)?;
        for (node, reply) in self.world.take_replies() {
            self.clients.replied(now, node, &reply);
        }
        for (_, clerk_reply) in self.clients.take_clerk_replies() {
            let Answer::Done(response) = clerk_reply.answer else {
                return Err(wrong(format!(
                    "question {} came to {:?}",
                    clerk_reply.id.0, clerk_reply.answer
                )));
            };
            if let Some((op, key, reads)) = self.open.remove(&clerk_reply.id) {
                let output = if reads {
                    Output::Value(Value::Text(reconstruct_value(&key, &response)?.into()))
                } else {
                    Output::Done
                };
                self.history.returned(op, Nanos(now.as_nanos()), output);
            }
            self.answers.insert(clerk_reply.id, *response);
        }
        Ok(())
    }

    fn pass(&mut self, duration: Duration) -> Checked {
        let end = self.world.now() + duration;
        while self.world.now() < end {
            self.tick_clients()?;
            self.clients.flush(&mut self.world);
            self.world.run_for(CLIENT_TICK)?;
        }
        if self.world.now().since(Time::ZERO) > TEST_MAX {
            return Err(Failure::liveness(
                "the lab's time limit",
                format!("{TEST_MAX:?} have passed"),
            ));
        }
        Ok(())
    }

    fn ask(&mut self, clerk_index: ClerkIndex, request: Request) -> ClerkRequestId {
        self.next_ask += 1;
        let id = ClerkRequestId(self.next_ask);
        self.clients.ask(self.world.now(), clerk_index, id, request);
        id
    }

    fn ask_of_key(
        &mut self,
        clerk_index: ClerkIndex,
        key: &str,
        op: register::Input,
        request: Request,
    ) -> ClerkRequestId {
        let reads = op == register::Input::Read;
        let now = Nanos(self.world.now().as_nanos());
        let op = self.history.invoke(ClientId(clerk_index as u64), now, Input::new(key, op));
        let id = self.ask(clerk_index, request);
        self.open.insert(id, (op, key.to_string(), reads));
        id
    }

    fn get(&mut self, clerk_index: ClerkIndex, key: &str) -> ClerkRequestId {
        self.ask_of_key(clerk_index, key, register::Input::Read, get(key))
    }

    fn put(&mut self, clerk_index: ClerkIndex, key: &str, value: &str) -> ClerkRequestId {
        self.ask_of_key(
            clerk_index,
            key,
            register::Input::Write(Value::Text(value.into())),
            Request::Put(put(key, value)),
        )
    }

    fn append(
        &mut self,
        clerk_index: ClerkIndex,
        key: &str,
        number: u64,
        piece: &str,
    ) -> ClerkRequestId {
        let request = Request::Put(put(&format!("{key}/{clerk_index:02}-{number:06}"), piece));
        self.ask_of_key(
            clerk_index,
            key,
            register::Input::Append(Value::Text(piece.into())),
            request,
        )
    }

    fn is_answered(&self, id: ClerkRequestId) -> bool {
        self.answers.contains_key(&id)
    }

    /// Waits for an answer.
    fn wait(&mut self, id: ClerkRequestId, max: Duration) -> Result<Response, Failure> {
        let end = self.world.now() + max;
        while !self.is_answered(id) {
            if self.world.now() >= end {
                return Err(Failure::liveness(
                    "an answer in time",
                    format!("question {} waits {max:?}", id.0),
                ));
            }
            self.pass(CLIENT_TICK)?;
        }
        Ok(self.answers.remove(&id).expect("it was answered"))
    }

    fn put_and_wait(&mut self, clerk_index: ClerkIndex, key: &str, value: &str) -> Checked {
        let id = self.put(clerk_index, key, value);
        self.wait(id, Duration::from_secs(20)).map(drop)
    }

    fn read(&mut self, clerk_index: ClerkIndex, key: &str) -> Result<String, Failure> {
        let id = self.get(clerk_index, key);
        let response = self.wait(id, Duration::from_secs(20))?;
        reconstruct_value(key, &response)
    }

    fn must_read(&mut self, clerk_index: ClerkIndex, key: &str, wanted: &str) -> Checked {
        let found = self.read(clerk_index, key)?;
        if found == wanted {
            Ok(())
        } else {
            Err(wrong(format!("{key} is {found:?}, and must be {wanted:?}")))
        }
    }

    /// Runs three rounds of appends, puts and gets, and then reads every key.
    fn generic(&mut self) -> Checked {
        let mut own = vec![Own::default(); self.row.clients];
        for round in 0..3 {
            self.round(&mut own, round)?;
            self.recover()?;
            if self.row.faults.random_keys {
                // Wait for a leader, because the log's limit depends on the state, which a restarted server
                // has yet to load.
                self.leader()?;
            } else {
                for (clerk_index, own) in own.iter().enumerate() {
                    self.must_read(clerk_index, &key_of(clerk_index as u64), &own.value)?;
                }
            }
            self.check_log()?;
        }
        Ok(())
    }

    /// Runs the workload for five seconds, or for six seconds if the test uses partitions.
    fn round(&mut self, own: &mut [Own], round: u32) -> Checked {
        if !self.row.faults.random_keys {
            for (clerk_index, own) in own.iter_mut().enumerate() {
                own.value.clear();
                self.put_and_wait(clerk_index, &key_of(clerk_index as u64), "")?;
            }
        }
        let work = if self.row.faults.partitions { 6 } else { 5 };
        let end = self.world.now() + Duration::from_secs(work);
        while self.world.now() < end {
            self.partition_now_and_then();
            for (clerk_index, own) in own.iter_mut().enumerate() {
                self.start_next_call(clerk_index, own, round)?;
            }
            self.pass(CLIENT_TICK)?;
        }
        self.world.heal();
        let limit = self.world.now() + Duration::from_secs(20);
        for (clerk_index, own) in own.iter_mut().enumerate() {
            while own.waits_for.is_some_and(|id| !self.is_answered(id)) && self.world.now() < limit
            {
                self.pass(CLIENT_TICK)?;
            }
            self.check_reply(clerk_index, own)?;
        }
        Ok(())
    }

    /// Starts a client's next call once its previous one is answered.
    fn start_next_call(&mut self, clerk_index: ClerkIndex, own: &mut Own, round: u32) -> Checked {
        if own.waits_for.is_some_and(|id| !self.is_answered(id)) {
            return Ok(());
        }
        self.check_reply(clerk_index, own)?;
        let random_keys = self.row.faults.random_keys;
        let number = if random_keys {
            self.random.below(self.row.clients as u64)
        } else {
            clerk_index as u64
        };
        let key = key_of(number);
        own.reads = false;
        own.waits_for = Some(match self.random.below(1_000) {
            0..500 => {
                own.appended += 1;
                let piece = format!("x {clerk_index} {round} {} y", own.appended);
                own.value.push_str(&piece);
                self.append(clerk_index, &key, own.appended, &piece)
            }
            500..550 if random_keys => {
                own.appended += 1;
                self.put(clerk_index, &key, &format!("put {clerk_index} {}", own.appended))
            }
            _ => {
                own.reads = true;
                self.get(clerk_index, &key)
            }
        });
        Ok(())
    }

    /// Consumes a reply. If no other client writes to the key, this also checks the returned value.
    fn check_reply(&mut self, clerk_index: ClerkIndex, own: &mut Own) -> Checked {
        let Some(id) = own.waits_for else { return Ok(()) };
        let Some(response) = self.answers.remove(&id) else {
            return Err(Failure::liveness(
                "an answer in time",
                format!("clerk {clerk_index} still waits"),
            ));
        };
        own.waits_for = None;
        if own.reads && !self.row.faults.random_keys {
            let found = reconstruct_value(&key_of(clerk_index as u64), &response)?;
            if found != own.value {
                return Err(wrong(format!(
                    "clerk {clerk_index} reads {found:?}, and must read {:?}",
                    own.value
                )));
            }
        }
        Ok(())
    }

    /// Randomly partitions the servers into two groups about once a second.
    fn partition_now_and_then(&mut self) {
        if !self.row.faults.partitions || self.world.now() < self.partition_at {
            return;
        }
        self.partition_at =
            self.world.now() + Duration::from_millis(self.random.between(1_000, 1_200));
        let (left, right): (Vec<NodeId>, Vec<NodeId>) =
            self.world.ids().into_iter().partition(|_| self.random.chance_ppm(500_000));
        self.split(&left, &right);
    }

    fn split(&mut self, left: &[NodeId], right: &[NodeId]) {
        self.world.heal();
        left.iter().for_each(|a| right.iter().for_each(|b| self.world.cut(*a, *b)));
    }

    /// Ends a round by healing the network and, in crash tests, restarting all servers.
    fn recover(&mut self) -> Checked {
        if self.row.faults.partitions {
            self.pass(Duration::from_secs(1))?;
        }
        if self.row.faults.crash {
            for node in self.world.ids() {
                self.clients.crashed(self.world.now(), node, true);
                self.world.crash(node, true);
            }
            self.pass(Duration::from_secs(1))?;
            self.world.restart_all();
        }
        Ok(())
    }

    /// KV-6: checks the size of the log. The limit is eight times `maxraftstate`, as in the labs,
    /// or three times the snapshot size if that is larger. Without the second limit, a server would
    /// have to rewrite a large snapshot after every thousand bytes of log.
    fn check_log(&self) -> Checked {
        let Some(bytes) = self.row.log_bytes else { return Ok(()) };
        for replica in self.world.up() {
            let node = replica.raft().node();
            let found = self.world.store(node).map_or(0, |store| store.state_bytes()) as u64;
            let limit = (8 * bytes).max(3 * replica.machine().snapshot_bytes_estimate());
            if found > limit {
                return Err(wrong(format!("{node} has {found} B of log, and may have {limit}")));
            }
        }
        Ok(())
    }

    fn check_history(&self, steps_max: u64) -> Checked {
        check_history::linearizable(
            &Kv { missing: Value::Text("".into()) },
            &self.history,
            steps_max,
        )
    }

    /// A thousand sequential appends must complete at a rate of at least three per heartbeat
    /// interval.
    fn speed(&mut self) -> Checked {
        self.must_read(0, "x", "")?;
        let start = self.world.now();
        let mut wanted = String::new();
        for number in 0..1_000 {
            let piece = format!("x 0 {number} y");
            let id = self.append(0, "x", number, &piece);
            self.wait(id, Duration::from_secs(5))?;
            wanted.push_str(&piece);
        }
        let took = self.world.now().since(start) / 1_000;
        if took > Duration::from_micros(33_300) {
            return Err(Failure::liveness("the lab's speed", format!("an append takes {took:?}")));
        }
        self.must_read(0, "x", &wanted)
    }

    /// Five clients each append ten times to one key. Every appended value must appear once, in the
    /// order in which its client sent it.
    fn one_key(&mut self) -> Checked {
        self.put_and_wait(0, "k", "")?;
        for number in 0..10 {
            let ids: Vec<ClerkRequestId> = (0..5)
                .map(|clerk_index| {
                    self.append(clerk_index, "k", number, &format!("x {clerk_index} {number} y"))
                })
                .collect();
            for id in ids {
                self.wait(id, Duration::from_secs(20))?;
            }
        }
        let value = self.read(0, "k")?;
        for clerk_index in 0..5 {
            let places: Vec<Vec<usize>> = (0..10)
                .map(|number| {
                    value
                        .match_indices(&format!("x {clerk_index} {number} y"))
                        .map(|(at, _)| at)
                        .collect()
                })
                .collect();
            let once = places.iter().all(|places| places.len() == 1);
            if !once || !places.is_sorted() {
                return Err(wrong(format!("clerk {clerk_index}'s pieces are at {places:?}")));
            }
        }
        Ok(())
    }

    /// KV-5: servers in a minority partition do not answer requests. The pending requests complete
    /// after the partition heals.
    fn one_partition(&mut self) -> Checked {
        self.put_and_wait(0, "1", "13")?;
        let leader = self.leader()?;
        let others: Vec<NodeId> = self.world.ids().into_iter().filter(|id| *id != leader).collect();
        let minority = vec![leader, others[0]];
        let majority = others[1..].to_vec();
        self.split(&minority, &majority);
        self.clients.cut.extend(minority.iter().map(|node| (0, *node)));
        for clerk_index in [1, 2] {
            self.clients.cut.extend(majority.iter().map(|node| (clerk_index, *node)));
        }
        self.put_and_wait(0, "1", "14")?;
        self.must_read(0, "1", "14")?;
        let put = self.put(1, "1", "15");
        let get = self.get(2, "1");
        self.pass(Duration::from_secs(1))?;
        if self.is_answered(put) || self.is_answered(get) {
            return Err(Failure::safety("a minority answers nothing", "it did".to_string()));
        }
        self.must_read(0, "1", "14")?;
        self.put_and_wait(0, "1", "16")?;
        self.must_read(0, "1", "16")?;
        self.world.heal();
        self.clients.cut.clear();
        self.pass(Duration::from_secs(1))?;
        self.wait(put, Duration::from_secs(3))?;
        self.wait(get, Duration::from_secs(3))?;
        self.must_read(0, "1", "15")
    }

    fn leader(&mut self) -> Result<NodeId, Failure> {
        for _ in 0..50 {
            if let Some(leader) = self.world.leader() {
                return Ok(leader);
            }
            self.pass(Duration::from_millis(100))?;
        }
        Err(Failure::liveness("a leader within five seconds", "nobody leads".to_string()))
    }

    /// KV-6: a server that was partitioned catches up from a snapshot.
    fn snapshot_rpc(&mut self) -> Checked {
        let [a, b, c] = [NodeId(1), NodeId(2), NodeId(3)];
        self.put_and_wait(0, "a", "A")?;
        self.split(&[a, b], &[c]);
        for number in 0..50 {
            self.put_and_wait(0, &format!("n{number}"), &number.to_string())?;
        }
        self.pass(Duration::from_secs(1))?;
        self.put_and_wait(0, "b", "B")?;
        self.check_log()?;
        self.split(&[a, c], &[b]);
        self.put_and_wait(0, "c", "C")?;
        self.put_and_wait(0, "d", "D")?;
        for (key, value) in [("a", "A"), ("b", "B"), ("n1", "1"), ("n49", "49")] {
            self.must_read(0, key, value)?;
        }
        self.world.heal();
        self.put_and_wait(0, "e", "E")?;
        for (key, value) in [("c", "C"), ("e", "E"), ("n1", "1")] {
            self.must_read(0, key, value)?;
        }
        Ok(())
    }

    /// KV-6: neither the log nor the snapshot grows with the number of writes.
    fn snapshot_size(&mut self) -> Checked {
        for _ in 0..200 {
            for value in ["0", "1"] {
                self.put_and_wait(0, "x", value)?;
                self.must_read(0, "x", value)?;
            }
        }
        self.check_log()?;
        let revision =
            self.world.up().map(|replica| replica.machine().revision().0).max().unwrap_or(1);
        let id = self.ask(0, Request::Compact(pb::CompactionRequest { revision, physical: true }));
        self.wait(id, Duration::from_secs(5))?;
        self.pass(Duration::from_secs(2))?;
        let bytes = self
            .world
            .up()
            .map(|replica| replica.machine().snapshot_bytes_estimate())
            .max()
            .unwrap_or(0);
        if bytes <= 500 { Ok(()) } else { Err(wrong(format!("a snapshot has {bytes} B"))) }
    }
}

fn wrong(what: String) -> Failure {
    Failure::safety("the lab's assertion", what)
}

fn key_of(number: u64) -> String {
    format!("k{number:02}")
}

/// Builds a request that reads a key and all the values appended to it.
fn get(key: &str) -> Request {
    let range_end = format!("{key}0").into();
    Request::Range(pb::RangeRequest { range_end, ..requests::get(key) })
}

/// Reconstructs a key's value by concatenating its last put with the appends that followed.
fn reconstruct_value(key: &str, response: &Response) -> Result<String, Failure> {
    let Response::Range(read) = response else { return Ok(String::new()) };
    let base = read.kvs.iter().find(|kv| kv.key == key.as_bytes());
    let since = base.map_or(0, |kv| kv.mod_revision);
    let mut pieces: Vec<_> = read
        .kvs
        .iter()
        .filter(|kv| kv.key != key.as_bytes() && kv.create_revision > since)
        .collect();
    pieces.sort_by_key(|kv| kv.create_revision);
    if let Some(doubled) = pieces.iter().find(|kv| kv.version != 1) {
        return Err(Failure::safety("exactly once", format!("{doubled:?} was appended twice")));
    }
    let values = base.into_iter().chain(pieces);
    Ok(values.map(|kv| String::from_utf8_lossy(&kv.value).into_owned()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// KV-10: runs every public scenario of lab 3. `quorate sim kv-lab --seeds 100` runs more seeds
    /// of each.
    #[test]
    fn every_kv_lab_passes() {
        for row in CATALOGUE {
            crate::passed(row.run(1, &RunOptions { trace: true, ..Default::default() }));
        }
    }

    #[test]
    fn a_restarted_servers_log_is_compared_with_its_loaded_state() {
        let row = CATALOGUE.iter().find(|row| row.name.ends_with("Linearizable3B")).unwrap();
        crate::passed(row.run(16, &RunOptions::default()));
    }
}
