//! Tests of imports into a running store, and of the space limit for each prefix.

use std::time::Duration;

use bytes::Bytes;
use quorate_contracts::load::{Action, Import, Merged, Next, Reply, Step, Verdict};
use quorate_contracts::{Snapshottable, StateMachine};
use quorate_etcd::Refusal;
use quorate_etcd::messages::mvccpb::KeyValue;
use quorate_etcd::server::{CallId, ClientReply, ClientRequest, Context, Request, Response};
use quorate_etcd::store::{Store, encode_item, sharing_lease};

use super::fixture::{Fixture, delete, grant, lines, prefix};
use crate::support::{compaction, put, range, snapshot};

const LEASE: i64 = 77;

fn item(key: &str, lease: i64) -> Bytes {
    let found = KeyValue {
        value: "v".into(),
        create_revision: 40,
        version: 5,
        lease,
        ..Default::default()
    };
    encode_item(key.as_bytes(), &found, (lease != 0).then_some(10))
}

fn import(count: usize) -> Import {
    let keys = (1..count).map(|at| item(&format!("/app/{at}"), 0));
    Import::new("/app/", 500, [item("/app/lock", LEASE)].into_iter().chain(keys).collect(), None)
}

impl Fixture {
    fn load(&mut self, step: Step) -> Reply {
        self.submit(ClientRequest::Load { call: CallId(0), step: Box::new(step) });
        match self.replies.pop() {
            Some(ClientReply::Loaded { reply: Some(reply), .. }) => *reply,
            other => panic!("{other:?}"),
        }
    }

    /// Runs an import, but for at most `steps` steps.
    fn import(&mut self, mut import: Import, steps: usize) -> Next {
        let mut next = Next::Send(import.first());
        for _ in 0..steps {
            let Next::Send(step) = next else { break };
            let reply = self.load(step);
            if reply.verdict == Verdict::NoRoom {
                import.give_up("no room");
            }
            next = import.next(&reply);
        }
        next
    }

    fn try_put(&mut self, key: &str, bytes: usize) -> Result<(), Refusal> {
        self.call(Request::Put(put(key, &"x".repeat(bytes)))).map(drop)
    }

    fn count_prefixes(&mut self, prefixes: &[&str]) {
        self.submit(ClientRequest::Prefixes(prefixes.iter().map(|it| it.to_string()).collect()));
        self.pass(Duration::from_secs(1));
    }
}

#[test]
fn an_unfinished_import_refuses_its_keys_and_keeps_its_leases() {
    let mut fixture = Fixture::new();
    for (stream, key) in [(1, "/app/"), (2, "/other/")] {
        fixture.open_watches(stream, Context::default());
        fixture.watch(stream, prefix(key));
    }
    fixture.import(import(1_500), 2);
    let is_ended =
        |it: &ClientReply| matches!(it, ClientReply::End { refusal: Refusal::Importing, .. });
    assert_eq!(fixture.replies.iter().filter(|it| is_ended(it)).count(), 1);
    for request in [
        Request::Range(range("/app/absent", "")),
        Request::Range(range("/", "0")),
        Request::Put(put("/app/1", "new")),
        Request::Put(quorate_etcd::messages::etcdserverpb::PutRequest {
            lease: LEASE,
            ..put("/b", "")
        }),
        delete("/", "0"),
    ] {
        assert_eq!(fixture.call(request).err(), Some(Refusal::Importing));
    }
    fixture.put("/other/a", "1");
    fixture.pass(Duration::from_secs(60));

    assert_eq!(fixture.import(import(1_500), 9), Next::Complete);
    fixture.put("/other/b", "2");
    assert_eq!(lines(&fixture.take_responses(2)).len(), 3, "its creation and two events");
    let Ok(Response::Range(found)) = fixture.call(Request::Range(range("/app/lock", ""))) else {
        panic!()
    };
    let KeyValue { create_revision, version, lease, mod_revision, .. } = found.kvs[0];
    assert_eq!((create_revision, version, lease), (40, 5, LEASE));
    assert!(500 < mod_revision && mod_revision < fixture.store.compacted().0);
    assert_eq!(fixture.import(import(1_500), 9), Next::Complete);
    assert_eq!(fixture.import(import(3), 9), Next::Failed("/app/ is not empty".into()));
    fixture.pass(Duration::from_secs(9));
    assert!(fixture.get("/app/lock").is_some());
    fixture.pass(Duration::from_secs(2));
    assert_eq!((fixture.get("/app/lock"), fixture.store.keys()), (None, 1_501));
}

#[test]
fn a_failed_import_leaves_only_a_raised_revision() {
    type Prepare = fn(&mut Fixture) -> Import;
    let cases: [(&str, u64, Prepare); 4] = [
        ("aborted", 1 << 30, |fixture| {
            fixture.import(import(2_500), 4);
            Import::aborted("/app/", "aborted")
        }),
        ("no room", 100_000, |_| import(2_500)),
        ("/b is outside /app/, repeated, or too new", 1 << 30, |_| {
            Import::new("/app/", 500, vec![item("/app/a", LEASE), item("/b", 0)], None)
        }),
        ("a key is", 1 << 30, |_| Import::new("/app/", 500, vec!["rubbish".into()], None)),
    ];
    for (cause, quota_bytes, prepare) in cases {
        let mut fixture = Fixture::with(|config| config.limits.quota_bytes = quota_bytes);
        let import = prepare(&mut fixture);
        let Next::Failed(found) = fixture.import(import, 20) else { panic!("{cause}") };
        let store = &fixture.store;
        assert!(found.starts_with(cause), "{found}");
        assert_eq!((store.keys(), store.leases().len(), store.fence()), (0, 0, None));
        assert!(store.revision().0 > 500);
    }
}

