"""`quorate config set`: a lower limit refuses and a higher one allows, on a voter and a worker, without a restart."""

import re

import pytest
from kazoo.exceptions import ConnectionLoss, MarshallingError, QuotaExceededError
from redis import ResponseError

from tests.harness import MIB, Cluster, Refused, eventually, wait_until
from tests.workloads import FilesLoad, Loads, RedisLoad
from tests.zookeeper import wire

from .groups import admin_at

KIB = 1 << 10


@pytest.fixture
def cluster():
    with Cluster(voters=1, workers=1) as cluster:
        yield cluster


def apply(cluster, *settings):
    """Each setting is a key and a value, and must be in use when the command ends."""
    printed = cluster.quorate("config set " + " ".join(settings))
    assert [line.endswith(": in use") for line in printed.splitlines()] == [True] * len(settings), printed


def of_redis(cluster, field):
    return [node.status()["redis"][field] for node in cluster]


def wait_for_scrubs(nodes, passes):
    before = {node: node.status()["files"]["scrub"]["passes"] for node in nodes}
    wait_until("more passes of the scrub", lambda: all(node.status()["files"]["scrub"]["passes"] > before[node] + passes for node in nodes))


def test_values_have_units_and_are_checked_together(cluster):
    apply(cluster, "files.trash_ms 7D", "replace_dead_voters 30m")
    admin_at(cluster[2]).quorate("config set redis.replicas 3")
    for settings, cause, code in [
        ("files.trash_ms 1G", "is a size; expected a duration", None),
        ("files.trash_ms 1h voters 8", "at most 7", None),
        ("files.trash_ms 0 redis.min_replicas 4", "must not exceed `replicas`", 1),
        ("replication 1", "did you mean `files.replication`", 64),
        ("files.replication 1 files.trash_ms", "value is missing", 64),
    ]:
        cluster.admin.fails(f"quorate config set {settings}", cause, code=code)
    assert cluster.quorate("config unset redis.replicas").count(": in use") == 1
    assert cluster.quorate("config get files.trash_ms") == "604800000\n"
    assert ["files.trash_ms", "7d", "cluster", "at", "once"] in [line.split() for line in cluster.quorate("config get").splitlines()]
    found = cluster.admin.json("config get")
    assert found["files.trash_ms"] == {"value": 604_800_000, "source": "cluster", "others": {}}
    assert {key for key, it in found.items() if it["source"] == "cluster"} == {"files.trash_ms", "replace_dead_voters"}

    assert "run `quorate restart` to apply it on n1" in cluster.quorate("config set heartbeat_ms 0.2s")
    assert "heartbeat_ms" not in cluster[2].status()["settings"]["from_cluster"]
    assert cluster.quorate("config unset heartbeat_ms").count(": in use") == 1


def test_the_limits_of_zookeeper_apply_to_an_open_session(cluster):
    with cluster.admin.zookeeper() as client:
        client.create("/large", bytes(100 * KIB))
        for number in range(12):
            client.create(f"/list/{number:0100}", makepath=True)
        apply(cluster, "zookeeper.data_bytes_max 64K", "zookeeper.listing_bytes_max 1K")
        with pytest.raises(QuotaExceededError):
            client.create("/more", bytes(8 * KIB))
        with pytest.raises(MarshallingError):
            client.get_children("/list")
        apply(cluster, "zookeeper.data_bytes_max 64M", "zookeeper.listing_bytes_max 1M", "zookeeper.ephemerals_per_session_max 1")
        client.create("/more", bytes(8 * KIB))
        assert len(client.get_children("/list")) == 12
        client.create("/first", ephemeral=True)
        with pytest.raises(QuotaExceededError):
            client.create("/second", ephemeral=True)
        apply(cluster, "zookeeper.ephemerals_per_session_max 2", "zookeeper.packet_bytes_max 2M")
        client.create("/second", ephemeral=True)
        client.set("/large", bytes(1500 * KIB))
        apply(cluster, "zookeeper.packet_bytes_max 4K")
        with pytest.raises(ConnectionLoss):
            client.set("/more", bytes(8 * KIB))
        wait_until("the reason in the log", lambda: "after an invalid packet" in cluster[1].log.read())


def test_the_limits_of_etcd_apply_at_once(cluster):
    put = 'quorate kv put "$RANDOM" "$(printf %08192d 0)"'
    apply(cluster, "etcd.request_bytes_max 4K")
    cluster.admin.fails(put, "too large")
    apply(cluster, "etcd.request_bytes_max 1M")
    cluster.admin.shell(put)
    for key, low in ("etcd.quota_bytes", "4K"), ("etcd.data_memory_bytes", "64K"):
        apply(cluster, f"{key} {low}")
        cluster.admin.fails(f"for _ in $(seq 10); do {put}; done", "space")
        apply(cluster, f"{key} 64M")
        cluster.admin.shell(f"quorate kv alarm disarm; {put}")


