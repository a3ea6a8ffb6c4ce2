"""Clients of the example guest `kv` set keys, and increment one shared counter. A test with it needs `tools.GUESTS`."""

import itertools
import socket
import threading
import tomllib
from typing import Any, Self

from tests.harness import PATIENCE_S, Node, Nodes, Unknown, User, tools

from .workload import Client, Workload

_ports = itertools.count()


class Lines:
    """A connection that never reconnects, as telnet makes it."""

    def __init__(self, connection: socket.socket) -> None:
        self.socket, self.file = connection, connection.makefile("rb")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.file.close()
        self.socket.close()

    def send(self, line: str) -> None:
        self.socket.sendall(line.encode() + b"\r\n")

    def read(self) -> str:
        line = self.file.readline()
        if not line.endswith(b"\n"):
            raise ConnectionError(f"the connection ended after {line!r}")
        return line.decode().rstrip("\r\n")

    def ask(self, line: str) -> str:
        self.send(line)
        return self.read()


def connect(node: Node, port: int, user: User | None = None, timeout_s: float = PATIENCE_S) -> Lines:
    """Connects to the guest with this `--port`. With a user who has a CA, it uses TLS."""
    offset = tomllib.loads(node.config_file.read_text())["guests"].get("port_offset", 0)
    return Lines((user or User()).socket("guests", f"{node.host.address}:{port + offset}", timeout_s))


class GuestLoad(Workload):
    """It starts the guest under the workload's name, with TLS if the cluster has it."""

    service, grants = "guests", ("guests",)

    def __init__(self, cluster: Nodes, *, flags: str = "", **options: Any) -> None:
        """`flags` are those of `quorate guest run`."""
        super().__init__(cluster, **options)
        self.flags, self.port = flags, 16020 + next(_ports) % 50 * 50
        self._counted: set[int] = set()
        self._highest, self._lock = 0, threading.Lock()

    def prepare(self) -> None:
        done = self.user.run(f"quorate guest run {self.name} {tools.GUESTS.path}/kv.wasm --port {self.port} {'--tls' if self.user.ca else ''} {self.flags}")
        if done.returncode != 0 and "is running" not in done.stderr:
            raise Unknown(done.stderr)

    def connect(self, user: User, node: Node, timeout_s: float) -> Lines:
        return connect(node, self.port, user, timeout_s)

    def store(self, connection: Lines, number: int) -> None:
        assert connection.ask(f"SET {number} {self.record(number).decode()}") == "+OK"

    def fetch(self, connection: Lines, numbers: list[int]) -> dict[int, bytes]:
        return {number: connection.read().encode() for number in numbers if connection.ask(f"GET {number}") != "$-1"}

    def compete(self, client: Client) -> None:
        acknowledged = self._highest
        value = int(client.connection.ask("INCR counter").removeprefix(":"))
        with self._lock:
            assert value > acknowledged, f"the counter is {value} after {acknowledged} was acknowledged"
            assert value not in self._counted, f"two primaries have given out {value}"
            self._counted.add(value)
            self._highest = max(self._highest, value)
