"""Imports, exports, backs up and restores named Redis instances, on a cluster with users.

    instance_data.py --quorate target/release/quorate

The cases build on each other. Ends with `N passed, M failed`.
"""

import argparse
import json
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import redis
from dataset import Record, dataset, quorate, real_redis, send, wait_until

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from secure_cluster import ADMIN, HOST, REDIS, Proof, SecureCluster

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
REPOSITORY = ["--repository", "backups"]


class Scene:
    def __init__(self, cluster: SecureCluster) -> None:
        self.cluster = cluster
        self.proof = Proof.of(cluster.admin)
        self.expected = b""
        """Redis' replies to `ALL_READS`."""

    def save(self, name: str, writes: list[str], reads: list[str]) -> bytes:
        """Lets Redis write a file, and returns its replies to the reads."""
        with real_redis(self.cluster.dir, "--dbfilename", name) as source:
            send(source, [*writes, "SAVE"])
            return send(source, reads)

    def send(self, instance: str, commands: list[str]) -> bytes:
        replies = send(f"{HOST}:{REDIS + 1}", [f"AUTH admin.{instance} {self.proof.token}", *commands], self.cluster.context(Proof()))
        return replies.removeprefix(b"+OK\r\n")

    def client(self, instance: str) -> redis.Redis:
        ca = str(self.cluster.admin / "ca.pem")
        return redis.Redis(HOST, REDIS, username=f"admin.{instance}", password=self.proof.token, ssl=True, ssl_ca_certs=ca, socket_timeout=60, decode_responses=True)

    def json(self, *arguments: str) -> Any:
        return json.loads(self.cluster.quorate(*arguments, "--json"))

    def instances(self) -> dict[str, Any]:
        listed = json.loads(self.cluster.request(self.proof, ADMIN, "GET", "/redis/instances")[1])
        return {it["name"]: it for it in listed if it["name"] != "default"}

    def delete(self, *names: str) -> None:
        for name in names:
            assert self.cluster.request(self.proof, ADMIN, "DELETE", f"/redis/instances/{name}")[0] < 300


def several_files_become_shards(scene: Scene) -> None:
    scene.expected = scene.save("a.rdb", SHARDED_WRITES, SHARDED_READS)
    scene.expected += scene.save("b.rdb", [*LARGE_WRITES, SHARDED_WRITES[-1]], LARGE_READS)
    scene.expected += scene.save("c.rdb", NUMBERED_WRITES, NUMBERED_READS)
    report = scene.json("import", "redis", "--from", "a.rdb", "b.rdb", "c.rdb", "--instance", "big", "--shards", "2", "--maxmemory", "32M")
    assert (report["keys"], report["libraries"], len(report["instance"]["shards"])) == (KEYS, 1, 2), report
    assert scene.send("big", ALL_READS) == scene.expected


def bad_input_creates_nothing(scene: Scene) -> None:
    cluster = scene.cluster
    scene.save("databases.rdb", WRITES, [])
    scene.save("library.rdb", [SHARDED_WRITES[-1].replace("42", "43")], [])
    (cluster.dir / "cut.rdb").write_bytes((cluster.dir / "c.rdb").read_bytes()[:-20])
    for arguments, cause in (
        ("a.rdb databases.rdb --instance x", "it is also in a.rdb"),
        ("databases.rdb --instance x --shards 1", 'key "d_text": it is in database 15'),
        ("a.rdb library.rdb --instance x", "d_library"),
        ("a.rdb cut.rdb --instance x", "ends too early"),
        ("b.rdb --instance x --maxmemory 4M", "give --maxmemory at least"),
        ("a.rdb --instance big", "an instance with this name exists"),
        ("a.rdb --instance default", "an instance with this name exists"),
        ("a.rdb b.rdb", "add --instance"),
    ):
        cluster.refused(cluster.admin, f"quorate import redis --from {arguments}", cause)
    cluster.refused(cluster.admin, "quorate export redis --instance x --to x.rdb", "there is none")
    assert list(scene.instances()) == ["big"]


def an_export_changes_the_number_of_shards(scene: Scene) -> None:
    assert scene.json("export", "redis", "--instance", "big", "--to", "big.rdb")["keys"] == KEYS
    with real_redis(scene.cluster.dir, "--dbfilename", "big.rdb") as target:
        assert send(target, ALL_READS) == scene.expected
    assert scene.json("import", "redis", "--from", "big.rdb", "--instance", "wide", "--shards", "3", "--maxmemory", "48M")["keys"] == KEYS
    assert scene.send("wide", ALL_READS) == scene.expected
    scene.delete("wide")


