//! The main key/value workload. Each Clerk sends one request at a time, and every reply is checked.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use quorate_checker::models::kv::{Input, Output};
use quorate_checker::models::register;
use quorate_checker::{ClientId, History, Nanos, OpId, Value};
use quorate_contracts::{Random, Time};
use quorate_etcd::clerk::{Answer, ClerkReply, ClerkRequestId};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::compare::{CompareTarget, TargetUnion};
use quorate_etcd::messages::mvccpb::KeyValue;
use quorate_etcd::server::{Request, Response};

use super::accounts::{Accounts, Holding, Span, Transfer};
use super::clients::{ClerkIndex, Clients};
use super::requests::{delete, equals, get, get_prefix, put, put_if};
use crate::Failure;

const REGISTERS: u64 = 3;
const ACCOUNTS: u64 = 4;
/// The number of keys that are put together, and deleted together in several slices.
const BATCH_KEYS: i64 = 12;

/// The outcomes of one Clerk's appends, which are numbered from 1.
#[derive(Debug, Default)]
pub(crate) struct Appended {
    asked: u64,
    /// The appends with an unknown outcome.
    unknown: BTreeSet<u64>,
}

impl Appended {
    /// Whether a key's state shows that no acknowledged append was lost or duplicated. `writes` is
    /// the number of writes to the key, and `last` is the number of the last append applied.
    pub(crate) fn fits(&self, writes: u64, last: u64) -> bool {
        let known = self.asked - self.unknown.len() as u64;
        let missing = (last + 1..=self.asked).all(|number| self.unknown.contains(&number));
        (known..=self.asked).contains(&writes) && last <= self.asked && missing
    }
}

/// Formats the count as in `17 times, of which 2 may not have been`.
impl fmt::Display for Appended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} times, of which {} may not have been", self.asked, self.unknown.len())
    }
}

/// A Clerk's pending operation.
enum PendingOperation {
    Append(u64),
    Register { op: OpId, wants: &'static str },
    ReadAccounts { asked: Time },
    Transfer { asked: Time, transfer: Transfer },
    GrantLease,
    CountBatch,
    Other,
}

/// The workload state of all Clerks.
pub(crate) struct Work {
    random: Random,
    doing: BTreeMap<ClerkIndex, PendingOperation>,
    next_ask: u64,
    next_value: u64,
    next_transfer: i64,
    /// The outcomes of each Clerk's appends to its own key.
    pub(crate) appended: BTreeMap<ClerkIndex, Appended>,
    pub(crate) history: History<Input, Output>,
    /// The history of account operations.
    pub(crate) accounts: Accounts,
    /// The highest revision in any reply.
    newest: i64,
    /// Enables a deliberate bug that reads registers from a server's local state.
    pub(crate) serializable: bool,
    /// Whether client ids expire quickly. If they do, an unknown outcome is not an error.
    pub(crate) clients_expire: bool,
}

/// The key to which only this Clerk appends.
pub(crate) fn log_key(clerk_index: ClerkIndex) -> String {
    format!("log/{clerk_index}")
}

impl Work {
    pub(crate) fn new(random: Random) -> Self {
        Self {
            random,
            doing: BTreeMap::new(),
            next_ask: 0,
            next_value: 0,
            next_transfer: 0,
            appended: BTreeMap::new(),
            history: History::new(),
            accounts: Accounts::default(),
            newest: 1,
            serializable: false,
            clients_expire: false,
        }
    }

    /// Starts new requests on idle Clerks.
    pub(crate) fn begin(&mut self, now: Time, clients: &mut Clients) {
        for clerk_index in 0..clients.count() {
            if !self.doing.contains_key(&clerk_index) && self.random.chance_ppm(300_000) {
                let (doing, request) = self.draw(now, clerk_index);
                self.ask(now, clerk_index, doing, request, clients);
            }
        }
    }

    fn ask(
        &mut self,
        now: Time,
        clerk_index: ClerkIndex,
        doing: PendingOperation,
        request: Request,
        clients: &mut Clients,
    ) {
        self.next_ask += 1;
        self.doing.insert(clerk_index, doing);
        clients.ask(now, clerk_index, ClerkRequestId(self.next_ask), request);
    }

