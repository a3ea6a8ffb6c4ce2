"""Operates guests as a user does, with TLS between the members: commands, limits, refusals, the dashboard, and the loss of
a majority (VM-5) and of all replicas (VM-8). The script ends with `N passed, M failed`.
"""

import contextlib
import json
import select
import socket
import sys
from pathlib import Path

from guest_cluster import ACCESS, DIRECT, IDS, GuestCluster, Lines, Record, arguments, wait_until

# isort: split
from browser import Browser

START = '(module (memory (export "memory") 1) (func (export "_start") %s))'
BAD_GUESTS = {
    "trap": (START % "unreachable", "crashed"),
    "loop": (START % "(loop (br 0))", "endless loop"),
    "greedy": (START.replace("1", "10000") % "", "Raise --memory"),
    "prose": ("Dear reader", "cannot run as a guest"),
}


def upstream(cluster: GuestCluster) -> None:
    cluster.client(1).set("n", 0)
    cluster.chain()
    cluster.guest("run", "proxy", Path(__file__).with_name("proxy.wat"), "--port", 7200, "--upstream", cluster.everywhere(6379), "--record")
    cluster.start_edge("proxy", 7200)
    lines = Lines("127.0.0.1", 7200)
    for i in IDS:
        with cluster.fault("kill -9", i):
            assert lines.ask("INCR n") == f":{i}"
            cluster.protected("proxy")
        cluster.chain()
    primary = cluster.protected("proxy")["primary"]
    assert lines.ask("PING") == "+PONG"
    lines.socket.shutdown(socket.SHUT_WR)
    assert lines.file.read() == b""
    assert cluster.guest("logs", "proxy", "--follow") == "INCR n\n" * 3 + "PING\nproxy has ended: it exited with code 0\n"
    (recording,) = cluster.folder.glob(f"n{primary}/guests/proxy.*/recording")
    assert "PING" in cluster.quorate("guest", "replay", str(recording))
    cluster.guest("stop", "proxy")
    wait_until("the removal of its files", lambda: not list(cluster.folder.glob("n*/guests/proxy.*")))


def bad_guests(cluster: GuestCluster) -> None:
    for name, (text, cause) in BAD_GUESTS.items():
        (cluster.scratch / name).write_text(text)
        with contextlib.suppress(AssertionError):  # It may get a backup before it ends.
            cluster.guest("run", "bad", cluster.scratch / name, "--port", 7300, "--cpu", 1, code=1)
        assert cause in (said := cluster.guest("logs", "bad", "--follow")), said
    cluster.guest("stop", "bad")


def refusals(cluster: GuestCluster) -> None:
    module = cluster.modules / "kv.wasm"
    for code, cause, *command in (
        (1, "is running", "run", "kv", module, "--port", 7101),
        (1, "`kv` has this port", "run", "other", module, "--port", 7100),
        (64, "letters", "run", "../up", module, "--port", 7101),
        (64, "HOST:PORT", "run", "other", module, "--port", 7101, "--upstream", "nowhere"),
        (65, "No such file", "run", "other", "missing.wasm", "--port", 7101),
        (1, "no guest of this name", "stop", "other"),
        (1, "n9 is not a member", "move", "kv", "--to", 9),
    ):
        assert cause in (said := cluster.guest(*map(str, command), code=code)), said
    greeting = b"QRTG\x01\x01\0\0\0\x02kv".ljust(80, b"\0")
    for garbage in (b"x" * 80, greeting + b"\xff" * 4, greeting + b"\0\0\0\x02\x05\x01"):
        stranger = Lines(cluster.address(cluster.protected("kv")["primary"]), 7600)
        stranger.socket.sendall(garbage)
        assert stranger.file.read() == b""


