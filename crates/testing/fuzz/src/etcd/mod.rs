//! Commands for etcd's store, including their senders and limits, and the commands that the leader issues
//! itself.

mod auth;
mod requests;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use quorate_contracts::{LogIndex, NodeId, Term};
use quorate_etcd::command::{Body, Caller, Command, Event, Outcome, Probe, Tag, WriteNumber};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::store::{EagerArchive, Store};
use quorate_etcd::{ClientId, LeaseId, Limits, ReceiverId, Revision, Sequence};

use crate::choices::Choices;
use crate::generator::{Generator, encode};

const REQUESTS: [(&str, usize); 8] = [
    ("put", 24),
    ("delete", 5),
    ("txn", 12),
    ("compact", 3),
    ("grant", 4),
    ("revoke", 1),
    ("alarm", 1),
    ("auth", 12),
];

#[derive(Default)]
pub(crate) struct Commands {
    sequence: u64,
    term: u64,
    last_used: BTreeMap<ClientId, LogIndex>,
    /// The id of each node's latest process. Ids are random, so no two nodes share one.
    receivers: [u64; 2],
}

impl Generator for Commands {
    type Machine = Store;

    fn replica(c: &mut Choices<'_>) -> Store {
        let store =
            if c.flag() { Store::with_archive(Arc::new(EagerArchive)) } else { Store::default() };
        store.with_slices_of(c.pick(&[1, 2, 5]))
    }

    fn command(&mut self, c: &mut Choices<'_>, store: &Store) -> Bytes {
        if c.one_in(5) {
            return encode(|out| Command::of_server(self.internal(c)).encode(out));
        }
        let mut command = Command::of_server(request(c, store));
        command.caller = caller(c, store);
        self.number(c, &mut command);
        encode(|out| {
            c.option(limits).inspect(|limits| limits.encode(out));
            command.encode(out);
        })
    }

    fn observe(&mut self, outcome: &Outcome) -> bool {
        outcome.result.is_ok()
    }

    fn notice(&mut self, at: LogIndex, event: &Event) {
        match event {
            Event::ClientUsed(client) => _ = self.last_used.insert(*client, at),
            Event::TakeOverExpiry(term) => self.term = term.0,
            _ => {}
        }
    }

    fn read(&self, c: &mut Choices<'_>, store: &Store) -> String {
        let range = store.range(&requests::range(c, store));
        let hash = store.hash(Revision(requests::revision(c, store)));
        let leased = Vec::from_iter(store.lease_keys(LeaseId(requests::lease(c))));
        let sizes =
            [store.keys(), store.bytes(), store.memory_bytes(), store.client_memory_bytes()];
        format!("{:?}", (range, hash, leased, sizes))
    }

    fn reset_for_new_cluster(store: &mut Store) {
        store.reset_for_new_cluster();
    }

    fn describe(command: &[u8]) -> String {
        format!("{:?} {:?}", Command::decode(command), Limits::split(command).0)
    }
}

impl Commands {
    /// Sometimes tags a request with a client's or a receiver's sequence number, which may have been used
    /// before.
    fn number(&mut self, c: &mut Choices<'_>, command: &mut Command) {
        self.sequence += 1;
        let sequence = c.near(self.sequence);
        let oldest = Sequence(sequence.saturating_sub(c.number()));
        let sequence = Sequence(sequence);
        match c.below(8) {
            6 => command.tag = Some(Tag { client: client(c), sequence, unacknowledged: oldest }),
            7 => {
                let receiver = c.pick(&self.receivers);
                let receiver = ReceiverId(c.near(receiver));
                command.number = Some(WriteNumber { receiver, sequence, unanswered: oldest });
            }
            _ => {}
        }
    }

    fn internal(&mut self, c: &mut Choices<'_>) -> Body {
        let expiry_term = Term(c.near(self.term));
        match c.below(16) {
            ..3 => Body::OpenClient(client(c)),
            3..5 => Body::Probe(self.probe(c)),
            5 => Body::IssueToken { user: auth::user(c), token: c.text() },
            6 => Body::TakeOverExpiry(Term(c.near(self.term.saturating_add(1)))),
            7..9 => Body::ExpireLease { lease: LeaseId(requests::lease(c)), expiry_term },
            9..11 => {
                c.kind(&[("expire client", 1)]);
                let client = client(c);
                let last_used = LogIndex(c.near(self.last_used.get(&client).map_or(0, |it| it.0)));
                Body::ExpireClient { client, last_used, expiry_term }
            }
            11..13 => Body::CollectGarbage,
            13..15 => Body::FinishCompaction,
            _ => Body::SkipRevisions(c.pick(&[1, 0, 1_000_000_000, 1 << 50])),
        }
    }

    fn probe(&mut self, c: &mut Choices<'_>) -> Probe {
        let node = c.below(2);
        let old = self.receivers[node];
        if old == 0 || c.flag() {
            self.receivers[node] = old.max(2 + node as u64) + 2;
        }
        let replaces = (old > 0 && !c.one_in(4)).then_some(ReceiverId(old));
        Probe { node: NodeId(node as u64), receiver: ReceiverId(self.receivers[node]), replaces }
    }
}

fn client(c: &mut Choices<'_>) -> ClientId {
    ClientId(c.pick(&[1, 1, 2, u128::MAX]))
}

fn caller(c: &mut Choices<'_>, store: &Store) -> Option<Caller> {
    let has_token = store.auth().is_enabled() != c.one_in(16);
    has_token
        .then(|| Caller { user: auth::user(c), auth_revision: c.near(store.auth().revision()) })
}

fn limits(c: &mut Choices<'_>) -> Limits {
    let mut limit = || c.pick(&[1 << 30, 1 << 30, 1 << 30, 1 << 30, u64::MAX, 20_000, 2_000, 12]);
    Limits {
        quota_bytes: limit(),
        data_memory_bytes: limit(),
        reply_memory_bytes: limit(),
        request_keys_max: limit(),
        allows_any_deletion: c.flag(),
    }
}

fn request(c: &mut Choices<'_>, store: &Store) -> Body {
    match c.kind(&REQUESTS) {
        "put" => Body::Put(requests::put(c)),
        "delete" => Body::DeleteRange(requests::delete(c)),
        "txn" => Body::Txn(requests::txn(c, store)),
        "compact" => {
            let revision = requests::revision(c, store);
            Body::Compact(pb::CompactionRequest { revision, physical: c.flag() })
        }
        "grant" => Body::LeaseGrant(pb::LeaseGrantRequest {
            ttl: c.number() as i64,
            id: requests::lease(c),
        }),
        "revoke" => Body::LeaseRevoke(pb::LeaseRevokeRequest { id: requests::lease(c) }),
        "alarm" => Body::Alarm(requests::alarm(c, store)),
        _ => Body::Auth(auth::change(c)),
    }
}
