"""`quorate redis set --shards` while clients use the instance."""

import itertools
import random
import re
import time

import pytest
import redis

from tests.harness import MIB, QUORATE, User, background, faults, step, tools, wait_until
from tests.moving.traffic import Traffic, check_equal

from .chains import create_instance, instances, receive, retry, settled, subscribe
from .dataset import dataset, real_redis, send
from .loads import counting, repeating

KEYS = 2000


@pytest.fixture
def cluster(four_nodes):
    yield four_nodes
    for name in instances(four_nodes).keys() - {"default"}:
        four_nodes.quorate(f"redis delete {name} --yes")


def create(cluster, name, flags=""):
    user = create_instance(cluster, name, f"--maxmemory 16M {flags}")
    settled(cluster, name)
    fill(user, name)
    return user


def fill(user, name=""):
    with user.redis(instance=name).pipeline(transaction=False) as pipeline:
        for number in range(KEYS):
            pipeline.set(f"key:{number}", number)
        pipeline.execute()


def check_keys(user, name):
    with user.redis(instance=name).pipeline(transaction=False) as pipeline:
        for number in range(KEYS):
            pipeline.get(f"key:{number}")
        assert list(map(int, pipeline.execute())) == list(range(KEYS))


def shards_of(instance):
    return len(instance["shards"]) if instance["cluster"] else "none"


def reshard(cluster, name, shards, flags=""):
    with step(f"to {shards} shards"):
        assert shards_of(cluster.admin.json(f"redis set {name} --shards {shards} {flags}")["instance"]) == shards


def test_a_stock_client_writes_from_no_shards_to_some_and_back(cluster):
    user = create(cluster, "growing")
    # The last three commands use another database.
    writes, reads = (commands[:-3] for commands in dataset("d_"))
    send(cluster[1], writes, "growing")
    expected = send(cluster[1], reads, "growing")
    counters = [counting(redis.Redis(**user.redis_options(node, "growing")), node.id) for node in (cluster[1], cluster[4])]
    with repeating(*counters, pause_s=0.002) as wait_for_writes:
        for shards in 2, 5, 3, "none":
            reshard(cluster, "growing", shards)
            wait_for_writes()
            assert send(cluster[2], reads, "growing") == expected
    check_keys(user, "growing")
    before = instances(cluster)["growing"]["switches"]
    reshard(cluster, "growing", "none")
    assert instances(cluster)["growing"]["switches"] == before == 4


def test_connections_keep_their_state_between_shard_counts(cluster):
    user = create(cluster, "busy", "--shards 2")
    client, waiter, watcher = (user.redis(node, "busy", single_connection_client=True) for node in cluster.voters)
    cluster_client = redis.RedisCluster(**user.redis_options(cluster[1], "busy"))
    subscriber, numbers = subscribe(user.redis(cluster[4], "busy"), "news"), itertools.count()
    script = client.script_load("return redis.call('get', KEYS[1])")
    assert client.execute_command("QUORATE", "ONCE", "ann", 1, "INCR", "once") == 1
    popped = background(waiter.blpop, "queue")
    watcher.execute_command("WATCH", "key:1")

    def publish():
        client.publish("news", next(numbers))

    with repeating(publish, counting(cluster_client, "cluster"), counting(user.redis(cluster[4], "busy"), "plain"), pause_s=0.005):
        for shards in 3, 1:
            reshard(cluster, "busy", shards)
    count = next(numbers)
    assert [int(receive(subscriber)) for _ in range(count)] == list(range(count))
    client.rpush("queue", "job")
    assert popped.result(30) == (b"queue", b"job")
    assert client.evalsha(script, 1, "key:7") == b"7"
    assert client.execute_command("QUORATE", "ONCE", "ann", 1, "INCR", "once") == 1
    client.set("key:1", 1)
    assert [watcher.execute_command(*it.split()) for it in ("MULTI", "DEL key:1", "EXEC")][-1] is None
    check_keys(user, "busy")


@pytest.mark.needs(tools.REDIS)
def test_random_commands_leave_what_they_leave_in_redis(cluster, tmp_path, seed):
    user = create_instance(cluster, "twin", "--maxmemory 16M --shards 2")
    settled(cluster, "twin")
    with real_redis(tmp_path) as address:
        clients = [User().redis(address, protocol=2), user.redis(cluster[4], "twin", protocol=2)]
        streams = [Traffic(client, seed + number, f"{{{number}}}") for number in range(5) for client in clients]
        for stream in streams:
            # Two servers differ in their clocks, their random choices and their approximate trimming. An older one lacks two commands.
            lasting = [it for it in stream.templates if not re.search("<ttl>|86400|SPOP|~|HGETDEL|HPERSIST", it)]
            stream.templates = [it.replace(" * ", " 1-* ") for it in lasting]
        with repeating(lambda: [it.send() for it in streams], pause_s=0):
            for shards in 4, 3:
                reshard(cluster, "twin", shards)
        check_equal(clients[:1], clients[1], databases=(0,))
    assert not any("new shard's keys differ" in node.log.read() for node in cluster)


