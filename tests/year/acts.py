"""The year's changes of builds, members and addresses."""

import re
import ssl
import time
from pathlib import Path

import pytest

from tests.harness import QUORATE, eventually, expect_error, step, wait_until
from tests.manual.hosts import CONFIG, PackagedCluster, token_in
from tests.manual.private import resolve

from .shop import Shop

NAME = "quorate.example.com"
NEW_SUBNET = "10.0.1"
RECOVER = f"sudo quorate recover --config {CONFIG}"


def running_builds(cluster: PackagedCluster) -> set[str]:
    return {str(Path(f"/proc/{node.pid}/exe").readlink()) for node in cluster}


def upgrade(cluster: PackagedCluster, shop: Shop) -> None:
    def levels(kind: str) -> set[int]:
        return {status[f"{kind}_level"] for status in cluster.statuses().values()}

    (old_level,) = levels("cluster")
    for binary, command in ((QUORATE, "upgrade --hold"), (cluster.binary, "upgrade"), (QUORATE, "upgrade --hold")):
        with step(f"`{command}` to {binary}"):
            for host in cluster.machines:
                host.type(f"sudo install {binary} /usr/bin/quorate")
            cluster.quorate(command)
            assert running_builds(cluster) == {"/usr/bin/quorate"}
            shop.check()
            assert min(levels("build")) > old_level if binary == QUORATE else levels("build") == {old_level}
            assert levels("cluster") == {old_level}, "the level was not held"
    cluster.quorate("upgrade --finish")
    wait_until("the new level", lambda: levels("cluster") == levels("build"))
    cluster.binary = QUORATE
    cluster.workstation.install()
    eventually(lambda: [cluster[node.id].run("sudo quorate user list", 0) for node in cluster.voters])


def add_voter(cluster: PackagedCluster, number: int, flags: str = "") -> None:
    cluster.add_host(number).install().type(f"sudo quorate join {token_in(cluster.quorate('invite'))} {flags}")


def lose_first_host(cluster: PackagedCluster, shop: Shop) -> None:
    cluster.lose(cluster[1])
    shop.wait_for_progress()
    cluster.quorate("user rotate admin --to admin")
    cluster.seat.send("admin", cluster.workstation)
    cluster.workstation.type("quorate user list --cluster admin")
    add_voter(cluster, 6, "--replace 1")


def renumber_host(cluster: PackagedCluster, _: Shop) -> None:
    cluster[3].renumber(f"{cluster.subnet}.33")
    cluster[3].type(f"sudo quorate address --advertise {cluster.subnet}.33")
    cluster[3].type("sudo systemctl restart quorate")


def move_to_new_subnet(cluster: PackagedCluster) -> str:
    """Returns the argument of `--renumber`."""
    moves = {host.host.address: host.host.address.replace(cluster.subnet, NEW_SUBNET) for host in cluster}
    for host in cluster.machines:
        host.renumber(moves[host.host.address])
    cluster.subnet = NEW_SUBNET
    return ",".join(map("=".join, moves.items()))


def renumber_site(cluster: PackagedCluster, _: Shop) -> None:
    for host in cluster.machines:
        host.type("sudo systemctl stop quorate")
    pairs = move_to_new_subnet(cluster)
    for line in (f"sudo quorate address --renumber {pairs}", "sudo systemctl start quorate"):
        for host in cluster.machines:
            host.type(line)
    cluster.wait_until_healthy()
    # The users' folders list only old addresses.
    for user in ("admin", "shop"):
        cluster.workstation.send(user, cluster.seat)
        cluster.quorate(f"user renew {user} --to {user}")
        cluster.seat.send(user, cluster.workstation)
        cluster.workstation.type(f"quorate status --cluster {user}")


def add_name(cluster: PackagedCluster, shop: Shop) -> None:
    """The name leads to each voter in turn, as a load balancer's does."""

    def shake_hands(service: str) -> None:
        shop.user.socket(service, f"{NAME}:{cluster.any.port(service)}").close()

    services = ("zookeeper_tls", "etcd", "redis", "s3", "webhdfs")
    resolve({NAME: cluster.any.host.address})
    for service in services:
        with pytest.raises(ssl.SSLCertVerificationError, match="Hostname mismatch"):
            shake_hands(service)
    for host in cluster.machines:
        host.type(f"sudo quorate address --also-named {NAME}")
    cluster.quorate("restart")
    cluster.wait_until_healthy()
    for node in cluster.voters:
        resolve({NAME: node.host.address})
        eventually(lambda: shake_hands("admin"), ssl.SSLCertVerificationError, seconds=15)
        for service in services:
            shake_hands(service)
        shop.read_latest(NAME)
        shop.use_commands(NAME)


def drain_worker(cluster: PackagedCluster, _: Shop) -> None:
    worker = cluster.workers[-1]
    cluster.quorate(f"node drain {worker.id}")
    expect_error("rejected by a member.*this node was removed")
    cluster.quorate(f"node remove {worker.id}")
    cluster.lose(worker)


def lose_majority(cluster: PackagedCluster, shop: Shop) -> None:
    """`recover` gives up only writes that never reached the survivor."""
    *lost, survivor = (cluster[node.id] for node in cluster.voters)
    shop.end_histories()
    replicated = shop.wait_until_replicated(survivor)
    cluster.lose(*lost)
    for host in cluster.machines:
        host.type("sudo systemctl stop quorate")
    stopped = time.monotonic()

    survivor.type(RECOVER, code=1)
    printed = survivor.type(f"{RECOVER} --give-up {','.join(str(node.id) for node in lost)}")
    survivor.spawn()
    for worker in cluster.workers:
        cluster[worker.id].type(f"{RECOVER} {re.findall('--join [0-9a-f]+', printed)[0]}")
        worker.spawn()
    eventually(cluster.statuses)
    for number in (7, 8):
        add_voter(cluster, number)
    shop.accept_loss(replicated, stopped)
