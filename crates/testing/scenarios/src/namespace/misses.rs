//! Tests which operations wait while pages are loaded from the disk.

use std::time::Duration;

use quorate_contracts::{
    NodeId, RequestId, Service, ServiceInput, ServiceOutput, StateMachine, Time,
};
use quorate_files::{Config, Master, Reply, Request, State};
use quorate_namespace::objects::{Content, ObjectChange, Target, Write};
use quorate_namespace::{
    Caller, Change, ChunkId, Command, Edit, Extent, Namespace, Query, QueryKind,
};
use quorate_storage::pages::Options;

use crate::pages::open_pool;
use crate::pages::volume::SimVolume;

const OBJECTS: u32 = 4_000;

fn in_bucket(change: ObjectChange) -> Command {
    let change = Change::Object(change.into());
    let edit = Edit { id: None, unix_ms: 0, caller: superuser(), path: "/bucket".into(), change };
    Command::Edit(edit.into())
}

fn superuser() -> Caller {
    Caller { user: "root".into(), superuser: true, ..Caller::default() }
}

/// Writes an object of one byte, which is at this offset of the latest chunk.
fn put(names: &Namespace, key: u32, offset: u32) -> Command {
    let target = Target::Object { attributes: Default::default(), conditions: Vec::new() };
    let chunk = ChunkId(names.next_chunk_id().0 - 1);
    let content = Content::Uploaded(vec![Extent { chunk, offset, length: 1 }]);
    let digest = Default::default();
    let write = Write { key: format!("{key:05}"), target, content, digest, replication: 1 };
    in_bucket(ObjectChange::Write(write.into()))
}

/// Fills a namespace, and leaves none of its pages in any cache.
fn fill(names: &mut Namespace, volume: &SimVolume) {
    names.execute(&in_bucket(ObjectChange::CreateBucket { settings: Default::default() })).unwrap();
    names.execute(&Command::Allocate { replication: 1 }).unwrap();
    for key in 0..OBJECTS {
        names.execute(&put(names, key, key)).unwrap();
    }
    let pool = names.pages().pool().unwrap().clone();
    pool.set_cache_bytes(0);
    names.maintain();
    pool.set_cache_bytes(Options::default().cache_bytes);
    volume.lock().forget_loads();
}

#[test]
fn a_batch_waits_for_the_disk_about_as_often_as_one_command() {
    let outcomes = [false, true].map(|prefetches| {
        let volume = SimVolume::new(1);
        let mut names = Namespace::new(Some(open_pool(&volume, Options::default())));
        fill(&mut names, &volume);
        // Prefetching begins with the first wait.
        names.execute(&put(&names, 0, OBJECTS)).unwrap();
        let first = volume.lock().waits;
        let batch =
            Vec::from_iter((1..=12).map(|at| put(&names, at * 300, OBJECTS + at).to_versioned()));
        if prefetches {
            names.prefetch(batch.iter().map(|it| &it[..]));
        }
        for command in batch {
            names.apply_within(&command, u64::MAX).unwrap();
        }
        let waits = volume.lock().waits - first;
        (waits, names.digest())
    });
    let [(alone, digest), (prefetched, same_digest)] = outcomes;
    assert!(alone >= 30 && prefetched <= 6, "{alone} waits, and {prefetched} with prefetching");
    assert_eq!(digest, same_digest);
}

#[test]
fn a_query_that_needs_the_disk_holds_up_no_other() {
    let volume = SimVolume::new(1);
    let mut state = State::with_pool(open_pool(&volume, Options::default()));
    fill(state.reset_for_new_cluster(1), &volume);
    let status = |key: u32| Query {
        caller: superuser(),
        path: format!("/bucket/{key:05}"),
        ask: QueryKind::Status,
    };
    state.namespace().query(&status(7)).unwrap();
    let waits = volume.lock().waits;

    let mut master = Master::new(NodeId(1), Config::default(), RequestId(0));
    let mut step = |now, input| {
        let mut out = Vec::new();
        master.step(now, input, &state, &mut out);
        out
    };
    let answered = |out: Vec<ServiceOutput<Master>>| {
        Vec::from_iter(out.into_iter().filter_map(|output| match output {
            ServiceOutput::Reply(Reply::Answered(ticket, Ok(_))) => Some(ticket),
            _ => None,
        }))
    };
    for key in [3_000, 7] {
        step(Time::ZERO, ServiceInput::Requested(Request::Query(key.into(), status(key))));
    }
    let barrier =
        step(Time::ZERO, ServiceInput::Wake).into_iter().find_map(|output| match output {
            ServiceOutput::ReadBarrier { id } => Some(id),
            _ => None,
        });
    assert_eq!(answered(step(Time::ZERO, ServiceInput::ReadReady { id: barrier.unwrap() })), [7]);
    let polls = (1..=3).map(|ms| Time::ZERO + Duration::from_millis(ms));
    let later = Vec::from_iter(polls.flat_map(|now| answered(step(now, ServiceInput::Wake))));
    assert_eq!(later, [3_000]);
    assert_eq!(volume.lock().waits, waits, "the group's thread has waited for the disk");
}
