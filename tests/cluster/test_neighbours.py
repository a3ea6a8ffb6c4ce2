"""Small requests beside bulk work: on a full link, on the log's disk, and under a flood."""

import contextlib
import time
from pathlib import Path

import pytest

from tests.harness import MIB, Cluster, background, eventually, faults, run, step, wait_until
from tests.workloads import EtcdLoad, Loads, RedisLoad, S3Load, ZooKeeperLoad

LARGE_VALUES = "bench kv --clients 8 --size 512K --keys 1"
UPLOADS = "bench s3 --clients 4 --size 8M --keys 4"


def waited_s(cluster, resource):
    return sum(node.metrics().get(f'quorate_bulk_waited_seconds_total{{resource="{resource}"}}', 0) for node in cluster)


def terms_and_chain(cluster):
    terms = {(node, name): group["term"] for node in cluster for name, group in node.groups().items()}
    return terms, cluster.admin.json("view show redis")["epoch"]


def load(cluster, bench, seconds=2):
    report = cluster.admin.json(f"{bench} --warmup 0 --duration {seconds}")
    if not report["operations"] and not report["errors"]:
        # On a busy machine, the first large upload takes longer.
        report = cluster.admin.json(f"{bench} --warmup 0 --duration {5 * seconds}")
    assert report["operations"] and not report["errors"], report


@contextlib.contextmanager
def slow_links(cluster, megabits):
    """Each host receives at this speed, through one queue for all its connections."""
    for node in cluster:
        run("tc", "qdisc", "add", "dev", node.host.name, "root", "tbf", "rate", f"{megabits}mbit", "burst", "64k", "latency", "20ms")
    yield
    for node in cluster:
        run("tc", "qdisc", "delete", "dev", node.host.name, "root")


def test_a_busy_group_has_its_own_connections_and_opens_them_again_after_a_cut():
    def connections(node):
        with node.host.enter():
            return len(run("ss", "-Htn", "state", "established", f"dport = :{node.port('member')}").stdout.splitlines())

    def busy_leader():
        """A connection that does not open in time is tried again later."""
        load(cluster, LARGE_VALUES + " --rate 10", 1)
        leader = cluster.leader("kv")
        assert connections(leader) == 4
        return leader

    with Cluster(init="--services etcd") as cluster:
        for _ in range(2):
            leader = eventually(busy_leader)
            with faults.cut(leader):
                wait_until("the others have dropped the leader", lambda leader=leader: all(leader.id not in it.status()["hears"] for it in cluster.others(leader)))
            cluster.wait_until_healthy()


def test_uploads_wait_at_the_gate_only_if_a_client_of_the_log_is_delayed():
    def upload_beside_slow_syncs():
        uploads = background(load, cluster, UPLOADS)
        while not uploads.done():
            with faults.hanging_disk(cluster[1], cluster[1].data_dir / "log"):
                time.sleep(0.05)
            time.sleep(0.1)
        uploads.result()
        return waited_s(cluster, "disk")

    with Cluster(1, disks=True, init="--services zookeeper,files") as cluster:
        with step("the commits of uploads do not hold them back"):
            assert not upload_beside_slow_syncs()
        with ZooKeeperLoad(cluster, pause_s=0.01):
            wait_until("a wait at the gate", upload_beside_slow_syncs)


def test_a_redis_replica_shares_the_gates_of_its_node():
    def gates(pid):
        return {line.split()[4] for line in Path(f"/proc/{pid}/maps").read_text().splitlines() if "disk gates" in line}

    with Cluster(1) as cluster, RedisLoad(cluster):
        node, replica = map(gates, cluster[1].pids())
        assert node and node == replica


@pytest.mark.long
def test_the_status_says_when_bulk_work_waits_for_a_full_link():
    def waits():
        return "Bulk work: waits for the network on n" in cluster.admin.run("quorate status").stdout

    with Cluster() as cluster, slow_links(cluster, 100):
        assert not waits()
        values = background(load, cluster, "bench kv --clients 32 --size 512K --keys 1", 8)
        wait_until("a line about the network", waits)
        values.result()
        wait_until("the end of that line", lambda: not waits())


@pytest.mark.timed
@pytest.mark.parametrize("neighbour", [LARGE_VALUES, UPLOADS])
def test_a_full_link_causes_no_election_and_fails_no_small_request(neighbour, scaled):
    with Cluster(on_disk=True, config={"etcd.history_ms": 5000}) as cluster, Loads(cluster, [ZooKeeperLoad, EtcdLoad, RedisLoad, S3Load]) as loads:
        before, errors = terms_and_chain(cluster), {it: len(it.errors) for it in loads}
        with slow_links(cluster, 100):
            load(cluster, neighbour, scaled(20))
            loads.wait_for_progress()
        assert terms_and_chain(cluster) == before
        assert not [error for it in loads for error in it.errors[errors[it] :]]


@pytest.mark.long
def test_bulk_work_ends_under_a_flood_of_small_requests(tmp_path):
    config = {"files.dead_after_ms": 5000, "snapshot_log_bytes": 4 * MIB, "segment_bytes": 4 * MIB, "log_reserve_bytes": MIB}
    with Cluster(3, 1, on_disk=True, config=config) as cluster:
        cluster.admin.shell("head -c 75M /dev/urandom | base64 | quorate fs put - /lines")
        (tmp_path / "password").write_text("a password")
        has_ended = False

        def flood():
            while not has_ended:
                load(cluster, "bench zk --clients 24 --in-flight 32")

        flooding = background(flood)
        try:
            with step("a job"):
                cluster.quorate("mr run sort --input /lines --output /sorted")
            with step("a backup"):
                cluster.quorate(f"backup --repository {tmp_path}/backups --password-file {tmp_path}/password")
            with step("a repair"):
                cluster.quorate(f"node drain {cluster.workers[0].id}")
            with step("snapshots keep the logs short"):
                wait_until("a long history", lambda: all(it.status()["log_bytes"] > 200 * MIB for it in cluster.voters))
                assert all(it.status()["segment_bytes"] < 100 * MIB for it in cluster.voters)
        finally:
            has_ended = True
        flooding.result()


def test_the_benchmark_loads_the_instance_that_its_user_names():
    with Cluster(1) as cluster:
        cluster.quorate("redis create queue --maxmemory 32M --replicas 1")
        eventually(lambda: cluster.admin.shell("QUORATE_REDIS_USER=admin.queue quorate bench redis --keys 1 --rate 20 --warmup 0 --duration 1"))
        assert [cluster.admin.redis(instance=name).dbsize() for name in ("queue", "")] == [1, 0]
