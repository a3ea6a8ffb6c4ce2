"""Backups, prunes and restores under kills, full disks and damage."""

import itertools
import os
import shutil
import signal
import time

import pytest

from tests.harness import MIB, Cluster, ManualCluster, expect_error, faults, processes, run, step, tools, wait_until
from tests.redis.chains import KILLED, replica_pid, wait_for_chain

from .repository import Repository, delete, finish, flipped, left_out, put_random


@pytest.fixture
def cluster(request):
    with Cluster(getattr(request, "param", 1)) as cluster:
        yield cluster


@pytest.fixture
def admin(cluster):
    return cluster.admin


@pytest.fixture
def repository(cluster):
    return Repository(cluster.add_user("nightly", "backup"), cluster.dir / "backups")


def kills(repository, call, words):
    """Kills the command at its first such system call, then at its second, and so on until it succeeds."""
    for count in itertools.count(1):
        process = repository.start(words, f"strace -f -o /dev/null '--trace=/^{call}' '--inject=/^{call}:signal=KILL:when={count}'")
        printed = process.communicate()
        if process.returncode == 0:
            assert count > 1, f"the command makes no {call}"
            return
        assert process.returncode == -signal.SIGKILL, printed
        yield


@pytest.mark.long
@pytest.mark.needs(tools.STRACE)
@pytest.mark.parametrize(("in_backup", "in_prune"), [("rename", "rename"), ("write$", "unlink"), ("fsync", "fsync")])
def test_killed_backups_and_prunes_damage_nothing(admin, repository, in_backup, in_prune):
    content = put_random(admin, "/kept", 5 * MIB)
    put_random(admin, "/changing", 2 * MIB)
    earlier = repository.back_up()["id"]
    put_random(admin, "/changing", 2 * MIB)
    for _ in kills(repository, in_backup, repository.backup):
        repository.verify()
        assert earlier in repository.ids()
    for _ in kills(repository, in_prune, "backup prune --keep-last 1"):
        assert repository.verify()["backups"] >= 1
    repository.check_file("/kept", content)


@pytest.mark.long
@pytest.mark.needs(tools.STRACE)
def test_a_killed_restore_can_be_repeated(admin, repository, scaled):
    content = put_random(admin, "/kept", scaled(5 * MIB))
    repository.back_up()
    list(kills(repository.but(user=admin), "connect", "restore --path /kept --as /again"))
    assert admin.webhdfs().get("/again") == content
    with repository.new_cluster() as new:
        list(kills(repository.but(user=new.admin), "(sendto|writev)", "restore --finish"))
        assert new.admin.webhdfs().get("/kept") == content


def paused_backup(repository):
    """Returns a backup that has been stopped in the middle of its chunks."""
    backup = repository.start(f"{repository.backup} --limit-rate 12M")
    wait_until("a journal", lambda: any(repository.path.glob("journals/*")) or backup.poll() is not None)
    assert backup.returncode is None, backup.communicate()
    backup.send_signal(signal.SIGSTOP)
    return backup


def test_an_interrupted_backup_resumes(admin, repository):
    content = put_random(admin, "/large", 60 * MIB)
    paused_backup(repository).kill()
    repository.prune()
    assert repository.back_up()["read_bytes"] < len(content)
    repository.check_file("/large", content)
    admin.webhdfs().put("/large", content)
    assert repository.back_up()["added_bytes"] < MIB


@pytest.mark.parametrize("pause_s", [0, pytest.param(45, marks=pytest.mark.long)])
def test_a_prune_waits_for_a_backup_whose_lease_keeps_deleted_chunks(cluster, admin, repository, pause_s):
    """Without a lease, the chunks would be gone after 30 s."""
    content = put_random(admin, "/large", 60 * MIB)
    backup = paused_backup(repository)
    prune = repository.start("backup prune --keep-last 1")
    assert "waiting" in prune.stderr.readline()
    delete(admin, "/large")
    time.sleep(pause_s)
    backup.send_signal(signal.SIGCONT)
    assert [finish(backup)["id"]] == finish(prune)["kept"]
    repository.check_file("/large", content)
    if pause_s:
        wait_until("the end of the chunks", lambda: not any(cluster[1].data_dir.rglob("*.chunk")))


def test_a_full_disk_damages_nothing(cluster, admin, repository):
    faults.mount_disk(cluster, repository.path, "10M")
    for _ in range(2):
        content = put_random(admin, "/kept", 2 * MIB)
        repository.back_up()
    put_random(admin, "/large", 20 * MIB)
    assert "No space left" in repository.back_up(code=74)
    assert repository.verify()["backups"] == 2
    assert repository.prune()["freed_bytes"] > 2 * MIB
    repository.check_file("/kept", content)


