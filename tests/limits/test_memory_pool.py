"""A cache borrows the memory of the unused services, keeps it through a restart or a restore, and returns it."""

import pytest
import redis

from tests.harness import Cluster, eventually, step, wait_until

from .caps import FEW_DIGESTS, MB

MEMORY_BYTES = 600 * MB
SMALL = {"budget.memory_bytes": MEMORY_BYTES}
VALUE = bytes(100_000)


def limits(cluster):
    """The limit on each service's data."""
    return {it["service"]: it["limit"] for it in cluster[1].status()["budgets"] if it["name"] in ("data", "data_memory")}


def has_plain_shares(cluster):
    """Whether no service has borrowed or lent much."""
    return all(MEMORY_BYTES // 20 < limit < MEMORY_BYTES // 7 for limit in limits(cluster).values())


def free_bytes(cluster):
    return next((it["free_bytes"] for it in cluster[1].status().get("capacities", []) if it["service"] == "redis"), 0)


def cache_of(cluster):
    """A client that has just written, which evicts keys if there are too many."""
    client = cluster.admin.redis()
    eventually(lambda: client.set("probe", 1), redis.RedisError)
    return client


def grow(cluster, cache, keys):
    for number in range(keys):
        if number % 100 == 0:
            wait_until("room to grow", lambda ahead=number + 101: limits(cluster)["redis"] > ahead * len(VALUE) or free_bytes(cluster) < 15 * MB)
        cache.set(number, VALUE)


def restart_small(cluster):
    for node in cluster:
        node.stop()
        node.configure(SMALL)
    cluster.start()


@pytest.mark.parametrize("voters", [1, pytest.param(3, marks=pytest.mark.release)])
@pytest.mark.slow
def test_a_cache_borrows_memory_and_returns_it(voters):
    with Cluster(voters, config=FEW_DIGESTS) as cluster:
        with step("the hosts shrink, and their larger claims end"):
            restart_small(cluster)
            # The promise grows as the services declare that they are unused. It is above 0.3 only after the last.
            wait_until("small shares", lambda: has_plain_shares(cluster) and free_bytes(cluster) > MEMORY_BYTES * 0.3)
            assert "Memory left for any one of: " in eventually(lambda: cluster.quorate("status"))

        with step("the cache gets what the status has promised"):
            cache = cache_of(cluster)
            cache.config_set("maxmemory-policy", "allkeys-lru")
            grow(cluster, cache, free_bytes(cluster) // len(VALUE) * 9 // 10)
            assert cache.info()["evicted_keys"] == 0
            for number in range(400):
                cache.set(f"more-{number}", VALUE)
            assert cache.info()["evicted_keys"] > 0
            wait_until("the others being at their floors", lambda: all(limits(cluster)[it] < MEMORY_BYTES // 40 for it in ("zookeeper", "etcd")))

        with step("neighbours start and evict nothing"):
            keys = cache_of(cluster).dbsize()
            for key in range(4):
                cluster.admin.etcd().put(str(key), b"x" * 500_000)
                cluster.admin.webhdfs().put(f"/{key}", b"x" * 500_000)
            assert cache_of(cluster).dbsize() == keys

        with step("a restart keeps the loan"):
            restart_small(cluster)
            assert cache_of(cluster).dbsize() == keys

        with step("an empty cache returns it"):
            cache_of(cluster).flushall()
            wait_until("the shares of the start", lambda: has_plain_shares(cluster))
            wait_until("the memory being returned", lambda: all(node.status()["redis"]["resident_bytes"] < 70 * MB for node in cluster))


@pytest.mark.slow
def test_a_restore_keeps_the_loan(tmp_path):
    keys = MEMORY_BYTES // 5 // len(VALUE)
    with Cluster(1, config=FEW_DIGESTS | SMALL) as old:
        cache = cache_of(old)
        grow(old, cache, keys)
        cache.config_set("maxmemory-policy", "allkeys-lru")
        old.quorate(f"backup --repository {tmp_path}/backups --unencrypted-secrets")
    with Cluster(1, init=f"--from {tmp_path}/backups", config=FEW_DIGESTS | SMALL, healthy=False) as new:
        cache = cache_of(new)
        assert cache.set("one more", 1)
        assert cache.dbsize() == keys + 2
