"""etcd's clients while nodes fail or restart: nothing is lost, applied twice or stale, and clients at the other nodes see no error."""

import contextlib
import json
import random
import subprocess
import time

import pytest

from tests.harness import PATIENCE_S, Cluster, b64, eventually, faults, step, unb64, wait_until
from tests.zookeeper.outside import CLIENTS, installed

from .once import Clerks, Undisturbed, Watchers
from .reference import THREADS

long, timed, release = pytest.mark.long, pytest.mark.timed, pytest.mark.release
needs_go = pytest.mark.needs(installed("etcd-go", "go"))


@pytest.fixture
def cluster():
    with Cluster(init="--services etcd", config=THREADS) as cluster:
        yield cluster


def agreed_leader(cluster):
    """Waits until the nodes without a fault serve, and follow the same one of them."""

    def leader_at(node):
        with cluster.admin.etcd(node, timeout=10) as gateway:
            gateway.get("none")
            return int(gateway.call("maintenance/status").get("leader", 0))

    def ask():
        leader, *others = {leader_at(node) for node in cluster if node.is_well}
        assert leader and not others and cluster[leader].is_well
        return cluster[leader]

    return eventually(ask)


@pytest.mark.parametrize("rounds", [3, pytest.param(24, marks=release), pytest.param(400, marks=long)])
def test_writes_and_events_happen_exactly_once(cluster, scaled, rounds):
    """The leader fails in two rounds of three."""
    pause_s = 0.1 if rounds == 3 else 0
    with (Watchers(cluster, nodes=cluster.voters * (1 if pause_s else 3), roaming=True, timeout_s=3, pause_s=pause_s) as load,
          Clerks(cluster, nodes=cluster.voters[:2], roaming=True, pause_s=pause_s)):
        for number, fault in enumerate(faults.in_turn(scaled(rounds))):
            leader = agreed_leader(cluster)
            with fault(random.choice(cluster.others(leader)) if number % 3 == 2 else leader):
                # A write in flight can take seconds to fail, and the next failure must not wait for it.
                agreed_leader(cluster)
                time.sleep(0.5)
            time.sleep(0.5)
        agreed_leader(cluster)
        wait_until("100 acknowledged writes", lambda: len(load.stored) > 100)


@release
def test_a_watch_that_requires_a_leader_ends_on_a_follower_whose_disk_hangs():
    with Cluster(init="--services etcd", disks=True) as cluster:
        leader = agreed_leader(cluster)
        follower = cluster.others(leader)[0]
        with cluster.admin.etcd(follower) as watcher, cluster.admin.etcd(leader) as writer:
            watcher.headers["Grpc-Metadata-hasleader"] = "true"
            messages = watcher.watch(key=b64("ready"))
            assert next(messages)["result"]["created"]
            with faults.hanging_disk(follower, follower.data_dir / "log"):
                for number in range(500):
                    writer.put(str(number), "x")
                writer.put("ready", "yes")
                assert "no leader" in str(next(messages))


def fail_leader_unnoticed(cluster, fault, with_go):
    """Returns the seconds of the longest call."""
    leader = agreed_leader(cluster)
    first, second = cluster.others(leader)
    with Undisturbed(cluster, user=cluster.admin, nodes=[first, first, second, second], pause_s=0.001) as load:
        reports = []
        if with_go:
            line = f"{CLIENTS}/etcd-go/failover /go/{load.name}/ {first.address('etcd')} {second.address('etcd')}"
            go = cluster.admin.spawn(line, stdin=subprocess.PIPE, stderr=None)
            cluster.cleanup.callback(go.kill)
            assert go.stdout.readline() == "ready\n"
        time.sleep(random.uniform(0.05, 0.15))
        with fault(leader):
            agreed_leader(cluster)
            # The other nodes close their connections to a node that is silent for over a second. Some faults end before that.
            time.sleep(0 if fault is faults.killed else random.uniform(0, 1.5))
        agreed_leader(cluster)
        if with_go:
            reports = json.loads(go.communicate(timeout=PATIENCE_S)[0])
            assert reports and not [error for report in reports for error in report["errors"]]
            for operation in (it for report in reports for it in report["history"]):
                load.history.operations.append(operation | {"type": "ok", "client": 100 + operation["client"]})
    return max(load.calls_s + [report["longest_ns"] / 1e9 for report in reports])


