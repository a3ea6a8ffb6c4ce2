//! Tests of stock clients' writes that are lost, repeated or skipped by a snapshot (KV-4).

use std::time::Duration;

use quorate_contracts::{
    LogIndex, NodeId, Proposal, Refusal as NotTaken, RequestId, ServiceInput, Snapshottable,
    StateMachine, Term, WireWriter,
};
use quorate_etcd::command::{AuthChange, Body, Command};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::messages::etcdserverpb::alarm_request::AlarmAction;
use quorate_etcd::messages::etcdserverpb::request_op::Request as Op;
use quorate_etcd::server::{Context, Request, Response, Server, ServerConfig};
use quorate_etcd::store::Store;
use quorate_etcd::{ClientId, Refusal};

use super::fixture::{Fixture, ME, delete, grant, numbered, space_alarm};
use crate::support::{compaction, put, snapshot, txn};

const LEASE: i64 = 5;

impl Fixture {
    /// Installs a snapshot that covers a proposal, so that the server never sees its entry.
    fn skip(&mut self, proposal: &Proposal) {
        self.skip_command(proposal.command());
    }

    fn skip_command(&mut self, command: &[u8]) {
        self.store.apply(LogIndex(1_000), command, &mut Vec::new());
        let bytes = snapshot(&mut self.store, 1 << 20);
        let restored = Store::restore(&mut &bytes[..]).expect("it was just written");
        assert_eq!(restored.digest(), self.store.digest());
        self.store = restored;
        self.step(ServiceInput::Restored);
    }

    fn restart(&mut self, seed: u64) {
        self.server = Server::new(ServerConfig::new(ME, RequestId(seed << 32)), seed);
        self.elect(Some(NodeId(2)), seed);
    }
}

fn replace(key: &str) -> pb::PutRequest {
    pb::PutRequest { prev_kv: true, ..put(key, "new") }
}

/// Writes that give another reply, or fail, if they are applied a second time.
fn every_kind_of_write() -> Vec<Request> {
    vec![
        Request::Put(replace("k")),
        delete("k", ""),
        Request::Txn(txn([Op::RequestPut(replace("k"))])),
        Request::Compact(compaction(2)),
        grant(LEASE + 1, 60),
        Request::LeaseRevoke(pb::LeaseRevokeRequest { id: LEASE }),
        Request::AuthChange(AuthChange::RoleAdd(pb::AuthRoleAddRequest { name: "r".into() })),
        space_alarm(AlarmAction::Deactivate),
    ]
}

/// A follower whose store has what `request` needs.
fn prepared_for(request: &Request) -> Fixture {
    let mut fixture = Fixture::new();
    fixture.elect(Some(NodeId(2)), 2);
    fixture.put("k", "old");
    fixture.call(grant(LEASE, 60)).expect("new");
    if matches!(request, Request::Alarm(_)) {
        fixture.call(space_alarm(AlarmAction::Activate)).expect("it is allowed");
    }
    fixture
}

#[test]
fn every_kind_of_write_gets_the_reply_that_it_would_get_without_a_fault() {
    type Recovery = fn(&mut Fixture, &Proposal);
    let recoveries: [(&str, Recovery); 3] = [
        ("a new leader", |fixture, _| fixture.elect(Some(NodeId(3)), 2)),
        ("the same leader", |fixture, _| fixture.pass(Duration::from_millis(500))),
        ("a snapshot", Fixture::skip),
    ];
    for request in every_kind_of_write() {
        let expected = prepared_for(&request).call(request.clone());
        assert!(expected.is_ok(), "{request:?}: {expected:?}");
        for (name, recover) in recoveries {
            let mut fixture = prepared_for(&request);
            let (call, first_copy) = fixture.lose(Context::default(), request.clone());
            recover(&mut fixture, &first_copy);
            assert_eq!(fixture.answer(call).as_ref(), Some(&expected), "{name}: {request:?}");
            let digest = fixture.store.digest();
            fixture.commit(&first_copy);
            assert_eq!(fixture.store.digest(), digest, "{name}: a late copy of {request:?}");
        }
    }
}

#[test]
fn a_write_that_is_merely_slow_is_not_repeated() {
    let mut fixture = Fixture::new();
    fixture.put("k", "old");
    fixture.lost = Some(Vec::new());
    fixture.loses_probes = true;
    let call = fixture.ask(Context::default(), Request::Put(put("k", &"v".repeat(10_000))));
    fixture.pass(Duration::from_secs(5));
    let queued = fixture.lost.take().expect("it was set");
    assert_eq!(queued.iter().filter(|proposal| proposal.len() > 10_000).count(), 1);
    queued.iter().for_each(|proposal| fixture.commit(proposal));
    assert!(matches!(fixture.answer(call), Some(Ok(_))));
    assert_eq!(fixture.store.revision().0, 3);
}

#[test]
fn a_large_reply_that_a_snapshot_has_skipped_is_an_error_and_not_an_empty_reply() {
    let mut fixture = Fixture::new();
    fixture.put("k", &"v".repeat(20_000));
    let (call, proposal) = fixture.lose(Context::default(), Request::Put(replace("k")));
    fixture.skip(&proposal);
    assert_eq!(fixture.answer(call), Some(Err(Refusal::ReplyLost)));
    assert_eq!(fixture.store.revision().0, 3);
}