def slow_reader(cluster: GuestCluster) -> None:
    primary, value = cluster.protected("kv")["primary"], bytes(range(251)) * 2000
    other = primary % 3 + 1
    cluster.client(other, port=7100, protocol=2).set("big", value)
    lines = Lines(cluster.address(other), 7100)
    lines.socket.sendall(b"GET big\r\n" * 40)
    lines.socket.shutdown(socket.SHUT_WR)
    first = lines.file.read(1000)
    with cluster.fault("kill -9", primary):
        assert first + lines.file.read() == b"$%d\r\n%s\r\n" % (len(value), value) * 40


def observing(cluster: GuestCluster) -> None:
    report, admin = cluster.protected("kv"), f"{cluster.address(1)}:8080"
    assert [(it["name"], it["state"]) for it in json.loads(cluster.guest("list", "--json"))] == [("kv", "protected")]
    assert "protected" in cluster.quorate("status", "--admin", cluster.everywhere(8080))
    assert b'quorate_guest_replicas{guest="kv"} 2' in DIRECT.open(f"http://{admin}/metrics").read()
    cluster.chain()
    cluster.quorate("backup", "--admin", admin, "--to", str(cluster.scratch / "backup"))
    with Browser() as browser, browser.page() as page:
        page.go(f"http://{cluster.address(report['backup'])}:8080/#guests")
        page.wait("both replicas", "document.querySelectorAll('#guests-all .good').length === 2", 60)
        with cluster.fault("kill -9", report["primary"]):
            page.wait("the failover", "document.querySelector('#guests-changes').textContent.includes('took over')", 60)
        assert not page.problems, page.problems


def no_majority(cluster: GuestCluster) -> None:
    report = cluster.protected("kv")
    clients = []
    for i in (report["primary"], report["backup"]):
        with cluster.network.at(i):
            clients.append(Lines("127.0.0.1", 7100))
        assert clients[-1].ask("PING") == "+PONG"
    with cluster.fault("cut off", report["primary"]), cluster.fault("cut off", report["backup"]):
        for client in clients:
            client.send("INCR split")
        assert not select.select([client.socket for client in clients], [], [], 3)[0], "a replica answered"
    assert sorted(client.read() for client in clients) == [":1", ":2"]


def blackout(cluster: GuestCluster) -> None:
    assert cluster.protected("kv")["restarts"] == 0
    cluster.kill(*IDS)
    next(cluster.folder.glob("n1/guests/kv.*/*.wasm")).write_text("damaged")
    cluster.start(*IDS)
    assert cluster.protected("kv")["restarts"] == 1
    assert Lines(cluster.address(1), 7100).ask("DBSIZE") == ":0"


def unprepared(cluster: GuestCluster) -> None:
    cluster.found(settings='program = "absent"\n')
    run = ("run", "kv", cluster.modules / "kv.wasm", "--port", 7100)
    assert "only the node's own Unix user" in cluster.guest(*run, code=1)
    assert "there are no guests" in cluster.guest("list")
    cluster.found(settings='program = "absent"\n' + ACCESS)
    assert "quorate-guest is not at" in cluster.guest(*run, code=78)
    cluster.create(ACCESS)
    assert "guests are off" in cluster.guest(*run, code=78)


def main() -> int:
    cluster, record = GuestCluster(arguments(__doc__).parse_args()), Record()
    cluster.found(tls=True)
    record.case("a guest uses Redis while each node is killed in turn", upstream, cluster)
    cluster.run("kv", 7100, "--durability", "memory")
    record.case("bad guests end with their cause", bad_guests, cluster)
    record.case("bad requests are refused", refusals, cluster)
    record.case("a slow reader gets every byte across a failover", slow_reader, cluster)
    record.case("status, metrics, backup and dashboard", observing, cluster)
    record.case("without a majority, no replica answers", no_majority, cluster)
    record.case("after a blackout, a guest without durability starts again", blackout, cluster)
    record.case("a node that cannot run guests says why", unprepared, cluster)
    return int(record.close())


sys.exit(main())
