"""Floods of ZooKeeper. Its protocol has only error codes, so the name of the limit comes from the nodes' logs."""

import contextlib
import itertools
import re
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

from flood import PATIENCE_S, CappedNodes, flood, idle_connections, wait_until, zookeeper_client

# isort: split
# `flood` has put the folder of these helpers on the path.
import zkwire
from zkwire import Closed, Connection, acl, buffer, flag, integer, long, multi, text, texts

NO_NODE, QUOTA_EXCEEDED, THROTTLED = -101, -125, -127
OPEN = [(31, "world", "anyone")]
LONG_ACL = [*((1, "digest", f"user-{n}:hash") for n in range(998)), *OPEN]
MEGABYTE = bytes(1_000_000)


def session(nodes: CappedNodes, clean_up: ExitStack, i: int = 1) -> Connection:
    client = Connection(nodes.host(i), 40_000)
    client.socket.settimeout(PATIENCE_S)
    clean_up.callback(client.close)
    return client


def create(path: str, data: bytes = b"", entries: list[tuple[int, str, str]] = OPEN, flags: int = 0) -> bytes:
    return bytes(text(path) + buffer(data) + acl(entries) + integer(flags))


def request(opcode: int, record: bytes) -> bytes:
    return bytes(buffer(integer(1) + integer(opcode) + record))


def send_without_reading(client: Connection, data: bytes) -> None:
    """Sends as much as the node takes. It may stop reading, or close the connection."""
    client.socket.settimeout(0.05)
    with contextlib.suppress(OSError):
        client.socket.sendall(data)


def bystander(nodes: CappedNodes, clean_up: ExitStack) -> None:
    """Opens a session on n1 that must survive the flood, and must be served after the clean-up."""
    clean_up.callback(clean_up.enter_context(zookeeper_client(nodes, 1)))


def logged(nodes: CappedNodes, key: str) -> str:
    """Waits for a log line that names a key."""

    def lines() -> list[str]:
        return [line for i in nodes.ids for line in re.findall(rf"`{key}` of `\[zookeeper\]` is \d+", nodes.log(i))]

    wait_until(f"a log line about {key}", lines)
    return f"log: {lines()[-1]}"


def refusals(nodes: CappedNodes, meter: str) -> int:
    return sum(nodes.meter(i, "zookeeper", meter)["refusals"] for i in nodes.ids)


def until_refused(client: Connection, requests: Iterable[tuple[int, bytes]]) -> int:
    """Sends requests until one fails, and returns its error. A missing znode is not a failure."""
    replies = (client.ask(opcode, record) for opcode, record in requests)
    return int(next(reply[1] for reply in replies if reply[0] == "error" and reply[1] != NO_NODE))


def delete(nodes: CappedNodes, paths: list[str]) -> None:
    """Deletes those of the paths that exist, the last first."""
    with ExitStack() as stack:
        client, last_first = session(nodes, stack), paths[::-1]
        for start in range(0, len(paths), 1_000):
            records = [text(path) + integer(-1) for path in last_first[start : start + 1_000]]
            results = client.ask(zkwire.MULTI, multi((zkwire.DELETE, record) for record in records))[1]
            if results[0][0] == zkwire.ERROR:
                assert {client.ask(zkwire.DELETE, record)[1:] for record in records} <= {(), (NO_NODE,)}


def znodes(nodes: CappedNodes, clean_up: ExitStack, root: str) -> tuple[Connection, list[str]]:
    """Creates `root`. Returns a session, and the list of the znodes that the clean-up deletes."""
    client, paths = session(nodes, clean_up), [root]
    assert client.ask(zkwire.CREATE, create(root))[0] == "ok"
    clean_up.callback(delete, nodes, paths)
    return client, paths


def child(paths: list[str]) -> str:
    paths.append(f"{paths[0]}/{len(paths):09}")
    return paths[-1]


def batches(paths: list[str], flags: int = 0) -> Iterator[tuple[int, bytes]]:
    while True:
        yield zkwire.MULTI, multi((zkwire.CREATE, create(child(paths), flags=flags)) for _ in range(2_000))


def is_red(nodes: CappedNodes) -> bool:
    return any(row["service"] == "zookeeper" and "data_bytes_max" in row.get("refused", "") for row in nodes.report(1)["writes"])


@flood("zookeeper", "large znodes", names="data_bytes_max", short=True)
def large_znodes(nodes: CappedNodes, clean_up: ExitStack) -> str:
    bystander(nodes, clean_up)
    client, paths = znodes(nodes, clean_up, "/large")
    assert until_refused(client, ((zkwire.CREATE, create(child(paths), MEGABYTE)) for _ in range(600))) == QUOTA_EXCEEDED
    wait_until("the status showing refused writes", lambda: is_red(nodes))
    return f"error -125; {logged(nodes, 'data_bytes_max')}"


