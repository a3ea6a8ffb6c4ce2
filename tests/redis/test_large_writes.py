"""Values that are larger than a log entry, bulk loads on slow links, and bursts that exceed an instance's buffers."""

import itertools
import json
import random
import threading

import pytest

from tests.harness import MIB, PATIENCE_S, Cluster, background, faults, run, step, wait_until

from .chains import ROLES, connect, create_instance, settled, start_chain, subscribe
from .loads import counter, repeating

pytestmark = pytest.mark.long

SLOW_LINK = "tbf rate 100mbit burst 256k latency 20ms"
SLOW_LINK_BYTES = 24 * MIB
WRITES_PER_CLIENT = 3


@pytest.fixture
def chain():
    with Cluster(config={"budget.redis.memory_bytes": 4_800 * MIB, "digest_interval_ms": 10_000}, on_disk=True) as cluster:
        yield start_chain(cluster)


@pytest.mark.release
def test_other_writes_pass_a_large_value_and_no_replica_leaves(chain, scaled):
    value, listeners = random.randbytes(MIB - 1) * scaled(200), [subscribe(connect(node), "news") for node in chain]
    client = connect(chain[1], timeout=300)
    with repeating(counter(client, "writes"), pause_s=0):
        assert client.set("large", value)
    assert all(connect(node, timeout=300).get("large") == value for node in chain)
    assert client.publish("news", "") == len(listeners) and client.delete("large")


@pytest.mark.parametrize("fault", [faults.cut, faults.killed])
def test_a_large_transaction_survives_a_failure_of_the_head(chain, fault):
    value = random.randbytes(MIB - 1) * 60
    writer, reader = (connect(node, timeout=300) for node in chain[1:])
    start = reader.info("replication")["master_repl_offset"]
    replies = background(writer.pipeline().append("once", value).incr("count").execute)
    while reader.info("replication")["master_repl_offset"] <= start + 8:
        assert not replies.done(), replies.result()
    assert not replies.done(), "the transaction has ended before the fault"
    faults.lasting(fault, chain[0])
    assert replies.result() == [len(value), 1] and reader.get("once") == value


def qdisc(node, words):
    return run(*f"tc -n {node.host.name} -statistics -json qdisc {words}".split()).stdout


def sent_bytes(chain):
    return sum(json.loads(qdisc(node, "show dev eth0"))[0]["bytes"] for node in chain)


@pytest.mark.parametrize("role", ROLES)
@pytest.mark.parametrize("value_bytes", [SLOW_LINK_BYTES, 32 << 10], ids=["a large value", "a bulk load"])
def test_on_slow_links_no_replica_leaves_and_little_is_sent_twice(chain, role, value_bytes):
    for node in chain:
        qdisc(node, f"add dev eth0 root {SLOW_LINK}")
    epoch, before = chain[0].status()["views"][0]["epoch"], sent_bytes(chain)
    pipeline = connect(chain[ROLES.index(role)], timeout=60).pipeline(transaction=False)
    for key in range(SLOW_LINK_BYTES // value_bytes):
        pipeline.set(key, bytes(value_bytes))
    with repeating(counter(connect(chain[0], timeout=30), "other"), pause_s=0):
        assert all(pipeline.execute())
    assert chain[0].status()["views"][0]["epoch"] == epoch
    # Other replicas first send their writes to the head.
    hops = 2 if role == "head" else 3
    assert sent_bytes(chain) - before < 2 * hops * SLOW_LINK_BYTES


@pytest.mark.parametrize("megabits", [40, 10])
def test_on_links_below_the_healthy_speed_no_replica_leaves_and_no_write_fails(chain, megabits):
    for node in chain:
        qdisc(node, f"add dev eth0 root tbf rate {megabits}mbit burst 32k latency 20ms")
    epoch, before = chain[0].status()["views"][0]["epoch"], sent_bytes(chain)
    with repeating(counter(connect(chain[0], timeout=60), "other"), pause_s=0.05):
        report = chain[0].cluster.admin.json("bench redis --clients 4 --size 1M --keys 16 --warmup 0 --duration 20")
    assert report["operations"] and not report["errors"], report
    assert chain[0].status()["views"][0]["epoch"] == epoch
    # A write needs up to three hops, and four may have been under way at the end. TCP and the echoes add to that.
    assert sent_bytes(chain) - before < 2 * 3 * (report["operations"] + 4) * MIB


@pytest.mark.parametrize("role", ROLES)
def test_a_replica_leaves_if_only_its_link_is_slow(chain, role):
    slow = chain[ROLES.index(role)]
    shape = "root tbf rate 10mbit burst 32k latency 20ms"
    qdisc(slow, f"add dev eth0 {shape}")
    run(*f"tc qdisc add dev {slow.host.name} {shape}".split())
    others = [node for node in chain if node is not slow]
    writes = background(connect(others[0], timeout=60).set, "large", bytes(8 * MIB))
    wait_until("its removal", lambda: any(f"{slow} is removed because its slow network link" in node.log.read() for node in others))
    assert not any("is removed" in line and f"{slow} is" not in line for node in chain for line in node.log.read().splitlines())
    assert writes.result()


def fail_during_burst(clients, key, failure):
    start, replies, total = threading.Barrier(len(clients)), [], len(clients) * WRITES_PER_CLIENT
    answered = threading.Event()

    def write(client):
        with client:
            start.wait(PATIENCE_S)
            for _ in range(WRITES_PER_CLIENT):
                client.set("value", b"x" * 100_000)
                replies.append(client.incr(key))
                answered.set()

    # All log in first, because handshakes would spread the writes out.
    assert all(client.ping() for client in clients)
    writers = [background(write, client) for client in clients]
    assert answered.wait(PATIENCE_S)
    with failure:
        assert len(replies) < total, "the burst has ended before the fault"
        for writer in writers:
            writer.result()
    assert sorted(replies) == list(range(1, total + 1)) and int(clients[0].get(key)) == total


@pytest.mark.parametrize("fault", [faults.cut, faults.killed])
def test_each_write_of_a_burst_is_applied_once_while_a_replica_fails(scaled, fault):
    """The clients are connected to the surviving nodes, and never retry."""
    with Cluster(workers=1) as cluster:
        user = create_instance(cluster, "shop")
        for position, role in enumerate(ROLES):
            victim = cluster[settled(cluster, "shop")["shards"][0]["serving"][position]]
            nodes = itertools.islice(itertools.cycle(node for node in cluster if node is not victim), max(50, scaled(600)))
            with step(f"the {role} fails"):
                fail_during_burst([user.redis(node, "shop") for node in nodes], role, fault(victim))
