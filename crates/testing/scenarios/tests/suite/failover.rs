//! Tests how long a stock etcd client at a surviving server waits when the leader fails (KV-4).

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_contracts::{NodeId, Random, RequestId};
use quorate_etcd::messages::etcdserverpb as pb;
use quorate_etcd::server::{
    CallId, ClientReply, ClientRequest, Context, Request, Response, Server, ServerConfig, StreamId,
};
use quorate_etcd::store::Store;
use quorate_sim::{LinkProfile, NetworkOptions, World, WorldOptions};

const MS: Duration = Duration::from_millis(1);
const LEASE: i64 = 1;

fn call(id: u64, request: Request) -> ClientRequest {
    ClientRequest::Call {
        call: CallId(id),
        context: Context::default(),
        request: Box::new(request),
    }
}

fn put(id: u64) -> ClientRequest {
    call(id, Request::Put(pb::PutRequest { key: "k".into(), ..Default::default() }))
}

fn keep_alive(id: u64) -> ClientRequest {
    let request = pb::LeaseKeepAliveRequest { id: LEASE };
    ClientRequest::KeepAlive { stream: StreamId(id), context: Context::default(), request }
}

fn get() -> pb::RangeRequest {
    pb::RangeRequest { key: "k".into(), ..Default::default() }
}

/// Returns a cluster that has a leader and a lease.
fn cluster(seed: u64) -> World<Server> {
    // A constant delay keeps messages in order, as TCP does.
    let delay = Duration::from_micros(300);
    let link = LinkProfile { delay_min: delay, delay_max: delay, ..LinkProfile::default() };
    let network = NetworkOptions::both(link);
    let options = WorldOptions { network, adaptive_detection: true, ..WorldOptions::production() };
    let mut world = World::new(seed, options, |node, seed| {
        let config = ServerConfig::new(node, RequestId::first(seed));
        (Store::default(), Server::new(config, seed))
    });
    let grant = Request::LeaseGrant(pb::LeaseGrantRequest { id: LEASE, ttl: 60 });
    world.request(NodeId(1), call(0, grant)).unwrap();
    world.run_for((3_000 + seed as u32) * MS).unwrap();
    world.take_replies();
    world
}

/// Sends a write, a read and a keep-alive to each follower, and lets `fail` strike while they are
/// on their way. Returns the time until all have succeeded.
fn pause(seed: u64, fail: impl FnOnce(&mut World<Server>, NodeId, &mut Random)) -> Duration {
    let mut world = cluster(seed);
    let mut random = Random::new(seed);
    let leader = world.leader().unwrap();
    let followers: Vec<NodeId> = world.ids().into_iter().filter(|id| *id != leader).collect();
    let mut waiting = BTreeSet::new();
    for follower in &followers {
        let id = 10 * follower.0;
        for request in [put(id), call(id + 1, Request::Range(get())), keep_alive(id + 2)] {
            world.request(*follower, request).unwrap();
        }
        waiting.extend(id..id + 3);
    }
    world.run_for(Duration::from_micros(random.below(3_000))).unwrap();
    let began = world.now();
    fail(&mut world, leader, &mut random);
    while !waiting.is_empty() {
        world.run_for(MS).unwrap();
        for (_, reply) in world.take_replies() {
            let id = match reply {
                ClientReply::Answer { call, result: Ok(_), .. } => call.0,
                ClientReply::KeepAlive { stream, response } if response.ttl == 60 => stream.0,
                other => panic!("seed {seed}: {other:?}"),
            };
            assert!(waiting.remove(&id), "seed {seed}: {id} was answered twice");
        }
    }
    let pause = world.now().since(began);
    world.run_for(1_000 * MS).unwrap();
    world.request(followers[0], call(1, Request::Range(get()))).unwrap();
    world.run_for(5_000 * MS).unwrap();
    let Some((_, ClientReply::Answer { result: Ok(read), .. })) = world.take_replies().pop() else {
        panic!("seed {seed}: the last read has failed");
    };
    assert!(
        matches!(&*read, Response::Range(it) if it.kvs[0].version == 2),
        "seed {seed}: {read:?}"
    );
    pause
}

#[test]
fn calls_continue_within_300_ms_after_a_kill() {
    for seed in 0..100 {
        let pause = pause(seed, |world, leader, _| world.crash(leader, true));
        assert!(pause < 300 * MS, "seed {seed}: {pause:?}");
    }
}

#[test]
fn calls_continue_within_700_ms_after_a_freeze() {
    for seed in 0..50 {
        let pause = pause(seed, |world, leader, _| world.pause(leader, 3_000 * MS));
        assert!(pause < 700 * MS, "seed {seed}: {pause:?}");
    }
}

/// On a busy machine, both survivors may ask for pre-votes at once. A split vote would cost another
/// 300 to 600 ms.
#[test]
fn survivors_that_stall_do_not_split_the_vote() {
    for seed in 0..200 {
        pause(seed, |world, leader, random| {
            let term = |world: &World<Server>| world.up().map(|it| it.status().term).max().unwrap();
            let before = term(world);
            world.crash(leader, true);
            for _ in 0..6 {
                for survivor in world.ids().into_iter().filter(|id| *id != leader) {
                    world.pause(survivor, random.below(50) as u32 * MS);
                }
                world.run_for(25 * MS).unwrap();
            }
            world.run_for(2_000 * MS).unwrap();
            assert_eq!(term(world), before.next(), "seed {seed}");
        });
    }
}
