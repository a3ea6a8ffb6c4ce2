"""Each file of a small repository is damaged in turn. `verify` names it, and a restored cluster has everything that does not depend on it."""

import os
from unittest import mock

import pytest

from tests.harness import MIB, Cluster, eventually

from .repository import Repository, flipped, left_out
from .targets import BUCKET, second_quorate

pytestmark = pytest.mark.long
FILES = {"/large": os.urandom(MIB), "/small": b"small"}
# A named instance, and a key in each of its shards.
INSTANCE, SHARDS = "redis/cache", {"redis/cache/0": "b", "redis/cache/1": "a"}
LOADED_LATER = (*FILES, INSTANCE, *SHARDS)
# What each part of the backup brings back.
CHECKS = {
    "zookeeper": lambda admin: "kept" in admin.quorate("zk ls /"),
    "etcd": lambda admin: admin.etcd().get("kept"),
    "redis": lambda admin: admin.redis().get("kept"),
    "files": lambda admin: "small" in admin.quorate("fs ls /"),
    "records": lambda admin: "nightly" in admin.quorate("user list"),
}


@pytest.fixture(scope="module")
def nightly():
    with Cluster(1) as cluster:
        admin = cluster.admin
        for command in ("config set redis.replicas 1", "zk create /kept value", "kv put kept value", "redis create cache --shards 2 --maxmemory 32M"):
            admin.quorate(command)
        admin.redis().set("kept", "value")
        for key in SHARDS.values():
            admin.redis(instance="cache").set(key, "value")
        for path, content in FILES.items():
            admin.webhdfs().put(path, content)
        yield cluster.add_user("nightly", "backup")


def restore_the_rest(repository, lost):
    parts, unfinished = [it for it in lost if it not in LOADED_LATER], [it for it in lost if it in (*LOADED_LATER, "files")]
    without = " ".join(f"--without={it}" for it in parts)
    with Cluster(0) as new:
        by_hand = new.dir / "by-hand"
        if parts:
            assert f"--without {parts[0]}" in repository.run(f"restore --to {by_hand}", code=74) and not by_hand.exists()
        assert left_out(repository.run(f"restore {without} --to {by_hand}", code=len(parts))) == parts
        new.init(f"--voters 1 --from {repository.source} {without}", code=len(parts))
        new.wait_for_members()
        eventually(lambda: new[1].get("/ready/node"))
        assert left_out(repository.but(user=new.admin).run(f"restore --finish {without}", code=len(unfinished))) == unfinished
        assert {name for name, check in CHECKS.items() if not check(new.admin)} == CHECKS.keys() & lost
        if INSTANCE not in lost:
            assert {name for name, key in SHARDS.items() if not new.admin.redis(instance="cache").get(key)} == SHARDS.keys() & lost
        if "files" not in lost:
            assert all(new.admin.webhdfs().get(path) == content for path, content in FILES.items() if path not in lost)


def damage_each(repository, objects, write):
    losses = []
    for key in filter(objects.get, objects):
        write(key, flipped(objects[key]))
        found = repository.verify(code=1)
        assert [key in it for it in found["bad_files"]] == [True], (key, found)
        lost = [name for of_backup in found["lost"].values() for name in of_backup]
        restore_the_rest(repository, lost)
        losses += lost
        if lost:
            write(key, objects[key])
        else:
            assert repository.run("backup verify --repair", code=1)["repaired"] == [key]
    repository.verify()
    assert sorted(losses) == sorted([*CHECKS, *LOADED_LATER, "jobs"])


@pytest.mark.release
def test_any_file_of_a_directory_may_be_damaged(nightly):
    repository = Repository(nightly, root := nightly.home / "backups")
    repository.back_up()
    objects = {str(it.relative_to(root)): it.read_bytes() for it in root.rglob("*") if it.is_file()}
    damage_each(repository, objects, lambda key, content: (root / key).write_bytes(content))
    nightly.fails(f"quorate init --from {root} --without records --dir new --advertise 127.0.0.1 --no-start", "not restored: records", "a new cluster", code=1)


def test_any_object_of_a_bucket_may_be_damaged(nightly):
    with second_quorate() as target, mock.patch.dict(os.environ, target.variables):
        repository = Repository(nightly, f"s3://{BUCKET}")
        assert not repository.back_up()["is_inside_cluster"]
        damage_each(repository, {key: target.get(key) for key in target.sizes()}, target.put)
