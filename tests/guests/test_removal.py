"""A node with a replica is removed without a drain."""

import pytest

from tests.harness import Cluster, eventually, expect_error, tools, wait_until
from tests.workloads.guests import GuestLoad

from .replicas import MODULES, expose_guests, protected, report_of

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


def test_the_dead_hosts_of_both_replicas_are_removed_only_by_force():
    with Cluster(1, 2, prepare=expose_guests) as cluster:
        cluster.quorate("node drain 1 --no-wait")
        cluster.quorate(f"guest run kv {MODULES}/kv.wasm --port 7100")
        wait_until("both replicas on the workers", lambda: {report_of(cluster[1], "kv").get(role) for role in ("primary", "backup")} == {2, 3})
        cluster.kill(*cluster.workers)
        for worker in cluster.workers:
            cluster.forget(worker)
        eventually(lambda: cluster.admin.fails("quorate node remove 2", "last replica of the guest kv", "--force", code=1))
        assert "is removed" in cluster.quorate("node remove 2 --force")
