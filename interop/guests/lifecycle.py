"""Takes one guest through crashes, upgrades, a backup and a restore (VM-11), and checks what its program sees.

    lifecycle.py --quorate target/release/quorate [--target wasm32-wasip2]

The script ends with `N passed, M failed`.
"""

import contextlib
import gzip
import json
import os
import socket
import ssl
import subprocess
import sys
import time
from pathlib import Path

from guest_cluster import ACCESS, IDS, GuestCluster, Lines, Record, arguments, wait_until
from solo_guest import build_ledger

PORT = 7100
CERTIFICATE = '[guests.certificates.node]\ncertificate = "../certs/n{i}-member.pem"\nkey = "../certs/n{i}-member.key"\n'
# It has a start section, so it cannot be captured. It sleeps, and never accepts.
SLEEPER = """(module (import "wasi_snapshot_preview1" "poll_oneoff" (func $poll (param i32 i32 i32 i32) (result i32)))
  (memory (export "memory") 1) (func $init (i64.store (i32.const 24) (i64.const 1000000000000))) (start $init)
  (func (export "_start") (drop (call $poll (i32.const 0) (i32.const 64) (i32.const 1) (i32.const 128)))))"""


def ask(cluster: GuestCluster, line: str) -> str:
    """Returns the answer on a new connection, or nothing if the program ends instead."""
    with contextlib.closing(Lines(cluster.address(1), PORT)) as lines, contextlib.suppress(ConnectionResetError):
        lines.send(line)
        return lines.file.readline().decode().strip()
    return ""


def fail_over(cluster: GuestCluster) -> None:
    report = cluster.protected("ledger")
    os.kill(report["pid"], 9)
    wait_until("a failover", lambda: cluster.protected("ledger")["failovers"] > report["failovers"], 60)


def it_gets_what_programs_expect(cluster: GuestCluster) -> None:
    files = cluster.scratch / "files"
    (files / "etc").mkdir(parents=True)
    (files / "etc/motd").write_text("hello")
    (files / "link").symlink_to("etc/motd")
    said = cluster.guest("run", "ledger", cluster.scratch / "1.wasm", "--port", PORT, "--files", files, "--env", "A=b", "--restart", "on-failure", "--cpu", 1)
    cluster.protected("ledger")
    assert "cannot be captured" not in said, said
    answers = [ask(cluster, line) for line in ("cat /link", "env A", "reserve", "files", "add")]
    assert answers == ["hello", "b", "false", '["b", "three", "two"] some Err(NotFound)', "1 in memory, 1 in the file"], answers
    # Without a clock that advances, only the turn's budget of 240 readings would end the loop.
    assert int(ask(cluster, "work 20")) < 100
    cluster.guest("cp", "ledger:/", copy := cluster.scratch / "copy")
    assert ((copy / "count").read_text(), str((copy / "link").readlink()), (copy / "link").read_text()) == ("+", "etc/motd", "hello")
    assert "no such file" in cluster.guest("cp", "ledger:/none", cluster.scratch / "none", code=1)
    assert "exists" in cluster.guest("cp", "ledger:/count", copy / "count", code=1)


def it_learns_the_address_of_a_client(cluster: GuestCluster) -> None:
    with contextlib.closing(Lines(cluster.address(2), PORT)) as lines:
        host, port = lines.socket.getsockname()
        assert lines.ask("peer") == f"{host}:{port}"


def the_cpu_limit_applies_to_each_request(cluster: GuestCluster) -> None:
    with contextlib.closing(Lines(cluster.address(1), PORT)) as lines:
        lines.send("work 300\n" * 6 + "add")
        assert [lines.read() for _ in range(7)][-1] == "2 in memory, 2 in the file"


def a_client_that_never_reads_does_not_block_a_backup(cluster: GuestCluster) -> None:
    with contextlib.closing(Lines(cluster.address(1), PORT)) as lines:
        lines.send("flood")
        assert lines.file.read(1) == b"z"
        fail_over(cluster)
        assert lines.file.read(12 << 20) == b"z" * (12 << 20)


def it_restarts_with_its_files(cluster: GuestCluster) -> None:
    assert [ask(cluster, "panic"), ask(cluster, "add")] == ["", "1 in memory, 3 in the file"]
    (crash,) = cluster.folder.glob(f"n{cluster.protected('ledger')['primary']}/guests/ledger.*/crash")
    replay = subprocess.run([cluster.binary, "guest", "replay", crash], capture_output=True, text=True, timeout=120, check=False)
    assert "as requested" in replay.stdout and "panicked" in replay.stderr, replay.stderr
    assert [ask(cluster, "spin"), ask(cluster, "add")] == ["", "1 in memory, 4 in the file"]
    wait_until("the cause in the list", lambda: "endless loop" in cluster.guest("list"), 60)


def it_is_upgraded_or_rolled_back(cluster: GuestCluster) -> None:
    cluster.protected("ledger")
    assert "not WebAssembly" in cluster.guest("upgrade", "ledger", __file__, code=1)
    assert ask(cluster, "add") == "2 in memory, 5 in the file"
    assert "panicked" in cluster.guest("upgrade", "ledger", cluster.scratch / "broken.wasm", code=1)
    assert [ask(cluster, "version"), ask(cluster, "add")] == ["1", "1 in memory, 6 in the file"]
    cluster.guest("upgrade", "ledger", cluster.scratch / "2.wasm")
    assert ask(cluster, "add") == "1 in memory, 7 in the file"
    fail_over(cluster)
    cluster.black_out()
    cluster.start(*IDS)
    cluster.protected("ledger")
    assert [ask(cluster, "version"), ask(cluster, "add")] == ["2", "2 in memory, 8 in the file"]
    assert not any("differed" in log.read_text() for log in cluster.folder.glob("*.log")), "a backup diverged"


