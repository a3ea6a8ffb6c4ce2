"""One guest goes through crashes, upgrades, a backup and a restore. The tests check what its program, ledger.rs, sees."""

import contextlib
import os
import socket
import time

import pytest

from tests.harness import MIB, PATIENCE_S, Cluster, faults, processes, step, tools, wait_until
from tests.workloads.guests import connect

from .replicas import ask_for_backup, assert_no_divergence, expose_guests, protected, replicas_of
from .solo import build_ledger

pytestmark = pytest.mark.needs(tools.GUESTS)
PORT = 7100


@pytest.fixture(scope="module", params=["wasm32-wasip1", pytest.param("wasm32-wasip2", marks=pytest.mark.release)])
def modules(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp(request.param)
    for version in ("1", "2", "broken"):
        build_ledger(folder, version, request.param)
    return folder


def ask(cluster, line):
    with connect(cluster[1], PORT) as lines:
        return lines.ask(line)


def crash(cluster, line):
    with connect(cluster[1], PORT) as lines, contextlib.suppress(ConnectionResetError):
        lines.send(line)
        assert lines.file.read() == b""


def fail_over(cluster):
    report = protected(cluster, "ledger")
    processes.kill(report["pid"])
    wait_until("a failover", lambda: protected(cluster, "ledger")["failovers"] > report["failovers"])


@pytest.mark.slow
def test_a_guest_gets_what_programs_expect_and_restarts_with_its_files(cluster, ann, modules):
    """VM-11"""
    with step("files, variables and a clock"):
        ann.shell("mkdir -p files/etc; printf hello > files/etc/motd; ln -s etc/motd files/link")
        said = ann.quorate(f"guest run ledger {modules}/1.wasm --port {PORT} --files files --env A=b --restart on-failure --cpu 1 2>&1")
        assert "cannot be captured" not in said
        protected(cluster, "ledger")
        answers = [ask(cluster, line) for line in ("cat /link", "env A", "reserve", "files", "add")]
        assert answers == ["hello", "b", "false", '["b", "three", "two"] some Err(NotFound)', "1 in memory, 1 in the file"]
        # Without a clock that advances, only the turn's budget of 240 readings would end the loop.
        assert int(ask(cluster, "work 20")) < 100
    with step("its files are copied out"):
        ann.quorate("guest cp ledger:/ copy")
        assert ann.shell("readlink copy/link; cat copy/count copy/link") == "etc/motd\n+hello"
        ann.fails("quorate guest cp ledger:/none none", "no such file", code=1)
        ann.fails("quorate guest cp ledger:/count copy/count", "exists", code=1)
    if "wasip2" in modules.name:
        with step("it learns the address of a client"), connect(cluster[2], PORT) as lines:
            host, port = lines.socket.getsockname()
            assert lines.ask("peer") == f"{host}:{port}"
    with step("the CPU limit applies to each request"), connect(cluster[1], PORT) as lines:
        lines.send("work 300\n" * 6 + "add")
        assert [lines.read() for _ in range(7)][-1] == "2 in memory, 2 in the file"
    with step("a client that stops reading does not block a backup"), connect(cluster[1], PORT) as lines:
        lines.send("flood")
        assert lines.file.read(1) == b"z"
        fail_over(cluster)
        assert lines.file.read(12 * MIB).count(b"z") == 12 * MIB
    with step("it restarts after a panic"):
        crash(cluster, "panic")
        assert ask(cluster, "add") == "1 in memory, 3 in the file"
        primary, _ = replicas_of(cluster, "ledger")
        (recording,) = primary.data_dir.glob("guests/ledger.*/crash")
        replay = ann.but(variables=primary.variables).run(f"quorate guest replay {recording}")
        assert "as requested" in replay.stdout and "panicked" in replay.stderr
    with step("it restarts after an endless loop"):
        crash(cluster, "spin")
        assert ask(cluster, "add") == "1 in memory, 4 in the file"
        wait_until("the cause in the list", lambda: "endless loop" in ann.quorate("guest list 2>&1"))
    assert_no_divergence(cluster)


@pytest.mark.slow
def test_a_guest_is_upgraded_or_rolled_back_and_restored_in_another_cluster(cluster, ann, modules):
    """VM-11"""
    ann.quorate(f"guest run ledger {modules}/1.wasm --port {PORT} --restart on-failure")
    protected(cluster, "ledger")
    assert ask(cluster, "add") == "1 in memory, 1 in the file"
    with step("a bad module is refused or rolled back"):
        ann.fails(f"quorate guest upgrade ledger {__file__}", "not WebAssembly", code=1)
        assert ask(cluster, "add") == "2 in memory, 2 in the file"
        ann.fails(f"quorate guest upgrade ledger {modules}/broken.wasm", "panicked", code=1)
        assert [ask(cluster, "version"), ask(cluster, "add")] == ["1", "1 in memory, 3 in the file"]
    with step("an upgrade outlasts a failover and a blackout"):
        ann.quorate(f"guest upgrade ledger {modules}/2.wasm")
        assert ask(cluster, "add") == "1 in memory, 4 in the file"
        fail_over(cluster)
        with faults.killed(*cluster):
            pass
        protected(cluster, "ledger")
        assert [ask(cluster, "version"), ask(cluster, "add")] == ["2", "2 in memory, 5 in the file"]
        assert_no_divergence(cluster)
    with step("any node saves the guest while it is blocked on a client"), connect(cluster[1], PORT) as lines:
        assert ask_for_backup(cluster, "GET", "").json() == ["ledger"]
        assert ask_for_backup(cluster, "GET", "/none").status == 404
        assert lines.ask("add") == "3 in memory, 6 in the file"
        replies = [ask_for_backup(cluster, "GET", "/ledger", at=node) for node in cluster]
        assert {(it.status, it.headers["Quorate-Omitted"]) for it in replies} == {(200, None)}
        saved = replies[-1].body
        assert ask_for_backup(cluster, "PUT", "/ledger", saved).status == 409
    with step("the restore"), Cluster(prepare=expose_guests) as other:
        for bad in (b"other", saved[:-1], saved[:-1] + bytes([saved[-1] ^ 1])):
            assert ask_for_backup(other, "PUT", "/copy", bad, other[2]).status == 400
        before_ms = time.time() * 1000
        assert ask_for_backup(other, "PUT", "/copy", saved, other[2]).status == 200
        with faults.killed(*other):
            pass
        protected(other, "copy")
        assert [ask(other, "version"), ask(other, "add")] == ["2", "4 in memory, 7 in the file"]
        assert int(ask(other, "time")) > before_ms


def test_a_tls_session_survives_a_failover_and_an_ended_guest_keeps_its_files(cluster, ann, modules):
    command, address = f"quorate guest run ledger {modules}/1.wasm --port {PORT} --proxy-protocol", (cluster[1].host.address, PORT)
    ann.fails(f"{command} --tls=web", "[guests.certificates.web]", code=78)
    ann.shell(f"{command} --tls")
    protected(cluster, "ledger")
    # The guest serves one client at a time, and never sees these two.
    with connect(cluster[1], PORT), connect(cluster[1], PORT) as plain:
        plain.send("add")
        assert plain.file.read(1) == b"\x15", "a TLS alert"
        client = ann.tls().wrap_socket(socket.create_connection(address, PATIENCE_S), server_hostname=address[0], suppress_ragged_eofs=False)
        replies, (host, port) = client.makefile("rb"), client.getsockname()
        assert replies.readline().decode() == f"PROXY TCP4 {host} {address[0]} {port} {PORT}\n"
    with step("the failover"):
        line = os.urandom(400_000).hex().encode() + b"\n"
        client.sendall(line)
        fail_over(cluster)
        client.sendall(b"add\npanic\n")
        assert replies.read() == line + b"1 in memory, 1 in the file\n"
    with step("after the end"):
        assert "panicked" in ann.quorate("guest logs ledger --follow 2>&1")
        ann.quorate("guest cp ledger:count count")
        assert (ann.home / "count").read_text() == "+"
        ann.quorate(f"guest upgrade ledger {modules}/2.wasm")
        assert protected(cluster, "ledger")["phase"] == "listening"
