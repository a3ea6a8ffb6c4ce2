"""Debian's zkCli.sh prints what it prints with ZooKeeper's own server, and `quorate zk` and `quorate bench` do their work."""

import json
import re
import subprocess

import pytest

from tests.harness import PATIENCE_S, faults, tools, wait_until

# Debian's class path lacks what TLS needs.
JARS = ":".join(f"/usr/share/java/{it}.jar" for it in ("zookeeper", "netty-codec", "netty-resolver", "netty-transport-native-unix-common"))
BOB = "bob:ikIaKsbtGweaHnb/jKn7OHqbunM="
# The commands of two sessions, and the lines that each prints.
FIRST_SESSION = [
    ('create /cli "hello world"', "Created /cli"),
    ("get /cli", "hello world"),
    ("set /cli two",),
    ("stat /cli", "cversion = 0", "dataVersion = 1", "aclVersion = 0", "ephemeralOwner = 0x0", "dataLength = 3", "numChildren = 0"),
    ("get -w /cli", "two"),
    ("set /cli three", "WatchedEvent state:SyncConnected type:NodeDataChanged path:/cli"),
    ("sync /cli", "Sync is OK"),
    ("create -s /cli/s- x", "Created /cli/s-0000000000"),
    ("create -s /cli/s- y", "Created /cli/s-0000000001"),
    ("create -e /cli/e z", "Created /cli/e"),
    ("ls /cli", "[e, s-0000000000, s-0000000001]"),
    ("ls -R /cli", "/cli", "/cli/e", "/cli/s-0000000000", "/cli/s-0000000001"),
    ("getAcl /cli", "'world,'anyone", ": cdrwa"),
    ("create /cli/secret s", "Created /cli/secret"),
    ("addauth digest bob:pw",),
    (f"setAcl /cli/secret digest:{BOB}:cdrwa",),
    ("getAcl /cli/secret", f"'digest,'{BOB}", ": cdrwa"),
    ("get /cli/secret", "s"),
]
SECOND_SESSION = [
    ("ls /cli", "[s-0000000000, s-0000000001, secret]"),
    ("delete /cli/s-0000000000",),
    ("delete /cli/nope", "Node does not exist: /cli/nope"),
    ("delete /cli", "Node not empty: /cli"),
    ("set -v 9 /cli/s-0000000001 w", "version No is not valid : /cli/s-0000000001"),
    ("ls /cli", "[s-0000000001, secret]"),
    ("get /cli/secret", "Insufficient permission : /cli/secret"),
    ("addauth digest bob:pw",),
    ("deleteall /cli",),
    ("ls /cli", "Node does not exist: /cli"),
]
NOISE = re.compile(r"^($|Connecting to|Welcome to|JLine|WATCHER|[0-9-]+ [0-9:,]+ \[|[cmp]Zxid|[cm]time)|SyncConnected type:None|state:Closed|SLF4J|WARN|INFO")


@pytest.fixture(scope="module")
def app(shared):
    return shared.add_user("app", "zookeeper")


@pytest.mark.needs(tools.ZKCLI)
def test_zkcli_prints_what_it_prints_with_zookeeper(shared, app):
    for session in (FIRST_SESSION, SECOND_SESSION):
        typed = "".join(f"{command}\n" for command, *_ in session) + "quit\n"
        printed = app.run(f"JVMFLAGS='-XX:TieredStopAtLevel=1 -cp {JARS}' zkCli.sh -server {shared.addresses('zookeeper')} 2>&1", input=typed).stdout
        assert sorted(line for line in printed.splitlines() if not NOISE.search(line)) == sorted(line for _, *lines in session for line in lines), printed


def test_the_verbs_of_quorate_zk_have_their_output_and_exit_codes(app):
    for arguments, code, text in [
        ("create /own hello", 0, "/own"), ("create /own hello", 1, "exists"), ("get /own", 0, "hello"),
        ("set /own 'good evening'", 0, ""), ("set /own x -v 9", 1, "version"), ("get /own --json", 0, "good evening"),
        ("create /own/s- x --sequential", 0, "/own/s-0000000000"), ("ls /own", 0, "s-0000000000"), ("stat /own", 0, "1"),
        ("rm /own", 1, "children"), ("rm --recursive /own", 0, ""), ("get /own", 1, "no such"),
        ("--servers 127.0.0.1:1 get /", 69, "help"), ("nonsense", 64, "Usage"),
    ]:
        done = app.run(f"quorate zk {arguments}", code)
        assert text in done.stdout + done.stderr, arguments


def test_rm_r_removes_a_large_tree_in_pipelines_and_says_what_it_has_left(app):
    with app.zookeeper() as session:
        paths = ["/tree", *(f"/tree/{number}" for number in range(50)), *(f"/tree/{number % 50}/{number}" for number in range(2_000))]
        for created in [session.create_async(path) for path in paths]:
            created.get()
        app.fails("quorate zk rm -r /tree --version 7", "version", "nothing was changed")
        assert session.exists("/tree/0/0")
        app.quorate("zk set-acl /tree/7 world:anyone:ra")
        app.fails("quorate zk rm -r /tree", "a part may have been removed")
        assert session.get_children("/tree") == ["7"]
        app.quorate("zk set-acl /tree/7 world:anyone:cdrwa")
        assert app.quorate("zk rm -r /tree").strip() == "42 removed"
        app.fails("quorate zk rm -r /tree", "no such")


def test_bench_zk_runs_a_load(app):
    assert app.json("bench zk --clients 10 --in-flight 4 --reads 50 --duration 1 --warmup 1")["operations_per_second"] > 0


@pytest.mark.parametrize(("fault", "seconds"), [(faults.killed, 5), pytest.param(faults.cut, 30, marks=pytest.mark.long)])
def test_bench_failover_loses_no_acknowledged_write(cluster, fault, seconds):
    app, leader = cluster.add_user("app", "zookeeper"), cluster.leader()
    with app.zookeeper() as session:
        bench = app.spawn(f"quorate bench failover --duration {seconds}s --json", stderr=subprocess.PIPE)
        wait_until("the first writes", lambda: bench.poll() is not None or session.exists(f"/quorate-failover-{bench.pid}/10"))
    with fault(leader):
        assert bench.poll() is None, f"the benchmark has ended before the failure: {bench.communicate()}"
        printed, errors = bench.communicate(timeout=PATIENCE_S)
    assert bench.returncode == 0, printed + errors
    report = json.loads(printed)
    assert report["lost"] == [] and "longest_gap_ms" in report
