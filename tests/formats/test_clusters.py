"""This build answers as each frozen cluster did, from its three directories and from its backup."""

import json

import pytest

from tests.harness import Cluster, eventually, tools, wait_until

from .fixtures import unpack
from .frozen_cluster import CLUSTERS, ask_guest, check_reads, thaw

# `test_migration.py` opens the one without a backup.
FROZEN = sorted(it.parent for it in CLUSTERS.glob("*/backup"))
pytestmark = [pytest.mark.needs(tools.GUESTS), pytest.mark.parametrize("frozen", FROZEN, ids=lambda it: it.name)]
REPOSITORY = "backup --password-file password"


def test_the_nodes_have_all_data_and_reach_the_new_level(frozen):
    with Cluster(0, hosts=False) as cluster:
        reads = thaw(cluster, frozen)
        cluster.wait_until_healthy()
        wait_until("the new level", lambda: all(it["cluster_level"] == it["build_level"] for it in (node.status() for node in cluster)))
        check_reads(cluster[3], reads["nodes"])
        assert [ask_guest(cluster, f"EXISTS {name}") for name in ("first", "second")] == [":1", ":1"]


def test_the_backup_is_restored(frozen):
    with Cluster(0, hosts=False) as cluster:
        unpack(frozen, cluster.admin.home)
        node = cluster.init(f"--voters 1 --from {REPOSITORY} --recovery-secret-file recovery-secret --keep-revisions")
        eventually(lambda: cluster.quorate(f"restore --finish --repository {REPOSITORY}"))
        check_reads(node, json.loads((cluster.admin.home / "reads.json").read_text())["backup"])
        assert [ask_guest(cluster, f"EXISTS {name}") for name in ("first", "second")] == [":1", ":0"]
