"""The runbooks for a full disk, a lost credential and a dead host."""

import json
import os
import re
import shutil
import time

import pytest

from tests.harness import MIB, Refused, User, eventually, expect_error, wait_until
from tests.manual.hosts import RECOVERY_S, STATE, Machine, PackagedCluster, token_in

from .runbook import SECRETS, VERIFY_BACKUP, Runbook
from .shop import Shop

DISK_BYTES = 4096 * MIB
CHUNK_RESERVE_BYTES = 1024 * MIB
USERS = ("admin", "ann", "batch", "prometheus", "shop", "web")


def leave_free(host: Machine, free_bytes: int) -> None:
    host.type(f"sudo mount -o remount,size={shutil.disk_usage(host.path('/var/lib')).used + free_bytes} /var/lib")


def wait_for_finding(cluster: PackagedCluster, words: str) -> None:
    wait_until(f"`{words}` in the status", lambda: words in cluster.ask("status").stdout, RECOVERY_S)


def fill_log_disk(cluster: PackagedCluster, shop: Shop, page: Runbook) -> None:
    expect_error("the disk is full", "No space left on device")
    cluster[2].type("sudo mkdir /var/lib/dumps && sudo fallocate --length 1500M /var/lib/dumps/old.dump")
    with shop.refused():
        leave_free(cluster[2], MIB)
        # The log is full only once its preallocated segments are.
        with shop.user.zookeeper(cluster.seat) as session:
            for written in range(1, 401):
                session.retry(session.set, "/shop", bytes(1_000_000))
                if written % 10 == 0 and "n2: the disk is full" in cluster.ask("status").stdout:
                    break
        assert "n2: the disk is full" in page.type("A disk is full", cluster.seat)
        assert "/var/lib/dumps" in page.type("The log's disk is full", cluster[2])
        page.type("The log's disk is full", cluster[2])


def fill_chunk_disks(cluster: PackagedCluster, shop: Shop, page: Runbook) -> None:
    (cluster.seat.dir / "export").write_bytes(os.urandom(64 * MIB))
    cluster.quorate("fs put --replication 5 export /exports/old")
    # A host that was full a moment ago may get its replica only by repair. Without one, the deletion would free nothing there.
    eventually(lambda: cluster.quorate("fs fsck"))
    with shop.refused():
        for host in cluster.machines:
            leave_free(host, CHUNK_RESERVE_BYTES - 8 * MIB)
        wait_for_finding(cluster, "has a full disk for chunks")
        assert "/exports" in page.type("Files have filled the disks", cluster.seat)
    shop.check()
    for host in cluster.machines:
        leave_free(host, DISK_BYTES)


def fill_etcd(cluster: PackagedCluster, shop: Shop, page: Runbook) -> None:
    put = "kv put large $(printf %08000d 0)"
    with shop.refused():
        cluster.quorate("config set etcd.quota_bytes 4K")
        wait_until("a refused put", lambda: "space exceeded" in cluster.ask(put).stderr)
        wait_for_finding(cluster, "writes_refused")
        assert "etcd" in page.type("A service has reached its limit", cluster.seat)
        page.type("A service has reached its limit", cluster.seat)
        cluster.quorate(put)


def wait_for_token(cluster: PackagedCluster, folder: str, status: int) -> None:
    """Waits until all nodes give this HTTP status to the token in a folder."""
    user = User().with_folder(cluster.seat.dir / folder).but(certificate=None)
    wait_until(f"{status} for {folder}", lambda: all(user.request("GET", "/status", at=node).status == status for node in cluster), RECOVERY_S)


def lose_folders(cluster: PackagedCluster, _: Shop, page: Runbook) -> None:
    wait_for_token(cluster, "web", 200)
    page.type("A user's folder is lost or has leaked", cluster.seat)
    wait_for_token(cluster, "web", 401)
    wait_for_token(cluster, "web-new", 200)
    cluster.seat.type(f"sudo rm -r {STATE}/admin")
    assert "shop" in page.type("The administrator's folder is lost", cluster[2])


def expire_certificate(cluster: PackagedCluster, _: Shop, page: Runbook) -> None:
    """The cluster issues no certificate for less than a day, so this one is signed here. In the first year, one of its own expires."""
    workstation = cluster.workstation
    cluster.quorate("user add batch --grant etcd")
    cluster.seat.send("batch", workstation)
    workstation.type("openssl x509 -in batch/user.pem -signkey batch/user.key -days 0 -out expired.pem && mv expired.pem batch/user.pem")
    eventually(lambda: workstation.run("openssl x509 -in batch/user.pem -noout -checkend 0", 1))
    with pytest.raises(Refused, match="ALERT"):
        User(cluster).with_folder(workstation.dir / "batch").etcd().put("batch", "early")
    page.type("A certificate has expired", workstation)
    workstation.type(". batch/env && etcdctl put batch done")


