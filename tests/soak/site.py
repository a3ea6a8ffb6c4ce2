"""What the soak knows about its cluster: the nodes' roles, the faults that last, and what has happened."""

import contextlib
import dataclasses
import re
import time
from datetime import UTC, datetime
from typing import Any

from tests.harness import Cluster, Node, Refused
from tests.harness.http import Http


@dataclasses.dataclass
class Failure:
    """A fault that takes a host out."""

    kind: str
    node: Node
    began: float
    voters: list[Node]


@dataclasses.dataclass
class Departure:
    """A command that may remove or demote a node. It is forgotten once it is refused."""

    node: Node
    began: float
    ended: float = float("inf")


class Site:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.roles = {node.id: "worker" if node.is_worker else "voter" for node in cluster}
        self.removed: list[Node] = []
        self.failures: list[Failure] = []
        self.departures: list[Departure] = []
        # The moments at which a rolling restart has stopped a node.
        self.restarts: list[Departure] = []
        self._version = 0
        self._connections: dict[Node, Http] = {}

    def note(self, text: str) -> None:
        """With the time as in the nodes' logs."""
        print(f"{datetime.now(UTC):%H:%M:%S.%f}"[:-4], text, flush=True)

    def having(self, *roles: str) -> list[Node]:
        return [node for node in self.cluster if self.roles.get(node.id) in roles]

    @property
    def nodes(self) -> list[Node]:
        return [node for node in self.cluster if node.id in self.roles]

    def refresh(self) -> None:
        """Follows the restarts and the changes of roles, which the cluster also makes by itself."""
        for node in self.nodes:
            if node.log.read().count("restarting at an operator's request") > sum(it.node is node for it in self.restarts):
                self.restarts.append(Departure(node, time.monotonic(), time.monotonic()))
        for node in filter(lambda it: it.is_well, self.having("voter")):
            with contextlib.suppress(OSError, Refused):
                found = self._ask(node, "/roles")
                if (version := max(found["roster_version"], found["table_version"])) >= self._version:
                    self._version = version
                    self._adopt({int(id): role for id, role in found["roles"].items()})

    def _ask(self, node: Node, path: str) -> Any:
        """Keeps the connection, unless it fails."""
        connection = self._connections.pop(node, None) or self.cluster.admin.http("admin", node, timeout=2)
        reply = connection.request("GET", path).ok()
        self._connections[node] = connection
        return reply.json()

    def _adopt(self, roles: dict[int, str]) -> None:
        if roles != self.roles:
            self.note(f"  the roles are {roles}")
        self.removed = [node for node in self.removed + self.nodes if node.id not in roles]
        self.roles = roles
        for node in self.cluster:
            node.is_worker = roles.get(node.id) != "voter"

    def find(self, name: str) -> Node | None:
        """A place that nobody holds means the last voter: one more way to name the wrong node."""
        candidates: list[Node] = []
        if place := re.fullmatch(r"(voter|worker)(\d)", name):
            candidates = self.having(place[1])[int(place[2]) - 1 :]
        elif name == "leader":
            candidates = [node for node in self.having("voter") if node.is_well and self._leads(node)]
        elif name == "victim":
            candidates = [it.node for it in self.failures]
        elif name == "former":
            candidates = self.removed
        else:
            return None
        return (candidates or self.having("voter")[-1:])[0]

    def _leads(self, node: Node) -> bool:
        with contextlib.suppress(OSError, Refused):
            return any(it["name"] == "system" and it["role"] == "leader" for it in node.status(timeout=2)["groups"])
        return False

    def leaving_since(self, seconds: float) -> set[Node]:
        return {it.node for it in self.departures if it.ended > time.monotonic() - seconds}
