"""Floods of the node's own ports. Idle connections there must lock out neither operators nor members."""

import socket
from contextlib import ExitStack

from flood import CappedNodes, flood, idle_connections, wait_until


def evictions(nodes: CappedNodes, name: str) -> str:
    """Waits until n1 has closed idle connections, and describes its meter."""
    wait_until(f"evictions from {name}", lambda: nodes.meter(1, "node", name)["refusals"])
    meter = nodes.meter(1, "node", name)
    assert meter["used"] <= meter["limit"], meter
    return f"idle connections are closed; /status: {name} has a limit of {meter['limit']}"


@flood("admin port", "idle connections", names="admin_connections", short=True)
def silent_administrators(nodes: CappedNodes, clean_up: ExitStack) -> str:
    idle_connections(nodes.admin(1), clean_up)
    return evictions(nodes, "admin_connections")


@flood("admin port", "unfinished requests", names="admin_connections")
def slow_administrators(nodes: CappedNodes, clean_up: ExitStack) -> str:
    idle_connections(nodes.admin(1), clean_up, 3 * nodes.meter(1, "node", "admin_connections")["limit"], b"GET /status HTTP/1.1\r\n")
    return evictions(nodes, "admin_connections")


@flood("member port", "idle connections", names="member_handshakes", short=True)
def silent_members(nodes: CappedNodes, clean_up: ExitStack) -> str:
    idle_connections(nodes.member(1), clean_up)
    # A connection behind all the idle ones gets its turn: the node reads its greeting, and rejects it.
    host, port = nodes.member(1).split(":")
    with socket.create_connection((host, int(port)), 20) as last:
        last.sendall(b"not a member's greeting".ljust(40))
        assert last.recv(1) == b""
    return evictions(nodes, "member_handshakes")
