"""The list of floods, and the connections that several of them use."""

import contextlib
import socket
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass

from tests.harness import PATIENCE_S, Node, Nodes, User
from tests.limits.caps import DESCRIPTORS

# A bystander's request fails after this long.
TIMEOUT_S = 20
Function = Callable[[Nodes, ExitStack], str]


@dataclass
class Flood:
    service: str
    limit: str
    names: str
    short: bool
    plain: bool
    function: Function

    def __str__(self) -> str:
        return f"{self.service} {self.limit}"


FLOODS: list[Flood] = []


def flood(service: str, limit: str, names: str, short: bool = False, plain: bool = False) -> Callable[[Function], None]:
    """Registers a flood. A `short` one takes seconds. A `plain` one needs ports without TLS."""
    return lambda function: FLOODS.append(Flood(service, limit, names, short, plain, function))


def idle_connections(node: Node, service: str, clean_up: ExitStack) -> list[socket.socket]:
    """Opens more connections than a node has descriptors. They do not even begin a TLS handshake."""
    address = node.cluster.admin.address(service, node)
    return [clean_up.enter_context(User().socket(service, address, TIMEOUT_S)) for _ in range(DESCRIPTORS + 200)]


def send_on_many(node: Node, service: str, clean_up: ExitStack, count: int, first: bytes) -> list[socket.socket]:
    """Opens connections, and sends as much of `first` on each as the node takes."""
    connections = []
    for _ in range(count):
        connections.append(clean_up.enter_context(node.cluster.admin.socket(service, node, TIMEOUT_S)))
        with contextlib.suppress(OSError):
            connections[-1].sendall(first)
    return connections


def narrow_socket(user: User, service: str, node: Node, buffer_bytes: int, segment_bytes: int = 0) -> socket.socket:
    """A connection with a small receive buffer, and optionally with small segments."""
    host, port = user.address(service, node).rsplit(":", 1)
    plain, tls = socket.socket(), user.tls()
    plain.settimeout(PATIENCE_S)
    plain.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, buffer_bytes)
    plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, segment_bytes)
    plain.connect((host, int(port)))
    return tls.wrap_socket(plain, server_hostname=host) if tls else plain
