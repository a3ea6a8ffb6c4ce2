//! Simulated clients that send each request to a random node. After a timeout, they retry on
//! another node with the same sequence number.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_chain::Config;
use quorate_checker::models::Kv;
use quorate_checker::models::kv;
use quorate_checker::models::register::{Input, Output};
use quorate_checker::{History, HistoryOf, Nanos, OpId, Value};
use quorate_contracts::{LogIndex, NodeId, Random, Time};

use super::exactly_once::{CallResult, ClientId};
use super::fault_profile::FaultProfile;
use super::register::{
    Answer, Key, Op, RegisterRequest, RegisterService, Reply, Ticket, WriteResult,
};
use super::server::Setting;
use super::workload::Workload;
use crate::Failure;

/// Keys below this number are registers, and the remaining keys are lists.
const REGISTERS: u64 = 3;
const KEYS: u64 = 5;

/// The timeout before a request is retried on another node.
const AGAIN: Duration = Duration::from_millis(700);
/// How long a client waits before it gives up on a request and records the outcome as unknown.
const TIMEOUT: Duration = Duration::from_secs(6);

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
    setting: Setting,
    next: u64,
    tickets: BTreeMap<Ticket, usize>,
    history: HistoryOf<Kv>,
    /// The write acknowledgements for each key. Each element holds the time of an acknowledgement
    /// and the highest log index acknowledged up to then.
    acknowledged: BTreeMap<Key, Vec<(Time, LogIndex)>>,
    /// The maximum pause between a client's calls.
    rest_max: Duration,
    /// The number of acknowledged writes.
    writes: u64,
    /// The fraction of reads that allow staleness, in parts per million.
    stale_ppm: u32,
}

impl Workload for Clients {
    type Service = RegisterService;

    const NAME: &str = super::NAME;

    fn new(random: Random, profile: &FaultProfile) -> Self {
        let client = || Client { id: None, number: 0, calling: None, rest_until: Time::ZERO };
        Self {
            random,
            clients: std::iter::repeat_with(client).take(profile.clients).collect(),
            setting: profile.setting(),
            next: 1,
            tickets: BTreeMap::new(),
            history: History::new(),
            acknowledged: BTreeMap::new(),
            rest_max: Duration::from_millis(30),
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

    fn act(&mut self, now: Time) -> Vec<(NodeId, (Ticket, RegisterRequest))> {
        (0..self.clients.len()).filter_map(|client| self.act_one(now, client)).collect()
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
        let rest = Duration::from_nanos(self.random.below(self.rest_max.as_nanos() as u64 + 1));
        self.clients[client].rest_until = now + rest;
        self.clients[client].calling = None;
        Ok(())
    }

    fn stop(&mut self) {
        self.rest_max = Duration::from_secs(3_600);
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
    fn act_one(&mut self, now: Time, client: usize) -> Option<(NodeId, (Ticket, RegisterRequest))> {
        let mut calling = match self.clients[client].calling {
            Some(calling) if now.since(calling.since) >= TIMEOUT => {
                self.give_up(now, client);
                return None;
            }
            Some(calling) if now.since(calling.asked_at) < AGAIN => return None,
            Some(calling) => calling,
            None if now < self.clients[client].rest_until => return None,
            None => self.begin(now, client),
        };
        calling.ticket = self.next_number();
        calling.asked_at = now;
        self.clients[client].calling = Some(calling);
        self.tickets.insert(calling.ticket, client);
        let node = self.setting.any_member(&mut self.random);
        Some((node, (calling.ticket, calling.ask)))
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
