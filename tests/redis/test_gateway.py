"""The clients of a node that holds no replica, while the replicas behind it fail. No client reconnects or retries."""

import itertools
import os
import signal

import pytest
import redis

from tests.harness import MIB, PATIENCE_S, Cluster, background, expect_error, faults, processes, step

from .chains import FATAL, KILLED, endpoint, find_gateway, receive, replica_pid, sentinel, subscribe, wait_for_chain
from .dataset import dataset, send
from .loads import repeating

PIPELINE = 10


def is_fatal(reply):
    return isinstance(reply, redis.ResponseError) and FATAL in str(reply)


def pipelined_counter(client, is_transaction):
    """The connection must also keep its name and its database."""
    expected, name = 0, client.client_getname()

    def count():
        nonlocal expected
        pipeline = client.pipeline(is_transaction).get("counter")
        for _ in range(PIPELINE):
            pipeline.incr("counter")
        first, *replies = pipeline.execute(raise_on_error=False)
        assert is_fatal(first) or int(first or 0) == expected
        counted = [reply for reply in replies if not is_fatal(reply)]
        assert counted == list(range(expected + 1, expected + 1 + len(counted)))
        expected += len(counted)
        assert name and client.client_getname() == name

    return count


def publisher(client):
    subscriber, numbers = subscribe(client, "news"), itertools.count()

    def publish():
        batch, pipeline = list(itertools.islice(numbers, PIPELINE)), client.pipeline(False)
        for number in batch:
            pipeline.publish("news", number)
        sent = [number for number, reply in zip(batch, pipeline.execute(raise_on_error=False), strict=True) if not is_fatal(reply)]
        assert [int(receive(subscriber)) for _ in sent] == sent

    return publish


def check_relaying(cluster, user, gateway):
    (writes, reads), chain = dataset("relayed_"), wait_for_chain(cluster)
    send(gateway, writes)
    assert send(gateway, reads) == send(chain[0], reads)
    client, value = user.redis(gateway), os.urandom(3 * MIB)
    assert client.set("large", value) and client.pipeline(False).get("large").getdel("large").execute() == [value] * 2
    assert client.client_info()["laddr"] == gateway.address("redis")
    assert sentinel(user, [gateway]).discover_master("mymaster") in map(endpoint, chain)


def fail_upstream(cluster, probe, turn):
    """Hits the replica to which the gateway relays the probe."""
    pid = probe.info()["process_id"]
    node = next(it for it in wait_for_chain(cluster) if replica_pid(it) == pid)
    match turn % 4:
        case 0:
            processes.kill(pid)
        case 1:
            os.kill(pid, signal.SIGSTOP)
            assert probe.info()["process_id"] != pid
            os.kill(pid, signal.SIGCONT)
        case 2:
            with faults.cut(node):
                assert probe.info()["process_id"] != pid
        case 3:
            node.kill()
            node.start()


@pytest.mark.parametrize(("rounds", "pause_s"), [(4, 0.25), pytest.param(80, 0, marks=pytest.mark.long)])
@pytest.mark.slow
def test_a_gateway_relays_everything_and_its_connections_survive_faults(scaled, rounds, pause_s):
    expect_error(KILLED)
    with Cluster(workers=1) as cluster:
        user, gateway = cluster.add_user("app", "redis"), find_gateway(cluster)
        with step("all types and large values pass"):
            check_relaying(cluster, user, gateway)
        counters = [pipelined_counter(user.redis(gateway, db=db, protocol=2 + db, client_name=f"counter{db}"), bool(db)) for db in (0, 1)]
        probe, blocked = user.redis(gateway), background(user.redis(gateway, timeout=3_600).blpop, "jobs")
        with repeating(*counters, publisher(user.redis(gateway)), pause_s=pause_s, rounds=2) as wait_for_progress:
            for turn in range(scaled(rounds)):
                with step(f"fault {turn}"):
                    fail_upstream(cluster, probe, turn)
                    wait_for_chain(cluster)
                    wait_for_progress()
        probe.rpush("jobs", "last")
        assert blocked.result(PATIENCE_S) == (b"jobs", b"last")
