"""Floods of the file system."""

import contextlib
import http.client
import itertools
import socket
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from flood import MIB, PATIENCE_S, CappedNodes, flood, idle_connections, wait_until

# isort: split
# `flood` has put the folder of these helpers on the path.
from file_cluster import Refused, WebHdfs

LONG_NAME = "n" * 250


def client(nodes: CappedNodes, clean_up: ExitStack, i: int = 1) -> WebHdfs:
    connection = WebHdfs(nodes.webhdfs(i), 3 * PATIENCE_S)
    clean_up.callback(connection.connection.close)
    return connection


def directory(nodes: CappedNodes, clean_up: ExitStack, root: str) -> WebHdfs:
    """Creates a directory that the clean-up deletes. Returns a connection to n1."""
    files = client(nodes, clean_up)
    files.call("PUT", root, "MKDIRS")
    clean_up.callback(wait_until, "the garbage being collected", lambda: nodes.meter(1, "files", "namespace")["used"] < MIB, 120, 0.5)
    clean_up.callback(files.call, "DELETE", root, "DELETE", recursive="true", skiptrash="true")
    return files


def until_refused(nodes: CappedNodes, step: Callable[[int], object]) -> str:
    """Repeats a step until the namespace is full."""
    for n in range(100_000):
        try:
            step(n)
        except Refused as refusal:
            assert "NSQuotaExceededException" in str(refusal), refusal
            wait_until("the status showing refused writes", lambda: any(row["service"] == "files" and "refused" in row for row in nodes.report(1)["writes"]))
            return str(refusal).split('"message":')[1]
    raise AssertionError("nothing was refused")


def stalled(nodes: CappedNodes, clean_up: ExitStack, first: bytes) -> None:
    """Uses nearly all of n1's connections to send `first`, and then neither sends nor reads."""
    host, port = nodes.webhdfs(1).split(":")
    meter = nodes.meter(1, "files", "connections")
    for _ in range(min(200, meter["limit"] - meter["used"] - 4)):
        connection = clean_up.enter_context(socket.socket())
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        connection.connect((host, int(port)))
        connection.settimeout(0.02)
        with contextlib.suppress(OSError):
            connection.sendall(first)


def head(method: str, path: str, op: str, *headers: str) -> bytes:
    return "\r\n".join([f"{method} /webhdfs/v1{path}?op={op}&data=true&user.name=test HTTP/1.1", "Host: localhost", *headers, "", ""]).encode()


def refusals(nodes: CappedNodes, before: int, effect: str) -> str:
    wait_until("the budget being used up", lambda: nodes.meter(1, "files", "buffers")["refusals"] > before)
    wait_until("a log line", lambda: "`buffer_bytes_max` of `[files]` is" in nodes.log(1))
    return f"{effect}; log: `buffer_bytes_max` of `[files]` is {nodes.meter(1, 'files', 'buffers')['limit']}"


@flood("files", "names", names="namespace_bytes_max")
def names(nodes: CappedNodes, clean_up: ExitStack) -> str:
    files = directory(nodes, clean_up, "/names")
    return until_refused(nodes, lambda n: files.call("PUT", f"/names/{n}" + f"/{LONG_NAME}" * 30, "MKDIRS"))


@flood("files", "ACLs", names="namespace_bytes_max", short=True)
def acls(nodes: CappedNodes, clean_up: ExitStack) -> str:
    files = directory(nodes, clean_up, "/acls")
    files.call("PUT", "/acls", "MODIFYACLENTRIES", aclspec=",".join(f"default:user:{LONG_NAME}{n}:rwx" for n in range(20)))
    return until_refused(nodes, lambda n: files.call("PUT", f"/acls/{n}" + "/a" * 20, "MKDIRS"))


@flood("files", "extents", names="namespace_bytes_max")
def extents(nodes: CappedNodes, clean_up: ExitStack) -> str:
    files = directory(nodes, clean_up, "/extents")
    files.put("/extents/file", b"x")
    for _ in range(14):
        files.call("PUT", "/extents/file", "CLONE", destination="/extents/copy")
        files.call("POST", "/extents/file", "CONCAT", sources="/extents/copy")
    return until_refused(nodes, lambda n: files.call("PUT", "/extents/file", "CLONE", destination=f"/extents/{n}"))


