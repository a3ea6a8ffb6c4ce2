"""The runbook for a full disk."""

import os
import shutil

from cluster import wait_until
from runbook import Runbook
from stores import connect_zookeeper
from year import Year
from year_cluster import YearCluster
from year_hosts import PATIENCE_S, Host

MIB = 1 << 20
DISK_BYTES = 4096 * MIB
CHUNK_RESERVE_BYTES = 1024 * MIB


class ClusterWithDisks(YearCluster):
    """Each host's /var/lib is a file system of its own."""

    def add_host(self, number: int) -> Host:
        host = super().add_host(number)
        host.run(f"mount -t tmpfs -o size={DISK_BYTES},mode=755 tmpfs /var/lib").check_returncode()
        return host


def leave_free(host: Host, free_bytes: int) -> None:
    used = shutil.disk_usage(host.path("/var/lib")).used
    host.type(f"sudo mount -o remount,size={used + free_bytes} /var/lib")


def wait_for_finding(year: Year, words: str) -> None:
    wait_until(f"`{words}` in the status", lambda: words in year.cluster.ask("status").stdout, PATIENCE_S, 1)


def fill_log_disk(year: Year, page: Runbook) -> None:
    host = year.cluster.voters[2]
    host.type("sudo mkdir /var/lib/dumps && sudo fallocate --length 1500M /var/lib/dumps/old.dump")
    leave_free(host, MIB)
    # The log is full only once its preallocated segments are.
    client = connect_zookeeper(year.workstation.home / "shop", year.cluster.seat.address)
    for _ in range(40):
        for _ in range(10):
            client.retry(client.set, "/shop", bytes(1_000_000))
        if "n2: the disk is full" in year.cluster.ask("status").stdout:
            break
    client.stop()
    client.close()
    assert "n2: the disk is full" in page.type("A disk is full", year.cluster.seat)
    assert "/var/lib/dumps" in page.type("The log's disk is full", host)
    page.type("The log's disk is full", host)


def fill_chunk_disks(year: Year, page: Runbook) -> None:
    cluster = year.cluster
    (cluster.seat.home / "export").write_bytes(os.urandom(64 * MIB))
    cluster.admin("fs put --replication 5 export /exports/old")
    for host in cluster.nodes.values():
        leave_free(host, CHUNK_RESERVE_BYTES - 8 * MIB)
    wait_for_finding(year, "has a full disk for chunks")
    assert "/exports" in page.type("Files have filled the disks", cluster.seat)
    year.check()
    for host in cluster.nodes.values():
        leave_free(host, DISK_BYTES)


def fill_etcd(year: Year, page: Runbook) -> None:
    cluster = year.cluster
    put = "kv put large $(printf %08000d 0)"
    cluster.admin("config set etcd.quota_bytes 4K")
    wait_until("a refused put", lambda: "space exceeded" in cluster.ask(put).stderr, PATIENCE_S, 1)
    wait_for_finding(year, "writes_refused")
    assert "etcd" in page.type("A service has reached its limit", cluster.seat)
    page.type("A service has reached its limit", cluster.seat)
    cluster.admin(put)


def run(year: Year, page: Runbook) -> None:
    fill_log_disk(year, page)
    year.check()
    fill_chunk_disks(year, page)
    fill_etcd(year, page)
