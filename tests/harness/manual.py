"""A cluster that is set up by hand, with `quorate format` and configuration files, for the tests of such set-ups."""

import secrets
from collections.abc import Callable
from typing import Any

from .network import Host, free_offset
from .node import Node
from .nodes import Nodes
from .processes import run
from .waiting import eventually


class ManualCluster(Nodes):
    """Its nodes share loopback, and serve ZooKeeper and etcd without TLS."""

    def __init__(self, voters: int = 3, *, prepare: Callable[[Node], object] | None = None, start: bool = True, **common: Any) -> None:
        """`prepare` is called once a node has its file, and can add services or certificates. `common` are the options of `Nodes`."""
        super().__init__(**common)
        self._voters, self._prepare, self._start = voters, prepare, start
        self.id, self.port_offset = secrets.token_hex(8), free_offset(voters + 5)

    def open(self) -> None:
        for node in [self.new_node(id) for id in range(1, self._voters + 1)]:
            self.format(node)
        self.admin = self.admin.but(variables={"QUORATE_CLUSTER": self.addresses("admin")} | self.admin.variables)
        if self._start:
            self.start()
            self.wait_until_serving()

    def new_node(self, id: int) -> Node:
        self.nodes.append(Node(self, id, self.dir / f"n{id}", Host(), self.port_offset + id - 1))
        return self[id]

    def format(self, node: Node, join: bool = False) -> None:
        """Makes the data directory, and writes a file that names all nodes so far."""
        node.dir.mkdir(exist_ok=True)
        run(node.binary, "format", "--dir", node.data_dir, "--cluster-id", self.id, "--node", node.id)
        members = [{"id": it.id, **{port: it.address(port) for port in ("member", "zookeeper", "etcd", "admin")}} for it in self]
        node.configure({"node": node.id, "data_dir": node.data_dir, "join": join, "members": members, **self.config})
        if self._prepare:
            self._prepare(node)

    def wait_until_serving(self) -> None:
        eventually(lambda: [node.get("/health") for node in self if node.is_well])
