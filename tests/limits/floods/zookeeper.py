"""Floods of ZooKeeper. Its protocol has only error codes, so the name of the limit comes from the nodes' logs."""

import contextlib
import itertools
import re
import socket
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

from tests.harness import Node, Nodes, wait_until
from tests.limits.caps import meter
from tests.zookeeper import wire
from tests.zookeeper.wire import OPEN, Closed, Connection, buffer, create, flag, integer, long, multi, text, texts

from .flood import TIMEOUT_S, flood, idle_connections, send_on_many

NO_NODE, QUOTA_EXCEEDED, THROTTLED = -101, -125, -127
LONG_ACL = [*((1, "digest", f"user-{n}:hash") for n in range(998)), *OPEN]
HELLO = buffer(integer(0) + long(0) + integer(40_000) + long(0) + buffer(bytes(16)) + flag(False))
MEGABYTE = bytes(1_000_000)


def session(cluster: Nodes, clean_up: ExitStack, at: int = 1) -> Connection:
    client = Connection(cluster.admin, at, timeout_ms=40_000)
    client.socket.settimeout(TIMEOUT_S)
    clean_up.callback(client.close)
    return client


def request(opcode: int, record: bytes) -> bytes:
    return bytes(buffer(integer(1) + integer(opcode) + record))


def send_without_reading(connection: socket.socket, data: bytes) -> None:
    """Sends as much as the node takes. It may stop reading, or close the connection."""
    connection.settimeout(0.05)
    with contextlib.suppress(OSError):
        connection.sendall(data)


@contextlib.contextmanager
def lasting_session(node: Node) -> Iterator[None]:
    """A session that must keep its connection, and must be served after the block."""
    with node.cluster.admin.zookeeper(node, session_s=TIMEOUT_S) as client:
        states: list[str] = []
        client.add_listener(states.append)
        yield
        client.delete(client.create("/bystander-", b"x", sequence=True))
        assert not states, f"the session at {node} became {states}"


def logged(cluster: Nodes, key: str) -> str:
    """Waits for a log line that names a key."""

    def lines() -> list[str]:
        return [line for node in cluster for line in re.findall(rf"`{key}` of `\[zookeeper\]` is \d+", node.log.read())]

    wait_until(f"a log line about {key}", lines)
    return f"log: {lines()[-1]}"


def refusals(cluster: Nodes, name: str) -> int:
    return sum(meter(node, "zookeeper", name)["refusals"] for node in cluster)


def until_refused(client: Connection, requests: Iterable[tuple[int, bytes]]) -> int:
    """Sends requests until one fails, and returns its error. A missing znode is not a failure."""
    replies = (client.ask(opcode, record) for opcode, record in requests)
    return int(next(reply[1] for reply in replies if reply[0] == "error" and reply[1] != NO_NODE))


def delete(cluster: Nodes, paths: list[str]) -> None:
    """Deletes those of the paths that exist, the last first."""
    with ExitStack() as stack:
        client, last_first = session(cluster, stack), paths[::-1]
        for start in range(0, len(paths), 1_000):
            records = [text(path) + integer(-1) for path in last_first[start : start + 1_000]]
            results = client.ask(wire.MULTI, multi((wire.DELETE, record) for record in records))[1]
            if results[0][0] == wire.ERROR:
                assert {client.ask(wire.DELETE, record)[1:] for record in records} <= {(), (NO_NODE,)}


def znodes(cluster: Nodes, clean_up: ExitStack, root: str) -> tuple[Connection, list[str]]:
    """Creates `root`. Returns a session, and the list of the znodes that the clean-up deletes."""
    client, paths = session(cluster, clean_up), [root]
    assert client.ask(wire.CREATE, create(root))[0] == "ok"
    clean_up.callback(delete, cluster, paths)
    return client, paths


def child(paths: list[str]) -> str:
    paths.append(f"{paths[0]}/{len(paths):09}")
    return paths[-1]


def batches(paths: list[str], flags: int = 0) -> Iterator[tuple[int, bytes]]:
    while True:
        yield wire.MULTI, multi((wire.CREATE, create(child(paths), flags=flags)) for _ in range(2_000))


def is_red(cluster: Nodes) -> bool:
    return any(row["service"] == "zookeeper" and "data_bytes_max" in row.get("refused", "") for row in cluster[1].status()["writes"])


