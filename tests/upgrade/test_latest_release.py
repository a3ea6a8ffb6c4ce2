"""This build and the latest release: an upgrade with its way back, and each build's commands at the other's nodes."""

import functools
import os
import random
import shutil

import pytest

from tests.files.chunks import live_servers, space, wait_for_layout
from tests.guests.replicas import MODULES, assert_no_divergence, expose_guests, report_of
from tests.harness import MIB, QUORATE, Cluster, eventually, faults, step, tools, wait_until
from tests.redis.loads import ShardLoad
from tests.workloads import STORES, FilesLoad, JobsLoad, Loads, RedisLoad, S3Load
from tests.workloads.guests import GuestLoad

from .builds import LATEST

pytestmark = [pytest.mark.release, pytest.mark.needs(LATEST, tools.GUESTS)]
DONE, REFUSED, INVALID = 0, 1, 64
REPOSITORY = "--repository $PWD/repository --password-file password"
# A command, its exit code, and a part of its output. Each row builds on those above it.
ROWS = [
    ("status --strict --raft --workers", DONE, "n3"),
    ("top --rounds 1 --json", DONE, "requests_per_s"),
    ("node list", DONE, "voter"),
    ("dashboard", DONE, "https://"),
    ("config set files.replication 2", DONE, ""),
    ("config get files.replication", DONE, "2"),
    ("config set no_such_key 1", INVALID, "no_such_key"),
    ("clock confirm 2020-01-01", REFUSED, ""),
    ("log skip --group kv --index 1", REFUSED, ""),
    ("invite --revoke $(quorate invite)", DONE, ""),
    ("user add ann --grant etcd:/ann/", DONE, "ann"),
    ("user grant ann s3:photos", DONE, ""),
    ("user revoke ann etcd:/ann/", DONE, ""),
    ("user list", DONE, "s3:photos"),
    ("user renew ann", DONE, ""),
    ("user rotate ann --keep-old", DONE, "ann"),
    ("user rotate ann --finish", DONE, ""),
    ("user rotate ann; . ann/env; quorate user list", REFUSED, "which ann does not have"),
    ("user key remove ann $(quorate user key add ann | sed -n 's/.*KEY_ID=//p')", DONE, ""),
    ("user refusals ann", DONE, ""),
    ("user remove ann", DONE, ""),
    ("user grant ann etcd", REFUSED, "ann"),
    ("redis create shop --maxmemory 8M", DONE, "shop"),
    ("redis set shop --policy allkeys-lru", DONE, ""),
    ("redis list", DONE, "allkeys-lru"),
    ("export redis --instance shop --to shop.rdb", DONE, ""),
    ("view list", DONE, "shop"),
    ("redis set nothing --policy allkeys-lru", REFUSED, "nothing"),
    ("mr run --mapper cat --input /words --output /copy; quorate fs cat '/copy/part-*'", DONE, "some words"),
    ("mr kill $(quorate mr run --mapper 'sleep 600' --input /words --output /never --detach)", DONE, ""),
    ("mr list", DONE, "/never"),
    (f"guest run kv {MODULES}/kv.wasm --port 7100", DONE, "kv runs on"),
    (f"guest upgrade kv {MODULES}/kv.wasm", DONE, "kv runs"),
    ("guest move kv --to 3", DONE, "n3"),
    ("guest list", DONE, "kv"),
    (f"backup {REPOSITORY}", DONE, "holds"),
    ("guest stop kv", DONE, ""),
    ("redis delete shop --yes", DONE, ""),
    (f"restore {REPOSITORY} --path /words --as /again; quorate fs cat /again", DONE, "some words"),
    (f"restore {REPOSITORY} --instance shop --as copy; quorate redis list", DONE, "copy"),
    (f"restore {REPOSITORY} --guest kv; quorate guest list", DONE, "kv"),
    ("backup authority keep --recovery-secret-file secret", DONE, ""),
    ("backup authority omit", DONE, ""),
    (f"backup schedule set {REPOSITORY} --every 1d", DONE, ""),
    ("backup schedule remove", DONE, ""),
    ("node lead 2", DONE, ""),
    ("node drain 4 --no-wait", DONE, ""),
    ("node drain 4 --cancel", DONE, ""),
    ("node demote 99", REFUSED, "99"),
    ("restart --only 4", DONE, ""),
    ("node drain 4", DONE, ""),
    ("node remove 4", DONE, ""),
    ("authority rotate", DONE, ""),
]


def install(build, folder):
    """A package manager replaces the files in this way."""
    for program in build, build.with_name("quorate-guest"):
        os.replace(shutil.copy(program, folder / "new"), folder / program.name)
    return folder / "quorate"


def levels(cluster, kind):
    return {node.status()[f"{kind}_level"] for node in cluster}


def test_a_loaded_cluster_upgrades_goes_back_and_finishes(tmp_path):
    with Cluster(workers=1, binary=install(LATEST.path, tmp_path)) as cluster:
        cluster.quorate("redis create queue --maxmemory 32M")
        cluster.quorate("redis create big --maxmemory 32M --shards 2")
        [old_level] = levels(cluster, "cluster")
        named = [functools.partial(RedisLoad, instance="queue"), functools.partial(ShardLoad, instance="big"), functools.partial(GuestLoad, name="kv")]
        with Loads(cluster, [*STORES, JobsLoad, *named], roaming=True, pause_s=1) as loads:
            for build, command in (QUORATE, "upgrade --hold"), (LATEST.path, "upgrade"), (QUORATE, "upgrade --hold"):
                with step(f"`{command}` to {build}"):
                    install(build, tmp_path)
                    cluster.quorate(command)
                    assert all(cluster.binary.samefile(f"/proc/{node.pid}/exe") for node in cluster)
                    assert levels(cluster, "cluster") == {old_level}
                    cluster.wait_until_healthy()
                    loads.wait_for_progress()
                    for load in loads:
                        load.read_back()
            cluster.admin.fails("quorate redis set big --shards 4", "from level 15 on")
            cluster.quorate("upgrade --finish")
            wait_until("the new level", lambda: levels(cluster, "cluster") == levels(cluster, "build") != {old_level})
            cluster.quorate("redis set big --shards 4")
            with step("the guest moves after the level has risen"):
                for node in cluster.voters:
                    cluster.quorate(f"guest move kv --to {node.id}")
                    loads.wait_for_progress()
        cluster.wait_until_healthy()
        assert report_of(cluster[1], "kv")["restarts"] == 0
        assert_no_divergence(cluster)