    fn draw(&mut self, now: Time, clerk_index: ClerkIndex) -> (PendingOperation, Request) {
        match self.random.below(100) {
            0..35 => {
                let appended = self.appended.entry(clerk_index).or_default();
                appended.asked += 1;
                let number = appended.asked;
                let request = put(&log_key(clerk_index), &number.to_string());
                (PendingOperation::Append(number), Request::Put(request))
            }
            35..65 => self.draw_register(now, clerk_index),
            65..85 => (
                PendingOperation::ReadAccounts { asked: now },
                Request::Range(get_prefix("account/")),
            ),
            85..92 => (
                PendingOperation::GrantLease,
                Request::LeaseGrant(pb::LeaseGrantRequest { ttl: 3, id: 0 }),
            ),
            92..96 => {
                let revision = self.newest - self.random.below(40) as i64;
                (
                    PendingOperation::Other,
                    Request::Compact(pb::CompactionRequest {
                        revision: revision.max(1),
                        physical: false,
                    }),
                )
            }
            96 => (PendingOperation::Other, Request::LeaseLeases(pb::LeaseLeasesRequest {})),
            _ => self.draw_batch(),
        }
    }

    fn draw_batch(&mut self) -> (PendingOperation, Request) {
        let key = "batch/".into();
        let range_end = "batch0".into();
        match self.random.below(4) {
            0 => {
                let puts = (0..BATCH_KEYS).map(|n| put(&format!("batch/{n}"), "x")).collect();
                (PendingOperation::Other, put_if(Vec::new(), puts))
            }
            1 => {
                let request = pb::DeleteRangeRequest { key, range_end, prev_kv: false };
                (PendingOperation::Other, Request::DeleteRange(request))
            }
            _ => {
                let request =
                    pb::RangeRequest { key, range_end, serializable: true, ..Default::default() };
                (PendingOperation::CountBatch, Request::Range(request))
            }
        }
    }

    fn draw_register(&mut self, now: Time, clerk_index: ClerkIndex) -> (PendingOperation, Request) {
        let key = format!("register/{}", self.random.below(REGISTERS));
        self.next_value += 1;
        let new = self.next_value.to_string();
        let (wants, op, request) = match self.random.below(10) {
            0..4 => {
                let request = pb::RangeRequest { serializable: self.serializable, ..get(&key) };
                ("value", register::Input::Read, Request::Range(request))
            }
            4..7 => ("done", register::Input::Write(text(&new)), Request::Put(put(&key, &new))),
            7 => ("done", register::Input::Delete, delete(&key)),
            _ => {
                // Use a recently written value as the expected value, so that the comparison has a
                // good chance of succeeding.
                let old = self.next_value.saturating_sub(1 + self.random.below(6)).to_string();
                let is_old =
                    equals(&key, CompareTarget::Value, TargetUnion::Value(old.clone().into()));
                let request = put_if(vec![is_old], vec![put(&key, &new)]);
                ("swapped", register::Input::Cas(text(&old), text(&new)), request)
            }
        };
        let op = self.history.invoke(
            ClientId(clerk_index as u64),
            Nanos(now.as_nanos()),
            Input::new(&key, op),
        );
        (PendingOperation::Register { op, wants }, request)
    }