def test_the_limits_of_redis_apply_in_its_running_processes(cluster):
    clients = [cluster.admin.redis(node) for node in cluster]
    clients[0].set("large", bytes(MIB))
    wait_until("both replicas", lambda: of_redis(cluster, "state") == ["serving"] * 2)
    pids = of_redis(cluster, "pid")
    apply(cluster, "redis.maxmemory 512K", "redis.max_reply_bytes 64K")
    for client in clients:
        with pytest.raises(ResponseError, match="maxmemory"):
            client.set("more", "x")
        with pytest.raises(ResponseError, match="reply"):
            client.get("large")
    apply(cluster, "redis.maxmemory 64G", "redis.max_reply_bytes 4M")
    assert all(client.set("more", "x") and client.get("large") == bytes(MIB) for client in clients)
    wait_until("room for the processes", lambda: min(of_redis(cluster, "memory_limit_bytes")) > 64 << 30)
    assert of_redis(cluster, "pid") == pids


def test_the_settings_of_files_apply_on_every_node(cluster):
    s3 = cluster.admin.s3(2)
    s3.create_bucket(Bucket="photos")
    for count, trash in (1, "0"), (2, "1h"):
        apply(cluster, f"files.replication {count}", f"files.trash_ms {trash}")
        for node in cluster:
            path, through = f"/{node}-{count}", f"QUORATE_FILES={cluster.admin.url('webhdfs', node)}"
            cluster.admin.shell(f"{through} quorate fs put - {path}", input="text")
            assert cluster.quorate(f"hadoop fs -stat %r {path}") == f"{count}\n"
            cluster.admin.shell(f"{through} quorate fs rm {path}")
            assert (path in cluster.quorate("fs trash")) == (trash != "0")
        s3.put_object(Bucket="photos", Key=str(count), Body=bytes(MIB))
        assert cluster.quorate(f"hadoop fs -stat %r /photos/{count}") == f"{count}\n"
    apply(cluster, "files.namespace_bytes_max 64K")
    eventually(lambda: cluster.admin.fails("quorate fs --timeout 1 mkdir $(seq -f /many/%0200g 400)", "namespace_bytes_max"))
    apply(cluster, "files.namespace_bytes_max 64M")
    cluster.quorate("fs mkdir /one-more")


def test_a_write_that_was_refused_for_lack_of_room_succeeds_under_a_new_sequence_number(cluster):
    load = FilesLoad(cluster, large_bytes=KIB)
    (client,) = load.clients
    eventually(load.prepare)
    with load.user.webhdfs() as client.connection:
        load.compete(client)
        apply(cluster, "files.namespace_bytes_max 64K")
        eventually(lambda: cluster.admin.fails("quorate fs --timeout 1 mkdir $(seq -f /many/%0200g 400)", "namespace_bytes_max"))
        with pytest.raises(Refused, match="NSQuotaExceeded"):
            load.compete(client)
        apply(cluster, "files.namespace_bytes_max 64M")
        eventually(lambda: cluster.quorate("fs mkdir /one-more"))
        with pytest.raises(Refused, match="NSQuotaExceeded"):
            client.connection.put(f"/{load.name}/client-0/large", load.large(2), client=load.first_client_id, sequence=2)
        load.compete(client)
    load.verify()


@pytest.mark.long
def test_the_limit_on_sessions_applies_at_once(cluster):
    with cluster.admin.zookeeper():
        apply(cluster, "zookeeper.sessions_max 1")
        with pytest.raises(wire.Closed):
            wire.Connection(cluster.admin)
        wait_until("the reason in the log", lambda: re.search("WARN.*sessions_max", cluster[1].log.read()))
        apply(cluster, "zookeeper.sessions_max 100")
        cluster.quorate("zk ls /")


@pytest.mark.long
def test_a_shorter_history_is_compacted(cluster):
    cluster.admin.shell("quorate kv put old 1; quorate kv put old 2; quorate kv get old --rev 1")
    apply(cluster, "etcd.history_ms 1s")
    eventually(lambda: cluster.admin.fails("quorate kv get old --rev 1", "compacted"))


@pytest.mark.long
@pytest.mark.parametrize(("key", "mapper"), [
    pytest.param("task_disk_bytes", "head -c 24M /dev/zero >large; sleep 2; cat", id="disk"),
    pytest.param("task_memory_bytes", "(head -c 48M /dev/zero; sleep 2) | tail -c 48M >/dev/null; cat", id="memory"),
])
def test_the_limits_of_tasks_apply_at_once(cluster, key, mapper):
    cluster.quorate("fs put - /input", input="a\n")
    job = f"quorate mr run --attempts 1 --reduces 0 --mapper '{mapper}' --input /input"
    apply(cluster, f"jobs.{key} 16M")
    cluster.admin.fails(f"{job} --output /low", key)
    apply(cluster, f"jobs.{key} 512M")
    cluster.admin.shell(f"{job} --output /high")


