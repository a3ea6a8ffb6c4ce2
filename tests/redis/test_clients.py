"""Client libraries and job queues with their default settings: at each node, through Sentinel, and as clients of Redis Cluster.

The programs in clients/ fail if a result is wrong. Only the cluster clients take a login and a CA, so the others get `quorate up`.
"""

import os
import subprocess
import sys
import time
import timeit
from pathlib import Path

import pytest
import redis

from tests.harness import TARGET, Cluster, LocalCluster, faults, run, tools

from .chains import create_instance, endpoint, has_distinct_primaries, settled, start_chain, url_of
from .dataset import send
from .loads import counting, repeating

SOURCES, PLACE = Path(__file__).with_name("clients"), TARGET / "redis-clients"
PYTHON, NODE = PLACE / "python/bin/python", ["env", f"NODE_PATH={PLACE}/node/node_modules", "node"]


def java(file):
    return ["java", "-Xmx256m", "-XX:TieredStopAtLevel=1", "-cp", PLACE / Path(file).parent / "*", SOURCES / file]


def setup(*names):
    base = ("go",) if {"go-redis", "go-cluster", "go-counting", "rueidis"} & set(names) else ()
    return pytest.mark.needs(tools.Script(f"tests/redis/clients/setup {' '.join(names)}", base))


def each(programs):
    return pytest.mark.parametrize("program", [pytest.param(program, id=name, marks=setup(name)) for name, program in programs.items()])


def begin(program, *arguments, **variables):
    """The program does its job, prints `ready`, and waits for a line. It then checks what it has written or cached, and repeats the job."""
    command = ["timeout", "-k", "10", "600", *program, *arguments]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=os.environ | variables)
    assert "ready\n" in iter(process.stdout.readline, ""), f"{program[-1]} has ended with {process.wait()}"
    return process


def finish(*processes):
    for process in processes:
        print(file=process.stdin, flush=True)
    for process in processes:
        print(process.communicate()[0])
        assert process.returncode == 0, process.args


@pytest.mark.long
@each({
    "sidekiq": ["ruby", SOURCES / "ruby/sidekiq_jobs.rb"],
    "bullmq": [*NODE, SOURCES / "node/bullmq_jobs.cjs"],
    "ioredis": [*NODE, SOURCES / "node/ioredis_basics.cjs"],
    "celery": [PYTHON, SOURCES / "python/celery_jobs.py"],
    "django": [PYTHON, SOURCES / "python/django_cache.py"],
    "go-redis": [PLACE / "go/basics"],
    "jedis": java("java/Basics.java"),
    "redis-rs": [PLACE / "rust/debug/basics"],
})
def test_a_client_does_its_job_at_every_node(program):
    with LocalCluster() as cluster:
        for node in cluster:
            run(*program, *endpoint(node), timeout=120)


@pytest.mark.long
@each({
    "rueidis": [PLACE / "go/rueidis"],
    "redisson": java("java/RedissonFailover.java"),
    "lettuce": java("java/LettuceFailover.java"),
    "node-redis": [*NODE, SOURCES / "node/node_redis_failover.cjs"],
    "redis-py": [sys.executable, SOURCES / "python/redis_py_failover.py"],
})
def test_a_sentinel_client_survives_a_kill_of_the_head(program):
    with LocalCluster() as cluster:
        head, middle, _ = start_chain(cluster)
        send(head, ["SET shared before"])
        process = begin(program, *(node.address("sentinel") for node in cluster))
        head.kill()
        send(middle, ["SET shared after"])
        finish(process)


CLUSTER_CLIENTS = [
    [sys.executable, SOURCES / "python/redis_py_cluster.py"],
    java("java-cluster/JedisJob.java"),
    java("java-cluster/LettuceJob.java"),
    [PLACE / "go/cluster"],
    [*NODE, SOURCES / "node/ioredis_cluster.cjs"],
]


def trust_of(user, programs, folder):
    """The variables that make these programs trust the cluster's CA."""
    trust = {"SSL_CERT_FILE": str(user.ca), "NODE_EXTRA_CA_CERTS": str(user.ca)}
    if any("java" in program for program in programs):
        run("keytool", "-importcert", "-noprompt", "-file", user.ca, "-keystore", folder / "ca.p12", "-storepass", "public")
        trust["JDK_JAVA_OPTIONS"] = f"-Djavax.net.ssl.trustStore={folder}/ca.p12 -Djavax.net.ssl.trustStorePassword=public"
    return trust


def check_with_redis_cli(user, node):
    output = user.shell(f"redis-cli --tls --cacert {user.ca} --user {user.name}.shop --cluster check {node.address('redis')} 2>&1")
    assert "All nodes agree about slots" in output and "All 16384 slots covered" in output
    assert "[ERR]" not in output and "[WARNING]" not in output


@pytest.mark.needs(tools.REDIS)
@pytest.mark.parametrize(("shards", "programs"), [
    pytest.param(3, CLUSTER_CLIENTS[:1], id="redis-py"),
    *(pytest.param(it, CLUSTER_CLIENTS, id=f"all-{it}", marks=[pytest.mark.long, setup("java-cluster", "go-cluster", "ioredis")]) for it in (1, 3)),
])
def test_cluster_clients_survive_a_kill_of_the_node_in_their_url(tmp_path, shards, programs):
    with Cluster(workers=1) as cluster:
        user = create_instance(cluster, "shop", f"--shards {shards} --maxmemory 96M")
        primary = cluster[settled(cluster, "shop", has_distinct_primaries)["shards"][0]["primary"]]
        trust = trust_of(user, programs, tmp_path)
        check_with_redis_cli(user, primary)
        processes = [begin(program, url_of(user, "shop", primary), **trust) for program in programs]
        with faults.killed(primary):
            finish(*processes)
        settled(cluster, "shop")
        check_with_redis_cli(user, primary)


@pytest.mark.long
@setup("java-cluster", "go-counting", "bullmq")
def test_clients_at_half_their_rate_get_no_error_while_the_shards_change(tmp_path):
    programs = [[PLACE / "go/counting"], java("java-cluster/LettuceCounting.java"), [*NODE, SOURCES / "node/bullmq_cluster.cjs"]]
    with Cluster(workers=1) as cluster:
        user = create_instance(cluster, "shop", "--maxmemory 40M")
        settled(cluster, "shop")
        count = counting(redis.Redis(**user.redis_options(cluster[4], "shop")), "redis-py")
        with repeating(count, pause_s=timeit.timeit(count, number=500) / 500):
            cluster.quorate("redis set shop --shards 2")
            trust = trust_of(user, programs, tmp_path)
            processes = [begin(program, url_of(user, "shop"), **trust) for program in programs]
            for shards in 5, 3:
                cluster.quorate(f"redis set shop --shards {shards}")
                time.sleep(2)
            finish(*processes)
            cluster.quorate("redis set shop --shards none")