    /// Handles a Clerk's result.
    pub(crate) fn handle_reply(
        &mut self,
        now: Time,
        clerk_index: ClerkIndex,
        reply: ClerkReply,
        clients: &mut Clients,
    ) -> Result<(), Failure> {
        let Some(doing) = self.doing.remove(&clerk_index) else { return Ok(()) };
        let response = match (reply.answer, &doing) {
            (Answer::Done(response), _) => *response,
            // A request may be rejected only if it tries to compact a revision that is already
            // compacted.
            (Answer::Refused(_), PendingOperation::Other) => return Ok(()),
            // The client id expired while the call was in flight.
            (Answer::Unknown, doing) if self.clients_expire => {
                match doing {
                    PendingOperation::Append(number) => {
                        self.appended.entry(clerk_index).or_default().unknown.insert(*number);
                    }
                    PendingOperation::Transfer { asked, transfer } => {
                        self.accounts.record_unknown_transfer(clerk_index, *asked, transfer);
                    }
                    _ => {}
                }
                return Ok(());
            }
            (answer, _) => {
                let what = format!("clerk {clerk_index}, question {}: {answer:?}", reply.id.0);
                return Err(Failure::safety("a patient Clerk's calls are done", what));
            }
        };
        self.newest = self.newest.max(revision_of(&response));
        match (doing, response) {
            (PendingOperation::Register { op, wants }, response) => {
                self.history.returned(op, Nanos(now.as_nanos()), output(wants, &response));
            }
            (PendingOperation::ReadAccounts { asked }, Response::Range(read)) => {
                check_accounts(&read.kvs)?;
                let names: Vec<_> = (0..ACCOUNTS).map(account).collect();
                self.accounts.looked(Span { clerk_index, asked, answered: now }, &names, &read.kvs);
                let (transfer, request) = self.transfer(&read.kvs);
                self.ask(
                    now,
                    clerk_index,
                    PendingOperation::Transfer { asked: now, transfer },
                    request,
                    clients,
                );
            }
            (PendingOperation::Transfer { asked, transfer }, Response::Txn(txn))
                if txn.succeeded =>
            {
                self.accounts.transferred(Span { clerk_index, asked, answered: now }, &transfer);
            }
            (PendingOperation::CountBatch, Response::Range(read))
                if read.count % BATCH_KEYS != 0 =>
            {
                let what = format!("{} of the {BATCH_KEYS} keys of a deletion", read.count);
                return Err(Failure::safety("transactions are seen whole", what));
            }
            (PendingOperation::GrantLease, Response::LeaseGrant(lease)) => {
                let key = format!("leased/{}", lease.id);
                let request = pb::PutRequest { lease: lease.id, ..put(&key, "x") };
                self.ask(now, clerk_index, PendingOperation::Other, Request::Put(request), clients);
            }
            _ => {}
        }
        Ok(())
    }

    /// Moves money from one account to another, provided that neither has changed since it was
    /// read.
    fn transfer(&mut self, accounts: &[KeyValue]) -> (Transfer, Request) {
        let from = self.random.below(ACCOUNTS);
        let amount = self.random.between(1, 100) as i64;
        let to = (from + 1 + self.random.below(ACCOUNTS - 1)) % ACCOUNTS;
        let mut compare = Vec::new();
        let mut puts = Vec::new();
        self.next_transfer += 1;
        let transfer = self.next_transfer;
        let between = [(from, -amount), (to, amount)].map(|(number, change)| {
            let key = account(number);
            let known = accounts.iter().find(|kv| kv.key == key.as_bytes());
            let revision = known.map_or(0, |kv| kv.mod_revision);
            compare.push(equals(&key, CompareTarget::Mod, TargetUnion::ModRevision(revision)));
            let held = known.map(Holding::of).unwrap_or_default();
            let holds = Holding { money: held.money + change, transfer };
            puts.push(put(&key, &holds.to_string()));
            (key, held.transfer)
        });
        (Transfer { number: transfer, between }, put_if(compare, puts))
    }
}

fn account(number: u64) -> String {
    format!("account/{number}")
}

/// Checks that the balances sum to zero, since transfers neither create nor destroy money.
fn check_accounts(accounts: &[KeyValue]) -> Result<(), Failure> {
    let sum: i64 = accounts.iter().map(|account| Holding::of(account).money).sum();
    if sum == 0 {
        return Ok(());
    }
    let what = format!("accounts that sum up to {sum}: {accounts:?}");
    Err(Failure::safety("transactions are seen whole", what))
}

fn output(wants: &str, response: &Response) -> Output {
    match response {
        Response::Range(read) => {
            let value = read.kvs.first().map(|kv| text(&String::from_utf8_lossy(&kv.value)));
            Output::Value(value.unwrap_or_default())
        }
        Response::Txn(txn) if wants == "swapped" => Output::Swapped(txn.succeeded),
        _ => Output::Done,
    }
}

fn revision_of(response: &Response) -> i64 {
    let header = match response {
        Response::Range(reply) => reply.header,
        Response::Put(reply) => reply.header,
        Response::Txn(reply) => reply.header,
        Response::DeleteRange(reply) => reply.header,
        _ => None,
    };
    header.map_or(0, |header| header.revision)
}

fn text(value: &str) -> Value {
    Value::Text(value.into())
}
