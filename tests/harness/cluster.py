"""The cluster that users run: made by `quorate init` and `join`, with TLS and credentials on every port."""

import itertools
import re
import shlex
import shutil
import tomllib
from collections.abc import Callable
from typing import Any

from . import faults
from .http import Refused, Unknown
from .network import Host, free_offset
from .node import Node
from .nodes import Nodes
from .processes import run
from .waiting import eventually

_subnets = itertools.count()


class Cluster(Nodes):
    def __init__(self, voters: int = 3, workers: int = 0, *, init: str = "", hosts: bool = True, clocks: bool = False, disks: bool = False,
                 prepare: Callable[[Node], object] | None = None, healthy: bool = True, **common: Any) -> None:
        """
        voters: with 0, the test calls `init` and `join` itself.
        init: further flags, such as `--services etcd` or `--from BACKUP`.
        hosts: gives each node a network namespace and the usual ports. Otherwise, all nodes share loopback.
        clocks, disks: give each node a clock that can be set, and a disk that can fill up or hang.
        prepare: is called before a node's first start, to set its `binary`, `wrapper`, `variables` or configuration.
        healthy: waits for `status --strict` at the start.
        common: the options of `Nodes`.
        """
        super().__init__(**common)
        self._voters, self._workers, self._init, self._prepare, self._healthy = voters, workers, init, prepare, healthy
        self._clocks, self._disks = clocks, disks
        self._subnet = f"10.77.{1 + next(_subnets) % 250}" if hosts else None
        self._port_offset = 0 if hosts else free_offset(voters + workers + 5)
        self._numbers = itertools.count(1)

    def open(self) -> None:
        if not self._voters:
            return
        self.init(f"--voters {self._voters} {self._init}")
        for role, count in (("voter", self._voters - 1), ("worker", self._workers)):
            token = self.invite(f"--role {role} --uses {count}") if count else ""
            for _ in range(count):
                self.join(role, token=token, wait=False)
            self.wait_for_members()
        if self._healthy:
            self.wait_until_healthy()
        # This writes the addresses of all voters into the folder.
        self.quorate("user renew admin")
        self.admin = self.admin.reloaded()

    def new_node(self, host: Host | None = None) -> Node:
        """A host with an empty directory, for `init` or `join`."""
        number = next(self._numbers)
        if not host:
            host = Host.create(f"{self._subnet}.{number}") if self._subnet else Host()
            self.cleanup.callback(host.remove)
        node = Node(self, number, self.dir / f"n{number}", host, 0 if self._subnet else self._port_offset + number - 1)
        if self._disks:
            faults.mount_disk(self, node.dir)
        if self._clocks or self._disks:
            faults.preload(node)
        return node

    def init(self, flags: str = "", node: Node | None = None, code: int = 0) -> Node:
        node = self._create(node or self.new_node(), f"init {flags}", code)
        # The operator's copy outlasts the first host.
        folder = shutil.copytree(node.dir / "admin", self.dir / "admin", dirs_exist_ok=True)
        self.admin = self.admin.but(name="admin").with_folder(folder)
        node.start()
        return node

    def invite(self, flags: str = "") -> str:
        return str(re.findall(r"qrt1_\S+", eventually(lambda: self.quorate(f"invite {flags}")))[0])

    def join(self, role: str = "voter", flags: str = "", *, token: str = "", node: Node | None = None, wait: bool = True) -> Node:
        """`flags` are those of `quorate join`, such as `--replace 3`. Call `forget` for the replaced node first."""
        node = node or self.new_node()
        node.is_worker = role == "worker"
        self._create(node, f"join {token or self.invite(f'--role {role}')} {flags}").start()
        if wait:
            self.wait_for_members()
        return node

    def _create(self, node: Node, arguments: str, code: int = 0) -> Node:
        place = ("--dir", node.dir, "--advertise", node.host.address, "--port-offset", node.port_offset, "--no-start")
        with node.host.enter():
            run(node.binary, *shlex.split(arguments), *place, cwd=self.admin.home, code=code)
        node.id = tomllib.loads(node.config_file.read_text())["node"]
        node.configure(self.config)
        if self._prepare:
            self._prepare(node)
        self.nodes.append(node)
        return node

    def wait_for_members(self) -> None:
        """Waits until the voters vote in every group, and every node takes the administrator's requests."""
        ids = {node.id for node in self.voters}

        def check() -> None:
            for node in filter(lambda it: it.is_well, self):
                voters = {name: group["voters"] for name, group in node.groups().items()}
                assert node.is_worker or all(ids <= set(it) for it in voters.values()), f"{node} knows the voters {voters}"

        eventually(check, AssertionError, Refused, Unknown)
