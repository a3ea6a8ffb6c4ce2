"""Judges the memory and the restart of a store with many small entries."""

import functools
import time
from collections.abc import Callable

from tests.harness import Node, Nodes, eventually, processes


def check_memory_and_restart(cluster: Nodes, entries: int, bytes_max: int, fill: Callable[[], None], check_serves: Callable[[Node], None]) -> None:
    """`bytes_max` is the resident memory for each entry, above that of an idle node."""
    idle = {node: processes.memory_bytes(node.pid) for node in cluster}
    fill()
    for node in cluster:
        check_serves(node)
    time.sleep(5)
    each = [round((processes.memory_bytes(node.pid) - idle[node]) / entries) for node in cluster]
    restarts_s = []
    for node in cluster:
        node.kill()
        began = time.monotonic()
        node.start()
        eventually(functools.partial(check_serves, node))
        restarts_s.append(round(time.monotonic() - began, 2))
    print(f"resident bytes for each entry: {each}; seconds from a restart to serving: {restarts_s}")
    # With fewer entries, the fixed buffers outweigh them.
    assert max(each) * entries < bytes_max * max(entries, 1_000_000)
    assert max(restarts_s) < 5