@pytest.mark.long
def test_the_redis_chain_follows_its_settings(cluster):
    client = cluster.admin.redis()
    client.set("large", bytes(MIB))
    wait_until("both replicas", lambda: of_redis(cluster, "state") == ["serving"] * 2)
    apply(cluster, "redis.min_replicas 3")
    with pytest.raises(ResponseError, match="NOREPLICAS"):
        client.set("key", "refused")
    apply(cluster, "redis.min_replicas 1", "redis.replicas 1")
    assert client.set("key", "written")
    wait_until("a gateway", lambda: sorted(of_redis(cluster, "state")) == ["gateway", "serving"])
    gateway = cluster.admin.redis(cluster.nodes[of_redis(cluster, "state").index("gateway")])
    apply(cluster, "redis.max_reply_bytes 64K")
    with pytest.raises(ResponseError, match="reply"):
        gateway.get("large")
    apply(cluster, "redis.max_reply_bytes 4M", "redis.replicas 2")
    assert gateway.get("large") == bytes(MIB)
    wait_until("a second replica", lambda: of_redis(cluster, "state") == ["serving"] * 2)


@pytest.mark.long
def test_repair_and_the_scrub_follow_their_rates(cluster):
    """At the slow rate, the repair would take more than ten minutes."""
    apply(cluster, "files.replication 1", "files.repair_bytes_per_second 64K/s")
    cluster.admin.shell("head -c 48M /dev/urandom | quorate fs put - /large; quorate hadoop fs -setrep 2 /large")
    apply(cluster, "files.scrub_pause_ms 1s", "files.scrub_bytes_per_second 1G/s")
    wait_for_scrubs(cluster, 2)
    cluster.admin.fails("quorate fs fsck", "under-replicated")
    apply(cluster, "files.repair_bytes_per_second 1G/s")
    eventually(lambda: cluster.quorate("fs fsck"))


@pytest.mark.release
def test_the_largest_values_stop_no_service(cluster):
    """All nodes use a new value at once, so no value may stop them."""
    cluster.admin.redis().set("key", "x")
    apply(cluster, "files.replication 2", "redis.replicas 2")
    wait_until("both replicas", lambda: of_redis(cluster, "state") == ["serving"] * 2)
    keys = [line.split()[0] for line in cluster.quorate("config get").splitlines() if line.endswith("at once")]
    assert sum(cluster.admin.run(f"quorate config set {key} {2**64 - 1}").returncode == 0 for key in keys) > 20
    cluster.admin.shell("""quorate zk create /extreme x; quorate kv put extreme x; echo a | quorate fs put - /input
                           quorate mr run --mapper cat --input /input --output /output; quorate fs rm /input; quorate status --strict""")
    assert cluster.admin.redis(2).set("extreme", "x") and of_redis(cluster, "restarts") == [0, 0]


@pytest.mark.long
def test_rebalancing_is_turned_off_and_on(cluster):
    """The chunks must be small, so that a few MiB are worth moving. Their size applies at a restart."""
    cluster.quorate("config set files.chunk_bytes 1M files.replication 1")
    wait_until("the stored values", lambda: all(b"chunk_bytes" in it.read_bytes() for it in cluster.dir.glob("n?/data/records")))
    cluster.kill()
    cluster.start()
    cluster.wait_until_healthy()
    apply(cluster, "files.rebalance_bytes_per_second 0", "files.scrub_pause_ms 1s", "files.scrub_bytes_per_second 1G")
    cluster.admin.shell("head -c 24M /dev/urandom | quorate fs put - /large")
    new = cluster.join("worker")
    wait_for_scrubs([cluster[1]], 5)
    assert new.status()["files"]["replicas"] == 0
    apply(cluster, "files.rebalance_bytes_per_second 100M")
    wait_until("a chunk on the new worker", lambda: new.status()["files"]["replicas"])


@pytest.mark.long
def test_the_defaults_for_redundancy_follow_the_voters():
    def minimums():
        return {int(cluster.quorate("config get files.min_replicas")), *of_redis(cluster, "min_replicas")}

    with Cluster(voters=0) as cluster:
        cluster.init("--voters 1")
        cluster.join("worker")
        cluster.wait_until_healthy()
        cluster.admin.redis().set("key", "value")
        cluster.join("worker")
        assert minimums() == {1}
        with Loads(cluster, [RedisLoad, FilesLoad], timeout_s=60) as loads:
            apply(cluster, "voters 3")
            wait_until("three voters", lambda: cluster.quorate("member list").count("voter") == 3, 180)
            wait_until("the new defaults", lambda: eventually(minimums) == {2})
        assert not loads.errors
        apply(cluster, "redis.min_replicas 1", "files.min_replicas 1")
        assert minimums() == {1}
