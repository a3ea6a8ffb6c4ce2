"""Three voters and many workers: hosts and a whole rack fail under load, and the metadata grow."""

import contextlib
import random
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness import MIB, Cluster, eventually, faults, step, tools
from tests.workloads import FilesLoad, JobsLoad, Loads, RedisLoad

QUICK_REPAIR = {"files.dead_after_ms": 10_000, "redis.replace_after_seconds": 10}
LINE_BYTES = 100


class Sorts(JobsLoad):
    """Sorts the same file again and again. No job may fail."""

    def __init__(self, cluster, maps, reduces):
        super().__init__(cluster, roaming=True)
        self.lines = [b"%s\t%088d\n" % (random.randbytes(5).hex().encode(), number) for number in range(2000 * maps)]
        self.flags, self.patience_s = f"--input /{self.name}/in --split-size {2000 * LINE_BYTES} --reduces {reduces}", 600

    def prepare(self):
        self.user.webhdfs().put(f"/{self.name}/in", b"".join(self.lines))

    def record(self, number):
        return b"".join(sorted(self.lines))

    def store(self, connection, number):
        self.user.quorate(f"mr run sort {self.flags} --output /{self.name}/{number}")

    def fetch(self, connection, numbers):
        return {number: self.user.quorate(f"fs cat '/{self.name}/{number}/part-*'").encode() for number in numbers}


def rack_of(node):
    return f"r{node.id % 3}"


def wait_for_redundancy(cluster):
    """Every chunk and the Redis chain must have three replicas on nodes without a fault."""

    def check():
        with cluster.admin.webhdfs() as files:
            health, well = files.ask("GETHEALTH"), {node.id for node in cluster if node.is_well}
            assert {it["node"] for it in health["servers"] if it["state"] != "dead"} == well
            assert not health["underReplicated"] and not files.ask("FSCK")["problems"]
        assert len(well.intersection(cluster.admin.json("view show redis")["serving"])) == 3

    eventually(check, seconds=300)


def fail_hosts_and_a_rack(workers, rounds, maps, reduces):
    with Cluster(workers=workers, config=QUICK_REPAIR, prepare=lambda node: node.configure({"rack": rack_of(node)})) as cluster:
        gateways = [cluster[1], cluster[2], *random.sample(cluster.workers, max(2, workers // 4))]
        with Loads(cluster, [FilesLoad, RedisLoad], nodes=gateways, pause_s=1) as loads, Sorts(cluster, maps, reduces):
            for turn, fault in enumerate(faults.in_turn(rounds), 1):
                with step(f"round {turn}: {fault.__name__}"), contextlib.ExitStack() as failures:
                    failures.enter_context(fault(random.choice(cluster.workers)))
                    if turn % 9 == 0 or turn == rounds:
                        failures.enter_context(fault(random.choice(cluster.voters)))
                    loads.wait_for_progress()
            wait_for_redundancy(cluster)
            rack = [node for node in cluster.workers if rack_of(node) == "r1"]
            with step(f"redundancy returns without {rack}"):
                for node, fault in zip(rack, faults.in_turn(len(rack)), strict=True):
                    faults.lasting(fault, node)
                loads.wait_for_progress()
                wait_for_redundancy(cluster)
        wait_for_redundancy(cluster)
        assert "none in rack r1" in cluster.admin.run("quorate status").stdout


@pytest.mark.first
@pytest.mark.slow
def test_the_loss_of_hosts_and_of_a_rack_loses_nothing():
    fail_hosts_and_a_rack(workers=4, rounds=2, maps=4, reduces=2)


@pytest.mark.long
def test_33_nodes_lose_nothing_in_a_hundred_failures(scaled):
    fail_hosts_and_a_rack(workers=max(scaled(30), 6), rounds=scaled(100), maps=20, reduces=8)


def create_empty_files(cluster, count):
    """Each node gets an equal part, with 100 files in a directory."""
    admin, directories = cluster.admin, -(-count // len(cluster.nodes) // 100)

    def create(node):
        url = f"{admin.url('webhdfs', node)}/webhdfs/v1/empty/{node}/[1-{directories}]/[1-100]?op=CREATE&data=true&overwrite=true"
        curl = f"curl -sXPUT --cacert {admin.ca} --oauth2-bearer {admin.token} --no-progress-meter --parallel --parallel-immediate --parallel-max 20"
        return admin.shell(f"{curl} -w '%{{http_code}}\\n' '{url}'", timeout=3600).split().count("201")

    with ThreadPoolExecutor() as pool:
        assert set(pool.map(create, cluster)) == {100 * directories}


def footprint(nodes):
    """The largest resident memory, and the largest data directory. The access log grows with requests up to its own limit, so it is left out."""
    files = ([it for it in node.data_dir.rglob("*") if it.parent != node.data_dir / "access"] for node in nodes)
    return max(node.status()["resident_bytes"] for node in nodes), max(sum(it.stat().st_size for it in each) for each in files)


@pytest.mark.needs(tools.Program("curl", "curl"))
@pytest.mark.parametrize("entries", [1_000, pytest.param(1_000_000, marks=pytest.mark.long)])
def test_a_worker_does_not_grow_with_the_metadata(entries, scaled):
    count = max(scaled(entries), 1_000)
    with Cluster(workers=2, on_disk=count > 100_000, compare_digests=count <= 100_000) as cluster:
        # The workers' buffers and threads exist before the first measurement.
        create_empty_files(cluster, min(count, 5_000))
        before, voter_before = footprint(cluster.workers), footprint(cluster.voters)
        for service in "zk", "kv":
            cluster.quorate(f"bench create {service} --count {count}", timeout=1800)
        create_empty_files(cluster, count)
        after = footprint(cluster.workers)
        print(f"bytes in memory and on disk: a worker from {before} to {after}, a voter from {voter_before} to {footprint(cluster.voters)}")
        # The small files with the time and the scrub's position may appear meanwhile.
        assert after[0] < before[0] + 2 * MIB and after[1] <= before[1] + 512
