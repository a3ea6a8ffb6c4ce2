"""A voter that was down while another one joined does not know the newcomer, and a founder may never start."""

import select
import socket
import struct

import pytest

from tests.harness import PATIENCE_S, Cluster, ManualCluster, eventually, faults, wait_until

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


def test_only_a_member_without_a_leader_believes_an_introduction():
    with ManualCluster() as cluster, socket.create_server(("127.0.0.1", 0)) as newcomer:
        node, address = cluster[1], b"127.0.0.1:%d" % newcomer.getsockname()[1]

        def is_dialled():
            hello = b"QRTM" + struct.pack(">BxxBQQQQ", 253, 1, int(cluster.id, 16), 4, 1, node.id)
            with socket.create_connection((node.host.address, node.port("member")), PATIENCE_S) as connection:
                connection.sendall(hello + struct.pack(">QI", 100, len(address)) + address)
                assert connection.recv(1) == b""
            return select.select([newcomer], [], [], 3)[0]

        cluster.leader("system")
        assert not is_dialled()
        with faults.killed(*cluster.others(node)):
            wait_until("a connection to the newcomer", is_dialled)


def test_a_founder_that_never_starts_delays_no_service_and_can_be_removed():
    with ManualCluster(start=False) as cluster:
        cluster.forget(cluster[3])
        cluster.start()
        eventually(lambda: cluster.quorate("node remove 3"))
        assert sorted(cluster[1].groups()["system"]["voters"]) == [1, 2]
