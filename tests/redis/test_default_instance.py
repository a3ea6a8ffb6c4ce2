"""The instance `default` takes the same commands as the others. It begins on the first chain, which a change of shards ends."""

import pytest
import redis

from tests.harness import MIB, Cluster, LocalCluster, background, eventually, step, wait_until

from .chains import create_instance, find_gateway, has_files, instances, refusal, retry, sentinel, settled, start_chain
from .dataset import dataset, send
from .loads import counting, repeating
from .test_resharding import check_keys, fill, reshard

# The last three commands use another database.
WRITES, READS = (commands[:-3] for commands in dataset("d_"))


def options_of(cluster):
    default = instances(cluster)["default"]
    return default["maxmemory"], default["policy"], default["replicas"]


def test_its_options_on_the_first_chain_are_the_settings():
    with LocalCluster(3) as cluster:
        assert instances(cluster)["default"]["keys"] == 0
        client = redis.from_url(cluster.quorate("redis url default").strip())
        retry(client.config_set, "maxmemory-policy", "volatile-ttl")
        wait_until("the policy in the list", lambda: options_of(cluster)[1] == "volatile-ttl")
        for _ in range(2):
            cluster.quorate("redis set default --maxmemory 20M --policy allkeys-lru --replicas 2")
        wait_until("the options", lambda: options_of(cluster) == (20 * MIB, "allkeys-lru", 2))
        settings = cluster.admin.request("GET", "/config").json()
        assert (settings["redis.maxmemory"], settings["redis.replicas"]) == (20 * MIB, 2)
        wait_until("the policy", lambda: retry(client.config_get, "maxmemory-policy") == {"maxmemory-policy": "allkeys-lru"})
        cluster.quorate("config set redis.maxmemory 24M")
        wait_until("the setting", lambda: options_of(cluster)[0] == 24 * MIB)
        cluster.admin.fails("quorate redis set default --shards 2", "must log in")
        cluster.admin.fails("quorate redis delete default --yes", "default")


@pytest.mark.slow
def test_it_changes_its_shards_under_load_and_leaves_no_first_chain():
    with Cluster(workers=1) as cluster:
        gateway, user = find_gateway(cluster), cluster.add_user("app", "redis")
        replica = next(node for node in cluster if node is not gateway)
        fill(user)
        send(replica, WRITES)
        expected = send(replica, READS)
        cluster.admin.fails("quorate redis set default --shards 2", "--maxmemory")
        with step("a change is cancelled"):
            cluster.admin.request("PATCH", "/redis/instances/default", {"shards": 2, "maxmemory": 16 * MIB}).ok()
            reshard(cluster, "default", "none")
            assert instances(cluster)["default"]["switches"] == 0
        counters = [counting(redis.Redis(**user.redis_options(node)), node.id) for node in (replica, gateway)]
        with repeating(*counters, pause_s=0.002) as wait_for_writes:
            for shards in 2, 3, "none":
                reshard(cluster, "default", shards, "--maxmemory 16M --force")
                wait_for_writes()
                assert send(gateway, READS) == expected
        with step("the settings of the first chain are refused"):
            cluster.admin.fails("quorate config set redis.maxmemory 32M", "quorate redis set default")
            cluster.quorate("redis set default --maxmemory 32M --policy allkeys-lru")
            assert options_of(cluster) == (32 * MIB, "allkeys-lru", 3)
        with step("Sentinel clients find all instances"):
            shop = create_instance(cluster, "shop")
            assert retry(sentinel(user, cluster.voters).master_for("mymaster").get, "key:7") == b"7"
            assert retry(sentinel(shop, cluster.voters, "shop").master_for("shop").set, "a", 1)
            assert "WRONGPASS" in refusal(shop.redis(instance="default").get, "key:7")
        with step("the first chain goes, for good"):
            wait_until("no files", lambda: not any((node.data_dir / "redis").exists() for node in cluster), 60)
            wait_until("no view", lambda: "redis" not in [it["name"] for it in cluster[1].status()["views"]])
            for node in cluster:
                node.kill()
            for node in cluster:
                node.start()
            settled(cluster, "default")
            cluster.wait_until_healthy()
            check_keys(user, "")
            assert not any((node.data_dir / "redis").exists() for node in cluster)


def test_an_unused_one_gets_shards_and_keeps_its_password(tmp_path):
    (tmp_path / "password").write_text("of-default")
    with LocalCluster(1, config={"redis.password_file": tmp_path / "password"}) as cluster:
        assert not has_files(cluster[1])
        cluster.admin.shell("""printf '[redis.default]\\nmaxmemory = "16M"\\nshards = 2\\n' >default.toml""")
        assert "shards 2" in cluster.quorate("apply default.toml")
        assert "shards 2" not in cluster.quorate("apply default.toml")
        assert redis.RedisCluster.from_url(cluster.quorate("redis url default").strip()).set("a", 1)
        assert cluster.admin.redis(password="of-default").get("a") == b"1"
        for password in None, "another":
            with pytest.raises(redis.AuthenticationError):
                cluster.admin.redis(password=password).get("a")


@pytest.mark.slow
def test_backups_during_and_after_its_move_restore_whole():
    with Cluster() as cluster:
        start_chain(cluster)
        fill(cluster.admin)
        repository = f"--repository {cluster.admin.home}/repository"
        change = background(reshard, cluster, "default", 2, "--maxmemory 16M")
        while True:
            is_last = change.done()
            cluster.quorate(f"backup {repository} --unencrypted-secrets")
            cluster.quorate(f"restore {repository} --instance default --as copy")
            check_keys(cluster.admin, "copy")
            cluster.quorate("redis delete copy --yes")
            if is_last:
                break
        change.result()
        assert cluster.admin.json("export redis --to default.rdb")["keys"] == cluster.admin.redis().dbsize()
        cluster.admin.fails("quorate backup --to one.backup --unencrypted-secrets", "not saved: the Redis instances default", code=1)
        with Cluster(1, init=f"--from {cluster.admin.home}/repository", healthy=False) as restored:
            for _ in range(2):
                restored.quorate(f"restore {repository} --finish")
                assert len(instances(restored)["default"]["shards"]) == 2
                eventually(lambda: check_keys(restored.admin, ""), redis.RedisError)
