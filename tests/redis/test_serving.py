"""The instance `default` on three hosts: large requests, syncs and Sentinel."""

import re
import socket
import subprocess

import pytest

from tests.harness import MIB, faults, run, step, tools, wait_until

from .chains import endpoint, receive, replica_pid, sentinel, start_chain, subscribe, wait_for_chain


@pytest.fixture(scope="module")
def user(shared):
    start_chain(shared)
    return shared.add_user("app", "redis")


@pytest.mark.needs(tools.STRACE)
def test_every_replica_syncs_before_the_reply(shared, user, tmp_path):
    """One tracer orders the system calls of all nodes. It slows the syncs, so an early reply would overtake them."""
    client, trace = user.redis(wait_for_chain(shared)[1], single_connection_client=True), tmp_path / "trace"
    client.ping()
    address = client.client_info()["addr"]
    options = ["-f", "-yy", "-s4096", "-etrace=pwrite64,fdatasync,sendto,write,writev", "-einject=fdatasync:delay_enter=30000", f"-o{trace}"]
    command = ["strace", *options, *(f"-p{replica_pid(node)}" for node in shared)]
    # TLS hides the reply, so it is known by its socket. strace names only the sockets of its own host.
    with wait_for_chain(shared)[1].host.enter(), subprocess.Popen(command, stderr=subprocess.PIPE) as tracer:
        try:
            assert all(b"attached" in tracer.stderr.readline() for _ in shared)
            assert client.incr("traced-key") == 1
            client.ping()
        finally:
            tracer.terminate()
    before, reply, _ = trace.read_text().partition(f"->{address}]")
    synced = re.findall(r"^(\d+) +pwrite64.*traced-key(?=(?:.*\n)+\1 .*fdatasync.*= 0)", before, re.MULTILINE)
    assert reply and len(set(synced)) == 3, before[-3000:]


@pytest.mark.parametrize(("mib", "commands"), [(8, 3_000), pytest.param(16, 20_000, marks=pytest.mark.release)])
def test_large_values_and_pipelines_pass(user, mib, commands):
    value = bytes(range(256)) * (mib * MIB // 256)
    user.redis(2).set("large", value)
    pipeline = user.redis(3).pipeline(transaction=False)
    for _ in range(10):
        pipeline.get("large")
    for _ in range(commands):
        pipeline.incr("counter")
    assert pipeline.delete("large", "counter").execute() == [value] * 10 + [*range(1, commands + 1), 2]


def test_a_half_closed_connection_is_answered(user):
    with user.socket("redis") as stream:
        stream.sendall(f"AUTH {user.token}\r\nSET half 1\r\nGET half\r\n".encode())
        # The method of a TLS socket would also stop decrypting.
        socket.socket.shutdown(stream, socket.SHUT_WR)
        assert stream.makefile("rb").read() == b"+OK\r\n+OK\r\n$1\r\n1\r\n"


@pytest.mark.needs(tools.REDIS)
@pytest.mark.parametrize("flags", ["-n 100 -c 5", pytest.param("-n 1000", marks=pytest.mark.long)])
def test_the_default_benchmark_ends_without_an_error(shared, user, flags):
    done = run("redis-benchmark", "-h", shared[2].host.address, "--tls", "--cacert", user.ca, "-a", user.token, "-q", *flags.split())
    assert "MSET" in done.stdout and not done.stderr


def test_a_sentinel_client_follows_the_head(shared, user):
    user.redis().set("greeting", "hello")
    for fault in faults.in_turn(2):
        head, middle, tail = wait_for_chain(shared)
        sentinels = sentinel(user, [head, middle, tail] if fault is faults.killed else [middle, tail])
        assert sentinels.discover_master("mymaster") == endpoint(head)
        news = subscribe(user.redis(tail.address("sentinel")), "+switch-master")
        with step(fault.__name__), fault(head):
            assert receive(news).decode() == f"mymaster {head.host.address} 6379 {middle.host.address} 6379"
            wait_until("the new head", lambda sentinels=sentinels, new=middle: sentinels.discover_master("mymaster") == endpoint(new))
            assert sentinels.master_for("mymaster").get("greeting") == b"hello"