#[test]
fn a_neighbours_lease_with_the_same_id_stops_an_import_and_stays() {
    let mut fixture = Fixture::new();
    fixture.call(grant(LEASE, 60)).unwrap();
    assert!(
        matches!(fixture.import(import(3), 9), Next::Failed(cause) if cause.contains("exists"))
    );
    assert_eq!(fixture.store.leases().len(), 1);
}

#[test]
fn a_marked_key_joins_a_lease_with_the_same_ttl() {
    let marked = sharing_lease(&item("/app/lock", LEASE));
    assert!(marked.ends_with(b"\0\0\0\0\0\0\0\x4d\0\0\0\0\0\0\0\x0a\x01"), "the stored format");
    let sharing = || Import::new("/app/", 500, vec![marked.clone()], None);
    let beside = |ttl| {
        let mut fixture = Fixture::new();
        fixture.call(grant(LEASE, ttl)).unwrap();
        let put =
            quorate_etcd::messages::etcdserverpb::PutRequest { lease: LEASE, ..put("/a", "") };
        fixture.call(Request::Put(put)).unwrap();
        fixture
    };
    assert!(matches!(beside(60).import(sharing(), 9), Next::Failed(_)), "another TTL");
    assert!(matches!(beside(10).import(import(1), 9), Next::Failed(_)), "no mark");
    for (last, keys) in [(sharing(), 2), (Import::aborted("/app/", "aborted"), 1)] {
        let mut fixture = beside(10);
        fixture.import(sharing(), 2);
        fixture.pass(Duration::from_secs(60));
        fixture.import(last, 9);
        fixture.pass(Duration::from_secs(9));
        assert_eq!((fixture.store.keys(), fixture.store.fence()), (keys, None));
        fixture.pass(Duration::from_secs(2));
        assert_eq!(fixture.store.keys(), 0);
    }
}

#[test]
fn a_merge_adds_missing_keys_without_leases_or_a_compaction() {
    for (overwrite, written, differing) in [(false, 1, vec!["/b".to_owned()]), (true, 2, vec![])] {
        let mut fixture = Fixture::new();
        fixture.put("/a", "v");
        fixture.put("/b", "other");
        let items = vec![item("/a", 0), item("/b", 0), item("/c", 0), item("/d", LEASE)];
        let reply = fixture.load(Step { after: 0, action: Action::Merge { items, overwrite } });
        assert_eq!(reply.verdict, Verdict::Merged(Merged { written, differing }));
        assert_eq!((fixture.store.keys(), fixture.store.compacted().0), (3, -1));
    }
}

#[test]
fn a_full_prefix_leaves_room_for_a_neighbour_and_a_single_one_gets_all() {
    for (prefixes, refusal, taken) in
        [(&["/db/", "/logs/"][..], Refusal::ShareFull, 89), (&["/logs/"], Refusal::NoSpace, 99)]
    {
        let mut fixture = Fixture::with(|config| config.limits.quota_bytes = 1_000_000);
        fixture.count_prefixes(prefixes);
        let results =
            Vec::from_iter((0..=taken).map(|at| fixture.try_put(&format!("/logs/{at}"), 10_000)));
        assert_eq!(results.iter().position(Result::is_err), Some(taken));
        assert_eq!(results[taken], Err(refusal));
        assert_eq!(fixture.try_put("/db/leader", 10).is_ok(), refusal == Refusal::ShareFull);
    }
}

#[test]
fn counted_prefixes_agree_with_a_recount_and_with_a_restored_store() {
    let sizes = |store: &Store| {
        Vec::from_iter(store.prefixes().map(|(name, size)| format!("{name} {size}")))
    };
    let mut fixture = Fixture::new();
    fixture.store = Store::default().with_slices_of(2);
    fixture.elect(Some(super::fixture::ME), 2);
    fixture.count_prefixes(&["/a/", "/a/inner/", "/b/"]);
    for round in 0..60 {
        let revision =
            fixture.put(&format!("/{}/{}", ["a", "b", "c"][round % 3], round % 7), "value");
        match round % 10 {
            4 => _ = fixture.call(delete("/a/2", "/b/3")),
            7 => _ = fixture.call(Request::Compact(compaction(revision - 3))),
            _ => {}
        }
    }
    fixture.pass(Duration::from_secs(1));
    let counted = sizes(&fixture.store);
    assert_eq!(counted.len(), 2);
    let restored = Store::restore(&mut &snapshot(&mut fixture.store, 100)[..]).unwrap();
    assert_eq!(sizes(&restored), counted);
    fixture.count_prefixes(&[]);
    fixture.count_prefixes(&["/a/", "/b/"]);
    assert_eq!(sizes(&fixture.store), counted);
}

#[test]
fn history_is_compacted_before_it_fills_the_store_only_if_that_is_on() {
    for compacts in [true, false] {
        let mut fixture = Fixture::with(|config| {
            config.limits.quota_bytes = 1_000_000;
            config.compacts_when_full = compacts;
        });
        let taken = (0..300).take_while(|_| fixture.try_put("/a", 10_000).is_ok()).count();
        let kept = fixture.store.revision().0 - fixture.store.compacted().0;
        assert_eq!(taken == 300, compacts);
        assert!(kept > 50, "only {kept} revisions are kept");
    }
}

/// The fixture has an unfinished import and a counted prefix.
#[test]
fn a_snapshot_of_level_14_opens() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/formats/level-14.snapshot");
    let mut fixture = Fixture::new();
    fixture.count_prefixes(&["/app/"]);
    fixture.import(import(3), 2);
    let store = Store::restore(&mut std::fs::File::open(path).unwrap()).unwrap();
    assert_eq!((store.fence(), store.digest()), (Some("/app/"), fixture.store.digest()));
}
