"""A node is removed without a drain, and keeps running."""

import pytest

from tests.harness import Cluster, expect_error, tools, wait_until
from tests.workloads.guests import GuestLoad

from .replicas import expose_guests, protected, report_of

pytestmark = pytest.mark.needs(tools.GUESTS)


@pytest.mark.parametrize("role", ["primary", "backup"])
def test_a_removed_node_loses_its_replica(role):
    expect_error("rejected by a member.*this node was removed")
    with Cluster(prepare=expose_guests) as cluster, GuestLoad(cluster, nodes=cluster.voters[:2], roaming=True, pause_s=0.5) as load:
        removed = cluster[protected(cluster, load.name)[role]]
        cluster.quorate(f"node remove {removed.id}")
        staying = cluster.others(removed)

        def is_protected_without_it():
            report = report_of(staying[0], load.name)
            return {report.get("primary"), report.get("backup")} <= {node.id for node in staying}

        wait_until("two replicas on the other nodes", is_protected_without_it)
        cluster.forget(removed)
