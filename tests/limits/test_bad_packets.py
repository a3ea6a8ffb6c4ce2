"""Bad input at ZooKeeper's port harms only its own connection: a good client's writes stay quick, and no node grows much.

The protocol's answer to an invalid packet is to close the connection. Only `quorate up` has the port without TLS, so the tests use both kinds of cluster.
"""

import contextlib
import random
import socket
import ssl
import struct
import time

import pytest

from tests.harness import MIB, Cluster, LocalCluster, User, wait_until
from tests.harness.processes import memory_bytes
from tests.workloads import ZooKeeperLoad
from tests.zookeeper import wire
from tests.zookeeper.wire import buffer, flag, integer, multi, text

from .floods.zookeeper import HELLO, request, send_without_reading

pytestmark = pytest.mark.timed
CLOSED = (ConnectionError, ssl.SSLEOFError)
UNIMPLEMENTED = -6


@pytest.fixture(scope="module", params=[pytest.param(Cluster, marks=pytest.mark.release), LocalCluster])
def node(request):
    # Small machines have no connection threads by default.
    with request.param(config={"connection_threads": 2}) as cluster:
        yield cluster[1]


@pytest.fixture(autouse=True)
def bystander(node):
    before = {it: memory_bytes(it.pid) for it in node.cluster}
    with ZooKeeperLoad(node.cluster, nodes=[node], pause_s=0.005) as load:
        yield
    assert not load.errors
    assert load.slowest_s() < 2
    assert all(memory_bytes(it.pid) - size < 128 * MIB for it, size in before.items())


def dial(node):
    return node.cluster.admin.socket("zookeeper", node, timeout=10)


def packet(connection):
    with connection.makefile("rb") as replies:
        return replies.read(int.from_bytes(replies.read(4)))


def session(node):
    connection = dial(node)
    connection.sendall(HELLO)
    assert int.from_bytes(packet(connection)[4:8]) > 0, "no session"
    return connection


def assert_closed_after(connection, data, half_close=False):
    """A timeout fails the test."""
    with connection, contextlib.suppress(*CLOSED):
        connection.sendall(data)
        if half_close:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_WR)
        while connection.recv(MIB):
            pass


@contextlib.contextmanager
def logs_an_invalid_packet(node):
    start = len(node.log.read())
    yield
    wait_until("the reason in the log", lambda: "after an invalid packet" in node.log.read()[start:], 10)


def test_random_bytes_end_the_connection(node):
    with logs_an_invalid_packet(node):
        for connect in [dial, session] * 30:
            assert_closed_after(connect(node), random.randbytes(random.randrange(1, 5000)), half_close=True)


def test_an_absurd_length_ends_the_connection_at_once(node):
    for length in (0x7FFFFFFF, -1, -0x80000000, 64 * MIB):
        for connect in (dial, session):
            with logs_an_invalid_packet(node):
                assert_closed_after(connect(node), integer(length) + b"x" * 1000)


def test_http_ends_the_connection(node):
    with logs_an_invalid_packet(node):
        assert_closed_after(dial(node), b"GET / HTTP/1.1\r\nHost: x\r\n\r\n")


def test_a_packet_may_come_a_byte_at_a_time(node):
    with dial(node) as connection:
        for data in (HELLO, buffer(integer(-2) + integer(wire.PING))):
            for byte in data:
                connection.sendall(bytes([byte]))
                time.sleep(0.001)
            reply = packet(connection)
    assert struct.unpack(">i8xi", reply) == (-2, 0)


def test_an_unknown_opcode_is_answered_before_the_connection_ends(node):
    for opcode in (99, 77777, -77):
        connection = session(node)
        connection.sendall(request(opcode, b""))
        assert struct.unpack(">i8xi", packet(connection)) == (1, UNIMPLEMENTED)
        assert_closed_after(connection, b"")


def test_truncated_records_harm_nobody_else(node):
    path = text("/aaaa")
    records = [b"", b"\0", path[:6], integer(0x7FFFFFFF), integer(-5), path + b"\xff" * 3, path + integer(0x7FFFFFF0), buffer(b"\xff\xfe\xfd\xfc") + b"\1" * 9]
    for opcode in (1, 2, 3, 4, 5, 6, 7, 8, 9, 12, 14, 15, 100, 101):
        for record in records:
            assert_closed_after(session(node), request(opcode, record), half_close=True)


def test_long_nested_and_endless_multis_harm_nobody_else(node):
    check = (wire.CHECK, text("/") + integer(-1))
    for record in (multi([check] * 45_000), multi([(wire.MULTI, b"")] * 1000), multi([check] * 3).removesuffix(multi([]))):
        assert_closed_after(session(node), request(wire.MULTI, record), half_close=True)


def test_half_packets_harm_nobody_else(node):
    with contextlib.ExitStack() as connections:
        for number, connect in enumerate([dial, session] * 100):
            connections.enter_context(connect(node)).sendall(request(wire.GET_DATA, b"x" * 500)[: 3 + number])
        time.sleep(1.5)


def test_clients_that_never_read_harm_nobody_else(node):
    with node.cluster.admin.zookeeper(node) as writer, contextlib.ExitStack() as connections:
        path = writer.create("/large", random.randbytes(1_000_000), ephemeral=True)
        for _ in range(4):
            send_without_reading(connections.enter_context(session(node)), request(wire.GET_DATA, text(path) + flag(False)) * 1000)
        time.sleep(2)


def test_silent_connections_harm_nobody_else(node):
    with contextlib.ExitStack() as connections:
        for _ in range(500):
            connections.enter_context(User().socket("zookeeper", node.cluster.admin.address("zookeeper", node)))
        time.sleep(1)
