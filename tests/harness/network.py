"""Hosts: network namespaces with a cable to one bridge. The test is at the bridge too."""

import contextlib
import itertools
import os
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from .isolation import CLONE_NEWNET, require_isolation, system_call
from .processes import run

# Where hosts reach a server that the test runs.
TEST_ADDRESS = "10.77.0.254"
PORTS = {"zookeeper": 2181, "zookeeper_tls": 2281, "etcd": 2379, "redis": 6379, "metrics": 7000, "member": 7400, "guests": 7600, "admin": 8080,
         "s3": 9000, "webhdfs": 9870, "sentinel": 26379}
_numbers = itertools.count(1)
_offsets = itertools.count(os.getpid())


def ip(*commands: str) -> None:
    require_isolation()
    run("ip", "-batch", "-", input="\n".join(commands))


@dataclass
class Host:
    """`Host()` is the test's own loopback."""

    address: str = "127.0.0.1"
    # The name of the namespace, and of its cable at the bridge. Inside, the cable is `eth0`.
    name: str = ""

    @classmethod
    def create(cls, address: str) -> Self:
        """The address must be in 10.0.0.0/8."""
        require_isolation()
        if "bridge" not in dict(socket.if_nameindex()).values():
            # Chromium aborts its requests when an interface gets its IPv6 address.
            with contextlib.suppress(FileNotFoundError):
                Path("/proc/sys/net/ipv6/conf/default/disable_ipv6").write_text("1")
            # Without an address of its own, a bridge borrows a cable's, and loses it when that is cut.
            ip("link add bridge address 02:00:00:00:00:fe type bridge", f"address add {TEST_ADDRESS}/8 dev bridge", "link set bridge up")
        name = f"host{next(_numbers)}"
        ip(f"netns add {name}", f"link add {name} type veth peer name eth0 netns {name}", f"link set {name} master bridge up")
        host = cls(address, name)
        host.ip("link set lo up", "link set eth0 up", f"address add {address}/8 dev eth0")
        return host

    @contextlib.contextmanager
    def enter(self) -> Iterator[None]:
        """What this thread connects or starts inside the block is on this host."""
        if not self.name:
            yield
            return
        with open("/proc/thread-self/ns/net") as here, open(f"/run/netns/{self.name}") as there:
            system_call("setns", there.fileno(), CLONE_NEWNET)
            try:
                yield
            finally:
                system_call("setns", here.fileno(), CLONE_NEWNET)

    def ip(self, *commands: str) -> None:
        with self.enter():
            ip(*commands)

    def cut(self) -> None:
        """The host reaches nobody, and nobody is told."""
        ip(f"link set {self.name} nomaster")

    def heal(self) -> None:
        ip(f"link set {self.name} master bridge")

    def remove(self) -> None:
        if self.name:
            ip(f"link delete {self.name}", f"netns delete {self.name}", f"neighbour flush to {self.address}")
            self.name = ""


def is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def free_offset(nodes: int = 10) -> int:
    """An offset at which the ports of so many nodes are free on loopback, and below those of outgoing connections.

    None of them is a usual port, which a node from a fixture may open later.
    """
    for turn in itertools.islice(_offsets, 120):
        offset = 50 + turn % 120 * 50
        ports = {base + offset + node for base in PORTS.values() for node in range(nodes)}
        if ports.isdisjoint(PORTS.values()) and all(map(is_free, ports)):
            return offset
    raise AssertionError("no range of ports is free")
