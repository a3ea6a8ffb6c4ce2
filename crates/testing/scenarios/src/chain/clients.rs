//! The interface for a chain's clients, and its implementation for registers. The register clients send each
//! request to a random node. After a timeout, they retry on another node with the same sequence number.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_chain::Config;
use quorate_checker::models::Kv;
use quorate_checker::models::kv;
use quorate_checker::models::register::{Input, Output};
use quorate_checker::{History, HistoryOf, Nanos, OpId, Value};
use quorate_contracts::{ChainService, LogIndex, NodeId, Random, Service, Time};

use super::exactly_once::{CallResult, ClientId};
use super::hosts::Hosts;
use super::register::{
    Answer, Key, Op, RegisterRequest, RegisterService, Reply, Ticket, WriteResult,
};
use super::setting::Setting;
use crate::Failure;
use crate::faults::chains::ChainAction;
use crate::simulation::Checked;

pub(super) type RequestOf<C> = <<C as ChainClients>::Service as Service>::Request;
pub(super) type MessageOf<C> =
    quorate_chain::Message<<<C as ChainClients>::Service as Service>::Message>;
pub(super) type ReplyOf<C> = <<C as ChainClients>::Service as Service>::Reply;

/// Draws a node to which a client is sent.
pub(super) type Route<'a> = &'a mut dyn FnMut() -> NodeId;

/// A service, and the clients of one chain that runs it.
pub(super) trait ChainClients: Sized + 'static {
    type Service: ChainService<Message: Clone + std::fmt::Debug>;

    /// Whether the scenario makes the replicas' states differ on purpose.
    const DIVERGES: bool = false;

    fn new(random: Random, setting: &Setting) -> Self;

    /// Builds a node's service. `generation` has a different value each time the node starts.
    fn service(config: &Config, generation: u64) -> Self::Service;

    /// Whether the service has writes that a graceful shutdown waits for.
    fn is_busy(service: &Self::Service) -> bool;

    /// See [`quorate_chain::ChainEnvironment::must_sync`].
    fn must_sync(_command: &[u8]) -> bool {
        false
    }

    /// Injects a fault that is specific to these clients. Returns the request, if any, that must be delivered
    /// to the replica.
    fn perform(&mut self, _now: Time, _: ChainAction) -> Option<RequestOf<Self>> {
        None
    }

    /// Returns the requests to send and their destinations.
    fn act(&mut self, now: Time, route: Route<'_>) -> Vec<(NodeId, RequestOf<Self>)>;

    /// Records and checks a reply.
    fn receive(&mut self, now: Time, reply: ReplyOf<Self>) -> Checked;

    /// Checks the replicas' states in each tick.
    fn observe(&mut self, _: &Hosts<Self>) -> Checked {
        Ok(())
    }

    /// Notifies the clients that a node's replica has started or ended.
    fn set_running(&mut self, _node: NodeId, _is_running: bool) {}

    /// Clients that are stopped make no new calls, but let pending calls finish.
    fn set_stopped(&mut self, is_stopped: bool);

    /// Whether the clients have received all outstanding replies and messages.
    fn are_idle(&self) -> bool;

    /// The number of acknowledged writes.
    fn writes(&self) -> u64;

    fn history(&self) -> &HistoryOf<Kv>;
}

/// Keys below this number are registers, and the remaining keys are lists.
const REGISTERS: u64 = 3;
const KEYS: u64 = 5;

/// The timeout before a request is retried on another node.
const AGAIN: Duration = Duration::from_millis(700);
/// How long a client waits before it gives up on a request and records the outcome as unknown.
const TIMEOUT: Duration = Duration::from_secs(6);

/// The maximum pause between a client's calls.
const REST_MAX: Duration = Duration::from_millis(30);

/// A client's pending call.
#[derive(Clone, Copy)]
struct PendingCall {
    ask: RegisterRequest,
    /// The call's id in the history, if it is recorded.
    op: Option<OpId>,
    ticket: Ticket,
    asked_at: Time,
    since: Time,
}

struct Client {
    id: Option<ClientId>,
    number: u64,
    calling: Option<PendingCall>,
    rest_until: Time,
}

