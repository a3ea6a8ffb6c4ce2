"""Thousands of clients make TLS handshakes with an RSA key at once. Run with `-s` to see the figures.

These tests use `LocalCluster`, because `quorate bench sessions` needs the directory of `quorate up`.
"""

import asyncio
import json
import os
import resource
import time

import pytest

from tests.harness import LocalCluster, User, background, faults

from .authority import OPENSSL, issue

pytestmark = [pytest.mark.timed, pytest.mark.needs(OPENSSL)]


@pytest.fixture(autouse=True)
def many_descriptors():
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, limits)


def tls_table(folder, bits):
    pem, key = issue(folder / "server", "subjectAltName=DNS:localhost", "basicConstraints=CA:FALSE", key=f"rsa:{bits}")
    return {"certificate": str(pem), "key": str(key), "client_certificate": "none"}


def connect_all(node, clients, ca):
    """Each client sends one request. Returns the seconds until the last answer."""
    # Real clients have processors of their own, so this thread uses only idle time. With `nice`, it would still finish its time slices.
    os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
    context = User(ca=ca).tls()
    # Some systems prefer P-384, which costs more than the RSA signature.
    context.set_ecdh_curve("prime256v1")

    async def connect():
        reader, writer = await asyncio.open_connection(node.host.address, node.port("zookeeper_tls"), ssl=context, server_hostname="localhost")
        writer.write(b"ruok")
        assert await reader.readexactly(4) == b"imok"
        return writer

    async def connect_together():
        began = time.monotonic()
        writers = await asyncio.wait_for(asyncio.gather(*(connect() for _ in range(clients))), 60)
        seconds = time.monotonic() - began
        for writer in writers:
            writer.transport.abort()
        return seconds

    return asyncio.run(connect_together())


def test_a_storm_of_handshakes_causes_no_election(tmp_path, scaled):
    def p99_ms():
        output = cluster.quorate(f"bench zk --servers {leader.address('zookeeper')} --clients 4 --rate 1000 --duration 5 --warmup 0 --json")
        return json.loads(output.splitlines()[-1])["p99_ms"]

    def terms():
        return [group["term"] for node in cluster for group in node.groups().values()]

    tls = tls_table(tmp_path, 2048)
    with LocalCluster(config={"zookeeper.tls": tls}, on_disk=True, compare_digests=False) as cluster:
        leader = cluster.leader()
        alone, before = p99_ms(), terms()
        with faults.busy_cores():
            busy = p99_ms()
        storm = background(connect_all, leader, scaled(3000), tls["certificate"])
        print(f"p99 alone: {alone:.1f} ms, beside busy loops: {busy:.1f} ms, in the storm: {p99_ms():.1f} ms; all served in {storm.result():.1f} s")
        assert terms() == before


@pytest.mark.parametrize(("bits", "sessions", "flags"), [pytest.param(2048, 10_000, "", marks=pytest.mark.release), (4096, 3000, "--at-leader")])
def test_sessions_survive_a_failover(tmp_path, monkeypatch, scaled, bits, sessions, flags):
    """With 4096 bits, the handshakes together take longer than a client waits for one server."""
    def elections():
        return sum("became leader" in line and "group=g1" in line for node in cluster for line in node.log.read().splitlines())

    tls = tls_table(tmp_path, bits)
    monkeypatch.setenv("QUORATE_ADMIN_CA", tls["certificate"])
    monkeypatch.setenv("QUORATE_ADMIN_NAME", "localhost")
    with LocalCluster(config={"zookeeper.tls": tls, "admin_tls": tls}, on_disk=True, compare_digests=False) as cluster:
        before = elections()
        seen = cluster.admin.json(f"bench sessions --dir {cluster.data_dir} --sessions {scaled(sessions)} --tls {flags}")
        cluster.find_nodes()
        assert sum(node.is_running for node in cluster) == 2
        assert (seen["expired"], seen["counted_by_a_server"], elections() - before) == (0, scaled(sessions), 1)
        print(f"{seen['struck']} reconnected in {seen['all_served_after_s']:.1f} s")
