"""A voter that was down while another one joined does not know the newcomer."""

import pytest

from tests.harness import Cluster, eventually, faults, wait_until

from .groups import lead


@pytest.mark.parametrize("fault", [faults.killed, faults.cut])
def test_it_catches_up_although_the_newcomer_leads(fault):
    with Cluster() as cluster:
        with fault(cluster[2]):
            newcomer = cluster.join("voter", wait=False)
            wait_until("the newcomer's votes", lambda: cluster.admin.request("GET", "/roles", at=1).json()["roles"].get("4") == "voter")
            eventually(lambda: lead(newcomer), OSError)
            cluster.quorate("kv put missed yes")
        cluster.wait_until_healthy()
        assert cluster[2].groups()["system"]["leader"] == newcomer.id