def test_an_upgraded_cluster_codes_on_request_and_its_backup_fits_into_less_than_two_copies(tmp_path):
    config = {"files.chunk_bytes": MIB, "files.reserve_bytes": 0}
    objects = {str(number): random.randbytes(random.randrange(8 * MIB)) for number in range(60)}
    stored = sum(map(len, objects.values()))
    repository = tmp_path / "repository"

    def back_up():
        cluster.quorate(f"backup --repository {repository} --unencrypted-secrets")
        return sum(it.stat().st_size for it in repository.rglob("*") if it.is_file())

    def check(user):
        s3 = user.s3()
        assert all(s3.get_object(Bucket="photos", Key=key)["Body"].read() == data for key, data in objects.items())

    with Cluster(3, 4, binary=install(LATEST.path, tmp_path), config=config) as cluster:
        user = cluster.add_user("ann", "s3:photos")
        user.s3().create_bucket(Bucket="photos")
        for key, data in objects.items():
            user.s3().put_object(Bucket="photos", Key=key, Body=data)
        first = back_up()
        with Loads(cluster, [FilesLoad, S3Load], roaming=True, pause_s=0.5) as loads:
            install(QUORATE, tmp_path)
            cluster.quorate("upgrade")
            with step("the copies stay until the operator agrees"):
                cluster.quorate("config set files.code_after_ms 1s")
                wait_until("an offer", lambda: "`quorate config set files.coding auto` would free" in cluster.quorate("status"))
                loads.wait_for_progress(rounds=5)
                assert not space(cluster)["stripes"]
            cluster.quorate("config set files.coding auto")
            wait_until("the stripes", lambda: space(cluster)["stripes"] >= stored // MIB)
        # The loads replace files all the time, and those stay on the disks for half a minute.
        wait_for_layout(cluster, "4+2", 1.6)
        check(user)
        from_loads = space(cluster)["stored_bytes"] - stored
        assert back_up() < first + from_loads + stored / 100
        cluster.quorate("config unset files.code_after_ms")
        back_up()

    def use_small_disk(node):
        faults.mount_disk(node.cluster, node.dir / "disk", str(int(1.8 * stored / 7)))
        node.configure({"files.directories": [str(node.dir / "disk")]})

    with Cluster(3, 4, init=f"--from {repository}", prepare=use_small_disk, config=config, healthy=False) as restored:
        wait_until("seven chunkservers", lambda: len(live_servers(restored)) == 7)
        restored.quorate(f"restore --repository {repository} --finish", timeout=600)
        print(eventually(lambda: restored.quorate("fs health")))
        check(restored.admin)
        eventually(lambda: restored.quorate("fs fsck --read"))


@pytest.mark.parametrize(("nodes", "commands", "refusals"), [
    pytest.param(LATEST.path, QUORATE, {"--instance shop --as": "below level 15"}, id="new-commands"),
    pytest.param(QUORATE, LATEST.path, {"export redis": "has format 3", "--instance shop --as": "has format 3"}, id="old-commands"),
])
def test_commands_work_at_the_nodes_of_the_other_build(nodes, commands, refusals):
    """The changelog has an upgrade step for each refusal."""
    with Cluster(binary=nodes, prepare=expose_guests) as cluster:
        cluster.use_command(commands)
        cluster.join("worker")
        cluster.wait_until_healthy()
        cluster.admin.shell("echo a-long-enough-password >password; echo some words | quorate fs put - /words")
        for command, code, text in ROWS:
            with step(command):
                if causes := [cause for words, cause in refusals.items() if words in command]:
                    cluster.admin.fails(f"quorate {command}", *causes)
                    continue
                done = cluster.admin.run(f"quorate {command}", code)
                assert text in done.stdout + done.stderr, done
        eventually(lambda: cluster.quorate("authority abandon"))


def test_an_export_of_a_part_names_the_older_build():
    with Cluster(1, binary=LATEST.path) as cluster:
        cluster.use_command(QUORATE)
        for user in cluster.admin, cluster.add_user("saver", "backup"):
            for part in "zookeeper --znode /app", "etcd --prefix /app/":
                user.fails(f"quorate export {part} --to export", "an older build", "upgrade the cluster first", code=REFUSED)


def test_large_values_reach_the_members_of_the_other_build():
    """They make the group busy, so that it gets a connection of its own."""
    with Cluster(binary=LATEST.path) as cluster:
        cluster[3].binary = QUORATE
        cluster[3].restart()
        for leader in 3, 1:
            eventually(lambda leader=leader: cluster.quorate(f"node lead {leader}"))
            report = cluster.admin.json("bench kv --clients 3 --size 256K --keys 1 --rate 10 --warmup 0 --duration 5s")
            assert report["operations"] and not report["errors"]
            assert cluster.leader("kv").id == leader
            wait_until("equal logs", lambda: len({node.groups()["kv"]["applied"] for node in cluster}) == 1)