/// A Clerk repeats a refused write under a new client id, so a refusal must not hide an effect.
#[test]
fn a_write_whose_client_has_expired_in_a_snapshot_has_an_unknown_outcome() {
    let mut fixture = Fixture::new();
    let client = ClientId(7);
    fixture.call(Request::OpenClient(client)).expect("it is new");
    let (call, write) = fixture.lose(numbered(client, 1, 1), Request::Put(put("k", "once")));
    let last_used = LogIndex(999);
    fixture.store.apply(last_used, write.command(), &mut Vec::new());
    let mut expiry = WireWriter::default();
    Command::of_server(Body::ExpireClient { client, last_used, expiry_term: Term(1) })
        .encode(&mut expiry);
    fixture.skip_command(&expiry.finish());
    assert_eq!(fixture.answer(call), Some(Err(Refusal::TimeoutLeaderFailed)));
    assert_eq!(fixture.get("k").as_deref(), Some("once"));
}

#[test]
fn a_write_that_has_timed_out_cannot_follow_a_later_write() {
    let mut fixture = Fixture::new();
    fixture.lost = Some(Vec::new());
    let call = fixture.ask(Context::default(), Request::Put(put("k", "late")));
    fixture.pass(Duration::from_secs(8));
    assert_eq!(fixture.answer(call), Some(Err(Refusal::Timeout)));
    let copies = fixture.lost.take().expect("it was set");
    fixture.put("k", "later");
    copies.iter().for_each(|proposal| fixture.commit(proposal));
    assert_eq!(fixture.get("k").as_deref(), Some("later"));
}

#[test]
fn proposals_from_before_a_restart_disturb_nothing() {
    let mut fixture = Fixture::new();
    fixture.lost = Some(Vec::new());
    fixture.loses_probes = true;
    fixture.ask(Context::default(), Request::Put(put("old", "1")));
    let old = fixture.lost.replace(Vec::new()).expect("it was set");
    fixture.restart(2);
    let call = fixture.ask(Context::default(), Request::Put(put("new", "1")));
    let new = fixture.lost.take().expect("it was set");
    // The old process registers first, so the new process's probe names the wrong id to replace.
    for proposal in [&old, &new, &old, &new].into_iter().flatten() {
        fixture.commit(proposal);
    }
    assert!(matches!(fixture.answer(call), Some(Ok(_))));
    assert_eq!((fixture.store.keys(), fixture.store.revision().0), (2, 3));
}

#[test]
fn restarts_do_not_make_the_state_grow() {
    let mut fixture = Fixture::new();
    let sizes = [2, 3, 4].map(|seed| {
        fixture.restart(seed);
        (0..seed * 10).for_each(|_| drop(fixture.call(delete("none", ""))));
        snapshot(&mut fixture.store, 1 << 20).len()
    });
    assert_eq!(sizes, [sizes[0]; 3]);
}

#[test]
fn a_full_store_resubmits_a_deletion() {
    let mut fixture = Fixture::with(|config| config.limits.quota_bytes = 15_000);
    fixture.put("k", &"v".repeat(10_000));
    assert_eq!(fixture.call(Request::Put(put("l", &"v".repeat(10_000)))), Err(Refusal::NoSpace));
    fixture.restart(2);
    let (call, _) = fixture.lose(Context::default(), delete("k", ""));
    fixture.elect(Some(NodeId(3)), 3);
    let answer = fixture.answer(call);
    assert!(
        matches!(&answer, Some(Ok(Response::DeleteRange(it))) if it.deleted == 1),
        "{answer:?}"
    );
}

#[test]
fn the_refusal_of_a_second_copy_is_not_reported_as_a_failure() {
    for reason in [NotTaken::Busy, NotTaken::NoRoom] {
        let mut fixture = Fixture::new();
        let (call, first_copy) = fixture.lose(Context::default(), Request::Put(put("k", "v")));
        fixture.lost = Some(Vec::new());
        fixture.elect(Some(NodeId(2)), 2);
        fixture.step(ServiceInput::Refused { id: first_copy.id(), reason });
        assert_eq!(fixture.answer(call), None);
        fixture.commit(&first_copy);
        assert!(matches!(fixture.answer(call), Some(Ok(_))));
    }
}

/// A store writes version 1 of the snapshot format until a receiver has registered.
#[test]
fn the_formats_never_change() {
    let mut fixture = Fixture::new();
    let unnumbered = b"\x01\0\0\x02\x0a\x01k";
    assert!(fixture.store.apply(LogIndex(1), unnumbered, &mut Vec::new()).result.is_ok());
    assert_eq!(snapshot(&mut fixture.store, 1 << 20)[..4], [0, 0, 0, 1]);
    fixture.put("k", "v");
    assert_eq!(snapshot(&mut fixture.store, 1 << 20)[..4], [0, 0, 0, 2]);

    let [one, nine] = [1_u64, 9].map(u64::to_be_bytes);
    let probe = [&[1, 0, 0, 48][..], &one, &nine, &[0]].concat();
    let write = [&[1, 2][..], &nine, &one, &[0; 4], &[0, 1], b"\x0a\x01k\x12\x01v"].concat();
    let stored = include_bytes!("../../formats/snapshot-2");
    let mut store = Store::default();
    store.apply(LogIndex(1), &probe, &mut Vec::new());
    let first = store.apply(LogIndex(2), &write, &mut Vec::new());
    let mut restored = Store::restore(&mut &stored[..]).expect("the format is known");
    assert_eq!(restored.digest(), store.digest());
    assert_eq!(restored.apply(LogIndex(3), &write, &mut Vec::new()), first);
    assert_eq!(restored.revision().0, 2);
}
