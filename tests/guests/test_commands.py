"""`quorate guest` as a user types it: bad modules, bad requests, and what the cluster reports."""

import contextlib
import gzip
import socket
from pathlib import Path

import pytest

from tests.harness import PATIENCE_S, Cluster, ManualCluster, eventually, step, tools
from tests.harness.network import TEST_ADDRESS, Host
from tests.workloads.guests import connect

from .replicas import MODULES, ask_for_backup, expose_guests, protected, replicas_of

pytestmark = pytest.mark.needs(tools.GUESTS)
START = '(module (memory (export "memory") 1) (func (export "_start") %s))'
# It has a start section, so it cannot be captured. It sleeps, and never accepts.
SLEEPER = """(module (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1) (func $init (i64.store (i32.const 24) (i64.const 1000000000000))) (start $init)
  (func (export "_start") (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 128)))))"""
GREETING = b"QRTG\x01\x01\0\0\0\x02kv".ljust(80, b"\0")


@pytest.fixture(scope="module")
def ann():
    with Cluster(prepare=expose_guests) as cluster:
        ann = cluster.add_user("ann", "guests")
        ann.shell(f"cp {MODULES}/kv.wasm .; quorate guest run kv kv.wasm --port 7100")
        yield ann


@pytest.mark.parametrize(("text", "cause"), [
    pytest.param(START % "unreachable", "crashed", id="trap"),
    pytest.param(START % "(loop (br 0))", "endless loop", id="loop"),
    pytest.param(START.replace("1", "10000") % "", "Raise --memory", id="greedy"),
    pytest.param("Dear reader", "cannot run as a guest", id="prose"),
])
def test_a_bad_guest_ends_with_its_cause(ann, text, cause):
    (ann.home / "bad").write_text(text)
    # The command succeeds if the guest gets a backup before it ends. On a starved machine, it stops waiting first.
    assert ann.run("quorate guest run bad bad --port 7300 --cpu 1").returncode in (0, 1, 2)
    assert cause in ann.quorate("guest logs bad --follow 2>&1")


@pytest.mark.parametrize(("command", "code", "cause"), [
    ("run kv kv.wasm --port 7101", 1, "is running"),
    ("run other kv.wasm --port 7100", 1, "`kv` has this port"),
    ("run ../up kv.wasm --port 7101", 64, "letters"),
    ("run other kv.wasm --port 7101 --upstream nowhere", 64, "HOST:PORT"),
    ("run other missing.wasm --port 7101", 65, "No such file"),
    ("stop other", 1, "no guest of this name"),
    ("move kv --to 9", 1, "n9 is not a member"),
])
def test_a_bad_command_is_refused(ann, command, code, cause):
    ann.fails(f"quorate guest {command}", cause, code=code)


@pytest.mark.parametrize("garbage", [b"x" * 80, GREETING + b"\xff" * 4, GREETING + b"\0\0\0\x02\x05\x01"], ids=["greeting", "length", "frame"])
def test_garbage_at_the_port_for_edges_ends_only_its_own_connection(ann, garbage):
    primary, _ = replicas_of(ann.cluster, "kv")
    with connect(primary, 7100) as client, connect(primary, 7600) as stranger:
        pid = protected(ann.cluster, "kv")["pid"]
        stranger.socket.sendall(garbage)
        assert stranger.file.read() == b""
        assert client.ask("PING") == "+PONG" and protected(ann.cluster, "kv")["pid"] == pid


def test_what_a_guest_lacks_is_named(ann):
    (ann.home / "sleeper").write_text(SLEEPER)
    ann.fails("quorate guest run sleeper sleeper --port 7500", "cannot be durable", "`--durability memory`", code=1)
    assert "descriptor 3" in ann.quorate("guest run sleeper sleeper --port 7500 --durability memory 2>&1")
    saved = ask_for_backup(ann.cluster, "GET", "/sleeper").ok()
    assert "memory cannot be captured" in saved.headers["Quorate-Omitted"]
    ann.quorate("guest stop sleeper")
    assert ask_for_backup(ann.cluster, "PUT", "/sleeper", saved.body).status == 200
    with step("an earlier build ran it from memory, although it had asked for `always`"):
        ann.quorate("guest stop sleeper")
        in_memory, always = b"\2\2\3\1\0", b"\2\2\1\1\0"
        body = saved.body.replace(in_memory, always, 1)
        refusal = ask_for_backup(ann.cluster, "PUT", "/sleeper", body)
        assert refusal.status == 400 and b"--durability memory" in refusal.body
        assert ask_for_backup(ann.cluster, "PUT", "/sleeper?durability=memory", body).status == 200


