"""An instance's capacity grows with the number of nodes, and no node exceeds its cap."""

import pytest

from tests.harness import Cluster
from tests.limits.caps import MEMORY_BYTES, memory_within

from .capacity import create_largest, fill


def cap(node):
    node.wrapper = ["prlimit", f"--data={MEMORY_BYTES}", "--core=0"]


def capacity(nodes):
    with Cluster(workers=nodes - 3, init="--services zookeeper,redis", prepare=cap, config={"digest_interval_ms": 30_000}, on_disk=True) as cluster:
        create_largest(cluster, MEMORY_BYTES)
        with memory_within(cluster, MEMORY_BYTES):
            keys = fill(cluster)
    print(f"{nodes} nodes hold {keys} keys")
    return keys


@pytest.mark.long
def test_twelve_nodes_hold_three_times_the_keys_of_three():
    assert 0 < 3 * capacity(3) <= capacity(12)
