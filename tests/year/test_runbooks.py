"""Causes the fault of each page in docs/runbooks, types every block of the page, and reads back every acknowledged write."""

import pytest

from tests.harness import run, step, tools
from tests.manual.hosts import PackagedCluster
from tests.manual.private import private

from . import accidents, changes
from .runbook import FOLDER, Runbook
from .shop import NEEDS, Shop

# All use the users and the backups of the first. Those that change the hosts' addresses and ids come last.
PAGES = {
    "going-live": [changes.go_live],
    "load-balancer": [changes.balance],
    "full-disk": [accidents.fill_log_disk, accidents.fill_chunk_disks, accidents.fill_etcd],
    "upgrade": [changes.upgrade],
    "lost-credential": [accidents.lose_folders, accidents.expire_certificate, accidents.leak_invitation, accidents.replace_authority],
    "addresses": [changes.renumber],
    "dead-host": [accidents.lose_voter, accidents.lose_worker, accidents.lose_majority, accidents.lose_everything],
}


def test_every_runbook_has_a_scenario():
    assert {page.stem for page in FOLDER.glob("*.md")} == PAGES.keys()


@pytest.mark.long
@pytest.mark.needs(*NEEDS, tools.Program("haproxy", "haproxy"), tools.Program("prometheus", "prometheus"))
def test_the_runbooks_work_one_after_the_other():
    with private("/mnt"):
        # All hosts inherit this mount, as they would share a network file system.
        run("mount", "--mkdir", "-t", "tmpfs", "tmpfs", "/mnt/backups")
        with PackagedCluster() as cluster:
            cluster.workstation.install()
            hosts = [cluster.add_host(number) for number in range(1, 6)]
            for host in hosts:
                host.run(f"mount -t tmpfs -o size={accidents.DISK_BYTES},mode=755 tmpfs /var/lib", 0)
            cluster.create(*hosts)
            with Shop(cluster) as shop:
                shop.start()
                for name in PAGES:
                    follow(cluster, shop, name)


def follow(cluster, shop, name):
    page = Runbook(name)
    for scenario in PAGES[name]:
        with step(f"{name}: {scenario.__name__}"):
            scenario(cluster, shop, page)
            shop.check()
    assert not page.blocks, f"{name} has blocks that were not typed"
