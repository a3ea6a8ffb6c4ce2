"""The WebHDFS port: broken uploads, odd HTTP, and the limit on connections."""

import random
import signal
import socket

import pytest

from tests.harness import MIB, Cluster, LocalCluster

REPLACE, CHUNKED = "PUT CREATE&overwrite=true", "Transfer-Encoding: chunked"


@pytest.fixture(scope="module")
def shared():
    with Cluster(voters=1) as cluster:
        yield cluster


def head(operation, *headers):
    method, query = operation.split()
    return "\r\n".join([f"{method} /webhdfs/v1/file?data=true&op={query} HTTP/1.1", *headers, "", ""]).encode()


def exchange(user, request):
    """Sends bytes, half-closes below TLS, and returns all that the node answers."""
    with user.socket("webhdfs") as connection:
        connection.sendall(request)
        socket.socket.shutdown(connection, socket.SHUT_WR)
        return connection.makefile("rb").read()


# The request, the zero bytes that follow it, and the status.
BAD_REQUESTS = {
    "short body": (head(REPLACE, "Content-Length: 10") + b"new", 0, 400),
    "huge length": (head(REPLACE, f"Content-Length: {1 << 60}"), 3 * MIB, 400),
    "no last chunk": (head(REPLACE, CHUNKED) + b"3\r\nnew\r\n", 0, 400),
    "bad chunk": (head("POST APPEND", CHUNKED) + b"3\r\nnew\r\nzz\r\n", 0, 400),
    "range": (head(REPLACE, "Content-Range: bytes 1-2/3", "Content-Length: 2"), 2, 400),
    "gzip": (head(REPLACE, "Transfer-Encoding: gzip, chunked") + b"1\r\nx\r\n0\r\n\r\n", 0, 501),
    "empty record": (head("POST RECORDAPPEND", "Content-Length: 0"), 0, 400),
    "huge record": (head("POST RECORDAPPEND", f"Content-Length: {17 * MIB}"), 17 * MIB, 400),
    "existing file": (head("PUT CREATE", f"Content-Length: {20 * MIB}"), 20 * MIB, 403),
    "existing file, with Expect": (head("PUT CREATE", f"Content-Length: {MIB}", "Expect: 100-continue"), 0, 403),
    "other origin": (head("POST APPEND", "Origin: http://other.example", "Content-Length: 1"), 1, 403),
    "not HTTP": (b"hello\r\n\r\n", 0, 400),
}


def expect_refusal(user, request, zeros, status):
    with user.webhdfs() as files:
        files.put("/file", b"old")
        assert exchange(user, request + bytes(zeros)).startswith(b"HTTP/1.1 %d" % status), request
        assert files.get("/file") == b"old"


@pytest.mark.parametrize("name", BAD_REQUESTS)
def test_a_bad_request_changes_nothing(account, name):
    expect_refusal(account, *BAD_REQUESTS[name])


def test_a_port_without_credentials_also_refuses_other_host_names():
    with LocalCluster(voters=1) as cluster:
        for case in [*BAD_REQUESTS.values(), (head("GET OPEN", "Host: other.example"), 0, 403)]:
            expect_refusal(cluster.admin, *case)


def test_pipelined_requests_are_answered(account):
    account.webhdfs().put("/file", b"old")
    assert exchange(account, head("GET OPEN") * 3).count(b"\r\n\r\nold") == 3


@pytest.mark.parametrize("size", [0, 1, MIB - 1, MIB, MIB + 1, 2 * MIB])
def test_an_upload_arrives_with_and_without_a_length(account, size):
    files, data = account.webhdfs(), random.randbytes(size)
    for body in (data, [data[:7], data[7:]]):
        files.put("/file", body)
        assert files.get("/file") == data


def test_a_block_has_a_location_as_soon_as_its_write_is_acknowledged(account):
    files = account.webhdfs()
    for number in range(50):
        files.put(f"/{number}", bytes(300_000))
        (block,) = files.ask("GETFILEBLOCKLOCATIONS", f"/{number}")["BlockLocation"]
        assert block["hosts"] and not block["corrupt"], number


@pytest.mark.parametrize("kind", [Cluster, LocalCluster])
def test_connections_are_limited_and_a_shutdown_finishes_requests(kind):
    """`LocalCluster` stands for a port without TLS."""
    with kind(voters=1, config={"files.connections_max": 2}) as cluster, cluster.admin.webhdfs() as idle:
        idle.put("/file", b"")
        with cluster.admin.socket("webhdfs") as uploading, uploading.makefile("rb") as replies:
            uploading.sendall(head("POST APPEND", "Content-Length: 3", "Expect: 100-continue"))
            assert b" 100 " in replies.readline()
            with cluster.admin.socket("webhdfs") as third:
                assert b" 503 " in third.recv(100)
            cluster[1].signal(signal.SIGTERM)
            assert idle.connection.sock.recv(1) == b""
            uploading.sendall(b"new")
            assert b" 200 " in replies.read()
        assert not cluster[1].wait_for_exit(30)
