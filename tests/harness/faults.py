"""The faults. Each lasts for a `with` block; `lasting` starts one that never ends.

    with faults.cut(cluster.leader()):
        load.wait_for_progress()
"""

import contextlib
import itertools
import os
import shutil
import signal
import struct
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from . import processes
from .isolation import require_isolation
from .node import Node
from .nodes import Nodes
from .processes import run
from .verdict import expect_error
from .waiting import eventually

Fault = Callable[[Node], AbstractContextManager[None]]


@contextmanager
def _marked(name: str, *nodes: Node) -> Iterator[None]:
    for node in nodes:
        node.faults.append(name)
    try:
        yield
    finally:
        for node in nodes:
            node.faults.remove(name)


@contextmanager
def killed(*nodes: Node) -> Iterator[None]:
    nodes[0].cluster.kill(*nodes)
    yield
    nodes[0].cluster.start(*nodes)


@contextmanager
def stopped(node: Node) -> Iterator[None]:
    """The node shuts down in order."""
    node.stop()
    yield
    node.start()


@contextmanager
def frozen(node: Node) -> Iterator[None]:
    """The node and its children get no CPU, but their connections stay open."""
    with _marked("frozen", node):
        node.signal(signal.SIGSTOP)
        pids = node.pids()
        processes.send(pids, signal.SIGSTOP)
        try:
            yield
        finally:
            # The node goes last, because it may kill a child as soon as it runs.
            processes.send(reversed(pids), signal.SIGCONT)


@contextmanager
def cut(node: Node) -> Iterator[None]:
    """All packets to and from the host vanish. Clients on the host itself still reach the node."""
    with _marked("cut", node):
        node.host.cut()
        try:
            yield
        finally:
            node.host.heal()


@contextmanager
def partitioned(node: Node, *others: Node) -> Iterator[None]:
    """The node does not hear these others, or any other node. Clients still reach all of them."""
    links = [link for other in others or node.cluster if other is not node for link in ((node.host, other.host), (other.host, node.host))]
    with _marked("partitioned", node):
        for here, there in links:
            here.ip(f"neighbour replace {there.address} lladdr 02:00:00:00:00:01 nud permanent dev eth0")
        try:
            yield
        finally:
            for here, there in links:
                here.ip(f"neighbour flush to {there.address} nud permanent")


# Silence comes first, so that any number of rounds has at least as much of it as kills.
HOST_FAILURES: tuple[Fault, ...] = (cut, killed, frozen, killed)


def in_turn(rounds: int) -> Iterator[Fault]:
    return itertools.islice(itertools.cycle(HOST_FAILURES), rounds)


def lasting(fault: Fault, node: Node) -> None:
    """Starts a fault for good."""
    if fault is killed:
        node.kill()
    else:
        node.cluster.cleanup.enter_context(fault(node))


def mount_disk(cluster: Nodes, directory: Path, size: str = "8G") -> None:
    """Mounts an empty disk, which is in memory."""
    require_isolation()
    directory.mkdir(parents=True, exist_ok=True)
    run("mount", "-t", "tmpfs", "-o", f"size={size},mode=700", "tmpfs", directory)
    cluster.cleanup.callback(run, "umount", "--lazy", directory, code=None)


@contextmanager
def full_disk(node: Node, disk: Path | None = None, free_bytes: int = 0) -> Iterator[None]:
    """Shrinks the node's disk, or another from `mount_disk`, to what it holds."""
    mount = disk or node.dir
    assert mount.is_mount(), "this needs Cluster(disks=True)"
    expect_error("the disk is full", "No space left on device")
    size = shutil.disk_usage(mount).total
    with _marked("full disk", node):
        # The kernel refuses if the files have grown meanwhile.
        eventually(lambda: run("mount", "-o", f"remount,size={max(shutil.disk_usage(mount).used + free_bytes, 1)}", mount))
        try:
            yield
        finally:
            run("mount", "-o", f"remount,size={size}", mount)


@contextmanager
def hanging_disk(node: Node, directory: Path | None = None) -> Iterator[None]:
    """No sync below the node's directory, or below this one, returns."""
    assert "WALL_CLOCK_FILE" in node.variables, "this needs Cluster(disks=True)"
    flag = (directory or node.dir) / ".hang"
    with _marked("hanging disk", node):
        flag.touch()
        try:
            yield
        finally:
            flag.unlink(missing_ok=True)


def preload_variables(clock: Path) -> dict[str, str]:
    """The variables of a process that uses preload.c, with this file as its clock."""
    library = clock.with_name("preload.so")
    if not library.exists():
        run("cc", "-O1", "-shared", "-fPIC", "-o", library, Path(__file__).with_name("preload.c"), "-ldl")
    clock.write_bytes(bytes(8))
    return {"LD_PRELOAD": str(library), "WALL_CLOCK_FILE": str(clock)}


def preload(node: Node) -> None:
    node.variables |= preload_variables(node.cluster.dir / f"{node.dir.name}.clock")


def set_clock(clock: Node | Path, ahead_s: int) -> None:
    """Sets the time of day of a node in a `Cluster(clocks=True)`, or a clock from `preload_variables`."""
    with open(clock.variables["WALL_CLOCK_FILE"] if isinstance(clock, Node) else clock, "r+b") as file:
        file.write(struct.pack("q", ahead_s))


@contextmanager
def wrong_clock(node: Node, ahead_s: int) -> Iterator[None]:
    set_clock(node, ahead_s)
    try:
        yield
    finally:
        set_clock(node, 0)


@contextmanager
def busy_cores() -> Iterator[None]:
    """Runs an idle-priority loop on each core: a baseline for tail latency, because some virtual machines are throttled when all cores are busy."""
    with contextlib.ExitStack() as loops:
        for _ in os.sched_getaffinity(0):
            loop = loops.enter_context(subprocess.Popen(["nice", "-n", "19", "sh", "-c", "while :; do :; done"]))
            loops.callback(loop.kill)
        yield
