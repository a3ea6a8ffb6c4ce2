"""Creates the largest instance that a cluster accepts, and fills every shard until it answers OOM."""

import os
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import redis

from tests.harness import Nodes, wait_until

from .chains import connect, replicas, settled, tag_of

NAME = "largest"


def shards_for(nodes: int) -> int:
    """One shard on three nodes, and else two replicas on each node."""
    return 1 if nodes == 3 else nodes * 2 // 3


def create_largest(cluster: Nodes, memory_bytes: int) -> None:
    """Lowers the size in steps of a fiftieth, from more than fits nodes of this size, until `create` accepts it."""
    wait_until("the workers registering", lambda: all(node.status().get("workers", 0) == len(cluster.workers) for node in cluster))
    most = size = memory_bytes * len(cluster.nodes) // 3
    while (done := cluster.admin.run(f"quorate redis create {NAME} --shards {shards_for(len(cluster.nodes))} --maxmemory {size}")).returncode:
        assert "memory" in done.stderr.replace("maxmemory", "") and size > most // 20, done.stderr
        size -= size // 50
    assert size < most, "an instance of all the nodes' memory was accepted"


def fill_shard(client: Any, tag: str, value_bytes: int) -> int:
    value, keys, batch = os.urandom(value_bytes), 0, 1 + 100_000 // value_bytes
    try:
        while True:
            client.mset({f"{tag}{number}": value for number in range(keys, keys + batch)})
            keys += batch
    except redis.exceptions.OutOfMemoryError as error:
        assert "maxmemory" in str(error), error
    assert all(client.get(f"{tag}{number}") == value for number in range(keys - 1, -1, -1 - keys // 100))
    return keys


def fill(cluster: Nodes, value_bytes: int = 1_000, **login: Any) -> int:
    """Returns the number of keys, after reading some back. A cluster without users needs the instance's `username` and `password`."""
    shards = settled(cluster, NAME)["shards"]
    with ThreadPoolExecutor(2) as threads:
        keys = sum(threads.map(lambda it: fill_shard(connect(cluster[it["primary"]], NAME, **login), tag_of(it), value_bytes), shards))
    settled(cluster, NAME, lambda it: it["keys"] == keys)
    assert not any(it["restarts"] for it in replicas(cluster, NAME)), "a replica's process has ended"
    return keys
