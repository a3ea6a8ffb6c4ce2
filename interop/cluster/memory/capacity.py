"""Each of Redis, etcd and ZooKeeper, used alone on three capped nodes, stores a quarter of a node in values of 1 to 2 kB.

    capacity.py --quorate target/release/quorate [--megabytes 1000] [--aged] [--cgroup DIR] [SERVICE ...]

At that size it takes snapshots, is backed up and rebuilds a replica, under writes. It is then filled until it refuses, and
each other service must still be able to use its floor. floods/run.py explains the caps.

With `--aged`, the service is filled with small values, loses most of them, and is filled again with values that do not fit
into the gaps. It then rebuilds a replica while it is full.
"""

import argparse
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from stores import Etcd, Files, MemorySampler, Redis, Store, ZooKeeper, check_processes

# isort: split
from flood import CappedNodes, Record, wait_until

STORES = {store.name: store for store in (Redis, Etcd, ZooKeeper)}
GROUPS = {"etcd": "kv", "zookeeper": "coordination"}
SIZES, SMALL_SIZES, LARGE_SIZES = range(1_000, 2_001), range(400, 600), range(50_000, 70_000)
MB = 1_000_000


def has_caught_up(nodes: CappedNodes, service: str, node: int) -> bool:
    try:
        if service == "redis":
            return bool(nodes.report(node)["redis"]["state"] == "serving")
        first, own = (next(it for it in nodes.report(i)["groups"] if it["name"] == GROUPS[service]) for i in (1, node))
    except (OSError, StopIteration):
        return False
    return bool(own["applied"] >= first["commit"])


def snapshot_index(nodes: CappedNodes, service: str) -> int:
    return min(int(next(it for it in nodes.report(i)["groups"] if it["name"] == GROUPS[service])["base"]) for i in (1, 2))


def rebuild_a_replica(nodes: CappedNodes, store: Store, sizes: range = SIZES) -> None:
    """n3 misses so much that it needs a snapshot."""
    missed = store.name in GROUPS and next(it for it in nodes.report(3)["groups"] if it["name"] == GROUPS[store.name])["last"]
    nodes.kill(3)
    store.turn_over(1, sizes)
    while missed and snapshot_index(nodes, store.name) <= missed:
        store.turn_over(0.2, sizes)
    nodes.start(3)
    with ThreadPoolExecutor() as threads:
        waiting = threads.submit(wait_until, "n3 catching up", lambda: has_caught_up(nodes, store.name, 3), 600, 1)
        while not waiting.done():
            store.turn_over(0.2, sizes, lambda: not waiting.done())
        waiting.result()
    store.use(3)
    store.verify()


def back_up(nodes: CappedNodes, store: Store) -> None:
    repository = ["--repository", f"{nodes.dir}/backups"]
    with ThreadPoolExecutor() as threads:
        backup = threads.submit(nodes.quorate, "backup", "--admin", nodes.admin(1), *repository, timeout=900)
        while not backup.done():
            store.turn_over(0.2, SIZES, lambda: not backup.done())
        backup.result()
    nodes.quorate("backup", "verify", *repository, timeout=900)


def use_the_floors(nodes: CappedNodes, full: str) -> None:
    """Each other service stores at least a two-hundredth of the node."""
    for kind in (Redis, Etcd, ZooKeeper, Files):
        if kind.name != full:
            other = kind(nodes)
            while other.bytes < nodes.memory_bytes // 200:
                assert other.add(range(7_000, 7_501)), f"{kind.name} is full after {other.bytes} bytes"
            other.verify(20)
    nodes.client(1).put("/input", b"a b\n")
    nodes.wait(nodes.submit("--mapper", "cat", "--reduces", "0", "--input", "/input"))


def fill(binary: str, cgroup: Path | None, memory_bytes: int, service: str) -> str:
    with CappedNodes(binary, cgroup, 8_192, memory_bytes) as nodes:
        nodes.start_all()
        store, sampler = STORES[service](nodes), MemorySampler(nodes)
        sampler.start()
        # The services that are unused report that within a second.
        time.sleep(3)
        while store.bytes < memory_bytes // 4:
            assert store.add(SIZES), f"full after {store.bytes // MB} MB"
        back_up(nodes, store)
        rebuild_a_replica(nodes, store)
        assert not store.refusals, f"{store.refusals} writes were refused at a quarter of the node"
        store.fill(SIZES)
        most = store.bytes
        resident = sampler.samples[-1][1]
        use_the_floors(nodes, service)
        store.turn_over(0.5, SIZES)
        store.verify()
        check_processes(nodes)
        sampler.stop.set()
        assert sampler.peak() <= memory_bytes, f"a node and its children used {sampler.peak()} bytes"
        return f"holds {most // MB} MB ({most / memory_bytes:.0%}) in {resident // MB} MB resident; peak {sampler.peak() // MB} MB"


def age(binary: str, cgroup: Path | None, memory_bytes: int, service: str) -> str:
    with CappedNodes(binary, cgroup, 8_192, memory_bytes) as nodes:
        nodes.start_all()
        store, sampler, residents = STORES[service](nodes), MemorySampler(nodes), []
        sampler.start()
        time.sleep(3)
        for sizes in (SMALL_SIZES, LARGE_SIZES):
            for numbers in store.scattered(0.85):
                store.delete(numbers)
            store.fill(sizes)
            residents.append(sampler.samples[-1][1] // MB)
        rebuild_a_replica(nodes, store, LARGE_SIZES)
        check_processes(nodes)
        sampler.stop.set()
        assert sampler.peak() <= memory_bytes, f"a node and its children used {sampler.peak()} bytes"
        return f"{residents[0]} MB resident when young, {residents[1]} MB when aged; peak {sampler.peak() // MB} MB"


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--quorate", required=True, metavar="BINARY")
    parser.add_argument("--megabytes", type=int, default=1_000, help="each node's memory")
    parser.add_argument("--aged", action="store_true", help="fragment the memory instead")
    parser.add_argument("--cgroup", type=Path, metavar="DIR", help="create a cgroup for each node in this one")
    parser.add_argument("services", nargs="*", help=", ".join(STORES))
    arguments, record = parser.parse_args(), Record()
    for service in arguments.services or STORES:
        record.case(f"{service} on {arguments.megabytes} MB", age if arguments.aged else fill, arguments.quorate, arguments.cgroup, arguments.megabytes * MB, service)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
