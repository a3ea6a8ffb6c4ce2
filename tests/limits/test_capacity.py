"""Services fill, fragment and replace their data on three capped nodes. The data must match the clients' models, no process may end by
itself, and no node may use more than its memory. With `-s`, the tests print what each service holds."""

import random
import threading
import time
from concurrent.futures import wait

import pytest

from tests.harness import TARGET, background, digests, faults, step, wait_until

from .ageing_plot import plot
from .caps import MB, MEMORY_BYTES, capped, memory_within
from .stores import Etcd, Files, Redis, RedisHashes, ZooKeeper

pytestmark = pytest.mark.long
GROUPS = {"etcd": "kv", "zookeeper": "coordination"}
SIZES, SMALL_SIZES, LARGE_SIZES = range(1_000, 2_001), range(400, 600), range(50_000, 70_000)
# Each generation of values is larger than the last, so that it does not fit into the gaps.
GENERATIONS = (range(300, 500), range(1_000, 2_000), range(5_000, 7_000), LARGE_SIZES)
DURABILITIES = ("always", "everysec", "memory")
FAULT_EVERY_S = 60


def roomy(memory_bytes):
    """Capped nodes with many descriptors, which compare their digests at the default interval."""
    return capped(memory_bytes, 8_192, **{digests.INTERVAL_KEY: 60_000})


def wait_for_lenders(cluster, memory_bytes):
    wait_until("the unused services' memory", lambda: any(it["free_bytes"] > memory_bytes // 4 for it in cluster[1].status().get("capacities", [])))


def assert_no_restarts(cluster):
    for node in cluster:
        status = node.status()
        assert not status["redis"]["restarts"], f"the Redis process of {node} has ended: {status['redis']['last_end']}"
        assert not any(group.get("failures") for group in status["groups"]), status["groups"]


def serves_redis(node):
    return (node.status().get("redis") or {}).get("state") == "serving"


def write_during(store, sizes, work):
    thread = background(work)
    while not thread.done():
        store.turn_over(0.2, sizes, lambda: not thread.done())
    thread.result()


def rebuild_a_replica(cluster, store, sizes, fault):
    """n3 misses so much that it needs a snapshot."""

    def index(id, name):
        return cluster[id].groups().get(group, {}).get(name, 0)

    def has_caught_up():
        return index(1, "commit") <= index(3, "applied") if group else serves_redis(cluster[3])

    group = GROUPS.get(store.name)
    missed = index(3, "last")
    with fault(cluster[3]):
        store.turn_over(1, sizes)
        while group and min(index(1, "base"), index(2, "base")) <= missed:
            store.turn_over(0.2, sizes)
    write_during(store, sizes, lambda: wait_until("n3 catching up", has_caught_up, 600))
    store.use(cluster[3])
    store.verify()


@pytest.mark.parametrize(("megabytes", "fault"), [(1_000, faults.killed), (1_000, faults.cut), (4_000, faults.killed), (4_000, faults.frozen)])
@pytest.mark.parametrize("kind", [Redis, Etcd, ZooKeeper])
def test_one_service_stores_a_quarter_of_a_node(kind, megabytes, fault, scaled):
    memory_bytes = max(scaled(megabytes), 600) * MB
    with roomy(memory_bytes) as cluster, memory_within(cluster, memory_bytes) as resident:
        wait_for_lenders(cluster, memory_bytes)
        store = kind(cluster.admin, cluster, memory_bytes)
        while store.bytes < memory_bytes // 4:
            assert store.add(SIZES), f"full after {store.bytes // MB} MB"

        with step("it is backed up and rebuilds a replica, under writes"):
            write_during(store, SIZES, lambda: cluster.quorate("backup --repository backups --unencrypted-secrets", timeout=900))
            cluster.quorate("backup verify --repository backups", timeout=900)
            rebuild_a_replica(cluster, store, SIZES, fault)
            assert not store.refusals

        with step("once it is full, each other service can still use its floor"):
            store.fill(SIZES)
            print(f"it holds {store.bytes // MB} MB in {resident[-1] // MB} MB resident")
            for other in (it(cluster.admin, cluster, memory_bytes) for it in (Redis, Etcd, ZooKeeper, Files) if it is not kind):
                while other.bytes < memory_bytes // 200:
                    assert other.add(range(7_000, 7_501)), f"{other.name} is full after {other.bytes} bytes"
                other.verify(20)
            cluster.admin.webhdfs().put("/input", b"a b\n")
            cluster.quorate("mr run --mapper cat --reduces 0 --input /input --output /output")

        store.turn_over(0.5, SIZES)
        store.verify()
        assert_no_restarts(cluster)


@pytest.mark.parametrize("fault", [faults.cut, faults.killed])
@pytest.mark.parametrize("kind", [Redis, Etcd, ZooKeeper])
def test_a_full_and_fragmented_service_rebuilds_a_replica(kind, fault, scaled):
    memory_bytes = max(scaled(1_000), 600) * MB
    with roomy(memory_bytes) as cluster, memory_within(cluster, memory_bytes) as resident:
        wait_for_lenders(cluster, memory_bytes)
        store = kind(cluster.admin, cluster, memory_bytes)
        for sizes in (SMALL_SIZES, LARGE_SIZES):
            for numbers in store.scattered(0.85):
                store.delete(numbers)
            store.fill(sizes)
            print(f"{resident[-1] // MB} MB resident with values from {sizes.start} bytes")
        rebuild_a_replica(cluster, store, LARGE_SIZES, fault)
        assert_no_restarts(cluster)


def age(store, stop):
    def go_on():
        return not stop.is_set()

    while go_on():
        for sizes in GENERATIONS[2:] if isinstance(store, Files) else GENERATIONS:
            while go_on() and store.add(sizes):
                pass
            store.turn_over(0.2, sizes, go_on)
            store.verify(50)
            for numbers in store.scattered(0.85):
                if go_on():
                    store.delete(numbers)
            store.make_room()
    store.verify()


@pytest.fixture(scope="module")
def plotted():
    """The memory samples of each durability, which are drawn in target/ageing.svg."""
    samples = {}
    yield samples
    if samples:
        (TARGET / "ageing.svg").write_text(plot(samples))


@pytest.mark.parametrize("durability", DURABILITIES)
def test_all_services_age_near_their_limits_while_hosts_fail(durability, scaled, plotted):
    with capped(**{"redis.durability": durability}) as cluster, memory_within(cluster, MEMORY_BYTES) as plotted[durability]:
        stores, stop = [kind(cluster.admin, cluster, MEMORY_BYTES) for kind in (Redis, RedisHashes, Etcd, ZooKeeper, Files)], threading.Event()
        clients = [background(age, store, stop) for store in stores]
        try:
            for fault in faults.in_turn(scaled(9)):
                for failed in wait(clients, FAULT_EVERY_S, "FIRST_COMPLETED").done:
                    failed.result()
                assert_no_restarts(cluster)
                with fault(random.choice(cluster.voters)):
                    time.sleep(random.uniform(1, 15))
                wait_until("a whole chain", lambda: all(map(serves_redis, cluster)), 180)
            wait_until("every service reaching its limit", lambda: all(store.refusals for store in stores), 600)
        finally:
            stop.set()
        for client in clients:
            client.result()
        assert_no_restarts(cluster)