@pytest.mark.parametrize(("with_go", "failures"), [
    pytest.param(False, [faults.cut, faults.killed], id="gateway"),
    pytest.param(True, [faults.frozen, faults.killed], id="go", marks=needs_go),
    pytest.param(True, [faults.frozen, faults.cut] * 50, id="100-silent-leaders", marks=[needs_go, long]),
])
def test_stock_clients_do_not_notice_a_failover(cluster, scaled, with_go, failures):
    """KV-4: clients at the followers repeat no call, and see no error."""
    for fault in failures[: scaled(len(failures))]:
        with step(f"the leader is {fault.__name__}"):
            print(f"the longest call took {fail_leader_unnoticed(cluster, fault, with_go):.2f} s")


@timed
@release
@needs_go
def test_a_killed_leader_delays_no_call_by_half_a_second(cluster, scaled):
    """KV-4"""
    pauses_s = sorted(fail_leader_unnoticed(cluster, faults.killed, with_go=True) for _ in range(scaled(100)))
    print(f"the longest call of a round: median {pauses_s[len(pauses_s) // 2]:.2f} s, at most {pauses_s[-1]:.2f} s")
    assert pauses_s[-1] < 0.5


@pytest.mark.parametrize("rounds", [1, pytest.param(10, marks=long)])
def test_a_deposed_leader_that_wakes_serves_no_stale_read(cluster, scaled, rounds):
    """KV-5"""
    app, count = cluster.add_user("app", "etcd:count"), 0

    def write_and_ask(writer, readers):
        nonlocal count
        count += 1
        writer.put("count", str(count))
        for reader in readers:
            reader.request("POST", "/v3/kv/range", json.dumps({"key": b64("count")}))

    def count_answers(readers):
        replies = [(reply.status, json.load(reply)) for reply in (reader.getresponse() for reader in readers)]
        assert all(status >= 500 or int(unb64(body["kvs"][0]["value"])) == count for status, body in replies), f"{count} was acknowledged before {replies}"
        return sum(status == 200 for status, _ in replies)

    for _ in range(scaled(rounds)):
        leader = agreed_leader(cluster)
        with contextlib.ExitStack() as opened, app.etcd(cluster.others(leader)[0]) as writer:
            readers = [opened.enter_context(app.etcd(leader)).connection for _ in range(8)]
            write_and_ask(writer, readers)
            assert count_answers(readers)
            with faults.frozen(leader):
                agreed_leader(cluster)
                time.sleep(2)
                # The reads wait in the leader's sockets.
                write_and_ask(writer, readers)
            answered = count_answers(readers)
            for _ in range(30):
                write_and_ask(writer, readers)
                answered += count_answers(readers)
            assert answered


@release
@needs_go
def test_a_rolling_restart_causes_no_error_in_the_go_client(cluster, scaled):
    """A node that stops first sends GOAWAY. The client never repeats a write that may have been taken."""
    app = cluster.add_user("app", "etcd:rolling/")
    with app.spawn(f"{CLIENTS}/etcd-go/writers {cluster.addresses('etcd')}", stdin=subprocess.PIPE, stderr=None) as writers:
        with app.etcd() as gateway:
            wait_until("the first write", lambda: gateway.get("rolling/0"))
        for _ in range(scaled(2)):
            leader = agreed_leader(cluster)
            for node in (*cluster.others(leader), leader):
                node.restart()
                agreed_leader(cluster)
                time.sleep(1)
        report = json.loads(writers.communicate(timeout=PATIENCE_S)[0])
    assert not report["errors"]
    with app.etcd() as gateway:
        assert [int(it["version"]) for it in gateway.call("kv/range", **gateway.range_of("rolling/"))["kvs"]] == report["acknowledged"]
