//! Compares what the keyspace allocates with what it counts, and with the size of a change.

use allocation_counter::{AllocationInfo, measure};
use quorate_keyspace::Defragmentation;

use super::whole_table::{call, for_workloads};
use crate::support::Session;

/// For each type, commands that add and remove the item `#` of the key `@`.
const TYPES: [(&str, &str); 7] = [
    ("HSET @ field:# a-value-of-twenty-b", "HDEL @ field:#"),
    ("HSET @ field:# 1; HEXPIRE @ 999 FIELDS 1 field:#", "HDEL @ field:#"),
    ("SADD @ #", "SREM @ #"),
    ("SADD @ member:#", "SREM @ member:#"),
    ("ZADD @ # member:#", "ZREM @ member:#"),
    ("XADD @ 1-1# field a-value", "XDEL @ 1-1#"),
    ("RPUSH @ an-item-of-a-list:#", "LREM @ -1 an-item-of-a-list:#"),
];

fn run(session: &mut Session, commands: &str, key: usize, items: impl Iterator<Item = usize>) {
    let commands = commands.replace('@', &format!("key:{key}"));
    items.for_each(|item| session.run_all(&commands.replace('#', &item.to_string())));
    session.events = Vec::new();
}

fn defragment(session: &mut Session) {
    let mut pass = Defragmentation::default();
    while session.keyspace.defragment(&mut pass) {}
}

/// The growth of the heap, with glibc's average overhead for an allocation.
fn real_bytes(change: AllocationInfo) -> i64 {
    change.bytes_current + 16 * change.count_current
}

fn growth(work: impl FnOnce()) -> i64 {
    real_bytes(measure(work))
}

#[test]
fn collections_that_have_shrunk_hold_little_more_than_is_counted() {
    for ((add, remove), (keys, items)) in
        TYPES.into_iter().flat_map(|it| [(it, (60, 100)), (it, (4, 2_000))])
    {
        let mut session = Session::new();
        let counted = |session: &Session| session.keyspace.stats().used_memory as i64;
        let empty = counted(&session);
        let mut held = growth(|| (0..keys).for_each(|key| run(&mut session, add, key, 0..items)));
        let mut percents = vec![100 * held / (counted(&session) - empty)];
        let doomed = || (0..items).rev().filter(|item| item % 100 >= 27);
        held += growth(|| (0..keys).for_each(|key| run(&mut session, remove, key, doomed())));
        percents.push(100 * held / (counted(&session) - empty));
        held += growth(|| defragment(&mut session));
        percents.push(100 * held / (counted(&session) - empty));
        let is_near = percents.iter().zip([130, 150, 130]).all(|(percent, most)| *percent <= most);
        assert!(is_near, "{add}, {items} items: grown, shrunk and defragmented: {percents:?}%");
    }
}

#[test]
fn a_large_key_costs_what_its_change_costs() {
    const ITEMS: usize = 40_000;
    for (add, remove) in TYPES {
        let mut session = Session::new();
        let held = growth(|| run(&mut session, add, 0, 0..ITEMS));
        let mut digest = session.keyspace.begin_digest();
        let copied = growth(|| {
            run(&mut session, add, 0, ITEMS..ITEMS + 1);
            run(&mut session, remove, 0, ITEMS - 9..ITEMS - 8);
        });
        assert!(
            copied < held / 10,
            "{add}: a change during a digest copied {copied} of {held} bytes"
        );

        let mut steps = vec![measure(|| session.run_all("UNLINK key:0"))];
        steps.push(measure(|| while digest().is_none() {}));
        let mut has_more = true;
        while has_more {
            steps.push(measure(|| has_more = session.keyspace.reclaim()));
        }
        let freed = Vec::from_iter(steps.iter().map(|step| -step.count_current));
        assert!(
            freed.iter().all(|count| *count < 4_500),
            "{add}: allocations freed in steps of {freed:?}"
        );
        let left = held + copied + steps.iter().map(|step| real_bytes(*step)).sum::<i64>();
        assert!(left < 200_000, "{add}: {left} of {held} bytes are left");
    }
}

#[test]
fn a_digest_keeps_pace_with_writers() {
    let mut session = Session::new();
    let set = format!("SET key:# {}", "x".repeat(1_000));
    let held = growth(|| run(&mut session, &set, 0, 0..8_000));
    let mut digest = session.keyspace.begin_digest();
    let mut extra = 0;
    // The digest begins with the first key, so it holds the last ones longest.
    for last in (0..8_000).step_by(400).rev() {
        let mut is_done = false;
        extra += growth(|| {
            run(&mut session, &set, 0, last..last + 400);
            is_done = digest().is_some();
        });
        assert!(extra < held * 2 / 5, "{extra} bytes beside {held}");
        if is_done {
            return;
        }
    }
    panic!("the digest has not ended");
}

#[test]
fn writers_cannot_outrun_the_garbage() {
    let mut session = Session::new();
    run(&mut session, "SADD @ member:#", 0, 0..5_000);
    let memory_bytes = 3 * session.keyspace.stats().used_memory as usize;
    session.keyspace.set_bounds(quorate_keyspace::Bounds { memory_bytes, reply_bytes: usize::MAX });
    let grown = growth(|| (0..20).for_each(|_| session.run_all("SUNIONSTORE copy key:0")));
    assert!(grown < 3 * memory_bytes as i64 / 2, "{grown} bytes");
}

#[test]
fn defragmentation_changes_nothing_that_clients_see() {
    for_workloads(2, |mut session, workload, random| {
        for (number, words) in workload.iter().enumerate() {
            call(&mut session, words, random);
            if number % 10 == 0 {
                let before = (session.keyspace.digest(), session.keyspace.stats());
                defragment(&mut session);
                assert_eq!((session.keyspace.digest(), session.keyspace.stats()), before);
            }
        }
    });
}
