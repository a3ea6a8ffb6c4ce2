"""Moves data between a real Redis and Quorate, and runs `quorate bench` and `quorate verify` against that Redis.

`import --to` writes the directories of `quorate up`, so these clusters are local ones.
"""

import json
import re
import time

import pytest

from tests.harness import QUORATE, ROOT, LocalCluster, run, tools

from .dataset import dataset, load, real_redis, save, send

pytestmark = pytest.mark.needs(tools.REDIS)

WRITES, READS = dataset("moved_")
KEYS = 17
SAMPLES = ROOT / "crates/quorate/tests/import"


@pytest.fixture
def dump(tmp_path):
    return tmp_path / "dump.rdb"


@pytest.fixture
def expected(dump):
    return save(dump, WRITES, READS)


def test_a_file_moves_in_and_out_again(dump, expected):
    cluster = LocalCluster()
    report = cluster.admin.json(f"import redis --from {dump} --to {cluster.data_dir}/n{{1,2,3}}")
    assert (report["keys"], report["libraries"]) == (KEYS, 1)
    with cluster:
        assert [send(node, READS) for node in cluster] == [expected] * 3
        send(cluster[1], ["SET added later"])
        cluster.admin.through(cluster[2]).quorate("backup --to backup")
        cluster.admin.fails("quorate export redis --from backup --to backup", "overwrite the backup", code=64)
        for source in ("", "--from backup"):
            dump.unlink()
            cluster.admin.through(cluster[3]).quorate(f"export redis {source} --to {dump}")
            assert load(dump, [*READS, "GET added"]) == expected + b"$5\r\nlater\r\n"
        send(cluster[1], ["SETRANGE large 5000000 end"])
        run("redis-cli", "-u", f"redis://{cluster[2].address('redis')}", "--rdb", dump)
        assert load(dump, [*READS, "STRLEN large"]) == expected + b":5000003\r\n"


@pytest.mark.parametrize("diskless", ["yes", "no"])
def test_a_running_server_is_copied(tmp_path, expected, diskless):
    cluster = LocalCluster(1)
    with real_redis(tmp_path, "--repl-diskless-sync", diskless, "--repl-diskless-sync-delay", "2") as source:
        send(source, ["CONFIG SET rdbcompression no", "SETRANGE large 3000000 end"])
        cluster.quorate(f"import redis --live {source} --to {cluster.data_dir}/n1")
    with cluster:
        assert send(cluster[1], [*READS, "STRLEN large"]) == expected + b":3000003\r\n"


@pytest.mark.parametrize(("login", "code", "text"), [
    ({}, 69, "NOAUTH"),
    ({"REDISCLI_AUTH": "guess"}, 69, "WRONGPASS"),
    ({"REDISCLI_AUTH": "secret"}, 0, f"{KEYS} keys"),
    ({"REDISCLI_AUTH": "own", "QUORATE_REDIS_USER": "mover"}, 0, f"{KEYS} keys"),
])
def test_a_copy_uses_tls_and_passwords(tmp_path, expected, login, code, text):
    run(QUORATE, "certs", "--dir", tmp_path / "certs")
    options = "--tls-cert-file certs/n1.pem --tls-key-file certs/n1.key --tls-auth-clients no --requirepass secret --user mover on >own +sync +info"
    with real_redis(tmp_path, *options.split(), port_option="--tls-port") as source:
        done = run(QUORATE, "import", "redis", "--live", source, "--tls", code=code, env={"QUORATE_ADMIN_CA": tmp_path / "certs/ca.pem", **login})
    assert text in (done.stderr if code else done.stdout)


@pytest.mark.parametrize("source", ["etcd --from etcd", "zookeeper --from zookeeper/data --log-from zookeeper/logs"])
def test_other_imports_take_a_file_along(dump, expected, source):
    cluster = LocalCluster(1)
    cluster.quorate(f"import {source} --redis {dump} --to {cluster.data_dir}/n1", cwd=SAMPLES)
    with cluster:
        assert send(cluster[1], READS) == expected


def test_expired_keys_are_dropped(dump):
    with real_redis(dump.parent, "--enable-debug-command", "local") as source:
        send(source, ["DEBUG SET-ACTIVE-EXPIRE 0", "SET kept 1", "SET brief 1 PX 50", "SAVE"])
    time.sleep(0.1)
    report = json.loads(run(QUORATE, "import", "redis", "--json", "--from", dump).stdout)
    assert (report["keys"], report["expired"], report["cluster"]) == (1, 1, None)


def check_refused(dump, cause):
    assert cause in run(QUORATE, "import", "redis", "--from", dump, "--to", dump.with_name("n1"), code=65).stderr
    assert not dump.with_name("n1").exists()


@pytest.mark.parametrize(("cause", "damage"), [
    ("ends too early", lambda good: good[:-20]),
    ("wrong checksum", lambda good: good.replace(b"elsewhere", b"somewhere")),
    ("append-only file", lambda good: good + b"*1\r\n$8\r\nFLUSHALL\r\n"),
    ("not an RDB file", lambda _: b"port 6379\n"),
])
def test_a_bad_file_creates_nothing(dump, expected, cause, damage):
    dump.write_bytes(damage(dump.read_bytes()))
    check_refused(dump, cause)


def test_a_seventeenth_database_creates_nothing(dump, expected):
    with real_redis(dump.parent, "--databases", "17") as source:
        send(source, ["SELECT 16", "SET far away", "SAVE"])
    check_refused(dump, "database 16")


def test_the_benchmark_counts_what_redis_counts(tmp_path):
    with real_redis(tmp_path) as server:
        bench = [QUORATE, *f"bench redis --servers {server} --clients 2 --pipeline 10 --rate 1000 --duration 1 --warmup 0 --wait-replicas 0 --json".split()]
        report = json.loads(run(*bench, "--keys", 5000, "--fill", "--reads", 100).stdout)
        calls = dict(re.findall(r"cmdstat_(\w+):calls=(\d+)", send(server, ["INFO commandstats"]).decode()))
        assert 0 < report["operations"] <= int(calls["get"]) == 10 * int(calls["wait"]) <= 1020
        assert send(server, ["DBSIZE", "STRLEN quorate-bench/00004999", "CONFIG SET min-replicas-to-write 1"]) == b":5000\r\n:100\r\n+OK\r\n"
        assert json.loads(run(*bench, code=1).stdout)["operations"] == 0


def test_verify_passes_one_redis_and_fails_two_unrelated_ones(tmp_path):
    with real_redis(tmp_path) as one, real_redis(tmp_path) as other:
        verify = [QUORATE, "verify", "--api", "redis", "--duration", "1", "--servers"]
        assert run(*verify, one).stdout.count("kept") == 2
        assert send(one, ["DBSIZE"]) == b":0\r\n"
        assert run(*verify, f"{one},{other}", code=1).stdout.count("BROKEN") == 2