@flood("files", "snapshots", names="namespace_bytes_max")
def snapshots(nodes: CappedNodes, clean_up: ExitStack) -> str:
    files, deep = directory(nodes, clean_up, "/snapshots"), "/snapshots" + f"/{LONG_NAME}" * 30
    files.call("PUT", "/snapshots", "MODIFYACLENTRIES", aclspec=",".join(f"default:user:{LONG_NAME}{n}:rwx" for n in range(20)))
    files.call("PUT", deep, "MKDIRS")
    files.call("PUT", "/snapshots", "ALLOWSNAPSHOT")

    def step(n: int) -> None:
        files.call("PUT", "/snapshots", "CREATESNAPSHOT", snapshotname=f"s{n}")
        clean_up.callback(files.call, "DELETE", "/snapshots", "DELETESNAPSHOT", snapshotname=f"s{n}")
        files.call("PUT", deep, "SETTIMES", modificationtime=n + 1)

    return until_refused(nodes, step)


@flood("files", "slow readers", names="buffer_bytes_max")
def slow_readers(nodes: CappedNodes, clean_up: ExitStack) -> str:
    files, before = directory(nodes, clean_up, "/readers"), nodes.meter(1, "files", "buffers")["refusals"]
    files.put("/readers/large", bytes(32 * MIB))
    files.put("/readers/small", b"small")
    stalled(nodes, clean_up, head("GET", "/readers/large", "OPEN"))
    assert files.get("/readers/small") == b"small"
    assert files.get("/readers/large") == bytes(32 * MIB)
    return refusals(nodes, before, "transfers get small pieces")


@flood("files", "unread listings", names="buffer_bytes_max")
def unread_listings(nodes: CappedNodes, clean_up: ExitStack) -> str:
    files, before = directory(nodes, clean_up, "/listings"), nodes.meter(1, "files", "buffers")["refusals"]
    for n in range(3_000):
        files.call("PUT", f"/listings/{LONG_NAME}{n}", "MKDIRS")
    stalled(nodes, clean_up, head("GET", "/listings", "LISTSTATUS") * 20)
    return refusals(nodes, before, "the connection is closed")


@flood("files", "half-sent uploads", names="buffer_bytes_max", short=True)
def half_sent(nodes: CappedNodes, clean_up: ExitStack) -> str:
    files, before = directory(nodes, clean_up, "/half"), nodes.meter(1, "files", "buffers")["refusals"]
    stalled(nodes, clean_up, head("PUT", "/half/file", "CREATE", f"Content-Length: {8 * MIB}") + bytes(MIB - 1))
    files.put("/half/small", b"small")
    files.put("/half/large", bytes(8 * MIB))
    return refusals(nodes, before, "transfers get small pieces")


@flood("files", "parallel uploads", names="buffers")
def parallel_uploads(nodes: CappedNodes, clean_up: ExitStack) -> str:
    directory(nodes, clean_up, "/uploads")
    body, clients = bytes(4 * MIB), [client(nodes, clean_up, i) for i in itertools.islice(itertools.cycle(nodes.ids), 120)]

    def upload(n: int) -> bool:
        try:
            clients[n].put(f"/uploads/{n}", body)
        except (http.client.HTTPException, ConnectionError):
            return False
        return True

    with ThreadPoolExecutor(len(clients)) as pool:
        stored = sum(pool.map(upload, range(len(clients))))
    assert stored == len(clients), stored
    return f"all {stored} are stored; /status: buffers has a limit of {nodes.meter(1, 'files', 'buffers')['limit']}"


@flood("files", "idle connections", names="connections_max", short=True)
def idle(nodes: CappedNodes, clean_up: ExitStack) -> str:
    files = directory(nodes, clean_up, "/idle")
    files.put("/idle/before", bytes(MIB))
    last = idle_connections(nodes.webhdfs(1), clean_up)[-1]
    refusal = last.recv(1_000).decode()
    files.put("/idle/during", bytes(MIB))
    assert files.get("/idle/before") == files.get("/idle/during") == bytes(MIB)
    health = files.ask("GETHEALTH")
    assert not health["damaged"] and not any(server["failedDisks"] for server in health["servers"]), health
    return f"{refusal.split()[1]} {refusal.rsplit('message', 1)[-1]}"
