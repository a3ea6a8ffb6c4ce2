"""Three nodes with a million znodes of 100 bytes: their memory, their restart, and the latency of writes while something large happens."""

import contextlib
import functools
import statistics
import time

import pytest

from tests.harness import PATIENCE_S, Cluster, background, eventually, wait_until

from . import wire
from .million import check_memory_and_restart

WARMUP_S = 2
# The first run with an event, which shows how long it takes.
TRIAL_S = 15
# The p99 of a run of a few seconds varies by half, so a short event gets as many rounds as fit into this time.
MEASURED_S = 30
# The sessions or watches at one node, and for how long they are measured.
CROWD, CROWD_S = 10_000, 10
pytestmark = pytest.mark.timed


@pytest.fixture
def cluster():
    with Cluster(on_disk=True, compare_digests=False) as cluster:
        yield cluster


def fill(cluster, thousands):
    with wire.Connection(cluster.admin, cluster.leader()) as connection:
        for number in range(thousands):
            parent = f"/parent-{number:06}"
            paths = [parent, *(f"{parent}/znode-{number * 1000 + child:07}" for child in range(1, 1000))]
            for batch in (paths[:500], paths[500:]):
                reply = connection.ask(wire.MULTI, wire.multi((wire.CREATE, wire.create(path, b"v" * 100)) for path in batch))
                assert reply == ("ok", [(wire.CREATE, 0, path) for path in batch])
    wait_until("all znodes on all nodes", lambda: len({node.status()["znodes"] for node in cluster}) == 1)


@pytest.mark.release
def test_a_million_znodes_take_little_memory_and_load_quickly(cluster, scaled):
    thousands = scaled(1000)

    def check_serves(node):
        with wire.Connection(cluster.admin, node) as connection:
            assert connection.ask(wire.GET_ALL_CHILDREN_NUMBER, wire.text(f"/parent-{thousands - 1:06}")) == ("ok", 999)

    check_memory_and_restart(cluster, thousands * 1000, 400, lambda: fill(cluster, thousands), check_serves)


def bench_at(nodes):
    return "bench zk --tls --servers " + ",".join(node.address("zookeeper_tls") for node in nodes)


def bench(nodes, seconds, flags=""):
    return nodes[0].cluster.admin.json(f"{bench_at(nodes)} --clients 100 --duration {seconds} --warmup {WARMUP_S} {flags}")


def log_of(node):
    return node.groups()["coordination"]


def take_snapshots(nodes):
    for reply in [background(node.cluster.admin.request, "POST", "/commands/snapshot", None, node) for node in nodes]:
        print(f"a snapshot of {reply.result().ok().json()['snapshot_size'] / 1e6:.0f} MB")


def all_but_a_follower(cluster):
    return cluster.others(cluster.others(cluster.leader())[0])


# Each event is prepared, yields a function that lasts as long as the event, and is cleared. The load's clients are at `nodes`.
@contextlib.contextmanager
def snapshots(cluster, nodes):
    yield lambda: take_snapshots(nodes)


@contextlib.contextmanager
def follower_returns(cluster, nodes, by_snapshot):
    leader, (follower,) = cluster.leader(), cluster.others(*nodes)
    if not by_snapshot:
        # No snapshot is due soon afterwards, so the log is kept.
        take_snapshots(cluster)
    had = log_of(follower)["last"]
    follower.kill()

    def miss_writes():
        bench(nodes, 3)
        if by_snapshot:
            take_snapshots(nodes)
        return not by_snapshot or log_of(leader)["base"] > had

    # The log keeps some entries from before a snapshot, so a slow machine has to write for longer.
    wait_until("enough missed writes", miss_writes)
    print(f"{follower} has missed {log_of(leader)['last'] - had} entries")

    def has_caught_up():
        applied = log_of(leader)["applied"]
        time.sleep(0.05)
        return log_of(follower)["applied"] >= applied

    def catch_up():
        follower.start()
        eventually(lambda: wait_until(f"{follower} to catch up", has_caught_up), OSError, KeyError)
        assert (log_of(leader)["base"] > had) == by_snapshot

    yield catch_up


@contextlib.contextmanager
def sessions(cluster, nodes):
    """Each reads once in ten seconds."""
    load = f"--clients {CROWD} --rate {CROWD // 10} --reads 100 --keys 1 --warmup 0 --duration {WARMUP_S + TRIAL_S + 5}"
    crowd = background(cluster.quorate, f"{bench_at(nodes[:1])} {load}")
    wait_until(f"{CROWD} sessions", lambda: nodes[0].status()["connections"] >= CROWD)
    yield lambda: time.sleep(CROWD_S)
    # It closes its sessions, whose expiry would be a load on the next run.
    crowd.result(PATIENCE_S)


@contextlib.contextmanager
def watches(cluster, nodes):
    """One client waits for znodes that nobody creates."""
    with wire.Connection(cluster.admin, nodes[0]) as client:
        for number in range(CROWD):
            assert client.ask(wire.EXISTS, wire.text(f"/unborn-{number}") + wire.flag(True)) == ("error", -101)
        yield lambda: time.sleep(CROWD_S)
        client.ask(wire.CLOSE_SESSION)


@pytest.mark.parametrize(("event", "choose_nodes"), [
    pytest.param(snapshots, list, id="snapshots"),
    pytest.param(functools.partial(follower_returns, by_snapshot=False), all_but_a_follower, id="catch-up-by-log"),
    pytest.param(functools.partial(follower_returns, by_snapshot=True), all_but_a_follower, id="catch-up-by-snapshot"),
    pytest.param(sessions, list, id="sessions"),
    pytest.param(watches, list, id="watches"),
])
def test_an_event_at_most_doubles_the_p99_at_half_the_maximum_rate(cluster, scaled, event, choose_nodes):
    """Runs without and with the event alternate. They are as long as the event, so that their p99 is not that of a quiet time."""
    fill(cluster, scaled(1000))
    rate = f"--rate {int(bench(choose_nodes(cluster), scaled(10))['operations_per_second'] / 2)}"

    def bench_with_event(seconds):
        nodes = choose_nodes(cluster)
        with event(cluster, nodes) as happen:
            load = background(bench, nodes, seconds, rate)
            time.sleep(WARMUP_S)
            began = time.monotonic()
            happen()
            return time.monotonic() - began, load.result()

    seconds = max(3, round(bench_with_event(scaled(TRIAL_S))[0]))
    quiet_ms, busy_ms = [], []
    for _ in range(scaled(max(3, MEASURED_S // seconds))):
        quiet_ms.append(bench(choose_nodes(cluster), seconds, rate)["p99_ms"])
        busy_ms.append(bench_with_event(seconds)[1]["p99_ms"])
    print(f"p99 in ms, with {rate} for {seconds} s: {quiet_ms} without the event, {busy_ms} with it")
    assert statistics.median(busy_ms) <= 2 * statistics.median(quiet_ms)
