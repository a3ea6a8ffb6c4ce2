"""Imports, exports, backs up and restores named instances."""

import pytest

from tests.harness import MIB, LocalCluster, step, tools, wait_until

from .chains import connect, instances
from .dataset import dataset, load, real_redis, save, send

pytestmark = pytest.mark.needs(tools.REDIS)

WRITES, READS = dataset("d_")
# The last three commands use database 15.
SHARDED_WRITES, SHARDED_READS = WRITES[:-3], READS[:-3]
# Each of these values exceeds the size of a request.
LARGE_WRITES = [
    "CONFIG SET rdbcompression no",
    "SETRANGE text 3000000 end",
    "PEXPIREAT text 32503680000000",
    '''EVAL "for i = 1, 2500 do redis.call('xadd', 'events', i, 'f', string.rep('x', 1000)) end" 0''',
    "XGROUP CREATE events workers 0",
    "XREADGROUP GROUP workers ann COUNT 3 STREAMS events >",
    "XDEL events 2",
]
LARGE_READS = ["BITCOUNT text", "STRLEN text", "PEXPIRETIME text", "XLEN events", "XRANGE events 1 3", "XPENDING events workers"]
NUMBERED_WRITES = [f"SET n{i} {i}" for i in range(5000)]
NUMBERED_READS = [f"GET n{i}" for i in range(0, 5000, 7)]
ALL_READS = [*SHARDED_READS, *LARGE_READS, *NUMBERED_READS]
KEYS = 16 + 2 + 5000


@pytest.fixture(scope="module")
def expected(shared):
    """Imports three files as the instance `big`, and returns Redis' replies to `ALL_READS`."""
    home = shared.admin.home
    replies = save(home / "a.rdb", SHARDED_WRITES, SHARDED_READS)
    replies += save(home / "b.rdb", [*LARGE_WRITES, SHARDED_WRITES[-1]], LARGE_READS)
    replies += save(home / "c.rdb", NUMBERED_WRITES, NUMBERED_READS)
    report = shared.admin.json("import redis --from a.rdb b.rdb c.rdb --instance big --shards 2 --maxmemory 32M")
    assert (report["keys"], report["libraries"], len(report["instance"]["shards"])) == (KEYS, 1, 2)
    return replies


@pytest.fixture(scope="module")
def bad_files(shared, expected):
    home = shared.admin.home
    save(home / "databases.rdb", WRITES, [])
    save(home / "library.rdb", [SHARDED_WRITES[-1].replace("42", "43")], [])
    (home / "cut.rdb").write_bytes((home / "c.rdb").read_bytes()[:-20])


def delete(cluster, name):
    cluster.admin.request("DELETE", f"/redis/instances/{name}").ok()


def test_several_files_become_shards(shared, expected):
    assert send(shared[2], ALL_READS, "big") == expected


@pytest.mark.parametrize(("command", "cause"), [
    ("import redis --from a.rdb databases.rdb --instance x", "it is also in a.rdb"),
    ("import redis --from databases.rdb --instance x --shards 1", 'key "d_text": it is in database 15'),
    ("import redis --from a.rdb library.rdb --instance x", "d_library"),
    ("import redis --from a.rdb cut.rdb --instance x", "ends too early"),
    ("import redis --from b.rdb --instance x --maxmemory 4M", "give --maxmemory at least"),
    ("import redis --from a.rdb --instance big", "an instance with this name exists"),
    ("import redis --from a.rdb --instance default", "an instance with this name exists"),
    ("import redis --from a.rdb b.rdb", "add --instance"),
    ("export redis --instance x --to x.rdb", "there is none"),
])
def test_bad_input_creates_nothing(shared, bad_files, command, cause):
    shared.admin.fails(f"quorate {command}", cause)
    assert set(instances(shared)) == {"big", "default"}


def test_an_export_changes_the_number_of_shards(shared, admin, expected):
    assert admin.json("export redis --instance big --to big.rdb")["keys"] == KEYS
    assert load(admin.home / "big.rdb", ALL_READS) == expected
    assert admin.json("import redis --from big.rdb --instance wide --shards 3 --maxmemory 48M")["keys"] == KEYS
    assert send(shared[2], ALL_READS, "wide") == expected
    delete(shared, "wide")


