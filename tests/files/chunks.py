"""Chunkservers and their files."""

from pathlib import Path
from typing import Any

from tests.harness import PATIENCE_S, Node, Nodes, eventually

HEADER_BYTES = 8192


def servers(cluster: Nodes) -> dict[int, Any]:
    """What the master knows about each chunkserver."""
    with cluster.admin.webhdfs() as files:
        return {server["node"]: server for server in eventually(lambda: files.ask("GETHEALTH"))["servers"]}


def live_servers(cluster: Nodes) -> set[int]:
    return {id for id, server in servers(cluster).items() if server["state"] == "live"}


def wait_for_replicas(cluster: Nodes, seconds: float = PATIENCE_S) -> None:
    """Waits until exactly the chunkservers without a fault are live, and every chunk has all its replicas."""
    expected = {node.id for node in cluster if node.is_well and "chunkserver = false" not in node.config_file.read_text()}

    def check() -> None:
        assert (live := live_servers(cluster)) == expected, f"{live} are live, not {expected}"
        assert not (health := files.ask("GETHEALTH"))["underReplicated"], health
        assert not (problems := files.ask("FSCK")["problems"]), problems

    with cluster.admin.webhdfs() as files:
        eventually(check, seconds=seconds)


def space(cluster: Nodes) -> Any:
    with cluster.admin.webhdfs() as files:
        return eventually(lambda: files.ask("GETHEALTH"))["space"]


def wait_for_layout(cluster: Nodes, layout: str | None, ratio_max: float) -> None:
    """Waits until the chunks have this layout, or are copies, and their old forms have left the disks."""

    def check() -> None:
        found = space(cluster)
        assert (found["layout"], bool(found["stripes"]), found["coding_bytes"]) == (layout, bool(layout), 0), found
        assert found["used_bytes"] <= ratio_max * found["stored_bytes"], found

    eventually(check)


def store_only_on_workers(node: Node) -> None:
    node.configure({"files.chunkserver": node.is_worker})


def use_disks(node: Node, *names: str) -> None:
    node.configure({"files.directories": [str(node.dir / name) for name in names or ["disk"]], "files.reserve_bytes": 0})


def chunk_files(node: Node) -> list[Path]:
    """Those in the default directory, oldest first."""
    return sorted(node.data_dir.glob("files/chunks/*.chunk"))


def flip(path: Path, position: int = HEADER_BYTES + 100) -> None:
    with path.open("r+b") as file:
        file.seek(position)
        (byte,) = file.read(1)
        file.seek(position)
        file.write(bytes([byte ^ 4]))


def meter(node: Node, name: str) -> int:
    """How much the file system uses of one of its budgets."""
    return next(int(it["used"]) for it in node.status()["budgets"] if (it["service"], it["name"]) == ("files", name))