def test_damage_is_named_and_the_rest_is_restored(admin, repository):
    good = put_random(admin, "/d/good", 2 * MIB)
    repository.back_up()
    put_random(admin, "/d/bad", 3 * MIB)
    second = repository.back_up()["id"]
    piece = repository.largest_piece()
    piece.write_bytes(flipped(piece.read_bytes()))
    assert repository.verify(code=1)["lost"] == {second: ["/d/bad"]}
    with repository.new_cluster() as new:
        for flags, path in [("--finish", "/d/good"), ("--path /d --as /e", "/e/good")]:
            assert left_out(repository.but(user=new.admin).run(f"restore {flags}", code=1)) == ["/d/bad"]
            assert new.admin.webhdfs().get(path) == good
    piece.unlink()
    assert repository.verify(code=1)["lost"] == {second: ["/d/bad"]}
    repository.back_up()
    repository.verify()


def test_a_backup_without_its_manifest_hides_no_other(admin, repository):
    content = put_random(admin, "/kept", 4)
    emptied, garbled, whole = (repository.back_up()["id"] for _ in range(3))
    for copy in ("copy-1", "copy-2"):
        (repository.path / "backups" / emptied / copy).unlink()
        (repository.path / "backups" / garbled / copy).write_bytes(b"garbled")
    assert repository.ids(code=1) == repository.verify(code=1)["whole"] == [whole]
    assert garbled in repository.prune(code=74)
    assert "it may be the latest" in repository.but(user=admin).run("restore --path /kept", code=74)
    shutil.rmtree(repository.path / "backups" / garbled)
    assert repository.ids() == [whole]
    repository.check_file("/kept", content)
    assert repository.prune()["empty_folders"] == [emptied]
    repository.verify()


@pytest.mark.long
def test_a_lost_chunk_does_not_prevent_a_backup(cluster, admin, repository):
    put_random(admin, "/lost", MIB // 2)
    for chunk in cluster[1].data_dir.glob("files/chunks/*.chunk"):
        os.truncate(chunk, 9000)
    repository.back_up(code=1)
    assert left_out(repository.run(f"restore --to {cluster.dir}/restored", code=1)) == ["/lost"]
    content = put_random(admin, "/kept", 4)
    assert repository.back_up(code=1)["omitted"] == ["/lost: no replica can be read"]
    repository.check_file("/kept", content)
    # `restore --finish` is the step that fails, if there is one.
    assert repository.run(f"restore --to {cluster.dir}/unfinished")["needs_finish"]


def test_a_cluster_whose_disks_were_rolled_back_is_read_again(cluster, admin, repository):
    """It has the same id, and gives the same chunk ids to other bytes."""

    def back_up(content):
        cluster.wait_until_healthy()
        admin.webhdfs().put("/file", content)
        repository.back_up()
        repository.check_file("/file", content)

    node = cluster[1]
    with faults.stopped(node):
        run("cp", "-a", "--sparse=always", node.data_dir, cluster.dir / "old")
    back_up(b"first")
    with faults.stopped(node):
        shutil.rmtree(node.data_dir)
        (cluster.dir / "old").rename(node.data_dir)
    back_up(b"other")


def test_node_ids_are_kept_and_unused_services_stay_unused(repository):
    """Only a set-up by hand chooses its ids."""
    assert set(repository.back_up()["parts"]) == {"zookeeper", "etcd", "jobs", "records"}
    with ManualCluster(0, start=False) as new:
        new.format(node := new.new_node(7))
        shutil.rmtree(node.data_dir)
        repository.run(f"restore --without-users --ids 7 --to {node.data_dir}")
        node.start()
        new.wait_until_serving()
        at_node = repository.but(variables={"QUORATE_CLUSTER": node.address("admin")})
        second = at_node.back_up()["id"]
        new.quorate(f"backup --cluster {node.address('admin')} --to single")
        assert new.admin.json("restore --from single --to again")["ids"] == [7]
    assert "several clusters" in repository.run("restore --to again", code=65)
    assert repository.run(f"restore --backup {second[:8]} --to again")["ids"] == [7]


@pytest.mark.long
@pytest.mark.parametrize("cluster", [3], indirect=True)
def test_a_backup_leaves_a_silent_replica_and_a_silent_node(cluster, admin, repository):
    for number in range(30):
        admin.redis().set(str(number), os.urandom(MIB))
    cluster.wait_until_healthy()
    repository, backup = repository.but(user=repository.user.through(cluster[1])), repository.backup
    with step("a frozen Redis process"):
        replica = replica_pid(cluster[1])
        os.kill(replica, signal.SIGSTOP)
        finish(repository.but(address=cluster.dir / "first").start(backup, "timeout 300"))
        expect_error(KILLED)
        processes.kill(replica)
        wait_for_chain(cluster)
    with step("a frozen node"):
        process = repository.start(f"{backup} --limit-rate 4M")
        wait_until("a large piece", lambda: repository.has_a_piece_above(3 * MIB))
        with faults.frozen(cluster[1]):
            assert "has stopped answering" in process.communicate(timeout=300)[1] and process.returncode == 0
