"""Floods of the node's reserve. Idle connections must lock out neither operators nor members, and the log's buffers must fit."""

from contextlib import ExitStack
from functools import partial

from tests.harness import Nodes, User, wait_until
from tests.limits.caps import MEMORY_BYTES, meter

from .flood import TIMEOUT_S, flood, idle_connections, send_on_many

TLS_ALERT = b"\x15"


def evictions(cluster: Nodes, name: str) -> str:
    """Waits until n1 has closed idle connections, and describes its meter."""
    wait_until(f"evictions from {name}", lambda: meter(cluster[1], "node", name)["refusals"])
    found = meter(cluster[1], "node", name)
    assert found["used"] <= found["limit"], found
    return f"idle connections are closed; /status: {name} has a limit of {found['limit']}"


@flood("admin port", "idle connections", names="admin_connections", short=True)
def silent_administrators(cluster: Nodes, clean_up: ExitStack) -> str:
    idle_connections(cluster[1], "admin", clean_up)
    return evictions(cluster, "admin_connections")


@flood("admin port", "unfinished requests", names="admin_connections")
def slow_administrators(cluster: Nodes, clean_up: ExitStack) -> str:
    send_on_many(cluster[1], "admin", clean_up, 3 * meter(cluster[1], "node", "admin_connections")["limit"], b"GET /status HTTP/1.1\r\n")
    return evictions(cluster, "admin_connections")


@flood("member port", "idle connections", names="member_handshakes", short=True)
def silent_members(cluster: Nodes, clean_up: ExitStack) -> str:
    idle_connections(cluster[1], "member", clean_up)
    # A connection behind all the idle ones gets its turn: the node reads its greeting, and rejects it.
    with User().socket("member", cluster[1], TIMEOUT_S) as last:
        last.sendall(b"not a member's greeting".ljust(40))
        assert last.recv(1) in (b"", TLS_ALERT)
    return evictions(cluster, "member_handshakes")


@flood("zookeeper", "large writes in flight", names="wait")
def large_writes(cluster: Nodes, clean_up: ExitStack) -> str:
    """Offers the log as much as a node has, all at once. The data does not grow, so only the log's own limits apply."""
    clients, value = [clean_up.enter_context(cluster.admin.zookeeper(node, session_s=40)) for node in cluster.voters * 2], b"x" * 1_000_000
    clean_up.callback(clients[0].delete, clients[0].create("/large"))
    for write in [client.set_async("/large", value) for _ in range(MEMORY_BYTES // len(value) // len(clients)) for client in clients]:
        write.get(timeout=300)
    return "none: the writes wait"


def silent_clients(port: str, cluster: Nodes, clean_up: ExitStack) -> str:
    """With TLS, the node cannot tell these clients why it closes their connections. It must keep descriptors for the others."""
    idle_connections(cluster[1], port, clean_up)
    found = meter(cluster[1], "node", "descriptors")
    assert found["used"] < found["limit"], found
    return f"/status: descriptors has a limit of {found['limit']}"


for service, port in {"zookeeper": "zookeeper", "etcd": "etcd", "redis": "redis", "files": "webhdfs"}.items():
    flood(service, "idle connections before the TLS handshake", names="descriptors")(partial(silent_clients, port))
