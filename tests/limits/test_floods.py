"""Floods each service of a cluster whose nodes have 500 MB and 1,024 descriptors.

Each flood must get a refusal that names the limit. No process may exit, no leader or view may change, the other services' clients
must see no error, and the flooded service must serve again after the clean-up. The floods come from the administrator, so no grant stops them early.
Only a port without TLS can tell a surplus connection why it is closed, so the floods that check this use a set-up by hand.
"""

import os
import re
import resource
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

import pytest

from tests.harness import ManualCluster, Refused, eventually, processes, wait_until
from tests.workloads import EtcdLoad, FilesLoad, Loads, RedisLoad, ZooKeeperLoad

from .caps import DESCRIPTORS, FEW_DIGESTS, HAS_CGROUP, MEMORY_BYTES, cap, capped, memory_within, sampling
from .floods import FLOODS
from .floods.flood import TIMEOUT_S
from .floods.zookeeper import lasting_session

pytestmark = pytest.mark.timed


def reconnecting(kind):
    """A workload whose clients need a new connection for each round."""

    class Reconnecting(kind):
        def compete(self, client):
            super().compete(client)
            client.connection.close()

    return Reconnecting


BYSTANDERS = {
    "zookeeper": ZooKeeperLoad,
    "etcd": reconnecting(EtcdLoad),
    "redis": reconnecting(RedisLoad),
    "files": partial(reconnecting(FilesLoad), large_bytes=10_000),
}


@pytest.fixture(autouse=True)
def many_connections(monkeypatch):
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    # redis-py would load the system's certificates for each connection.
    monkeypatch.setenv("SSL_CERT_FILE", os.devnull)
    yield
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def without_tls(descriptors):
    def prepare(node):
        cap(node, descriptors=descriptors)
        node.configure({"redis.listen": node.address("redis"), "files.listen": node.address("webhdfs")})

    return ManualCluster(prepare=prepare, config=FEW_DIGESTS, on_disk=HAS_CGROUP)


def wait_until_served(load):
    """A new client at each node writes and reads back."""

    def visit(node):
        load.prepare()
        with load.connect(load.user, node, TIMEOUT_S) as connection:
            load.store(connection, number := next(load.numbers))
            assert load.fetch(connection, [number])[number] == load.record(number)

    for node in load.cluster:
        eventually(partial(visit, node), Refused, *load.transient)


def has_whole_chain(node):
    views = node.status()["views"]
    return views and all(len(view["serving"]) == 3 for view in views)


def roles(cluster):
    """Each group's term and leader, and each view, as every node knows them."""
    found = {}
    for node in cluster:
        found |= {f"{node} {name}": (group["term"], group["leader"]) for name, group in node.groups().items()}
        found |= {f"{node} view {view['name']}": (view["epoch"], view["serving"]) for view in node.status()["views"]}
    return found


def survive(floods, descriptors=DESCRIPTORS):
    def list_jobs():
        return [node.get("/jobs", TIMEOUT_S) for node in cluster]

    flooded = {flood.service for flood in floods}
    with without_tls(descriptors) if any(flood.plain for flood in floods) else capped(descriptors=descriptors) as cluster:
        visitors = [kind(cluster) for service, kind in BYSTANDERS.items() if service in flooded]
        bystanders = Loads(cluster, [kind for service, kind in BYSTANDERS.items() if service not in flooded], timeout_s=TIMEOUT_S, pause_s=0.5)
        for load in [*visitors, *bystanders]:
            wait_until_served(load)
        eventually(list_jobs)
        wait_until("a whole chain", lambda: all(map(has_whole_chain, cluster)))
        before, pids = roles(cluster), [pid for node in cluster for pid in node.pids()]

        with memory_within(cluster, MEMORY_BYTES), bystanders, ExitStack() as clean_up, ThreadPoolExecutor() as threads:
            if "jobs" not in flooded:
                clean_up.enter_context(sampling(list_jobs, 1))
            for node in [cluster[1]] if "zookeeper" in flooded else cluster:
                clean_up.enter_context(lasting_session(node))
            for flood, refusal in zip(floods, threads.map(lambda it: it.function(cluster, clean_up), floods), strict=True):
                print(f"{flood}: {refusal[:200]}")
                assert re.search(flood.names, refusal)
            # The bystanders must also be served while the limit stays reached.
            bystanders.wait_for_progress(rounds=2)

        assert not bystanders.errors
        assert all(map(processes.is_alive, pids)), "a node's child has ended"
        for load in visitors:
            wait_until_served(load)
        eventually(list_jobs)
        # The group of jobs is listed only after its first job.
        assert {name: role for name, role in roles(cluster).items() if name in before} == before


def pairs():
    """The first flood with the last one of another service, and so on. Jobs need the files."""
    waiting = list(FLOODS)
    while waiting:
        first = waiting.pop(0)
        if partners := [at for at, it in enumerate(waiting) if it.service != first.service and {it.service, first.service} != {"files", "jobs"}]:
            yield first, waiting.pop(partners[-1])


@pytest.mark.parametrize("flood", [pytest.param(it, marks=[pytest.mark.release] if it.short else []) for it in FLOODS], ids=str)
def test_a_flood_is_refused_and_disturbs_nobody(flood):
    survive([flood])


@pytest.mark.parametrize(("first", "second"), list(pairs()), ids=str)
def test_two_floods_at_once_are_refused(first, second):
    survive([first, second])


@pytest.mark.parametrize("flood", [it for it in FLOODS if "idle connections" in it.limit], ids=str)
def test_nodes_with_256_descriptors_refuse_idle_connections(flood):
    survive([flood], descriptors=256)
