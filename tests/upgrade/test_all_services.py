"""Three nodes are upgraded one at a time, while ZooKeeper, etcd, Redis, files, jobs and a guest are in use.

Each mixed cluster is checked twice: an old node and then a new one leads the groups, heads the Redis chain and runs the guest's primary.
The nodes are set up by hand, and start with the latest release. test_latest_release.py upgrades a cluster from `init`.
"""

import contextlib
import functools
import itertools
import json
import threading

import pytest

from tests.cluster.groups import lead
from tests.etcd.leases import KeptAlive
from tests.guests.replicas import MODULES, assert_no_divergence, edge, protected
from tests.harness import MIB, QUORATE, ManualCluster, background, eventually, step, tools, wait_until
from tests.redis.chains import wait_for_chain
from tests.workloads import EtcdLoad, FilesLoad, Loads, RedisLoad, ZooKeeperLoad
from tests.workloads.guests import GuestLoad
from tests.zookeeper.recipes import Recipes

from .builds import LATEST

MAPS, REDUCES, WORDS = 6, 3, 20
EDGE_PORT = 15_990


class Guest(GuestLoad):
    def prepare(self):
        self.user.quorate(f"guest run kv {MODULES}/kv.wasm --port {self.port}")


class Jobs:
    """They add up counts. Their map tasks are slow enough to spread over all nodes."""

    def __init__(self, cluster):
        self.cluster, self.outputs = cluster, {}
        for number in range(MAPS):
            cluster.admin.webhdfs().put(f"/input/{number}", b"".join(b"word%d\t%d\n" % (word, word) for word in range(WORDS)))

    def submit(self, node):
        output = f"/output/{len(self.outputs)}"
        places = f"--cluster {node.address('admin')} --input /input --output {output}"
        job = int(self.cluster.quorate(f"mr run --mapper 'sleep 1; cat' --reducer builtin:sum --reduces {REDUCES} --detach {places}"))
        self.outputs[job] = output
        return job

    def ask(self, node, path):
        return json.loads(eventually(lambda: node.get(f"/jobs/{path}")))

    def check(self, node, job):
        """Waits for the job, and checks its output. Returns the builds that have run its tasks."""
        wait_until(f"the end of job {job}", lambda: self.ask(node, f"{job}?wait_ms=5000")["state"] in ("succeeded", "failed", "killed"), 180)
        assert self.ask(node, job)["state"] == "succeeded"
        with self.cluster.admin.webhdfs(node) as files:
            output = b"".join(files.get(f"{self.outputs[job]}/part-{number:05}") for number in range(REDUCES))
        assert sorted(output.splitlines()) == sorted(b"word%d\t%d" % (word, word * MAPS) for word in range(WORDS))
        return {self.cluster[it["node"]].binary for it in self.ask(node, f"{job}/attempts") if it["state"] == "won"}


@contextlib.contextmanager
def counting_over_one_connection(cluster):
    """An edge of the old build keeps the connection open throughout."""

    def count():
        for number in itertools.count(1):
            is_last = is_over.wait(0.05)
            assert connection.ask("INCR through-edge") == f":{number}"
            if is_last:
                return

    is_over = threading.Event()
    with edge(cluster.admin, "kv", EDGE_PORT, f"--nodes {cluster.addresses('guests')}") as connection:
        counter = background(count)
        try:
            yield
        finally:
            is_over.set()
            counter.result()


def use_build(node, binary):
    # With a shared cache, one build could run the machine code that the other has compiled.
    node.binary, node.variables["QUORATE_GUEST_CACHE"] = binary, f"{node.dir}/cache-{binary.parent.name}"


def add_services(node):
    node.configure({"segment_bytes": 4 * MIB, "redis.listen": node.address("redis"), "files.listen": node.address("webhdfs"), "files.reserve_bytes": MIB,
                    "jobs.slots": 1, "guests.listen": node.address("guests"), "guests.port_offset": node.id})
    use_build(node, node.binary)


def upgrade_during_a_task(node, jobs):
    job = jobs.submit(node)
    wait_until(f"a task on {node}", lambda: any(it["node"] == node.id for it in jobs.ask(node, f"{job}/attempts")))
    use_build(node, QUORATE)
    node.restart()
    node.cluster.wait_until_healthy()
    jobs.check(node, job)


def give_all_roles_to(cluster, binary):
    cluster.use_command(binary)
    # A node that restarts rejoins the chain as its tail.
    for _ in cluster:
        if (head := wait_for_chain(cluster)[0]).binary == binary:
            break
        head.restart()
        cluster.wait_until_healthy()
    assert head.binary == binary
    cluster.quorate(f"guest move kv --to {head.id}")
    lead(head)
    assert protected(cluster, "kv")["primary"] == head.id
    return head


def check_services(leader, loads, jobs):
    """Writes through every node, and reads all writes through every node."""
    job = jobs.submit(leader)
    loads.wait_for_progress()
    for load, node in itertools.product(loads, leader.cluster):
        load.read_back(node=node)
    assert jobs.check(leader, job) == {node.binary for node in leader.cluster}, "only one build has run the job's tasks"


@pytest.mark.release
@pytest.mark.needs(LATEST, tools.GUESTS)
def test_every_service_works_with_either_build_in_the_lead():
    kinds = [Guest, ZooKeeperLoad, EtcdLoad, RedisLoad, functools.partial(FilesLoad, large_bytes=100_000), functools.partial(Recipes, session_s=30), KeptAlive]
    with ManualCluster(binary=LATEST.path, prepare=add_services) as cluster:
        cluster.wait_until_healthy()
        jobs = Jobs(cluster)
        with Loads(cluster, kinds, pause_s=1) as loads, counting_over_one_connection(cluster):
            for node in cluster:
                with step(f"{node} is upgraded"):
                    upgrade_during_a_task(node, jobs)
                    loads.wait_for_progress()
                for binary in dict.fromkeys(it.binary for it in reversed(cluster.nodes)):
                    with step(f"{binary} leads"):
                        check_services(give_all_roles_to(cluster, binary), loads, jobs)
        for node, job in itertools.product(cluster, jobs.outputs):
            jobs.check(node, job)
        cluster.wait_until_healthy()
        assert protected(cluster, "kv")["restarts"] == 0
        assert_no_divergence(cluster)