def test_an_append_only_directory_replaces_an_unfinished_load(shared, admin):
    reads = [*READS, "PEXPIRETIME revived", "EXISTS gone", "XLEN trimmed"]
    with real_redis(admin.home, "--appendonly", "yes", "--appendfsync", "always") as source:
        send(source, [*WRITES, "MULTI", "SET revived 1 PX 100", "PEXPIREAT revived 32503680000000", "EXEC", "SET gone 1", "DEL gone"])
        send(source, ["XADD trimmed MAXLEN ~ 1 LIMIT 100 1-1 f v", "XTRIM trimmed MAXLEN ~ 0 LIMIT 100"])
    # The file lacks a consumer group's count of reads, so the reference is a Redis that has replayed it.
    with real_redis(admin.home, "--appendonly", "yes") as restarted:
        replies = send(restarted, reads)
    admin.request("POST", "/redis/instances/plain", {"loading": True, "maxmemory": 16 * MIB}).ok()
    admin.fails("quorate export redis --instance plain --to x.rdb", "unfinished")
    admin.quorate("import redis --from appendonlydir --instance plain")
    assert send(shared[2], reads, "plain") == replies
    [log] = admin.home.glob("appendonlydir/*.incr.aof")
    log.write_bytes(log.read_bytes()[:-3])
    admin.fails("quorate import redis --from appendonlydir --instance x", "not a whole command")
    admin.fails(f"quorate import redis --from {log} --instance x", "only a part")
    delete(shared, "plain")


@pytest.fixture(scope="module")
def full_cache(shared):
    shared.admin.request("POST", "/redis/instances/cache", {"maxmemory": 8 * MIB, "policy": "allkeys-lru"}).ok()
    with connect(shared[1], "cache") as cache:
        wait_until("the cache's policy", lambda: cache.config_get("maxmemory-policy") == {"maxmemory-policy": "allkeys-lru"})
        cache.config_set("notify-keyspace-events", "Kx")
        for i in range(120):
            cache.setrange(f"k{i}", 100_000, "x")


def test_a_backup_restores_every_instance(shared, admin, expected, full_cache):
    restore, node = f"restore --repository {admin.home}/backups", shared[2]
    with step("a repository holds every instance, and a single file does not"):
        send(node, WRITES)
        assert {"redis/big", "redis/big/0", "redis/big/1", "redis/cache/0"} <= set(admin.json("backup --repository backups --unencrypted-secrets")["parts"])
        admin.fails("quorate backup --to one.backup --unencrypted-secrets", "not saved: the Redis instances big, cache", code=1)
    with step("a full cache is restored with all keys and settings"):
        admin.fails(f"quorate {restore} --instance cache", "an instance with this name exists")
        keys = set(connect(node, "cache").scan_iter())
        assert 0 < len(keys) < 120
        delete(shared, "cache")
        admin.quorate(f"{restore} --instance cache")
        cache, settings = connect(node, "cache"), {"maxmemory-policy": "allkeys-lru", "notify-keyspace-events": "xK"}
        assert cache.config_get(*settings) == settings and keys <= set(cache.scan_iter())
        delete(shared, "cache")
    with step("an instance is restored under another name"):
        admin.quorate(f"{restore} --instance big --as narrow --shards 1")
        assert len(instances(shared)["narrow"]["shards"]) == 1 and send(node, ALL_READS, "narrow") == expected
        delete(shared, "narrow")
        admin.quorate(f"{restore} --instance default --as old")
        assert send(node, READS, "old") == send(node, READS, "default")
        delete(shared, "old")
        for arguments, cause in (("default", "--as"), ("absent", "not in this backup"), ("default --as x --shards 2", "database 15")):
            admin.fails(f"quorate {restore} --instance {arguments}", cause)
    drill = LocalCluster(1)
    assert "--finish" in drill.quorate(f"{restore} --without-users --to {drill.data_dir}/n1")
    with step("a drill under `quorate up` gets all instances, with passwords"), drill:
        big, cache = drill.admin.json(f"{restore} --finish")["redis"]
        assert cache["instance"]["policy"] == "allkeys-lru"
        assert send(drill[1], [f"AUTH big {big['password']}", *ALL_READS]) == b"+OK\r\n" + expected
        assert drill.admin.json(f"{restore} --finish")["instances"] == 0
