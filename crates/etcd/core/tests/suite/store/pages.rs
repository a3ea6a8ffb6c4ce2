//! Reads a prefix in pages while the store changes.

use bytes::Bytes;
use quorate_contracts::load::{Page, Read, Rest, Subject};
use quorate_etcd::LeaseId;
use quorate_etcd::command::Body;
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::store::{LEASE_TTL_MIN, Store};

use super::script::Player;
use crate::support::{compaction, deletion, put, range};

fn write(key: &str) -> Body {
    Body::Put(put(key, "v"))
}

/// Joins the pages of `own/`, and counts them. `between` runs after the first, if more follow.
fn read(player: &mut Player, subject: Subject, between: impl FnOnce(&mut Player)) -> (Page, usize) {
    let mut read = Read { root: "own/".into(), subject, cursor: Bytes::new() };
    let (mut items, mut between, mut count) = (Vec::new(), Some(between), 0);
    loop {
        let mut page = player.store.page(&read);
        count += 1;
        items.append(&mut page.items);
        let Rest::More(cursor) = page.rest else { return (Page { items, ..page }, count) };
        read.cursor = cursor;
        between.take().into_iter().for_each(|change| change(player));
    }
}

#[test]
fn all_pages_show_one_revision() {
    let mut player = Player::default();
    for (id, key) in [(1, "own/kept"), (2, "own/revoked"), (3, "other")] {
        player.apply(Body::LeaseGrant(pb::LeaseGrantRequest { id, ttl: 900 }));
        player.apply(Body::Put(pb::PutRequest { lease: id, ..put(key, "v") }));
    }
    (0..3_000).for_each(|n| drop(player.apply(write(&format!("own/{:04}", n % 2_500)))));
    let before = player.store.range(&range("own/", "own0")).unwrap().kvs;
    let revision = player.store.revision();
    let (all, pages) = read(&mut player, Subject::Items, |player| {
        player.apply(write("own/2000"));
        player.apply(write("own/new"));
        player.apply(Body::DeleteRange(deletion("own/2400", "own/2500")));
        player.apply(Body::LeaseRevoke(pb::LeaseRevokeRequest { id: 2 }));
    });
    assert!(all.rest == Rest::Nothing && pages > 2);
    let part = Store::of_pages(all).unwrap();
    assert_eq!(part.range(&range("a", "z")).unwrap().kvs, before);
    assert_eq!(part.revision(), revision);
    assert_eq!(Vec::from_iter(part.leases()), [(LeaseId(1), 900), (LeaseId(2), LEASE_TTL_MIN)]);

    let (all, _) = read(&mut player, Subject::Items, |player| {
        player.apply(write("other"));
        player.apply(Body::Compact(compaction(player.store.revision().0)));
    });
    assert!(matches!(all.rest, Rest::Changed(_)));
}

#[test]
fn the_store_finds_an_earlier_value_that_an_import_would_delete() {
    let lost = |player: &mut Player| read(player, Subject::LostByImport, |_| ()).0.items;
    let mut player = Player::default();
    // The history of the destination prefix does not count as lost. It is long enough to fill the first
    // page.
    (0..5_000).for_each(|n| drop(player.apply(write(&format!("own/{n}")))));
    player.apply(Body::DeleteRange(deletion("own/", "own0")));
    player.apply(write("changed"));
    player.apply(write("deleted"));
    assert_eq!(read(&mut player, Subject::LostByImport, |_| ()), (Page::default(), 2));
    player.apply(Body::DeleteRange(deletion("deleted", "")));
    assert_eq!(lost(&mut player), ["deleted"]);
    player.apply(write("deleted"));
    assert_eq!(lost(&mut player), ["deleted"]);
    player.apply(Body::DeleteRange(deletion("deleted", "")));
    player.apply(Body::Compact(compaction(player.store.revision().0)));
    player.apply(write("deleted"));
    assert!(lost(&mut player).is_empty());
    player.apply(write("changed"));
    assert_eq!(lost(&mut player), ["changed"]);
    // Without an unfinished import or an empty destination, nothing is compacted.
    assert!(read(&mut player, Subject::LostByEnd, |_| ()).0.items.is_empty());
    player.apply(write("own/a"));
    assert!(lost(&mut player).is_empty());
}
