"""Slow uploads and downloads of every kind, on one node with 2 GiB. `LocalCluster` stands for ports without TLS."""

import collections
import contextlib
import random
import resource
import signal
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.files.chunks import meter
from tests.harness import MIB, Cluster, LocalCluster, background, processes, wait_until

from .objects import path_and_query, read
from .slow_link import BUCKET, DOWNLOADS, UPLOADS, Link, s3_put, webhdfs_create

MIXED = UPLOADS + 3 * DOWNLOADS
STOPPING = "waiting for uploads and downloads"


@contextlib.contextmanager
def one_node(kind=Cluster, config=None, rate=100_000, **options):
    most = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with kind(voters=1, config={"budget.memory_bytes": 2 << 30} | (config or {}), **options) as cluster:
        link = Link(cluster.add_user(BUCKET, f"s3:{BUCKET}", "files") if kind is Cluster else cluster.admin, rate)
        link.s3.create_bucket(Bucket=BUCKET)
        yield cluster[1], link


@pytest.mark.parametrize(("kind", "ways", "count", "seconds", "buffer_mib"), [
    pytest.param(Cluster, MIXED, 39, 4, 4, id="small buffers"),
    pytest.param(Cluster, MIXED, 1000, 25, 0, id="mixed", marks=pytest.mark.release),
    pytest.param(LocalCluster, MIXED, 39, 4, 4, id="plain with small buffers", marks=pytest.mark.long),
    pytest.param(LocalCluster, UPLOADS, 1000, 25, 0, id="plain uploads", marks=pytest.mark.long),
    pytest.param(LocalCluster, DOWNLOADS, 1000, 25, 0, id="plain downloads", marks=pytest.mark.long),
])
def test_slow_transfers_finish_together_within_600_mb(scaled, kind, ways, count, seconds, buffer_mib):
    def transfer(number):
        way, key = ways[number % len(ways)], f"file-{number}"
        # Each upload has other bytes at each offset.
        data = film if way in DOWNLOADS else film[number:] + film[:number]
        way(link, key, data)
        assert way in DOWNLOADS or read(link.s3, BUCKET, key) == data, f"wrong bytes after {way.__name__}"

    with one_node(kind, {"files.buffer_bytes_max": buffer_mib * MIB}, on_disk=not buffer_mib) as (node, link), ThreadPoolExecutor(count) as pool:
        link.s3.put_object(Bucket=BUCKET, Key="film", Body=(film := random.randbytes(link.rate * seconds)))
        transfers = [pool.submit(transfer, number) for number in range(scaled(count))]
        wait_until("the transfers, while the admin port answers", lambda: node.status(120) and all(it.done() for it in transfers), 3600)
        assert not collections.Counter(repr(it.exception()) for it in transfers if it.exception())
        assert processes.memory_bytes(node.pid, "VmHWM") <= 600e6
        wait_until("the release of all buffers", lambda: meter(node, "buffers") == 0)


@pytest.mark.long
def test_a_stalled_upload_times_out_and_one_at_1_kb_a_second_finishes():
    with one_node(rate=1_000) as (_, link):
        crawling = background(s3_put, link, "crawling", bytes(25_000))
        with link.request("PUT", link.signed("put_object", "stalled"), [b"begun"], {"Content-Length": str(MIB)}) as reply:
            assert (reply.status, reply.getheader("Connection")) == (400, "close")
            assert b"<Code>RequestTimeout</Code>" in reply.read()
        crawling.result()


def begin_upload(link, key):
    """Returns once the node waits for the body of five bytes."""
    connection = link.connect(url := link.signed("put_object", key))
    connection.request("PUT", path_and_query(url), None, {"Content-Length": "5", "Expect": "100-continue"})
    assert b" 100 " in connection.sock.recv(100)
    return connection


@pytest.mark.parametrize(("kind", "buffer_mib"), [
    (Cluster, 4), pytest.param(Cluster, 0, marks=pytest.mark.long), pytest.param(LocalCluster, 4, marks=pytest.mark.long),
])
def test_a_stop_lets_transfers_finish_and_serves_others_meanwhile(kind, buffer_mib):
    with one_node(kind, {"files.buffer_bytes_max": buffer_mib * MIB}, 2 * MIB) as (node, link):
        link.s3.put_object(Bucket=BUCKET, Key="film", Body=(data := random.randbytes(8 * MIB)))
        before = meter(node, "connections")
        transfers = [background(way, link, way.__name__, data) for way in (s3_put, webhdfs_create, *DOWNLOADS)]
        wait_until("the start of the transfers", lambda: meter(node, "connections") >= before + len(transfers))
        time.sleep(0.5)
        # The early client connects just before the stop, and sends its request just after.
        with contextlib.closing(link.connect(url := link.signed("put_object", "early"))) as early, contextlib.closing(begin_upload(link, "last")) as last:
            node.signal(signal.SIGTERM)
            wait_until("the start of the stop", lambda: STOPPING in node.log.read())
            early.request("PUT", path_and_query(url), b"early")
            assert early.getresponse().status == 200
            link.send("PUT", link.signed("put_object", "late"), b"late")
            last.send(b"12345")
            assert last.getresponse().status == 200
        for transfer in transfers:
            transfer.result()
        assert not node.wait_for_exit(20), "the node ends long before its grace does"


@pytest.mark.long
def test_a_transfer_delays_a_stop_only_for_the_grace():
    with one_node(config={"shutdown_grace_ms": 1000}) as (node, link), ThreadPoolExecutor() as pool:
        before = meter(node, "connections")
        endless = pool.submit(s3_put, link, "endless", bytes(50 * link.rate))
        wait_until("the start of the transfer", lambda: meter(node, "connections") > before)
        time.sleep(0.5)
        node.stop()
        assert isinstance(endless.exception(), OSError) and STOPPING in node.log.read()
