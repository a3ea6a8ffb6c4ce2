"""Before placement, every node was a Redis replica. An upgrade keeps them all until `replicas` is set. The old build has no `init`."""

import pytest

from tests.harness import QUORATE, ManualCluster, step, wait_until
from tests.redis.chains import has_files, wait_for_chain
from tests.workloads import RedisLoad

from .builds import BEFORE_INIT


def add_redis(node):
    node.configure({"redis.listen": node.address("redis")})


@pytest.mark.long
@pytest.mark.needs(BEFORE_INIT)
def test_an_upgrade_keeps_five_replicas():
    def check(length):
        chain = wait_for_chain(cluster, length)
        wait_until("files on the replicas only", lambda: set(filter(has_files, cluster)) == set(chain))
        cluster.wait_until_healthy()
        load.wait_for_progress()
        for node in cluster:
            load.read_back(node=node)

    with ManualCluster(5, binary=BEFORE_INIT.path, prepare=add_redis, compare_digests=False) as cluster, RedisLoad(cluster, pause_s=0.2) as load:
        wait_for_chain(cluster, 5)
        cluster.use_command(QUORATE)
        for node in cluster:
            with step(f"{node} is upgraded"):
                node.binary = QUORATE
                node.restart()
                check(5)
        wait_until("the placement on every node", lambda: all(node.status()["redis"]["placed"] for node in cluster))
        assert [(it["replicas"], it["placed"]) for it in (node.status()["redis"] for node in cluster)] == [(5, [1, 2, 3, 4, 5])] * 5
        with step("a restart of all nodes keeps them too"):
            cluster.kill()
            cluster.start()
            check(5)
        with step("`replicas = 3` shortens the chain"):
            cluster[5].configure({"redis.replicas": 3})
            cluster[5].restart()
            check(3)