def test_a_change_that_cannot_be_made_is_refused_and_loses_nothing(cluster):
    user = create(cluster, "stuck")
    other = user.redis(instance="stuck", db=3)
    other.set("elsewhere", 1)
    wait_until("the status", lambda: any(it["has_other_databases"] for node in cluster for it in node.status()["redis"].get("instances", [])))
    cluster.admin.fails("quorate redis set stuck --shards 2", "other databases")
    assert other.getdel("elsewhere") == b"1"
    user.redis(instance="stuck").mset({"a": 1, "b": 2})
    wait_until("a refusal", lambda: "MSET" in cluster.admin.run("quorate redis set stuck --shards 2 --maxmemory 1T").stderr)
    assert b"MSET" in cluster.admin.request("PATCH", "/redis/instances/stuck", {"shards": 2}).body
    cluster.admin.shell("printf '[redis.stuck]\\nshards = 2\\n' >stuck.toml")
    cluster.admin.fails("quorate apply stuck.toml", "line 1", "MSET")
    cluster.admin.fails("quorate redis set stuck --shards 2 --maxmemory 1T --force", "do not fit")
    assert instances(cluster)["stuck"]["switches"] == 0
    reshard(cluster, "stuck", 2, "--force")
    check_keys(user, "stuck")


def test_a_change_goes_on_without_its_command_and_can_be_cancelled(cluster):
    user = create(cluster, "fickle")
    cluster.admin.request("PATCH", "/redis/instances/fickle", {"shards": 2}).ok()
    assert b"being changed" in cluster.admin.request("PATCH", "/redis/instances/fickle", {"shards": 3}).body
    reshard(cluster, "fickle", "none")
    assert instances(cluster)["fickle"]["switches"] == 0
    check_keys(user, "fickle")
    cluster.admin.request("PATCH", "/redis/instances/fickle", {"shards": 2}).ok()
    settled(cluster, "fickle", lambda it: shards_of(it) == 2)
    check_keys(user, "fickle")


def test_health_names_the_command_that_grows_a_full_instance_and_apply_does_the_same(cluster):
    user = create_instance(cluster, "tight", "--maxmemory 4M")
    client = user.redis(instance="tight")
    for number in itertools.count():
        retry(client.set, number, bytes(50_000))
        if client.info("memory")["used_memory"] > 0.92 * 4 * MIB:
            break
    advice = "`quorate redis set tight --maxmemory 8M` doubles it; add `--shards 2`"
    wait_until("the advice", lambda: advice in " ".join(cluster.admin.run("quorate status").stdout.split()))
    cluster.admin.shell("""printf '[redis.tight]\\nmaxmemory = "8M"\\nshards = 2\\n' >tight.toml""")
    assert "shards 2" in cluster.quorate("apply tight.toml")
    assert "shards 2" not in cluster.quorate("apply tight.toml")
    assert (shards_of(instances(cluster)["tight"]), user.redis(instance="tight").dbsize()) == (2, number + 1)
    wait_until("the end of the advice", lambda: "doubles it" not in " ".join(cluster.admin.run("quorate status").stdout.split()))


def test_a_backup_during_a_change_restores_whole(cluster, tmp_path):
    create(cluster, "saved", "--shards 2")
    repository = f"--repository {tmp_path}/repository"
    change = background(reshard, cluster, "saved", 3)
    while True:
        cluster.quorate(f"backup {repository} --unencrypted-secrets")
        cluster.quorate(f"restore {repository} --instance saved --as copy")
        check_keys(cluster.admin, "copy")
        cluster.quorate("redis delete copy --yes")
        if change.done():
            return change.result()


@pytest.mark.long
def test_a_change_ends_although_a_host_fails(cluster, scaled):
    user = create(cluster, "hit", "--shards 2")
    for number, failure in enumerate(faults.in_turn(scaled(4))):
        victim = random.choice(cluster.nodes)
        other = random.choice([it for it in cluster.voters if it is not victim])
        shards = 3 - number % 2
        with repeating(counting(user.redis(other, "hit"), number), pause_s=0.005):
            command = cluster.admin.spawn(f"{QUORATE} redis set hit --shards {shards}")
            wait_until("the change", lambda shards=shards: (it := instances(cluster)["hit"])["change"] or shards_of(it) == shards)
            time.sleep(random.uniform(0, 1.5))
            with failure(victim):
                output = command.communicate(timeout=120)[0]
                assert command.returncode == 0, output
        settled(cluster, "hit", lambda it, shards=shards: shards_of(it) == shards)
        cluster.wait_until_healthy()
    check_keys(user, "hit")
