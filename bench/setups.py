"""Clusters without TLS or users, and namespaces. production.py has the cluster that users run."""

import contextlib
import os
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.harness import LocalCluster, ManualCluster, Node, isolation

INSIDE = "BENCH_INSIDE_NAMESPACES"


def up(binary: str | Path, voters: int = 3, *, on_disk: bool = True, **options: Any) -> LocalCluster:
    """Without `on_disk`, the data is in the folder of `tempfile`."""
    return LocalCluster(voters, binary=Path(binary), on_disk=on_disk, compare_digests=False, **options)


@contextlib.contextmanager
def by_hand(binary: str, workers: int, **options: Any) -> Iterator[ManualCluster]:
    """Three voters and the workers, which are formatted but do not run. Each still needs its `members`."""
    with ManualCluster(3 + workers, binary=Path(binary), start=False, compare_digests=False, **options) as cluster:
        for node in cluster.nodes[3:]:
            node.is_worker = True
        yield cluster


def members(node: Node, *ports: str) -> list[dict[str, object]]:
    """A node's file names only the voters and the node itself."""
    known = [it for it in node.cluster if it is node or not it.is_worker]
    return [{"id": it.id, "worker": it.is_worker, **{port: it.address(port) for port in ports}} for it in known]


@contextlib.contextmanager
def namespaces() -> Iterator[None]:
    """Starts this program again with its own network and mounts. Every server ends with it, and temporary files are in memory."""
    if INSIDE not in os.environ:
        flags = ["--mount", "--pid", "--fork", "--kill-child", "--mount-proc", *(["--map-root-user"] if os.geteuid() else [])]
        os.execvpe("unshare", ["unshare", *flags, "bash", "-c", '"$@"; exit', "bench", sys.executable, *sys.orig_argv[1:]], os.environ | {INSIDE: "1"})
    engine = os.environ.get("QUORATE_GUEST")
    with isolation.isolated():
        # The shell must reap the rivals' daemons, because their scripts wait for that.
        isolation.system_call("prctl", isolation.PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)
        os.environ.update({"QUORATE_GUEST": engine} if engine else {})
        yield


def temporary_folder_on_disk() -> str:
    """Some distributions keep /tmp in memory, where fsync does nothing."""
    folder = tempfile.gettempdir()
    kind = subprocess.check_output(["stat", "-f", "-c", "%T", folder], text=True).strip()
    return "/var/tmp" if kind in ("tmpfs", "ramfs") else folder