@flood("zookeeper", "large znodes", names="data_bytes_max", short=True)
def large_znodes(cluster: Nodes, clean_up: ExitStack) -> str:
    client, paths = znodes(cluster, clean_up, "/large")
    assert until_refused(client, ((wire.CREATE, create(child(paths), MEGABYTE)) for _ in range(600))) == QUOTA_EXCEEDED
    wait_until("the status showing refused writes", lambda: is_red(cluster))
    return f"error -125; {logged(cluster, 'data_bytes_max')}"


@flood("zookeeper", "small znodes, and listings of them", names="data_bytes_max")
def small_znodes(cluster: Nodes, clean_up: ExitStack) -> str:
    client, paths = znodes(cluster, clean_up, "/small")
    assert until_refused(client, itertools.islice(batches(paths), 2_000)) == QUOTA_EXCEEDED
    assert client.ask(wire.GET_CHILDREN, text("/small") + flag(False)) == ("error", -5)
    for _ in range(20):
        send_without_reading(session(cluster, clean_up).socket, request(wire.GET_CHILDREN, text("/small") + flag(False)) * 100)
    return f"error -125 after {len(paths)} znodes; {logged(cluster, 'data_bytes_max')}"


@flood("zookeeper", "ACLs", names="data_bytes_max")
def acls(cluster: Nodes, clean_up: ExitStack) -> str:
    client, paths = znodes(cluster, clean_up, "/acls")
    creates = ((wire.CREATE, create(child(paths), entries=[*LONG_ACL, (1, "digest", f"{n}:hash")])) for n in range(5_000))
    assert until_refused(client, creates) == QUOTA_EXCEEDED
    return f"error -125; {logged(cluster, 'data_bytes_max')}"


@flood("zookeeper", "ephemeral znodes of one session", names="ephemerals_per_session_max")
def ephemerals(cluster: Nodes, clean_up: ExitStack) -> str:
    client, _ = znodes(cluster, clean_up, "/e")
    assert until_refused(client, itertools.islice(batches(["/e"], flags=1), 100)) == QUOTA_EXCEEDED
    assert client.ask(wire.CLOSE_SESSION) == ("ok",)
    return f"error -125; {logged(cluster, 'ephemerals_per_session_max')}"


@flood("zookeeper", "multis that multiply work", names="request_work_ms_max")
def multis(cluster: Nodes, clean_up: ExitStack) -> str:
    client, paths = znodes(cluster, clean_up, "/m")
    path = child(paths)
    assert client.ask(wire.CREATE, create(path, entries=LONG_ACL))[0] == "ok"
    assert client.ask(wire.MULTI, multi([(wire.CHECK, text(path) + integer(-1))] * 30_000)) == ("error", THROTTLED)
    assert client.ask(wire.MULTI_READ, multi([(wire.GET_CHILDREN, text(path) + flag(False))] * 30_000)) == ("error", THROTTLED)
    return f"error -127; {logged(cluster, 'request_work_ms_max')}"


def repeat_on_every_node(cluster: Nodes, clean_up: ExitStack, opcode: int, record: bytes) -> None:
    """Two sessions on each node repeat a request for ten seconds."""
    clients, until = [session(cluster, clean_up, node.id) for node in cluster.voters * 2], time.monotonic() + 10

    def repeat(client: Connection) -> int:
        done = 0
        while time.monotonic() < until:
            done += client.ask(opcode, record) != ("error", THROTTLED)
        return done

    with ThreadPoolExecutor(len(clients)) as pool:
        assert sum(pool.map(repeat, clients)) > 0, "every request was refused"


@flood("zookeeper", "costly writes on every node", names="request_work_ms_max")
def costly_writes(cluster: Nodes, clean_up: ExitStack) -> str:
    client, paths = znodes(cluster, clean_up, "/w")
    check = (wire.CHECK, text(child(paths)) + integer(-1))
    assert client.ask(wire.CREATE, create(paths[-1], entries=LONG_ACL))[0] == "ok"
    repeat_on_every_node(cluster, clean_up, wire.MULTI, multi([check] * 5_000))
    assert client.ask(wire.MULTI, multi([check] * 30_000)) == ("error", THROTTLED)
    return f"error -127; {logged(cluster, 'request_work_ms_max')}"


@flood("zookeeper", "costly reads on every node", names="request_work_ms_max")
def costly_reads(cluster: Nodes, clean_up: ExitStack) -> str:
    client, paths = znodes(cluster, clean_up, "/c")
    listing = (wire.GET_CHILDREN, text(child(paths)) + flag(False))
    assert client.ask(wire.CREATE, create(paths[-1], entries=LONG_ACL))[0] == "ok"
    repeat_on_every_node(cluster, clean_up, wire.MULTI_READ, multi([listing] * 5_000))
    assert client.ask(wire.MULTI_READ, multi([listing] * 30_000)) == ("error", THROTTLED)
    return f"error -127; {logged(cluster, 'request_work_ms_max')}"


