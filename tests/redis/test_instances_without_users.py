"""Instances under `quorate up`, where each has a password, and where clients without TLS handshakes can arrive all at once."""

import contextlib
import json
from urllib.parse import urlsplit

import pytest

from tests.harness import LocalCluster, run, tools

from .chains import connect, from_url, refusal
from .dataset import dataset, send

# Clients, commands in a pipeline, and bytes in a value.
LOADS = [(100, 1, 100_000), (10, 1, 1_000_000), (200, 8, 10_000), (500, 32, 1_000)]


@pytest.fixture(scope="module")
def cluster():
    with LocalCluster() as cluster:
        yield cluster


def test_create_prints_a_url_that_works(cluster):
    writes, reads = dataset("kept_")
    send(cluster[1], writes)
    replies, url = send(cluster[1], reads), cluster.admin.json("redis create shop")["url"]
    login = urlsplit(url)
    assert (login.scheme, login.username) == ("redis", "shop") and from_url(url).dbsize() == 0 and from_url(url).set("own", 1)
    assert cluster.quorate("redis url shop").strip() == url
    printed = next(word for word in cluster.quorate("redis create blog").split() if word.startswith("redis://"))
    assert from_url(printed).dbsize() == 0
    for node in cluster:
        assert connect(node, username="shop", password=login.password).get("own") == b"1"
        for wrong in ("wrong", urlsplit(printed).password):
            assert "invalid username-password" in refusal(connect(node, username="shop", password=wrong).get, "own")
        for mistake in ("HELLO 3 AUTH default wrong", "AUTH wrong", f"PING\r\nAUTH {login.password}"):
            with cluster.admin.socket("redis", node) as stream:
                stream.sendall(f"{mistake}\r\nSET own 2\r\nQUIT\r\n".encode())
                assert [it.split()[0] for it in stream.makefile("rb")][-3:] == [b"-WRONGPASS", b"-NOAUTH", b"+OK"], mistake
        # A client without a login gets `default`.
        assert send(node, reads) == replies and not connect(node).exists("own")
    # A login that is pipelined with the commands after it chooses the instance for all of them.
    auth = f"AUTH shop {login.password}"
    send(cluster[2], [auth, *writes])
    assert send(cluster[3], [auth, *reads]) == b"+OK\r\n" + replies
    send(cluster[1], [auth, "FLUSHALL"])
    send(cluster[1], ["ACL SETUSER ann on >secret ~* +@all"])
    assert send(cluster[2], ["AUTH ann secret", *reads]) == b"+OK\r\n" + replies
    assert login.password not in json.dumps(cluster.status()) + cluster.log.read()
    cluster.admin.shell("quorate redis delete shop; quorate redis delete blog")


@pytest.mark.needs(tools.REDIS)
@pytest.mark.parametrize(("flags", "loads"), [
    pytest.param("--shards 2", LOADS[:1], id="one load"),
    pytest.param("", LOADS, marks=pytest.mark.release, id="plain"),
    pytest.param("--shards 2", LOADS, marks=pytest.mark.release, id="sharded"),
])
def test_a_small_instance_slows_busy_clients_down(cluster, flags, loads):
    """Each load has several times more input on its way than the buffers hold."""
    url = cluster.admin.json(f"redis create small --maxmemory 16M --policy allkeys-lru {flags}")["url"]
    for clients, pipeline, value_bytes in loads:
        load = f"-q -t set -r 5000 -c {clients} -P {pipeline} -d {value_bytes} -n {2 * clients * pipeline}"
        assert "Error" not in run("redis-benchmark", "-u", url, *load.split()).stderr
    login_and_write = f"AUTH small {urlsplit(url).password}\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$50000\r\n{'x' * 50_000}\r\n".encode()
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(cluster.admin.socket("redis", timeout=300)) for _ in range(500)]
        for it in sockets:
            it.sendall(login_and_write)
        assert {it.makefile("rb").read(10) for it in sockets} == {b"+OK\r\n+OK\r\n"}
    cluster.quorate("redis delete small")
