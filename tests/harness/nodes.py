"""What all kinds of cluster have in common."""

import contextlib
import json
import shutil
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from . import digests, processes
from .http import Unknown
from .node import Config, Node
from .paths import QUORATE, TARGET
from .user import User
from .verdict import Watched
from .waiting import PATIENCE_S, eventually, wait_until


class Nodes(Watched):
    """`cluster[2]` is node 2. The `with` block starts the nodes, judges them, and removes them."""

    def __init__(self, *, binary: Path = QUORATE, config: Config | None = None, on_disk: bool = False, compare_digests: bool = True) -> None:
        """
        config: keys for every node's file.
        on_disk: keeps the files on a real disk. By default, a test's files are in memory.
        compare_digests: makes the replicas compare their states often, and at the end. A measurement turns it off.
        """
        self.binary, self.compare_digests = Path(binary).absolute(), compare_digests
        self.config = {**({digests.INTERVAL_KEY: digests.INTERVAL_MS} if compare_digests else {}), **(config or {})}
        self.dir = Path(tempfile.mkdtemp(prefix="cluster-", dir=TARGET if on_disk else None))
        self.dir.chmod(0o755)
        (self.dir / "bin").mkdir()
        (self.dir / "home").mkdir()
        self.use_command(self.binary)
        self.nodes: list[Node] = []
        self.former_nodes: list[Node] = []
        self.admin = User(self, home=self.dir / "home")
        # What is undone after the nodes have ended, such as mounts.
        self.cleanup = contextlib.ExitStack()

    def __getitem__(self, id: int) -> Node:
        return {node.id: node for node in self.nodes}[id]

    def __iter__(self) -> Iterator[Node]:
        return iter(list(self.nodes))

    @property
    def voters(self) -> list[Node]:
        return [node for node in self if not node.is_worker]

    @property
    def workers(self) -> list[Node]:
        return [node for node in self if node.is_worker]

    @property
    def any(self) -> Node:
        """The first voter without a fault."""
        return next((node for node in self.voters if node.is_well), self.nodes[0])

    def others(self, *nodes: Node) -> list[Node]:
        """The other voters."""
        return [node for node in self.voters if node not in nodes]

    def addresses(self, service: str) -> str:
        """Those of the voters, separated by commas."""
        return ",".join(self.admin.address(service, node) for node in self.voters)

    def use_command(self, binary: Path) -> None:
        """Chooses the `quorate` in the users' shells."""
        (self.dir / "bin/quorate").unlink(missing_ok=True)
        (self.dir / "bin/quorate").symlink_to(binary)

    def quorate(self, arguments: str, **options: Any) -> str:
        return self.admin.quorate(arguments, **options)

    def add_user(self, name: str, *grants: str) -> User:
        """Returns once every node without a fault knows the user."""
        folder = self.dir / "home" / name
        self.quorate(f"user add {name} --to {folder} " + " ".join(f"--grant '{it}'" for it in grants))
        user = User(self, name, home=self.dir / "home").with_folder(folder)
        wait_until(f"{name} on all nodes", lambda: all(user.request("GET", "/roles", at=node).status != 401 for node in self if node.is_well))
        return user

    def status(self) -> Any:
        return json.loads(self.admin.run("quorate status --json").stdout)

    def findings(self) -> set[str]:
        return {finding["name"] for finding in self.status()["health"]["findings"]}

    def leader(self, group: str = "coordination") -> Node:
        """The groups are coordination, kv, files, jobs, guests, views and system."""

        def leads(node: Node) -> bool:
            with contextlib.suppress(Unknown):
                return bool(node.groups().get(group, {}).get("role") == "leader")
            return False

        return wait_until(f"a leader of {group}", lambda: next((node for node in self.voters if node.is_well and leads(node)), None))

    def wait_until_healthy(self, seconds: float = PATIENCE_S) -> None:
        eventually(lambda: self.quorate("status --strict"), seconds=seconds)

    def start(self, *nodes: Node) -> None:
        """Starts these nodes, or all that are down."""
        starting = nodes or [node for node in self if not node.is_running]
        for node in starting:
            node.spawn()
        for node in starting:
            node.wait_until_answering()

    def kill(self, *nodes: Node) -> None:
        """Kills these nodes, or all, at the same moment."""
        victims = nodes or [node for node in self if node.is_running]
        for node in victims:
            node.signal(signal.SIGSTOP)  # It must not see its children end, or start new ones.
        processes.kill(*(pid for node in victims for pid in node.pids()))
        for node in victims:
            node.wait_for_exit()

    def forget(self, node: Node) -> None:
        """Ends a node that has been removed or is lost for good. Its log is still judged."""
        if node.is_running:
            processes.kill(*node.pids())
            node.wait_for_exit()
        self.nodes.remove(node)
        self.former_nodes.append(node)

    def finish(self) -> None:
        if self.compare_digests:
            digests.wait_for_comparison([node for node in self if node.is_well and processes.is_alive(node.pid)])

    def problems(self) -> list[str]:
        return [problem for node in self.nodes + self.former_nodes for problem in node.problems()]

    def keep_evidence(self, folder: Path) -> None:
        (folder / self.dir.name).mkdir(exist_ok=True)
        for node in self.nodes + self.former_nodes:
            node.log.keep_evidence(folder / self.dir.name)
        for history in self.dir.glob("*.jsonl"):
            shutil.copy(history, folder / self.dir.name)

    def close(self) -> None:
        processes.kill(*(pid for node in self.nodes + self.former_nodes if node.is_running for pid in node.pids()))
        self.cleanup.close()
        shutil.rmtree(self.dir, ignore_errors=True)
