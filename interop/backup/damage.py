"""Damages each file of a small repository in turn. `verify` names it, and a restored cluster has everything that does not depend on it.

    damage.py --quorate BINARY [directory] [bucket]
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

import redis
from backup_cluster import MIB, Cluster, Record, Repository, b64
from s3_targets import BUCKET, second_quorate

# isort: split
import namespaces

FILES = {"/large": os.urandom(MIB), "/small": b"small"}
# A named instance, and a key in each of its shards.
INSTANCE, SHARDS = "redis/cache", {"redis/cache/0": "b", "redis/cache/1": "a"}
LOADED_LATER = (*FILES, INSTANCE, *SHARDS)
SETTING = "redis.replicas"
# What each part of the backup brings back.
CHECKS: dict[str, Callable[[Cluster], object]] = {
    "zookeeper": lambda it: "kept" in it.quorate("zk", "ls", "/"),
    "etcd": lambda it: it.keys("kept"),
    "redis": lambda it: it.redis().get("kept"),
    "files": lambda it: "small" in it.quorate("fs", "ls", "/"),
}


def connect_to_instance(cluster: Cluster) -> Any:
    return redis.Redis.from_url(cluster.quorate("redis", "url", "cache").strip(), socket_timeout=60)


def fill(cluster: Cluster) -> None:
    cluster.quorate("config", "set", SETTING, 1)
    cluster.quorate("zk", "create", "/kept", "value")
    cluster.etcd("kv/put", key=b64("kept"), value=b64("value"))
    cluster.redis().set("kept", "value")
    cluster.quorate("redis", "create", "cache", "--shards", 2, "--maxmemory", "32M")
    for key in SHARDS.values():
        connect_to_instance(cluster).set(key, "value")
    for path, content in FILES.items():
        cluster.put(path, content)


def names(report: dict[str, list[str]]) -> list[str]:
    return [it.split(":")[0] for it in report["left_out"]]


def restore_the_rest(repository: Repository, lost: list[str]) -> None:
    parts = [it for it in lost if it not in LOADED_LATER]
    without = [f"--without={it}" for it in parts]
    place = tempfile.mkdtemp(dir=repository.path.parent)
    node = Path(place, "data/n1")
    if parts:
        assert f"--without {parts[0]}" in repository.run("restore", "--to", node, status=74) and not node.exists()
    assert names(repository.run("restore", *without, "--to", node, status=len(parts))) == parts
    with Cluster(repository.binary, 1, place) as new:
        unfinished = [it for it in lost if it in (*LOADED_LATER, "files")]
        assert names(repository.run("restore", "--admin", new.admin(), "--finish", *without, status=len(unfinished))) == unfinished
        assert {name for name, check in CHECKS.items() if not check(new)} == CHECKS.keys() & lost
        if INSTANCE not in lost:
            assert {name for name, key in SHARDS.items() if not connect_to_instance(new).get(key)} == SHARDS.keys() & lost
        if "files" not in lost:
            assert all(new.fs("GET", path, "OPEN") == content for path, content in FILES.items() if path not in lost)
    shutil.rmtree(place)


def damage_each(repository: Repository, objects: dict[str, bytes], write: Callable[[str, bytes], object]) -> None:
    losses = []
    for key, content in objects.items():
        if content:
            write(key, bytes([content[0] ^ 1]) + content[1:])
            found = repository.run("backup", "verify", status=1)
            assert [key in it for it in found["bad_files"]] == [True], (key, found)
            lost = [name for of_backup in found["lost"].values() for name in of_backup]
            restore_the_rest(repository, lost)
            losses += lost
            if lost:
                write(key, content)
            else:
                assert repository.run("backup", "verify", "--repair", status=1)["repaired"] == [key]
    repository.run("backup", "verify")
    assert sorted(losses) == sorted([*CHECKS, *LOADED_LATER, "jobs", "records"]), losses


def directory(cluster: Cluster, repository: Repository) -> None:
    root = repository.path
    repository.run("backup", "--admin", cluster.admin())
    objects = {str(it.relative_to(root)): it.read_bytes() for it in root.rglob("*") if it.is_file()}
    damage_each(repository, objects, lambda key, content: (root / key).write_bytes(content))
    words = f"init --from {root} --without records --dir {root}.node --advertise 127.0.0.1 --port-offset 50 --no-start".split()
    done = subprocess.run([cluster.binary, *words], capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 1 and "not restored: records" in done.stderr and "a new cluster" in done.stdout, done


def bucket(cluster: Cluster, repository: Repository) -> None:
    with second_quorate(cluster.binary) as target, patch.dict(os.environ, target.variables):
        repository.options = ["--repository", f"s3://{BUCKET}", "--json"]
        assert not repository.run("backup", "--admin", cluster.admin())["is_inside_cluster"]
        s3 = target.client()
        objects = {key: s3.get_object(Bucket=BUCKET, Key=key)["Body"].read() for key in target.keys("")}
        damage_each(repository, objects, lambda key, content: s3.put_object(Bucket=BUCKET, Key=key, Body=content))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True, type=os.path.abspath)
    parser.add_argument("cases", nargs="*", default=["directory", "bucket"])
    args, record = parser.parse_args(), Record()
    namespaces.enter()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as place, Cluster(args.quorate, 1) as cluster:
        fill(cluster)
        for case in (directory, bucket):
            if case.__name__ in args.cases:
                record.case(f"damage to each file: {case.__name__}", case, cluster, Repository(args.quorate, Path(place, case.__name__), None))
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