@flood("zookeeper", "sessions", names="sessions_max", plain=True)
def sessions(cluster: Nodes, clean_up: ExitStack) -> str:
    """With TLS handshakes, the first sessions would expire before the limit is reached."""
    before = refusals(cluster, "sessions")
    for node in itertools.islice(itertools.cycle(cluster), 1_000):
        with ExitStack() as stack:
            for connection in send_on_many(node, "zookeeper", stack, 100, HELLO):
                with contextlib.suppress(ConnectionError):
                    connection.recv(100)
        if refusals(cluster, "sessions") > before:
            break
    # The bystander stays until all the abandoned sessions have expired, almost at once.
    clean_up.callback(wait_until, "the sessions expiring", lambda: cluster[1].status()["sessions"] < 100, 90)
    return f"the connection is closed; {logged(cluster, 'sessions_max')}"


@flood("zookeeper", "unread replies", names="reply_bytes_max", short=True)
def unread_replies(cluster: Nodes, clean_up: ExitStack) -> str:
    client, paths = znodes(cluster, clean_up, "/r")
    read = text(child(paths)) + flag(False)
    assert client.ask(wire.CREATE, create(paths[-1], MEGABYTE))[0] == "ok"
    kinds = [request(wire.GET_DATA, read), request(wire.MULTI_READ, multi([(wire.GET_DATA, read)]))]
    for n, reader in enumerate([session(cluster, clean_up) for _ in range(150)]):
        send_without_reading(reader.socket, kinds[n % 2] * 500)
    assert client.ask(wire.GET_DATA, read)[1] == MEGABYTE
    return f"the connection is closed; {logged(cluster, 'reply_bytes_max')}"


@flood("zookeeper", "watches", names="watch_bytes_max")
def watches(cluster: Nodes, clean_up: ExitStack) -> str:
    names = (f"/{n:01000}" for n in itertools.count())
    for opcode, argument in [(wire.EXISTS, flag(True)), (wire.ADD_WATCH, integer(0)), (wire.ADD_WATCH, integer(1))]:
        requests = ((opcode, text(name) + argument) for name in itertools.islice(names, 100_000))
        assert until_refused(session(cluster, clean_up), requests) == QUOTA_EXCEEDED
    restored: Any = None
    with contextlib.suppress(Closed):
        restored = session(cluster, clean_up).ask(wire.SET_WATCHES, long(0) + texts([]) + texts(list(itertools.islice(names, 900))) + texts([]))
    assert restored is None, "watches that do not fit must close the connection"
    return f"error -125; {logged(cluster, 'watch_bytes_max')}"


@flood("zookeeper", "events that fan out", names="request_work_ms_max")
def events(cluster: Nodes, clean_up: ExitStack) -> str:
    znodes(cluster, clean_up, "/f")
    # The writer uses another node, because its own replies are large too.
    client = session(cluster, clean_up, 2)
    for _ in range(150):
        assert session(cluster, clean_up).ask(wire.ADD_WATCH, text("/f") + integer(1))[0] == "ok"
    changes = multi([(wire.SET_DATA, text("/f") + buffer(b"") + integer(-1))] * 10_000)
    for _ in range(20):
        assert client.ask(wire.MULTI, changes)[0] == "ok"
    return f"the connection is closed; {logged(cluster, 'request_work_ms_max')}"


@flood("zookeeper", "half-sent requests", names="request_bytes_max")
def half_sent(cluster: Nodes, clean_up: ExitStack) -> str:
    for client in [session(cluster, clean_up) for _ in range(150)]:
        send_without_reading(client.socket, request(wire.CREATE, create("/half", MEGABYTE))[:-1])
    return f"the connection is closed; {logged(cluster, 'request_bytes_max')}"


@flood("zookeeper", "idle connections", names="connections", short=True, plain=True)
def idle(cluster: Nodes, clean_up: ExitStack) -> str:
    connections = idle_connections(cluster[1], "zookeeper", clean_up)
    assert connections[-1].recv(1) == b""
    found = meter(cluster[1], "zookeeper", "connections")
    assert found["refusals"] > 0, found
    return f"the connection is closed; /status: connections has a limit of {found['limit']}"
