"""Nodes with little memory and few descriptors.

Each process is capped by rlimits, and the memory of a node and its children together is sampled. The kernel enforces that sum too
if FLOOD_CGROUP names a cgroup with the memory controller that has been delegated to you.
"""

import contextlib
import os
import tempfile
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeVar

from tests.harness import MIB, Cluster, Node, Nodes, background, digests, wait_until

T = TypeVar("T")
MB = 1_000_000
MEMORY_BYTES, DESCRIPTORS = 500 * MB, 1024
# A cgroup counts files in memory, so its nodes need a disk.
HAS_CGROUP = bool(os.environ.get("FLOOD_CGROUP"))
# A digest reads all data, and these nodes hold a lot.
FEW_DIGESTS = {digests.INTERVAL_KEY: 5_000}


@contextlib.contextmanager
def cgroup(parent: str, memory_bytes: int) -> Iterator[list[str]]:
    """Yields the words that run a command in a new cgroup."""
    group = Path(tempfile.mkdtemp(prefix="quorate-", dir=parent))
    try:
        (group / ("memory.max" if (group / "memory.max").exists() else "memory.limit_in_bytes")).write_text(str(memory_bytes))
        yield ["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(group / "cgroup.procs")]
    finally:
        wait_until(f"{group} being empty", lambda: not (group / "cgroup.procs").read_text())
        group.rmdir()


def cap(node: Node, memory_bytes: int = MEMORY_BYTES, descriptors: int = DESCRIPTORS) -> None:
    parent = os.environ.get("FLOOD_CGROUP")
    node.wrapper = node.cluster.cleanup.enter_context(cgroup(parent, memory_bytes)) if parent else []
    node.wrapper += ["prlimit", f"--data={memory_bytes}", f"--nofile={descriptors}", "--core=0"]
    # By default, only the disk limits the namespace. This limit is several times its cache.
    node.configure({"files.namespace_bytes_max": memory_bytes // 5, "files.reserve_bytes": 256 * MIB, "files.trash_ms": 0, "jobs.slots": 1})


def capped(memory_bytes: int = MEMORY_BYTES, descriptors: int = DESCRIPTORS, **config: object) -> Cluster:
    return Cluster(prepare=lambda node: cap(node, memory_bytes, descriptors), config=FEW_DIGESTS | config, on_disk=HAS_CGROUP or memory_bytes > MEMORY_BYTES)


def meter(node: Node, service: str, name: str) -> Any:
    """A meter in `/status`, with `used`, `limit` and `refusals`."""
    return next(it for it in node.status()["budgets"] if (it["service"], it["name"]) == (service, name))


def resident_bytes(node: Node) -> int:
    """Includes the children. One that has not started its program yet shares its parent's stack and memory."""
    pages_by_stack: dict[str, int] = {}
    for pid in node.pids():
        with contextlib.suppress(OSError):
            fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
            pages_by_stack.setdefault(fields[25], int(fields[21]))
    return sum(pages_by_stack.values()) * os.sysconf("SC_PAGESIZE")


@contextlib.contextmanager
def sampling(sample: Callable[[], T], pause_s: float = 0.2) -> Iterator[list[T]]:
    """Calls a function again and again during the block, and once after it."""
    samples, stop = [sample()], threading.Event()

    def repeat() -> None:
        while not stop.wait(pause_s):
            samples.append(sample())

    thread = background(repeat)
    try:
        yield samples
    finally:
        stop.set()
    thread.result()
    samples.append(sample())


@contextlib.contextmanager
def memory_within(cluster: Nodes, memory_bytes: int) -> Iterator[list[int]]:
    """Yields the growing list of the fullest node's resident bytes."""
    with sampling(lambda: max(map(resident_bytes, cluster))) as samples:
        yield samples
    print(f"peak {max(samples) // MB} MB")
    assert max(samples) <= memory_bytes, f"a node and its children used {max(samples)} bytes"