def it_is_restored_in_another_cluster(cluster: GuestCluster) -> None:
    assert json.loads(cluster.admin(1, "GET", "/backup/guests")[1]) == ["ledger"]
    assert cluster.admin(1, "GET", "/backup/guests/none")[0] == 404
    # The saved guest is blocked on this client.
    lines = Lines(cluster.address(1), PORT)
    assert lines.ask("add") == "3 in memory, 9 in the file"
    for i in IDS:
        status, saved, omitted = cluster.admin(i, "GET", "/backup/guests/ledger")
        assert (status, omitted) == (200, None), saved
    assert cluster.admin(2, "PUT", "/backup/guests/ledger", saved)[0] == 409
    cluster.found(settings=CERTIFICATE + ACCESS)
    for bad in b"other", saved[:-1], saved[:-1] + bytes([saved[-1] ^ 1]):
        assert (answer := cluster.admin(2, "PUT", "/backup/guests/copy", bad))[0] == 400, answer
    before_ms = time.time() * 1000
    assert cluster.admin(2, "PUT", "/backup/guests/copy", saved)[0] == 200
    cluster.black_out()
    cluster.start(*IDS)
    cluster.protected("copy")
    assert [ask(cluster, "version"), ask(cluster, "add")] == ["2", "4 in memory, 10 in the file"]
    assert int(ask(cluster, "time")) > before_ms
    cluster.guest("stop", "copy")


def a_guest_that_an_earlier_build_saved_continues(cluster: GuestCluster) -> None:
    """It tells each client its number, which it keeps on its stack."""
    saved = gzip.decompress((Path(__file__).parent / "formats/saved-1.gz").read_bytes())
    assert cluster.admin(1, "PUT", "/backup/guests/old", saved)[0] == 200
    cluster.protected("old")
    assert Lines(cluster.address(1), 7200).read() == "3"
    cluster.guest("stop", "old")


def a_tls_session_survives_a_failover(cluster: GuestCluster) -> None:
    run = ("run", "ledger", cluster.scratch / "1.wasm", "--port", PORT + 1, "--proxy-protocol")
    assert "[guests.certificates.web]" in cluster.guest(*run, "--tls=web", code=78)
    cluster.guest(*run, "--tls")
    cluster.protected("ledger")
    address, context = (cluster.address(1), PORT + 1), ssl.create_default_context(cafile=cluster.scratch / "certs/members-ca.pem")
    context.check_hostname = False
    # The guest serves one client at a time, and never sees these two.
    with socket.create_connection(address, 60), socket.create_connection(address, 60) as plain:
        plain.sendall(b"add\r\n")
        assert plain.recv(1) == b"\x15"
        client = context.wrap_socket(socket.create_connection(address, 60), suppress_ragged_eofs=False)
        replies, (host, port) = client.makefile("rb"), client.getsockname()
        assert replies.readline().decode() == f"PROXY TCP4 {host} {address[0]} {port} {address[1]}\n"
    line = os.urandom(400_000).hex().encode() + b"\n"
    client.sendall(line)
    fail_over(cluster)
    client.sendall(b"add\npanic\n")
    assert replies.read() == line + b"1 in memory, 1 in the file\n"


def an_ended_guest_keeps_its_files(cluster: GuestCluster) -> None:
    assert "panicked" in cluster.guest("logs", "ledger", "--follow")
    cluster.guest("cp", "ledger:count", cluster.scratch / "count")
    assert (cluster.scratch / "count").read_text() == "+"
    cluster.guest("upgrade", "ledger", cluster.scratch / "2.wasm")
    assert cluster.protected("ledger")["phase"] == "listening"


def what_a_guest_lacks_is_named(cluster: GuestCluster) -> None:
    (cluster.scratch / "sleeper").write_text(SLEEPER)
    said = cluster.guest("run", "sleeper", cluster.scratch / "sleeper", "--port", PORT)
    assert "`--durability memory`" in said and "descriptor 3" in said, said
    status, saved, omitted = cluster.admin(1, "GET", "/backup/guests/sleeper")
    assert status == 200 and "memory cannot be captured" in str(omitted)
    cluster.guest("stop", "sleeper")
    assert cluster.admin(1, "PUT", "/backup/guests/sleeper", saved)[0] == 200
    primary = cluster.protected("ledger")["primary"]
    cluster.kill(*(i for i in IDS if i != primary))
    assert "ledger is unprotected: " in (said := cluster.guest("list")), said


def main() -> int:
    parser = arguments(__doc__)
    parser.add_argument("--target", default="wasm32-wasip1")
    options = parser.parse_args()
    cluster, record = GuestCluster(options), Record()
    for version in "1", "2", "broken":
        build_ledger(cluster.scratch, version, options.target)
    cluster.found(tls=True)
    for case in (
        it_gets_what_programs_expect,
        *[it_learns_the_address_of_a_client] * (options.target == "wasm32-wasip2"),
        the_cpu_limit_applies_to_each_request,
        a_client_that_never_reads_does_not_block_a_backup,
        it_restarts_with_its_files,
        it_is_upgraded_or_rolled_back,
        it_is_restored_in_another_cluster,
        a_guest_that_an_earlier_build_saved_continues,
        a_tls_session_survives_a_failover,
        an_ended_guest_keeps_its_files,
        what_a_guest_lacks_is_named,
    ):
        record.case(case.__name__.replace("_", " "), case, cluster)
        if record.failed:
            break
    return int(record.close())


sys.exit(main())