def leak_invitation(cluster: PackagedCluster, _: Shop, page: Runbook) -> None:
    invitation = json.loads(cluster.quorate("invite --json"))
    assert str(invitation["id"]) in page.type("A token for joining has leaked", cluster.seat, values={"TOKEN_ID": str(invitation["id"])})
    refused = cluster.workstation.run(f"quorate join {invitation['token']} --dir refused --no-start")
    assert refused.returncode != 0 and "token" in refused.stderr, refused


def replace_authority(cluster: PackagedCluster, shop: Shop, page: Runbook) -> None:
    heading, seat = "A voter's disk was stolen", cluster.seat

    def type_for_each_user() -> None:
        block = page.take(heading)
        for user in USERS:
            seat.type_block(block.replace("shop", user))
        shutil.copytree(seat.dir / "shop-rotated", shop.folder, dirs_exist_ok=True)

    seat.type(f"sudo cp -r {STATE}/local old-local")
    old_ca = (seat.dir / "shop/ca.pem").read_text()
    page.type(heading, seat)
    assert "password" in cluster.workstation.run(VERIFY_BACKUP).stderr
    for secret in SECRETS:
        shutil.move(seat.dir / f"new-{secret}", cluster.workstation.dir / secret)
    cluster.workstation.type(VERIFY_BACKUP)
    page.type(heading, seat)
    with shop.refused():
        type_for_each_user()
        wait_for_token(cluster, "shop", 401)
    shop.check()
    page.type(heading, seat)
    # A credential's token and its S3 key end together.
    wait_for_token(cluster, "old-local", 401)
    type_for_each_user()
    assert not any(old_ca in (seat.dir / f"{user}-rotated/ca.pem").read_text() for user in USERS)


def lose_voter(cluster: PackagedCluster, shop: Shop, page: Runbook) -> None:
    heading = "A voter is lost"
    cluster.lose(cluster[3])
    shop.wait_for_progress()
    wait_for_finding(cluster, "node_down")
    assert re.search(r"n3 .*node_down", page.type("A host has died", cluster.seat))
    token = token_in(page.type(heading, cluster.seat))
    page.type(heading, cluster.add_host(6).install(), values={"TOKEN": token})
    page.type(heading, cluster.seat)


def lose_worker(cluster: PackagedCluster, _: Shop, page: Runbook) -> None:
    cluster.lose(cluster[5])
    wait_until("the end of its links", lambda: all(node.metrics()["quorate_links"] == 1 for node in cluster.voters), RECOVERY_S)
    page.type("A worker is lost", cluster.seat)


def lose_majority(cluster: PackagedCluster, shop: Shop, page: Runbook) -> None:
    heading, survivor = "A majority is lost", cluster.seat
    lost = cluster.others(survivor)
    shop.end_histories()
    replicated = shop.wait_until_replicated(survivor)
    cluster.lose(*lost)
    assert "no_majority" in cluster.quorate("status", code=1)
    page.type(heading, survivor)
    stopped = time.monotonic()
    # The page starts the survivor while the worker still has the old cluster's id.
    expect_error("rejected by a member.*belong to different clusters")
    printed = page.type(heading, survivor, values={"2,3": ",".join(str(node.id) for node in lost)})
    page.type(heading, cluster[4], values={"CLUSTER_ID": re.findall(r"--join ([0-9a-f]+)", printed)[0]})
    eventually(cluster.statuses)
    token = token_in(page.type(heading, survivor))
    page.type(heading, *(cluster.add_host(number).install() for number in (7, 8)), values={"TOKEN": token})
    page.type(heading, survivor)
    shop.accept_loss(replicated, stopped)


def lose_everything(cluster: PackagedCluster, shop: Shop, page: Runbook) -> None:
    """The clients keep their folder, so they work only if the backup has kept the authority."""
    heading, saved = "Every host is lost", time.monotonic()
    backup = re.findall(r"(\w+) +verified", cluster.quorate("backup schedule run --wait"))[0]
    # They stay listed until there is a new node, because the clients need an address to try.
    lost = list(cluster)
    for node in lost:
        node.host.cut()
    cluster.kill()
    first, *others = hosts = [cluster.add_host(number).install() for number in (9, 10, 11)]
    for host, old in zip(hosts, cluster.voters, strict=True):
        host.renumber(old.host.address)
    stopped = time.monotonic()
    for secret in SECRETS:
        shutil.copy(cluster.workstation.dir / secret, first.dir)
    assert backup in page.type(heading, first)
    with shop.refused():
        token = token_in(page.type(heading, first, values={"BACKUP_ID": backup}))
        cluster.lose(*lost)
        page.type(heading, *others, values={"TOKEN": token})
        eventually(cluster.check_voters, seconds=RECOVERY_S)
        page.type(heading, first, values={"BACKUP_ID": backup})
    shop.accept_loss(saved, stopped)