@flood("zookeeper", "small znodes, and listings of them", names="data_bytes_max")
def small_znodes(nodes: CappedNodes, clean_up: ExitStack) -> str:
    bystander(nodes, clean_up)
    client, paths = znodes(nodes, clean_up, "/small")
    assert until_refused(client, itertools.islice(batches(paths), 2_000)) == QUOTA_EXCEEDED
    assert client.ask(zkwire.GET_CHILDREN, text("/small") + flag(False)) == ("error", -5)
    for _ in range(20):
        send_without_reading(session(nodes, clean_up), request(zkwire.GET_CHILDREN, text("/small") + flag(False)) * 100)
    return f"error -125 after {len(paths)} znodes; {logged(nodes, 'data_bytes_max')}"


@flood("zookeeper", "ACLs", names="data_bytes_max")
def acls(nodes: CappedNodes, clean_up: ExitStack) -> str:
    bystander(nodes, clean_up)
    client, paths = znodes(nodes, clean_up, "/acls")
    creates = ((zkwire.CREATE, create(child(paths), entries=[*LONG_ACL, (1, "digest", f"{n}:hash")])) for n in range(5_000))
    assert until_refused(client, creates) == QUOTA_EXCEEDED
    return f"error -125; {logged(nodes, 'data_bytes_max')}"


@flood("zookeeper", "ephemeral znodes of one session", names="ephemerals_per_session_max")
def ephemerals(nodes: CappedNodes, clean_up: ExitStack) -> str:
    bystander(nodes, clean_up)
    client, _ = znodes(nodes, clean_up, "/e")
    assert until_refused(client, itertools.islice(batches(["/e"], flags=1), 100)) == QUOTA_EXCEEDED
    assert client.ask(zkwire.CLOSE_SESSION) == ("ok",)
    return f"error -125; {logged(nodes, 'ephemerals_per_session_max')}"


@flood("zookeeper", "multis that multiply work", names="request_work_ms_max")
def multis(nodes: CappedNodes, clean_up: ExitStack) -> str:
    bystander(nodes, clean_up)
    client, paths = znodes(nodes, clean_up, "/m")
    path = child(paths)
    assert client.ask(zkwire.CREATE, create(path, entries=LONG_ACL))[0] == "ok"
    assert client.ask(zkwire.MULTI, multi([(zkwire.CHECK, text(path) + integer(-1))] * 30_000)) == ("error", THROTTLED)
    assert client.ask(zkwire.MULTI_READ, multi([(zkwire.GET_CHILDREN, text(path) + flag(False))] * 30_000)) == ("error", THROTTLED)
    return f"error -127; {logged(nodes, 'request_work_ms_max')}"


def repeat_on_every_node(nodes: CappedNodes, clean_up: ExitStack, opcode: int, record: bytes) -> None:
    """Two sessions on each node repeat a request for ten seconds."""
    clients, until = [session(nodes, clean_up, i) for i in [*nodes.ids] * 2], time.monotonic() + 10

    def repeat(client: Connection) -> int:
        done = 0
        while time.monotonic() < until:
            done += client.ask(opcode, record) != ("error", THROTTLED)
        return done

    with ThreadPoolExecutor(len(clients)) as pool:
        assert sum(pool.map(repeat, clients)) > 0, "every request was refused"


@flood("zookeeper", "costly writes on every node", names="request_work_ms_max")
def costly_writes(nodes: CappedNodes, clean_up: ExitStack) -> str:
    bystander(nodes, clean_up)
    client, paths = znodes(nodes, clean_up, "/w")
    check = (zkwire.CHECK, text(child(paths)) + integer(-1))
    assert client.ask(zkwire.CREATE, create(paths[-1], entries=LONG_ACL))[0] == "ok"
    repeat_on_every_node(nodes, clean_up, zkwire.MULTI, multi([check] * 5_000))
    assert client.ask(zkwire.MULTI, multi([check] * 30_000)) == ("error", THROTTLED)
    return f"error -127; {logged(nodes, 'request_work_ms_max')}"


@flood("zookeeper", "costly reads on every node", names="request_work_ms_max")
def costly_reads(nodes: CappedNodes, clean_up: ExitStack) -> str:
    bystander(nodes, clean_up)
    client, paths = znodes(nodes, clean_up, "/c")
    listing = (zkwire.GET_CHILDREN, text(child(paths)) + flag(False))
    assert client.ask(zkwire.CREATE, create(paths[-1], entries=LONG_ACL))[0] == "ok"
    repeat_on_every_node(nodes, clean_up, zkwire.MULTI_READ, multi([listing] * 5_000))
    assert client.ask(zkwire.MULTI_READ, multi([listing] * 30_000)) == ("error", THROTTLED)
    return f"error -127; {logged(nodes, 'request_work_ms_max')}"


