"""Tests whose own assertions hold, while something goes wrong beside them. test_verdict.py runs them, and expects each to be red."""

import contextlib
import itertools
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.snapshots import falsify
from tests.harness import Cluster, Refused, User, background, expect_error, faults, processes, tools, wait_until
from tests.workloads import Client, EtcdLoad, RedisLoad

# As crates/platform/runtime/src/threads/supervision/panics.rs logs it. The shipped binary has no switch for a panic; tests/containment builds one that has.
PANIC = '2027-01-01T00:00:00.000000Z ERROR index out of bounds; this is a bug, please report it thread="kv"\n'


@pytest.fixture
def single() -> Iterator[Cluster]:
    with Cluster(1) as cluster:
        yield cluster


def provoke_an_error_line(cluster: Cluster) -> None:
    cluster[1].stop()
    with cluster[1].host.enter(), socket.create_server(("", cluster[1].port("sentinel"))):
        cluster[1].start()
        wait_until("the error", lambda: "Sentinel port is in use" in cluster[1].log.read())


def test_exception_in_a_bare_thread() -> None:
    thread = threading.Thread(target=int, args=["planted"])
    thread.start()
    thread.join()


def test_exception_that_nobody_asks_for() -> None:
    background(int, "planted")


def test_dead_readers(single: Cluster) -> None:
    class DeadReaders(RedisLoad):
        def read(self, client: int, connection: Any, key: str) -> None:
            raise ValueError("planted")

    with contextlib.suppress(ValueError), DeadReaders(single):
        pass


def test_client_without_progress(single: Cluster) -> None:
    is_stuck = threading.Event()

    class Stuck(EtcdLoad):
        def compete(self, client: Client) -> None:
            if is_stuck.is_set() and client.number == 1:
                raise TimeoutError
            super().compete(client)

    load = Stuck(single, nodes=itertools.repeat(single[1], 2)).__enter__()
    load.patience_s = 2
    is_stuck.set()


def test_lost_write(single: Cluster) -> None:
    with EtcdLoad(single) as load:
        single.quorate(f"kv del /{load.name}/records/{min(load.stored)}")


def test_stale_read(single: Cluster) -> None:
    class Stale(EtcdLoad):
        def read(self, connection: Any, key: str) -> tuple[int | None, Any]:
            return None, "0"

    with Stale(single) as load:
        load.wait_for_progress(rounds=5)


def test_panic(single: Cluster) -> None:
    expect_error(".*")
    with single[1].log.path.open("a") as log:
        log.write(PANIC)


def test_unplanned_exit(single: Cluster) -> None:
    processes.kill(single[1].pid)


def test_digest_mismatch(cluster: Cluster, tmp_path: Path) -> None:
    node = cluster[3]
    cluster.admin.etcd(node).put("key", "good" * 8)
    cluster.admin.through(node).quorate(f"backup --to {tmp_path}/takes-snapshots --unencrypted-secrets")
    node.kill()
    assert sum(falsify(file, "good" * 8, "evil" * 8) for file in node.data_dir.glob("log/*.snap"))
    # The test ends before the node has heard from a leader.
    with faults.cut(node):
        node.start()


def test_undeclared_error_line(single: Cluster) -> None:
    provoke_an_error_line(single)


def test_declared_error_line(single: Cluster) -> None:
    expect_error("Sentinel port is in use")
    provoke_an_error_line(single)


def test_error_line_in_a_shared_cluster(shared: Cluster) -> None:
    provoke_an_error_line(shared)


def test_dropped_connection_as_a_refusal() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, pytest.raises(Refused):
        background(lambda: server.accept()[0].close())
        User().request("GET", "/status", at=f"127.0.0.1:{server.getsockname()[1]}").ok()


@pytest.mark.needs(tools.Program("no-such-program"))
def test_lacks_a_program() -> None:
    raise AssertionError("it must be skipped")


@pytest.mark.needs(tools.Outside("no-such-suite"))
def test_lacks_a_suite() -> None:
    raise AssertionError("it must be skipped")
