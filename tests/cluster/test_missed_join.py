"""A voter that was down while another one joined does not know the newcomer."""

import pytest

from tests.harness import Cluster, eventually, faults, wait_until

from .groups import lead


def join(cluster):
    newcomer = cluster.join("voter", wait=False)
    wait_until("the newcomer's votes", lambda: cluster.admin.request("GET", "/roles", at=1).json()["roles"].get("4") == "voter")
    return newcomer


@pytest.mark.parametrize("fault", [faults.killed, faults.cut])
def test_it_catches_up_although_the_newcomer_leads(fault):
    with Cluster() as cluster:
        with fault(cluster[2]):
            newcomer = join(cluster)
            eventually(lambda: lead(newcomer), OSError)
            cluster.quorate("kv put missed yes")
        cluster.wait_until_healthy()
        assert cluster[2].groups()["system"]["leader"] == newcomer.id


@pytest.mark.parametrize("fault", [faults.killed, faults.cut])
def test_it_forms_a_majority_with_the_newcomer(fault):
    with Cluster() as cluster:
        stays, misses, leaves = cluster
        with fault(misses):
            join(cluster)
            eventually(lambda: cluster.quorate("node remove 3"))
            cluster.forget(leaves)
            cluster.quorate("kv put missed yes")
            stays.kill()
        assert "yes" in eventually(lambda: cluster.quorate("kv get missed"))
        eventually(lambda: cluster.quorate("zk create /both"))
        stays.start()
        cluster.wait_until_healthy()