def test_files_are_deleted_only_on_request(ann):
    def wait_for_end():
        assert "crashed" in ann.quorate("guest logs owner --follow 2>&1")

    (ann.home / "trap").write_text(START % "unreachable")
    ann.shell("mkdir -p files; echo order >files/notes")
    ann.run("quorate guest run owner trap --port 7700 --files files")
    wait_for_end()
    for command in ("run owner kv.wasm --port 7700", "stop owner"):
        ann.fails(f"quorate guest {command}", "(/notes)", "guest upgrade owner", "--discard-files", code=1)
    ann.quorate("guest upgrade owner kv.wasm")
    ann.fails("quorate guest stop owner", "(/notes)", "--discard-files", code=1)
    assert ann.shell("quorate guest cp owner:/notes kept; cat kept") == "order\n"
    ann.quorate("guest stop owner --discard-files")
    ann.run("quorate guest run owner trap --port 7700 --files files")
    wait_for_end()
    ann.quorate("guest run owner kv.wasm --port 7700 --discard-files")
    ann.quorate("guest stop owner")


def test_a_restored_guest_reaches_its_upstream_only_on_request():
    with Cluster(1, prepare=expose_guests) as cluster, socket.create_server((TEST_ADDRESS, 0)) as server:
        upstream, repository = f"{TEST_ADDRESS}:{server.getsockname()[1]}", "--repository repository --password-file password"
        cluster.admin.shell(f"""quorate guest run proxy {Path(__file__).with_name("proxy.wat")} --port 7100 --upstream {upstream}
            echo a long password for the backups >password; quorate backup {repository}; quorate guest stop proxy""")

        def is_reached(timeout_s):
            server.settimeout(timeout_s)
            with eventually(lambda: connect(cluster[1], 7100), OSError) as client, contextlib.suppress(TimeoutError):
                client.send("PING")
                with server.accept()[0] as connection:
                    return connection.recv(4) == b"PING"
            return False

        for part in ("--finish", "--guest proxy"):
            cluster.admin.fails(f"quorate restore {repository} {part}", upstream, "--upstream keep", "--upstream none", code=1)
        cluster.quorate(f"restore {repository} --finish --upstream none")
        assert not is_reached(2)
        cluster.admin.shell(f"quorate guest stop proxy; quorate restore {repository} --guest proxy --upstream keep")
        assert is_reached(PATIENCE_S)


def test_a_guest_that_an_earlier_build_saved_continues(ann):
    """It tells each client its number, which it keeps on its stack."""
    saved = gzip.decompress((Path(__file__).parent / "formats/saved-1.gz").read_bytes())
    assert ask_for_backup(ann.cluster, "PUT", "/old", saved).status == 200
    protected(ann.cluster, "old")
    assert connect(ann.cluster[1], 7200).read() == "3"


@pytest.mark.parametrize(("options", "cause"), [
    ({"config": {"guests.program": "absent"}}, "quorate-guest is not at"),
    ({"init": "--services etcd"}, "guests are off"),
])
def test_a_node_that_cannot_run_guests_says_why(options, cause):
    with Cluster(1, **options) as cluster:
        cluster.admin.fails(f"quorate guest run kv {MODULES}/kv.wasm --port 7100", cause, code=78)


def test_a_node_without_users_takes_no_guest_from_another_host():
    """Only a set-up by hand has an open admin port."""
    host = Host.create("10.78.0.1")

    def prepare(node):
        node.configure({"guests.listen": node.address("guests"), "members.0.admin": f"0.0.0.0:{node.port('admin')}"})

    with ManualCluster(1, prepare=prepare) as cluster, host.enter():
        stranger = cluster.admin.but(variables={"QUORATE_CLUSTER": f"{TEST_ADDRESS}:{cluster[1].port('admin')}"})
        stranger.fails(f"quorate guest run kv {MODULES}/kv.wasm --port 7100", "only the node's own Unix user", code=1)
        assert "there are no guests" in stranger.quorate("guest list 2>&1")
