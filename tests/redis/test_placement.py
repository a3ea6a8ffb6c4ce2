"""The chain on three voters and three workers: where it starts, how it moves, and that it loses no write meanwhile."""

import shutil
import time
import tomllib

import pytest

from tests.harness import Cluster, ManualCluster, faults, step, wait_until
from tests.workloads import RedisLoad

from .chains import connect, create_instance, has_files, settled, start_chain, wait_for_chain

# Voters 1 and 2 share a rack, so one replica goes to a worker.
RACKS = "aabccd"
VALUE = bytes(range(256)) * 4_000


@pytest.fixture
def cluster():
    with Cluster(workers=3, prepare=lambda node: node.configure({"rack": RACKS[node.id - 1]})) as cluster:
        wait_until("the workers registering", lambda: all(node.status().get("workers") == 3 for node in cluster))
        yield cluster


def wait_for_placement(cluster, length=3, is_expected=lambda _: True):
    """Also waits until only the replicas have files. Returns them by id."""

    def is_placed(ids):
        return is_expected(ids) and ids == [node.id for node in cluster if node.is_well and has_files(node)]

    return sorted(wait_for_chain(cluster, length, is_placed), key=lambda node: node.id)


def check_records(load, replicas):
    load.wait_for_progress()
    for node in replicas:
        load.read_back(node=node)


def restart_with(node, key, value):
    """One voter's file is enough to change these settings."""
    node.configure({key: value})
    node.restart()


@pytest.mark.parametrize("fault", [faults.cut, pytest.param(faults.killed, marks=pytest.mark.long)])
@pytest.mark.slow
def test_replicas_are_placed_replaced_and_drained(cluster, fault):
    with step("the first client places three replicas across racks"):
        assert not any(map(has_files, cluster)) and {node.status()["redis"]["state"] for node in cluster} == {"unused"}
        assert connect(cluster[4]).ping()
        wait_for_placement(cluster, 3, lambda ids: ids == [1, 3, 4])
        assert [cluster[id].status()["redis"]["state"] for id in (2, 5, 6)] == ["gateway"] * 3
        cluster.wait_until_healthy()
    with step("a voter without a replica makes a backup"):
        connect(cluster[4]).set("large", VALUE)
        cluster.admin.through(cluster[2]).quorate("backup --to backup --unencrypted-secrets")
        cluster.quorate("export redis --from backup --to dump.rdb")
        assert b"large" in (cluster.admin.home / "dump.rdb").read_bytes() and not has_files(cluster[2])
    with RedisLoad(cluster, nodes=cluster, pause_s=0.4) as load:
        with step("a failed replica is replaced, and deleted when it returns"):
            restart_with(cluster[2], "redis.replace_after_seconds", 2)
            with fault(cluster[4]):
                wait_for_placement(cluster)
                restart_with(cluster[2], "redis.replace_after_seconds", None)
            check_records(load, wait_for_placement(cluster, 3, lambda ids: 4 not in ids))
        with step("a drain moves the replica"):
            drained = wait_for_placement(cluster)[-1].id
            cluster.quorate(f"node drain {drained}")
            assert drained not in cluster[1].status()["redis"]["placed"]
            check_records(load, wait_for_placement(cluster, 3, lambda ids: drained not in ids))


@pytest.mark.release
def test_a_replica_may_be_placed_again_while_it_leaves(cluster):
    """No node may log an error for that. The pauses look for the moment."""
    create_instance(cluster, "shop", "--maxmemory 16M --replicas 6")
    with cluster.admin.http("admin", cluster[1]) as admin, RedisLoad(cluster, instance="shop", nodes=cluster, pause_s=0):
        for pause_ms in range(0, 40, 2):
            settled(cluster, "shop")
            admin.request("PATCH", "/redis/instances/shop", {"replicas": 5}).ok()
            time.sleep(pause_ms / 1000)
            admin.request("PATCH", "/redis/instances/shop", {"replicas": 6}).ok()
            time.sleep(0.5)


@pytest.mark.release
def test_the_chain_survives_a_total_outage_and_changes_its_length(cluster):
    with RedisLoad(cluster, nodes=cluster, pause_s=0.1) as load:
        with step("only a former replica restores the chain"):
            replicas = wait_for_placement(cluster)
            others = [node for node in cluster if node not in replicas]
            cluster.kill()
            cluster.start(*others)
            assert not any(map(has_files, others))
            cluster.start(*reversed(replicas))
            check_records(load, wait_for_placement(cluster, 3, lambda ids: ids == [node.id for node in replicas]))
        for length in (5, 2):
            with step(f"the chain gets {length} replicas"):
                restart_with(cluster[2], "redis.replicas", length)
                check_records(load, wait_for_placement(cluster, length))


@pytest.mark.long
def test_a_restored_cluster_keeps_three_replicas(tmp_path):
    """`restore --to` gives the data to all five voters, and is for a set-up by hand."""

    def prepare(node):
        members = [it | {"worker": it["id"] > 5} for it in tomllib.loads(node.config_file.read_text())["members"] if it["id"] <= 5 or it["id"] == node.id]
        node.configure({"rack": "aaaaabc"[node.id - 1], "redis.listen": node.address("redis"), "members": members})

    with ManualCluster(prepare=prepare) as original:
        connect(start_chain(original)[0]).set("large", VALUE)
        original.quorate(f"backup --to {tmp_path}/backup")
    with ManualCluster(5, prepare=prepare, start=False) as cluster:
        for node in cluster:
            shutil.rmtree(node.data_dir)
        cluster.quorate(f"restore --from {tmp_path}/backup --to " + " ".join(str(node.data_dir) for node in cluster))
        cluster.start()
        wait_for_placement(cluster)
        cluster.id = cluster[1].status()["cluster"]
        for worker in map(cluster.new_node, (6, 7)):
            worker.is_worker = True
            cluster.format(worker)
        cluster.start()
        wait_for_placement(cluster, 3, lambda ids: ids[1:] == [6, 7])
        assert connect(cluster[7]).get("large") == VALUE
