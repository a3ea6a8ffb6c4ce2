"""Twelve capped nodes hold at least three times the keys of three, and no node exceeds its cap.

    instance_capacity.py --quorate target/release/quorate [--megabytes 500] [--value-bytes 1000]

Each cluster gets the largest instance that `create` accepts, with three replicas, and every shard is filled until it
answers OOM. The caps are limits on the data segment, as in cluster/floods/run.py. The script ends with `N passed, M failed`.
"""

import argparse
import contextlib
import os
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import redis
from instance_cluster import Record, connect, namespaces, tag_of, wait_until
from layout import Layout

sys.path.append(str(Path(__file__).resolve().parents[1] / "cluster/floods"))
from flood import process_tree

NAME, VOTERS, MB = "largest", 3, 1_000_000


@dataclass
class Capacity:
    keys: int
    maxmemory: int
    # The most resident memory of any node with its children.
    peak_bytes: int


@contextlib.contextmanager
def capped_nodes(binary: str, count: int, memory_bytes: int) -> Iterator[Layout]:
    layout = Layout(binary, VOTERS, "-" * count)
    layout.nodes.wraps = {i: ["prlimit", f"--data={memory_bytes}", "--core=0"] for i in layout.ids}
    with layout.nodes:
        layout.start(*layout.ids)
        wait_until("the workers registering", lambda: all(layout.status(i).get("workers", 0) == count - VOTERS for i in layout.ids), 120)
        layout.wait_until_strict()
        yield layout


def shards_for(nodes: int) -> int:
    """One shard on three nodes, and else two replicas on each node."""
    return 1 if nodes == VOTERS else nodes * 2 // 3


def create_largest(layout: Layout, memory_bytes: int) -> str:
    """Lowers the size in steps of a fiftieth, from more than can fit, until `create` accepts it. Returns the URL."""
    most = size = memory_bytes * len(layout.ids) // 3
    while True:
        try:
            url = layout.instances().create(NAME, "--shards", str(shards_for(len(layout.ids))), "--maxmemory", str(size))["url"]
        except AssertionError as refusal:
            assert "memory" in str(refusal).split("ended with")[-1].replace("maxmemory", "") and size > most // 20, refusal
            size -= size // 50
        else:
            assert size < most, "an instance of all the nodes' memory was accepted"
            return str(url)


def fill_shard(url: str, shard: Any, value_bytes: int) -> int:
    """Returns the number of keys, after reading some of them back."""
    client, tag, value, keys, batch = connect(url), tag_of(shard), os.urandom(value_bytes), 0, 1 + 100_000 // value_bytes
    try:
        while True:
            client.mset({f"{tag}{number}": value for number in range(keys, keys + batch)})
            keys += batch
    except redis.exceptions.OutOfMemoryError as error:
        assert "maxmemory" in str(error), error
    assert all(client.get(f"{tag}{number}") == value for number in range(keys - 1, -1, -1 - keys // 100))
    return keys


def fill(layout: Layout, url: str, value_bytes: int) -> Capacity:
    instances, peaks, stop = layout.instances(), [], threading.Event()
    shards = instances.settled(NAME)["shards"]

    def sample() -> None:
        while True:
            is_last = stop.wait(0.5)
            peaks.append(max(sum(process_tree(layout.nodes.pid(i)).values()) for i in layout.ids))
            if is_last:
                return

    with ThreadPoolExecutor(3) as threads, contextlib.ExitStack() as stack:
        stack.callback(stop.set)
        sampler = threads.submit(sample)
        keys = sum(threads.map(lambda it: fill_shard(layout.url_at(url, it["primary"]), it, value_bytes), shards))
        instance = instances.settled(NAME, lambda it: it["keys"] == keys)
    sampler.result()
    assert not any(it["restarts"] for i in layout.ids for it in layout.status(i)["redis"]["instances"]), "a replica's process has ended"
    return Capacity(keys, instance["maxmemory"], max(peaks))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--megabytes", type=int, default=500, help="each node's memory")
    parser.add_argument("--value-bytes", type=int, default=1_000)
    args, record = parser.parse_args(), Record()
    namespaces.enter()
    keys: dict[int, int] = {}

    def measure(count: int) -> str:
        with capped_nodes(args.quorate, count, cap := args.megabytes * MB) as layout:
            try:
                found = fill(layout, create_largest(layout, cap), args.value_bytes)
            except Exception:
                print(*(f"n{i}:\n{layout.nodes.log(i)[-3000:]}" for i in layout.ids), sep="\n")
                raise
        assert found.peak_bytes <= cap, found
        keys[count] = found.keys
        return f"{found.keys} keys in {found.maxmemory // MB} MB; the fullest node peaked at {found.peak_bytes // MB} MB"

    def compare() -> str:
        assert keys[12] >= 3 * keys[3] > 0, keys
        return f"{keys[12] / keys[3]:.2f} times"

    for count in (3, 12):
        record.case(f"{count} nodes of {args.megabytes} MB are filled", measure, count)
    record.case("twelve nodes hold three times the keys of three", compare)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
