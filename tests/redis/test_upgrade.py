"""Rolling upgrades from a release that has no instances, and whose nodes relay the chain's TLS connections to the replica's process."""

import contextlib
from pathlib import Path

import pytest

from tests.harness import QUORATE, eventually, faults, step, wait_until
from tests.upgrade.builds import old_cluster, release_with_level
from tests.workloads import RedisLoad

from .chains import connect, instances, retry, start_chain, wait_for_chain
from .dataset import dataset, send

OLD = release_with_level(4)
WRITES, READS = dataset("old_")

pytestmark = [pytest.mark.long, pytest.mark.needs(OLD)]


def check_records(load):
    load.cluster.wait_until_healthy()
    wait_for_chain(load.cluster)
    load.wait_for_progress()
    for node in load.cluster:
        load.read_back(node=node)


def relays(node):
    names = []
    for thread in Path(f"/proc/{node.pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            names.append((thread / "comm").read_text())
    return names.count("tls relay\n")


def test_old_and_new_nodes_share_a_chain_and_relay_only_for_old_ones():
    with old_cluster(OLD, compare_digests=False) as cluster, RedisLoad(cluster, pause_s=0.3) as load:
        check_records(load)
        for node in cluster:
            with faults.killed(node):
                node.binary = QUORATE
            check_records(load)
            wait_until(f"a relay on {node} for each old node", lambda node=node: relays(node) == 3 - node.id)


def test_instances_are_created_beside_the_old_data_once_all_nodes_are_new():
    with old_cluster(OLD, workers=1, compare_digests=False) as cluster, RedisLoad(cluster, nodes=cluster, pause_s=0.3) as load:
        cluster.wait_until_healthy()
        send(start_chain(cluster)[0], WRITES)
        replies = send(cluster[1], READS)

        def check_default():
            check_records(load)
            assert all(send(node, READS) == replies for node in cluster)

        cluster.use_command(QUORATE)
        for node in cluster:
            if node.id > 1:
                cluster.admin.fails(f"quorate redis create early --maxmemory 8M --admin {cluster[1].address('admin')}", "upgrade")
            node.binary = QUORATE
            node.restart()
            check_default()
        with step("instances are created"):
            eventually(lambda: cluster.quorate("redis create shop --maxmemory 8M"))
            cluster.quorate("redis create wide --maxmemory 16M --shards 4")
            clients = {name: connect(cluster[1], name) for name in instances(cluster)}
            assert sorted(clients) == ["shop", "wide"]
            for name, client in clients.items():
                assert not client.exists("old_text") and all(client.set(number, name) for number in range(20))
            check_default()
        with step("all survives a kill of all nodes"):
            cluster.kill()
            cluster.start()
            check_default()
            for name, client in clients.items():
                assert {retry(client.get, number) for number in range(20)} == {name.encode()}
