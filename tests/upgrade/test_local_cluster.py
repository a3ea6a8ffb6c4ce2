"""A cluster of `quorate up` from the latest release is upgraded: all nodes at once, and one at a time under load."""

import os
import re

import pytest

from tests.cluster.rolling import restart_under_load
from tests.etcd.leases import Holders, KeptAlive
from tests.harness import QUORATE, LocalCluster, Refused, b64, eventually, run, wait_until
from tests.workloads import EtcdLoad, Loads

from .builds import LATEST

pytestmark = [pytest.mark.long, pytest.mark.needs(LATEST)]
ALL = {"key": b64("\0"), "range_end": b64("\0")}
UNKNOWN_OUTCOME = 2


@pytest.fixture
def cluster(request):
    with LocalCluster(binary=LATEST.path, compare_digests=not request.node.get_closest_marker("timed")) as cluster:
        eventually(lambda: cluster.admin.etcd().get("key"))
        cluster.use_command(QUORATE)
        yield cluster


def fill(cluster):
    with cluster.admin.etcd() as etcd, cluster.admin.zookeeper() as session:
        for number in range(2000):
            etcd.put(f"k/{number % 700:03}", f"value {number} " * 20)
        etcd.call("kv/deleterange", **etcd.range_of("k/1"))
        etcd.call("lease/grant", ID="77", TTL="5000")
        etcd.put("leased", "", lease="77")
        etcd.call("kv/compaction", revision="300")
        etcd.call("auth/user/add", name="root", password="right")
        etcd.call("auth/role/add", name="root")
        etcd.call("auth/user/grant", user="root", role="root")
        for number in range(200):
            session.create(f"/old/{number}", b"data", makepath=True)


def contents(node):
    with node.cluster.admin.etcd(node) as etcd, node.cluster.admin.zookeeper(node) as session:
        eventually(lambda: etcd.get("key"))
        replies = [etcd.call("kv/range", **ALL), etcd.call("kv/range", **ALL, revision="1000"), etcd.call("auth/user/list"),
                   etcd.call("lease/timetolive", ID="77", keys=True)]
        session.sync("/")
        znodes = {name: session.get(f"/old/{name}") for name in session.get_children("/old")}
        return [reply | {"header": None, "TTL": None} for reply in replies], znodes, sorted(session.get_children("/"))


def test_znodes_keys_revisions_leases_and_passwords_outlast_an_upgrade(cluster):
    fill(cluster)
    before = contents(cluster[1])
    cluster.down()
    cluster.binary = QUORATE
    cluster.up()
    for node in cluster:
        assert contents(node) == before
    with cluster.admin.etcd() as etcd:
        etcd.call("auth/enable")
        with pytest.raises(Refused, match="invalid user ID or password"):
            etcd.call("auth/authenticate", name="root", password="wrong")
        assert etcd.call("auth/authenticate", name="root", password="right")["token"]


class CountedCalls(EtcdLoad):
    """The old `quorate kv put` numbers its calls, so each must take effect once on servers of both builds."""

    def prepare(self):
        self.codes = []

    def compete(self, client):
        super().compete(client)
        self.codes.append(run(LATEST.path, "kv", "put", "--servers", self.cluster.addresses("etcd"), "counted", "x", code=None).returncode)

    def verify(self):
        super().verify()
        assert set(self.codes) - {UNKNOWN_OUTCOME} == {0}
        assert self.codes.count(0) <= int(self.user.etcd().call("kv/range", key=b64("counted"))["kvs"][0]["version"]) <= len(self.codes)


@pytest.mark.timed
def test_a_rolling_upgrade_keeps_sessions_and_leases_and_applies_each_write_once(cluster):
    def upgrade(node):
        node.stop()
        [end] = wait_until("the node's end in the log of `up`", lambda: re.findall(f"node {node.id} .*ended.*", cluster.log.read()))
        assert "status" not in end or "exit status: 0" in end
        node.start()
        loads.wait_for_progress()

    with Loads(cluster, [CountedCalls, KeptAlive, Holders], roaming=True, pause_s=0.05) as loads:
        assert restart_under_load(cluster, upgrade) < float(os.environ.get("E2E_GAP_MAX_S", "3"))
    assert all(QUORATE.samefile(f"/proc/{node.pid}/exe") for node in cluster)
    wait_until("the same keys everywhere", lambda: len({it["kv"]["digest"] for it in cluster.status()["nodes"]}) == 1)