/// All clients and their history.
pub(super) struct Clients {
    random: Random,
    clients: Vec<Client>,
    next: u64,
    tickets: BTreeMap<Ticket, usize>,
    history: HistoryOf<Kv>,
    /// The write acknowledgements for each key. Each element holds the time of an acknowledgement
    /// and the highest log index acknowledged up to then.
    acknowledged: BTreeMap<Key, Vec<(Time, LogIndex)>>,
    is_stopped: bool,
    /// The number of acknowledged writes.
    writes: u64,
    /// The fraction of reads that allow staleness, in parts per million.
    stale_ppm: u32,
}

impl ChainClients for Clients {
    type Service = RegisterService;

    fn new(random: Random, setting: &Setting) -> Self {
        let client = || Client { id: None, number: 0, calling: None, rest_until: Time::ZERO };
        Self {
            random,
            clients: std::iter::repeat_with(client).take(setting.clients).collect(),
            next: 1,
            tickets: BTreeMap::new(),
            history: History::new(),
            acknowledged: BTreeMap::new(),
            is_stopped: false,
            writes: 0,
            stale_ppm: 200_000,
        }
    }

    fn service(config: &Config, generation: u64) -> RegisterService {
        RegisterService::new(config.node, generation)
    }

    fn is_busy(service: &RegisterService) -> bool {
        service.has_writes_in_flight()
    }

    fn act(&mut self, now: Time, route: Route<'_>) -> Vec<(NodeId, (Ticket, RegisterRequest))> {
        let calls = (0..self.clients.len()).filter_map(|client| self.act_one(now, client));
        calls.map(|call| (route(), call)).collect()
    }

    /// Handles a reply. If the call was retried, a reply to any of its attempts is accepted.
    fn receive(&mut self, now: Time, (ticket, at, answer): Reply) -> Result<(), Failure> {
        let Some(client) = self.tickets.remove(&ticket) else { return Ok(()) };
        let Some(calling) = self.clients[client].calling.filter(|it| it.ticket == ticket) else {
            return Ok(());
        };
        let done = match (answer, calling.ask) {
            (Answer::Refused, _) => return Ok(()),
            (Answer::Completed(CallResult::Forgotten), _) => {
                self.clients[client].id = None;
                self.give_up(now, client);
                return Ok(());
            }
            (Answer::Completed(CallResult::Opened(id)), _) => {
                self.clients[client].id = Some(id);
                self.clients[client].number = 0;
                None
            }
            (Answer::Completed(CallResult::Done(did)), ask) => {
                self.writes += 1;
                self.commits(now, ask, at);
                Some(match did {
                    WriteResult::Done => Output::Done,
                    WriteResult::Swapped(swapped) => Output::Swapped(swapped),
                })
            }
            (Answer::Read(values), RegisterRequest::Read { key, staleness_max }) => {
                self.check_staleness(key, calling.asked_at, at, staleness_max)?;
                Some(Output::Value(seen(key, &values)))
            }
            (Answer::Read(_), ask) => panic!("{ask:?} was answered as a read"),
        };
        if let (Some(op), Some(output)) = (calling.op, done) {
            self.history.returned(op, Nanos(now.as_nanos()), output);
        }
        let rest = Duration::from_nanos(self.random.below(REST_MAX.as_nanos() as u64 + 1));
        self.clients[client].rest_until = now + rest;
        self.clients[client].calling = None;
        Ok(())
    }

    fn set_stopped(&mut self, is_stopped: bool) {
        self.is_stopped = is_stopped;
    }

    fn are_idle(&self) -> bool {
        self.clients.iter().all(|client| client.calling.is_none())
    }

    fn writes(&self) -> u64 {
        self.writes
    }

    fn history(&self) -> &HistoryOf<Kv> {
        &self.history
    }
}

impl Clients {
    fn act_one(&mut self, now: Time, client: usize) -> Option<(Ticket, RegisterRequest)> {
        let mut calling = match self.clients[client].calling {
            Some(calling) if now.since(calling.since) >= TIMEOUT => {
                self.give_up(now, client);
                return None;
            }
            Some(calling) if now.since(calling.asked_at) < AGAIN => return None,
            Some(calling) => calling,
            None if self.is_stopped || now < self.clients[client].rest_until => return None,
            None => self.begin(now, client),
        };
        calling.ticket = self.next_number();
        calling.asked_at = now;
        self.clients[client].calling = Some(calling);
        self.tickets.insert(calling.ticket, client);
        Some((calling.ticket, calling.ask))
    }

