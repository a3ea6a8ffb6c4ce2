"""Shards on voters and workers, through faults, the loss of a whole shard, a drain and a new worker. Each key's history stays linearizable."""

import contextlib
import os
import random
import signal
import statistics
from collections import Counter

import pytest
import redis

from tests.harness import Cluster, eventually, expect_error, faults, step, wait_until

from .chains import KILLED, create_instance, has_distinct_primaries, instances, refusal, replicas, retry, settled, tag_of
from .loads import ShardLoad, counter, repeating

NAME, VOTERS = "wide", {1, 2, 3}


def replica_counts(instance):
    return Counter(node for shard in instance["shards"] for node in shard["placed"])


def kill_a_replica(cluster):
    """Fails if the chosen process has ended since its node's status, as a head does that steps down."""
    pid = random.choice(replicas(cluster, NAME))["pid"]
    assert pid
    os.kill(pid, signal.SIGKILL)


def survive_faults(cluster, load, rounds):
    """In turn: a head's node, a replica's process, and a voter together with a worker that shares no shard with it."""
    pauses, host_failures = [], faults.in_turn(2 * rounds)
    for number in range(rounds):
        shards = settled(cluster, NAME)["shards"]
        victims = [random.choice(shards)["primary"]] if number % 3 == 0 else []
        if number % 3 == 1:
            eventually(lambda: kill_a_replica(cluster))
        elif number % 3 == 2:
            voter = random.choice(cluster.voters).id
            neighbours = {node for it in shards if voter in it["placed"] for node in it["placed"]}
            victims = [voter, random.choice([it.id for it in cluster.workers if it.id not in neighbours])]
        with contextlib.ExitStack() as failures:
            for victim in victims:
                failures.enter_context(next(host_failures)(cluster[victim]))
            pauses.append(load.wait_for_progress())
    print(f"all shards wrote again after {statistics.median(pauses):.1f} s, at most {max(pauses):.1f} s")


def lose_a_shard(cluster, load):
    shards = settled(cluster, NAME)["shards"]
    victims = min((set(it["placed"]) for it in shards), key=lambda nodes: len(nodes & VOTERS))
    assert len(victims & VOTERS) <= 1, f"every shard has two voters: {shards}"
    survivors = {f"{tag_of(it)}outage": len(set(it["placed"]) - victims) for it in shards}
    node = max({it.id for it in cluster} - victims)
    client = load.user.redis(node, NAME, single_connection_client=True)
    assert all(client.set(key, 1) for key in survivors)
    name = client.client_setname("unbroken") and client.client_getname()

    def check_down(connection, key):
        assert "CLUSTERDOWN" in refusal(connection.get, key)

    with faults.killed(*(cluster[it] for it in victims)):
        for key in (key for key, count in survivors.items() if count == 0):
            # A request that a dying replica may have seen has no answer, and closes its connection.
            eventually(lambda key=key: check_down(load.user.redis(node, NAME, 20), key), AssertionError, redis.RedisError)
            check_down(client, key)
            assert "CLUSTERDOWN" in refusal(client.incr, key)
        # A shard that has lost two replicas on the same nodes takes no writes, because of `min_replicas`.
        for key, count in survivors.items():
            assert count < 1 or client.get(key) == b"1"
            assert count < 2 or client.incr(key) == 2
        assert client.client_getname() == name and max(survivors.values()) >= 2
    load.wait_for_progress()
    assert [int(client.get(key)) for key in survivors] == [1 + (count >= 2) for count in survivors.values()]


def drain_and_add(cluster, load):
    """Two connections count in every shard, and must survive each move."""
    drained = max(it["primary"] for it in settled(cluster, NAME)["shards"])
    counters = [counter(load.user.redis(id, NAME, single_connection_client=True), *(f"{tag}count at {id}" for tag in load.tags)) for id in (1, drained)]
    with repeating(*counters, pause_s=load.pause_s / 3):
        cluster.quorate(f"node drain {drained}")
        assert drained not in replica_counts(instances(cluster)[NAME])
        wait_until("the end of the drained replicas", lambda: not cluster[drained].status()["redis"].get("instances"))
        load.wait_for_progress()
        new = cluster.join("worker")
        assert drained not in replica_counts(settled(cluster, NAME, lambda it: replica_counts(it)[new.id] == 2))
        assert retry(load.user.redis(new, NAME).set, "greeting", 1)


@pytest.mark.parametrize(("shards", "clients", "pause_s", "rounds"), [
    (4, 2, 1, 2), pytest.param(8, 6, 0.1, 6, marks=pytest.mark.release), pytest.param(8, 6, 0.1, 100, marks=pytest.mark.long),
])
@pytest.mark.slow
def test_shards_survive_faults_and_moves(scaled, shards, clients, pause_s, rounds):
    expect_error(KILLED)
    with Cluster(workers=shards * 3 // 2 - 3, config={"digest_interval_ms": 3000}) as cluster:
        user = create_instance(cluster, NAME, f"--shards {shards} --maxmemory {16 * shards}M")
        with step("replicas and heads are spread"):
            assert list(replica_counts(settled(cluster, NAME, has_distinct_primaries)).values()) == [2] * len(cluster.nodes)
        with ShardLoad(cluster, instance=NAME, user=user, nodes=random.sample(cluster.nodes, clients), pause_s=pause_s, timeout_s=8) as load:
            with step("writes resume after faults"):
                survive_faults(cluster, load, scaled(rounds))
            with step("a shard that is down affects only its own keys"):
                lose_a_shard(cluster, load)
            with step("a drain and a new worker move replicas"):
                drain_and_add(cluster, load)
