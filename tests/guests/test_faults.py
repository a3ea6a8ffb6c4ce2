"""What clients and operators see when a guest loses a node, its upstream server, the majority, or all replicas."""

import select
import socket
from pathlib import Path

import pytest

from tests.cluster.groups import lead
from tests.harness import PATIENCE_S, Cluster, LocalCluster, User, faults, processes, step, tools, wait_until
from tests.harness.browser import Browser
from tests.workloads.guests import connect

from .replicas import MODULES, edge, expose_guests, protected, replicas_of, report_of

pytestmark = pytest.mark.needs(tools.GUESTS)


@pytest.fixture
def replicas(cluster, ann):
    ann.quorate(f"guest run kv {MODULES}/kv.wasm --port 7100 --durability memory")
    return replicas_of(cluster, "kv")


def test_a_guest_uses_redis_while_each_node_is_killed_in_turn():
    """proxy.wat knows neither TLS nor logins, so this needs the cluster of `up`."""
    with LocalCluster() as cluster:
        cluster.admin.redis().set("n", 0)
        cluster.quorate(f"guest run proxy {Path(__file__).with_name('proxy.wat')} --port 4020 --upstream {cluster.addresses('redis')} --record")
        with edge(cluster.admin, "proxy", 4010) as lines:
            for node in cluster:
                wait_until("the whole chain", lambda: all(it.status()["redis"]["state"] == "serving" for it in cluster))
                with faults.killed(node):
                    assert lines.ask("INCR n") == f":{node.id}"
                    protected(cluster, "proxy")
            primary, _ = replicas_of(cluster, "proxy")
            assert lines.ask("PING") == "+PONG"
            lines.socket.shutdown(socket.SHUT_WR)
            assert lines.file.read() == b""
        assert cluster.quorate("guest logs proxy --follow 2>&1") == "INCR n\n" * 3 + "PING\nproxy has ended: it exited with code 0\n"
        (recording,) = primary.data_dir.glob("guests/proxy.*/recording")
        assert "PING" in cluster.quorate(f"guest replay {recording}")
        cluster.quorate("guest stop proxy")
        wait_until("the removal of its files", lambda: not list(cluster.data_dir.glob("n*/guests/proxy.*")))


def test_a_slow_reader_gets_every_byte_across_a_failover(cluster, replicas):
    value = bytes(range(251)) * 2000
    User().redis(f"{replicas[0].host.address}:7100", protocol=2).set("big", value)
    for fault in faults.in_turn(2):
        primary, _ = replicas_of(cluster, "kv")
        with connect(cluster.others(primary)[0], 7100) as lines:
            lines.socket.sendall(b"GET big\r\n" * 40)
            lines.socket.shutdown(socket.SHUT_WR)
            first = lines.file.read(1000)
            with fault(primary):
                assert (first + lines.file.read()).split(b"$%d\r\n%s\r\n" % (len(value), value)) == [b""] * 41


@pytest.mark.needs(tools.CHROMIUM)
@pytest.mark.slow
def test_status_metrics_and_the_dashboard_show_the_replicas(cluster, ann, replicas):
    primary, backup = replicas
    assert [(it["name"], it["state"]) for it in ann.json("guest list")] == [("kv", "protected")]
    assert "protected" in cluster.quorate("status")
    assert cluster[1].metrics()['quorate_guest_replicas{guest="kv"}'] == 2
    cluster.quorate("backup --to backup --unencrypted-secrets --allow-incomplete")
    with Browser() as browser, browser.page() as page:
        page.log_in(cluster.admin, "guests", at=backup)
        page.wait("both replicas", "document.querySelectorAll('#guests-all .good').length === 2", PATIENCE_S)
        with faults.cut(primary):
            page.wait("the failover", "document.querySelector('#guests-changes').textContent.includes('took over')", PATIENCE_S)
        assert not page.problems
    primary, _ = replicas_of(cluster, "kv")
    cluster.kill(*cluster.others(primary))
    assert "kv is unprotected: " in ann.quorate("guest list 2>&1")


def test_no_replica_answers_without_a_majority_and_a_guest_without_durability_starts_again(cluster, replicas):
    """VM-5, VM-8"""
    clients = []
    for node in replicas:
        with node.host.enter():
            clients.append(connect(node, 7100))
        assert clients[-1].ask("PING") == "+PONG"
    with step("no majority"), faults.cut(replicas[0]), faults.cut(replicas[1]):
        for client in clients:
            client.send("INCR split")
        assert not select.select([client.socket for client in clients], [], [], 3)[0], "a replica has answered"
    assert sorted(client.read() for client in clients) == [":1", ":2"]
    assert protected(cluster, "kv")["restarts"] == 0
    with step("a blackout, which damages one copy of the module"), faults.killed(*cluster):
        next(cluster[1].data_dir.glob("guests/kv.*/*.wasm")).write_text("damaged")
    assert protected(cluster, "kv")["restarts"] == 1
    assert connect(cluster[1], 7100).ask("DBSIZE") == ":0"


def test_a_guest_runs_on_workers_while_its_client_stays_at_a_voter():
    def prepare(node):
        expose_guests(node)
        if node.id in (2, 3):
            node.configure({"guests": None})

    def placed():
        report = report_of(cluster[1], "chat")
        nodes = [cluster[report[role]] for role in ("primary", "backup") if report[role]]
        return len(nodes) == 2 and all(it.is_well for it in nodes) and nodes

    def talk(number):
        """The room numbers its messages, so the reply shows that the guest has kept its state."""
        assert client.ask("hello") == f"[{number}] ada: hello"

    with Cluster(workers=5, prepare=prepare) as cluster:
        ann, workers = cluster.add_user("ann", "guests"), cluster.workers
        ann.quorate(f"guest run chat {MODULES}/chat.wasm --port 4000")
        client = connect(cluster[1], 4000)
        assert client.ask("ada").startswith("* welcome")
        with step("only a few workers host it"):
            wait_until("three hosts among the workers", lambda: sum(bool(report_of(it, "chat")) for it in workers) == 3)
            talk(1)
            refusal = ann.request("DELETE", "/guests/chat", at=workers[0]).json()
            assert refusal["code"] == 421 and f"n1 at {cluster[1].address('admin')}" in refusal["error"]
        with step("it moves to any worker"):
            target = next(it for it in workers if not report_of(it, "chat"))
            ann.quorate(f"guest move chat --to {target.id}")
            primary, backup = wait_until("two replicas", placed)
            assert primary is target
            talk(2)
        lead(cluster[2])
        with step("it outlasts its worker and the leader"), faults.killed(cluster[2], primary):
            talk(3)
            assert wait_until("two replicas", placed)[0] is backup
        with step("a frozen primary halts when it returns"):
            cluster.wait_until_healthy()
            ann.quorate(f"guest move chat --to {workers[0].id}")
            replica = report_of(workers[0], "chat")["pid"]
            with faults.frozen(workers[0]):
                talk(4)
                wait_until("two replicas", placed)
            wait_until("the end of the old primary", lambda: not processes.is_alive(replica))
            wait_until("two replicas", placed)
            talk(5)
        with step("stopping it frees the workers"):
            assert report_of(cluster[1], "chat")["restarts"] == 0
            ann.quorate("guest stop chat")
            wait_until("workers without guests", lambda: not any(report_of(it, "chat") for it in workers))