    fn next_number(&mut self) -> u64 {
        self.next += 1;
        self.next
    }

    fn begin(&mut self, now: Time, client: usize) -> PendingCall {
        let ask = self.draw(client);
        let input = match ask {
            RegisterRequest::Open => None,
            RegisterRequest::Read { staleness_max, .. } if staleness_max > Duration::ZERO => None,
            RegisterRequest::Read { key, .. } => Some(kv::Input::new(&name(key), Input::Read)),
            RegisterRequest::Do { key, op, .. } => Some(kv::Input::new(&name(key), to_input(op))),
        };
        let caller = quorate_checker::ClientId(client as u64);
        let at = Nanos(now.as_nanos());
        let op = input.map(|input| self.history.invoke(caller, at, input));
        PendingCall { ask, op, ticket: 0, asked_at: now, since: now }
    }

    fn draw(&mut self, client: usize) -> RegisterRequest {
        let key = self.random.below(KEYS) as Key;
        if self.random.chance_ppm(600_000) {
            let staleness_max = match self.random.below(2) {
                _ if !self.random.chance_ppm(self.stale_ppm) => Duration::ZERO,
                0 => Duration::MAX,
                _ => Duration::from_millis(self.random.between(50, 2_000)),
            };
            return RegisterRequest::Read { key, staleness_max };
        }
        let Some(id) = self.clients[client].id else { return RegisterRequest::Open };
        let value = self.next_number();
        let op = match self.random.below(4) {
            _ if u64::from(key) >= REGISTERS => Op::Append(value),
            0 => Op::Cas(self.random.between(value.saturating_sub(20), value), value),
            _ => Op::Write(value),
        };
        self.clients[client].number += 1;
        RegisterRequest::Do { client: id, number: self.clients[client].number, key, op }
    }

    fn give_up(&mut self, now: Time, client: usize) {
        let calling = self.clients[client].calling.take();
        if let Some(op) = calling.and_then(|calling| calling.op) {
            self.history.unknown(op, Nanos(now.as_nanos()));
        }
    }

    fn commits(&mut self, now: Time, ask: RegisterRequest, at: LogIndex) {
        let RegisterRequest::Do { key, .. } = ask else { return };
        let known = self.acknowledged.entry(key).or_default();
        let newest = known.last().map_or(LogIndex::ZERO, |(_, index)| *index);
        known.push((now, newest.max(at)));
    }

    /// CR-6: checks that a bounded-staleness read sees every write that was acknowledged more than
    /// `max` before the read began.
    fn check_staleness(
        &self,
        key: Key,
        asked: Time,
        at: LogIndex,
        max: Duration,
    ) -> Result<(), Failure> {
        // Allow for clocks that run up to 20% slow.
        let allowed = max.saturating_add(max / 3);
        let known = self.acknowledged.get(&key).map_or(&[][..], Vec::as_slice);
        let old = known.partition_point(|(answered, _)| *answered + allowed < asked);
        let owed = old.checked_sub(1).map_or(LogIndex::ZERO, |last| known[last].1);
        if at >= owed {
            return Ok(());
        }
        let what = format!("a state as of {at} was read with a bound of {max:?}, {owed} is older");
        let is_strong = max == Duration::ZERO;
        let promise = if is_strong { "reads are up to date" } else { "bounded staleness" };
        Err(Failure::safety(promise, what))
    }
}

fn name(key: Key) -> String {
    format!("{}{key}", if u64::from(key) < REGISTERS { 'r' } else { 'l' })
}

fn to_input(op: Op) -> Input {
    let value = |value: u64| Value::Int(value as i64);
    match op {
        Op::Write(new) | Op::Stamp(new) => Input::Write(value(new)),
        Op::Append(more) => Input::Append(value(more)),
        Op::Cas(from, to) => Input::Cas(value(from), value(to)),
    }
}

fn seen(key: Key, values: &[u64]) -> Value {
    let mut values = values.iter().map(|value| Value::Int(*value as i64));
    match values.len() {
        0 => Value::Nil,
        1 if u64::from(key) < REGISTERS => values.next().unwrap_or_default(),
        _ => values.collect::<Vec<_>>().into(),
    }
}
