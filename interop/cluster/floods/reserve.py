"""Floods of the node's reserve. Idle connections must lock out neither operators nor members, and the log's buffers must fit."""

import socket
from contextlib import ExitStack

from flood import MEMORY_BYTES, CappedNodes, flood, idle_connections, wait_until
from kazoo_basics import close, connect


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


@flood("zookeeper", "large writes in flight", names="wait")
def large_writes(nodes: CappedNodes, clean_up: ExitStack) -> str:
    """Offers the log as much as a node has, all at once. The data does not grow, so only the log's own limits apply."""
    clients, value = [connect(nodes.host(i), 40) for i in nodes.ids for _ in range(2)], b"x" * 1_000_000
    for client in clients:
        clean_up.callback(close, client)
    clean_up.callback(clients[0].delete, clients[0].create("/large"))
    for write in [client.set_async("/large", value) for _ in range(MEMORY_BYTES // len(value) // len(clients)) for client in clients]:
        write.get(timeout=300)
    return "none: the writes wait"
