"""Three masters and five chunkservers fail under load (GFS-2, GFS-7, GFS-11).

Nothing acknowledged may be lost or doubled, no request may be refused, and all chunks must regain their replicas.
"""

import contextlib
import random
import time

import pytest

from tests.harness import MIB, Cluster, faults, step, wait_until
from tests.workloads import FilesLoad

from .chunks import chunk_files, servers, store_only_on_workers, wait_for_replicas

pytestmark = pytest.mark.first


@pytest.fixture
def cluster(request):
    is_long = bool(request.node.get_closest_marker("long"))
    with Cluster(workers=5, prepare=store_only_on_workers, config={"files.dead_after_ms": 5000}, on_disk=is_long) as cluster:
        wait_for_replicas(cluster)
        yield cluster


@pytest.mark.parametrize(("rounds", "blackouts"), [(2, 1), pytest.param(8, 3, marks=pytest.mark.release), pytest.param(100, 20, marks=pytest.mark.long)])
def test_nothing_is_lost_when_a_master_and_two_chunkservers_fail_or_all_nodes_crash(cluster, scaled, rounds, blackouts):
    """GFS-2, GFS-7, GFS-11"""
    with FilesLoad(cluster, nodes=cluster.voters + cluster.workers[:2], pause_s=0.4) as load:
        for turn, fault in enumerate(faults.in_turn(scaled(rounds))):
            victims = [random.choice(cluster.voters) if turn % 3 == 2 else cluster.leader("files"), *random.sample(cluster.workers, 2)]
            with step(f"{victims} are {fault.__name__}"), contextlib.ExitStack() as failures:
                for victim in victims:
                    failures.enter_context(fault(victim))
                load.wait_for_progress(rounds=2)
            wait_for_replicas(cluster)
            load.wait_for_progress()
        for _ in range(scaled(blackouts)):
            cluster.kill()
            cluster.start()
            load.wait_for_progress(rounds=2)
    wait_for_replicas(cluster)
    print(f"the slowest round took {load.slowest_s():.2f} s")


def test_an_upload_outlasts_a_frozen_and_a_killed_chunkserver(cluster):
    """GFS-4"""
    piece, (frozen, killed) = random.randbytes(4 * MIB + 1), random.sample(cluster.workers, 2)

    def produce():
        yield from [piece] * 3
        failures.enter_context(faults.frozen(frozen))
        killed.kill()
        yield from [piece] * 7

    with contextlib.ExitStack() as failures, cluster.admin.webhdfs() as files:
        files.put("/file", produce())
        assert files.get("/file") == piece * 10
    wait_for_replicas(cluster)
    assert not any(map(chunk_files, cluster.voters))


@pytest.mark.long
@pytest.mark.parametrize("fault", [faults.cut, faults.killed])
def test_the_chunks_of_a_lost_chunkserver_are_copied(cluster, scaled, fault):
    piece, paths = random.randbytes(16 * MIB), [f"/stored/{number}" for number in range(scaled(128))]
    for path in paths:
        cluster.admin.webhdfs().put(path, piece)
    with FilesLoad(cluster) as load:
        load.wait_for_progress(rounds=8)
        fullest, before_s, began = max(servers(cluster).values(), key=lambda it: it["used"]), load.slowest_s(), time.monotonic()
        faults.lasting(fault, cluster[fullest["node"]])
        wait_for_replicas(cluster, 900)
        print(f"{fullest['used'] // MIB} MiB in {time.monotonic() - began:.1f} s, of which 5 s are detection")
    print(f"the slowest round took {load.slowest_s(began):.2f} s instead of {before_s:.2f} s")
    cluster.kill(*random.sample([node for node in cluster.workers if node.is_well], 2))
    assert all(cluster.admin.webhdfs().get(path) == piece for path in paths)


@pytest.mark.release
def test_a_chunkserver_joins_and_another_is_drained_and_removed(cluster):
    old, data = cluster.workers[0], random.randbytes(MIB)
    with FilesLoad(cluster):
        cluster.admin.webhdfs(old).put("/only-copy", data, replication=1)
        new = cluster.join("worker")
        assert cluster.admin.json(f"fs drain {old.id}")["state"] == "drained"
        cluster.forget(old)
        cluster.quorate(f"node remove {old.id}")
        wait_until("chunks on the new server", lambda: chunk_files(new))
    wait_for_replicas(cluster)
    assert cluster.admin.webhdfs(new).get("/only-copy") == data


@pytest.mark.long
def test_compaction_moves_the_bytes_that_a_slow_client_reads(cluster):
    def chunks():
        return {path.name: path for node in cluster for path in chunk_files(node)}

    files, parts = cluster.admin.webhdfs(), {f"/part{number}": random.randbytes(200_000) for number in range(150)}
    for path, part in parts.items():
        files.put(path, part)
        files.put(f"/unwanted{path}", bytes(250_000))
    files.put("/file", b"")
    files.call("POST", "/file", "CONCAT", sources=",".join(parts))
    old, paused = min(chunks()), files.send("GET", "/webhdfs/v1/file?op=OPEN&data=true")
    cluster.quorate("fs rm -r --skip-trash /unwanted")
    wait_until("the compaction", lambda: any(name != old and path.stat().st_size > 29e6 for name, path in chunks().items()), 180)
    assert paused.read() == b"".join(parts.values())
    # The old chunk is kept for as long as the reader needs it.
    wait_until("the deletion of the old chunk", lambda: old not in chunks(), 180)
    assert cluster.admin.webhdfs().get("/file") == b"".join(parts.values())