def an_append_only_directory_replaces_an_unfinished_load(scene: Scene) -> None:
    cluster = scene.cluster
    reads = [*READS, "PEXPIRETIME revived", "EXISTS gone"]
    with real_redis(cluster.dir, "--appendonly", "yes", "--appendfsync", "always") as source:
        send(source, [*WRITES, "MULTI", "SET revived 1 PX 100", "PEXPIREAT revived 32503680000000", "EXEC", "SET gone 1", "DEL gone"])
    # The file lacks a consumer group's count of reads, so the reference is a Redis that has replayed it.
    with real_redis(cluster.dir, "--appendonly", "yes") as restarted:
        expected = send(restarted, reads)
    assert cluster.request(scene.proof, ADMIN, "POST", "/redis/instances/plain", {"loading": True, "maxmemory": 16 << 20})[0] < 300
    cluster.refused(cluster.admin, "quorate export redis --instance plain --to x.rdb", "unfinished")
    cluster.quorate("import", "redis", "--from", "appendonlydir", "--instance", "plain")
    assert scene.send("plain", reads) == expected
    [log] = (cluster.dir / "appendonlydir").glob("*.incr.aof")
    log.write_bytes(log.read_bytes()[:-3])
    cluster.refused(cluster.admin, "quorate import redis --from appendonlydir --instance x", "not a whole command")
    cluster.refused(cluster.admin, f"quorate import redis --from {log} --instance x", "only a part")
    scene.delete("plain")


def a_backup_holds_every_instance(scene: Scene) -> None:
    cluster = scene.cluster
    assert cluster.request(scene.proof, ADMIN, "POST", "/redis/instances/cache", {"maxmemory": 8 << 20, "policy": "allkeys-lru"})[0] < 300
    with scene.client("cache") as cache:
        wait_until("the cache's policy", lambda: cache.config_get("maxmemory-policy") == {"maxmemory-policy": "allkeys-lru"})
        cache.config_set("notify-keyspace-events", "Kx")
        for i in range(120):
            cache.setrange(f"k{i}", 100_000, "x")
    send(f"{HOST}:{REDIS}", [f"AUTH {scene.proof.token}", *WRITES], cluster.context(Proof()))
    assert {"redis/big", "redis/big/0", "redis/big/1", "redis/cache/0"} <= set(scene.json("backup", *REPOSITORY, "--unencrypted-secrets")["parts"])
    assert "instances big, cache are not in the backup" in cluster.run(cluster.admin, "quorate backup --to one.backup --unencrypted-secrets").stderr


def a_full_cache_is_restored_with_all_keys_and_settings(scene: Scene) -> None:
    restore = ["restore", *REPOSITORY, "--instance", "cache"]
    scene.cluster.refused(scene.cluster.admin, " ".join(["quorate", *restore]), "an instance with this name exists")
    with scene.client("cache") as cache:
        keys = sorted(cache.scan_iter())
    assert 0 < len(keys) < 120, len(keys)
    scene.delete("cache")
    scene.cluster.quorate(*restore)
    with scene.client("cache") as cache:
        wanted = {"maxmemory-policy": "allkeys-lru", "notify-keyspace-events": "xK"}
        assert cache.config_get(*wanted) == wanted
        assert set(keys) <= set(cache.scan_iter())
    scene.delete("cache")


def an_instance_is_restored_under_another_name(scene: Scene) -> None:
    cluster = scene.cluster
    cluster.quorate("restore", *REPOSITORY, "--instance", "big", "--as", "narrow", "--shards", "1")
    assert len(scene.instances()["narrow"]["shards"]) == 1
    assert scene.send("narrow", ALL_READS) == scene.expected
    scene.delete("narrow")
    cluster.quorate("restore", *REPOSITORY, "--instance", "default", "--as", "old")
    assert scene.send("old", READS) == scene.send("default", READS)
    for arguments, cause in (("default", "--as"), ("absent", "not in this backup"), ("default --as x --shards 2", "database 15")):
        cluster.refused(cluster.admin, f"quorate restore {' '.join(REPOSITORY)} --instance {arguments}", cause)


def a_new_cluster_gets_all_instances(scene: Scene) -> None:
    place, binary = scene.cluster.dir, scene.cluster.binary
    scene.cluster.stop_all()
    restore: list[str | Path] = ["restore", "--repository", place / "backups"]
    assert "--finish" in quorate(binary, *restore, "--to", place / "drill/n1")
    log = place / "drill.log"
    command: list[str | Path] = [binary, "up", "--dir", place / "drill", "--nodes", "1", "--port-offset", "0"]
    with log.open("wb") as out, subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=out, stderr=out) as up:
        try:
            wait_until("the new cluster", lambda: "Ctrl-C" in log.read_text(), 120)
            finish = [*restore, "--finish", "--cluster", place / "drill", "--json"]
            big, cache = json.loads(quorate(binary, *finish))["redis"]
            assert cache["instance"]["policy"] == "allkeys-lru", cache
            assert send(f"{HOST}:{REDIS}", [f"AUTH big {big['password']}", *ALL_READS]) == b"+OK\r\n" + scene.expected
            assert json.loads(quorate(binary, *finish))["instances"] == 0
        finally:
            up.send_signal(signal.SIGINT)


CASES = [
    several_files_become_shards, bad_input_creates_nothing, an_export_changes_the_number_of_shards,
    an_append_only_directory_replaces_an_unfinished_load, a_backup_holds_every_instance,
    a_full_cache_is_restored_with_all_keys_and_settings, an_instance_is_restored_under_another_name, a_new_cluster_gets_all_instances,
]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    args = parser.parse_args()
    namespaces.enter()
    record = Record()
    with SecureCluster(args.quorate) as cluster:
        scene = Scene(cluster)
        for case in CASES:
            record.case(case.__name__.replace("_", " "), case, scene)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
