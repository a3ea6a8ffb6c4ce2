//! Tests of export to and import from etcd's database format.

use std::io::Cursor;

use quorate_contracts::{EntryId, LogIndex, Term};
use quorate_etcd::Revision;
use quorate_etcd::command::{AuthChange, Body};
use quorate_etcd::db::{Database, Origin, export, import};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::store::Store;

use super::script::Player;
use crate::support::{compaction, deletion, put, range, snapshot};

fn leased_put(key: &str, lease: i64) -> Body {
    Body::Put(pb::PutRequest { lease, ..put(key, &"v".repeat(key.len() * 97 % 700)) })
}

/// Builds a store with multiple versions, tombstones, a multi-key transaction, compacted history, a lease, a user, a
/// role and an alarm.
fn filled() -> Player {
    let mut player = Player::default();
    let grant = pb::LeaseGrantRequest { ttl: 1000, id: 7 };
    player.apply(Body::LeaseGrant(grant));
    for n in 0..3_000_u64 {
        let lease = if n % 50 == 0 { 7 } else { 0 };
        player.apply(leased_put(&format!("k{:04}", n * 7 % 500), lease));
        if n % 90 == 0 {
            player.apply(Body::DeleteRange(deletion(&format!("k{:04}", n % 500), "")));
        }
    }
    player.apply(Body::DeleteRange(deletion("k01", "k02")));
    player.apply(Body::Compact(compaction(900)));
    player.apply(leased_put("k0100", 0));
    let name = "ann".to_string();
    let hashed_password = "$2a$10$hash".to_string();
    let ann = pb::AuthUserAddRequest { name, hashed_password, ..Default::default() };
    player.apply(Body::Auth(AuthChange::UserAdd(ann)));
    player.apply(Body::Auth(AuthChange::RoleAdd(pb::AuthRoleAddRequest { name: "reader".into() })));
    let grant = pb::AuthUserGrantRoleRequest { user: "ann".into(), role: "reader".into() };
    player.apply(Body::Auth(AuthChange::UserGrantRole(grant)));
    let alarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate.into(),
        member_id: 3,
        alarm: pb::AlarmType::Nospace.into(),
    };
    player.apply(Body::Alarm(alarm));
    player
}

fn database(store: &mut Store) -> Cursor<Vec<u8>> {
    let mut file = Cursor::new(Vec::new());
    let origin = Origin {
        applied: EntryId::new(LogIndex(4711), Term(3)),
        members: vec![(0xa1, b"{}".to_vec()), (2, b"{}".to_vec())],
    };
    let scratch = Cursor::new(Vec::new());
    let exported = export(&snapshot(store, 1 << 16)[..], &origin, scratch, &mut file).unwrap();
    assert_eq!(exported.bytes, file.get_ref().len() as u64);
    assert_eq!(exported.revision, store.revision());
    file
}

/// KV-6, KV-8: export followed by import preserves all client-visible state.
#[test]
fn a_store_round_trips_through_a_database_file() {
    let mut store = filled().store;
    let mut restored = import(&mut Database::open(database(&mut store)).unwrap()).unwrap();
    assert_eq!(restored.revision(), store.revision());
    assert_eq!(restored.compacted(), Revision(900));
    for revision in (900..=store.revision().0).step_by(37).chain([store.revision().0]) {
        let wanted = store.hash(Revision(revision));
        let found = restored.hash(Revision(revision));
        assert_eq!(found, wanted, "at revision {revision}");
        let all = pb::RangeRequest { revision, ..range("\0", "\0") };
        assert_eq!(restored.range(&all), store.range(&all), "at revision {revision}");
    }
    assert_eq!(restored.leases().collect::<Vec<_>>(), store.leases().collect::<Vec<_>>());
    assert_eq!(restored.alarms().collect::<Vec<_>>(), store.alarms().collect::<Vec<_>>());
    let auth = restored.auth();
    let wanted = store.auth();
    assert_eq!((auth.users(), auth.roles()), (wanted.users(), wanted.roles()));
    assert_eq!(
        (auth.revision(), auth.roles_of("ann")),
        (wanted.revision(), wanted.roles_of("ann"))
    );
    // Revoking the lease deletes its keys.
    let mut player = Player::default();
    player.store = restored;
    let keys = player.store.keys();
    player.apply(Body::LeaseRevoke(pb::LeaseRevokeRequest { id: 7 }));
    assert!(player.store.keys() < keys);
    restored = player.store;
    // The modified store survives a second export and import with the same hash.
    let again = import(&mut Database::open(database(&mut restored)).unwrap()).unwrap();
    assert_eq!(again.hash(again.revision()), restored.hash(restored.revision()));
}

/// The export records the snapshot's origin in etcd's metadata format.
#[test]
fn a_database_file_records_its_index_term_and_members() {
    let mut file = Database::open(database(&mut filled().store)).unwrap();
    let mut meta = Vec::new();
    let mut visit = |key: &[u8], value: &[u8]| {
        meta.push((String::from_utf8_lossy(key).into_owned(), value.to_vec()));
        Ok(())
    };
    file.visit(b"meta", &mut visit).unwrap();
    let mut compacting = 900_i64.to_be_bytes().to_vec();
    compacting.extend_from_slice(b"_\0\0\0\0\0\0\0\0");
    let entry = |name: &str, value: &[u8]| (name.to_string(), value.to_vec());
    assert_eq!(
        meta,
        [
            entry("confState", br#"{"voters":[161,2],"auto_leave":false}"#),
            entry("consistent_index", &4711_u64.to_be_bytes()),
            entry("scheduledCompactRev", &compacting),
            entry("term", &3_u64.to_be_bytes()),
        ]
    );
    let mut members = Vec::new();
    file.visit(b"members", &mut |key, _| {
        members.push(key.to_vec());
        Ok(())
    })
    .unwrap();
    assert_eq!(members, [b"2".to_vec(), b"a1".to_vec()]);
}

/// KV-9: exporting a truncated snapshot fails.
#[test]
fn a_truncated_snapshot_is_not_exported() {
    let mut bytes = snapshot(&mut filled().store, 1 << 16);
    bytes.truncate(bytes.len() - 1);
    let scratch = Cursor::new(Vec::new());
    let out = Cursor::new(Vec::new());
    assert!(export(&bytes[..], &Origin::default(), scratch, out).is_err());
}