@flood("zookeeper", "sessions", names="sessions_max")
def sessions(nodes: CappedNodes, clean_up: ExitStack) -> str:
    bystander(nodes, clean_up)
    hello = buffer(integer(0) + long(0) + integer(40_000) + long(0) + buffer(bytes(16)))
    before = refusals(nodes, "sessions")
    for i in itertools.islice(itertools.cycle(nodes.ids), 1_000):
        with ExitStack() as stack:
            for connection in idle_connections(nodes.host(i), stack, 100, hello):
                with contextlib.suppress(ConnectionError):
                    connection.recv(100)
        if refusals(nodes, "sessions") > before:
            break
    # The bystander stays until all the abandoned sessions have expired, almost at once.
    clean_up.callback(wait_until, "the sessions expiring", lambda: nodes.report(1)["sessions"] < 100, 90, 0.5)
    return f"the connection is closed; {logged(nodes, 'sessions_max')}"


@flood("zookeeper", "unread replies", names="reply_bytes_max", short=True)
def unread_replies(nodes: CappedNodes, clean_up: ExitStack) -> str:
    bystander(nodes, clean_up)
    client, paths = znodes(nodes, clean_up, "/r")
    read = text(child(paths)) + flag(False)
    assert client.ask(zkwire.CREATE, create(paths[-1], MEGABYTE))[0] == "ok"
    kinds = [request(zkwire.GET_DATA, read), request(zkwire.MULTI_READ, multi([(zkwire.GET_DATA, read)]))]
    for n, reader in enumerate([session(nodes, clean_up) for _ in range(150)]):
        send_without_reading(reader, kinds[n % 2] * 500)
    assert client.ask(zkwire.GET_DATA, read)[1] == MEGABYTE
    return f"the connection is closed; {logged(nodes, 'reply_bytes_max')}"


@flood("zookeeper", "watches", names="watch_bytes_max")
def watches(nodes: CappedNodes, clean_up: ExitStack) -> str:
    bystander(nodes, clean_up)
    names = (f"/{n:01000}" for n in itertools.count())
    for opcode, argument in [(zkwire.EXISTS, flag(True)), (zkwire.ADD_WATCH, integer(0)), (zkwire.ADD_WATCH, integer(1))]:
        requests = ((opcode, text(name) + argument) for name in itertools.islice(names, 100_000))
        assert until_refused(session(nodes, clean_up), requests) == QUOTA_EXCEEDED
    restored: Any = None
    with contextlib.suppress(Closed):
        restored = session(nodes, clean_up).ask(zkwire.SET_WATCHES, long(0) + texts([]) + texts(list(itertools.islice(names, 900))) + texts([]))
    assert restored is None, "watches that do not fit must close the connection"
    return f"error -125; {logged(nodes, 'watch_bytes_max')}"


@flood("zookeeper", "events that fan out", names="request_work_ms_max")
def events(nodes: CappedNodes, clean_up: ExitStack) -> str:
    bystander(nodes, clean_up)
    znodes(nodes, clean_up, "/f")
    # The writer uses another node, because its own replies are large too.
    client = session(nodes, clean_up, 2)
    for _ in range(150):
        assert session(nodes, clean_up).ask(zkwire.ADD_WATCH, text("/f") + integer(1))[0] == "ok"
    changes = multi([(zkwire.SET_DATA, text("/f") + buffer(b"") + integer(-1))] * 10_000)
    for _ in range(20):
        assert client.ask(zkwire.MULTI, changes)[0] == "ok"
    return f"the connection is closed; {logged(nodes, 'request_work_ms_max')}"


@flood("zookeeper", "half-sent requests", names="request_bytes_max")
def half_sent(nodes: CappedNodes, clean_up: ExitStack) -> str:
    bystander(nodes, clean_up)
    for client in [session(nodes, clean_up) for _ in range(150)]:
        send_without_reading(client, request(zkwire.CREATE, create("/half", MEGABYTE))[:-1])
    return f"the connection is closed; {logged(nodes, 'request_bytes_max')}"


@flood("zookeeper", "idle connections", names="connections", short=True)
def idle(nodes: CappedNodes, clean_up: ExitStack) -> str:
    bystander(nodes, clean_up)
    connections = idle_connections(nodes.host(1), clean_up)
    assert connections[-1].recv(1) == b""
    meter = nodes.meter(1, "zookeeper", "connections")
    assert meter["refusals"] > 0, meter
    return f"the connection is closed; /status: connections has a limit of {meter['limit']}"
