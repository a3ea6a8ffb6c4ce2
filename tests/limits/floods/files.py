"""Floods of the file system."""

import contextlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from tests.harness import MIB, Nodes, Refused, WebHdfs, wait_until
from tests.limits.caps import meter

from .flood import flood, idle_connections, narrow_socket

LONG_NAME = "n" * 250


def directory(cluster: Nodes, clean_up: ExitStack, root: str) -> WebHdfs:
    """Creates a directory that the clean-up deletes. Returns a connection to n1."""
    files = clean_up.enter_context(cluster.admin.webhdfs(1))
    files.call("PUT", root, "MKDIRS")
    clean_up.callback(wait_until, "the garbage being collected", lambda: meter(cluster[1], "files", "namespace")["used"] < MIB)
    clean_up.callback(files.call, "DELETE", root, "DELETE", recursive="true", skiptrash="true")
    return files


def until_refused(cluster: Nodes, step: Callable[[int], object]) -> str:
    """Repeats a step until the namespace is full."""
    for n in range(100_000):
        try:
            step(n)
        except Refused as refusal:
            assert "NSQuotaExceededException" in str(refusal), refusal
            wait_until("the status showing refused writes", lambda: any(row["service"] == "files" and "refused" in row for row in cluster[1].status()["writes"]))
            return str(refusal).split('"message":')[1]
    raise AssertionError("nothing was refused")


def stalled(cluster: Nodes, clean_up: ExitStack, first: bytes) -> None:
    """Uses nearly all of n1's connections to send `first`, and then neither sends nor reads."""
    found = meter(cluster[1], "files", "connections")
    for _ in range(min(200, found["limit"] - found["used"] - 4)):
        connection = clean_up.enter_context(narrow_socket(cluster.admin, "webhdfs", cluster[1], 4096))
        connection.settimeout(1)
        with contextlib.suppress(OSError):
            connection.sendall(first)


def head(cluster: Nodes, method: str, path: str, op: str, *headers: str) -> bytes:
    line = f"{method} /webhdfs/v1{path}?op={op}&data=true&user.name={cluster.admin.name or 'test'} HTTP/1.1"
    return "\r\n".join([line, "Host: localhost", *headers, "", ""]).encode()


def refusals(cluster: Nodes, before: int, effect: str) -> str:
    wait_until("the budget being used up", lambda: meter(cluster[1], "files", "buffers")["refusals"] > before)
    wait_until("a log line", lambda: "`buffer_bytes_max` of `[files]` is" in cluster[1].log.read())
    return f"{effect}; log: `buffer_bytes_max` of `[files]` is {meter(cluster[1], 'files', 'buffers')['limit']}"


@flood("files", "names", names="namespace_bytes_max")
def names(cluster: Nodes, clean_up: ExitStack) -> str:
    files = directory(cluster, clean_up, "/names")
    return until_refused(cluster, lambda n: files.call("PUT", f"/names/{n}" + f"/{LONG_NAME}" * 30, "MKDIRS"))


@flood("files", "ACLs", names="namespace_bytes_max", short=True)
def acls(cluster: Nodes, clean_up: ExitStack) -> str:
    files = directory(cluster, clean_up, "/acls")
    files.call("PUT", "/acls", "MODIFYACLENTRIES", aclspec=",".join(f"default:user:{LONG_NAME}{n}:rwx" for n in range(20)))
    return until_refused(cluster, lambda n: files.call("PUT", f"/acls/{n}" + "/a" * 20, "MKDIRS"))


@flood("files", "extents", names="namespace_bytes_max")
def extents(cluster: Nodes, clean_up: ExitStack) -> str:
    files = directory(cluster, clean_up, "/extents")
    files.put("/extents/file", b"x")
    for _ in range(14):
        files.call("PUT", "/extents/file", "CLONE", destination="/extents/copy")
        files.call("POST", "/extents/file", "CONCAT", sources="/extents/copy")
    return until_refused(cluster, lambda n: files.call("PUT", "/extents/file", "CLONE", destination=f"/extents/{n}"))


@flood("files", "snapshots", names="namespace_bytes_max")
def snapshots(cluster: Nodes, clean_up: ExitStack) -> str:
    files, deep = directory(cluster, clean_up, "/snapshots"), "/snapshots" + f"/{LONG_NAME}" * 30
    files.call("PUT", "/snapshots", "MODIFYACLENTRIES", aclspec=",".join(f"default:user:{LONG_NAME}{n}:rwx" for n in range(20)))
    files.call("PUT", deep, "MKDIRS")
    files.call("PUT", "/snapshots", "ALLOWSNAPSHOT")

    def step(n: int) -> None:
        files.call("PUT", "/snapshots", "CREATESNAPSHOT", snapshotname=f"s{n}")
        clean_up.callback(files.call, "DELETE", "/snapshots", "DELETESNAPSHOT", snapshotname=f"s{n}")
        files.call("PUT", deep, "SETTIMES", modificationtime=n + 1)

    return until_refused(cluster, step)


@flood("files", "slow readers", names="buffer_bytes_max")
def slow_readers(cluster: Nodes, clean_up: ExitStack) -> str:
    files, before = directory(cluster, clean_up, "/readers"), meter(cluster[1], "files", "buffers")["refusals"]
    files.put("/readers/large", bytes(32 * MIB))
    files.put("/readers/small", b"small")
    stalled(cluster, clean_up, head(cluster, "GET", "/readers/large", "OPEN"))
    assert files.get("/readers/small") == b"small"
    assert files.get("/readers/large") == bytes(32 * MIB)
    return refusals(cluster, before, "transfers get small pieces")


@flood("files", "unread listings", names="buffer_bytes_max")
def unread_listings(cluster: Nodes, clean_up: ExitStack) -> str:
    files, before = directory(cluster, clean_up, "/listings"), meter(cluster[1], "files", "buffers")["refusals"]
    for n in range(3_000):
        files.call("PUT", f"/listings/{LONG_NAME}{n}", "MKDIRS")
    stalled(cluster, clean_up, head(cluster, "GET", "/listings", "LISTSTATUS") * 20)
    return refusals(cluster, before, "the connection is closed")


@flood("files", "half-sent uploads", names="buffer_bytes_max", short=True)
def half_sent(cluster: Nodes, clean_up: ExitStack) -> str:
    files, before = directory(cluster, clean_up, "/half"), meter(cluster[1], "files", "buffers")["refusals"]
    stalled(cluster, clean_up, head(cluster, "PUT", "/half/file", "CREATE", f"Content-Length: {8 * MIB}") + bytes(MIB - 1))
    files.put("/half/small", b"small")
    files.put("/half/large", bytes(8 * MIB))
    return refusals(cluster, before, "transfers get small pieces")


@flood("files", "parallel uploads", names="buffers")
def parallel_uploads(cluster: Nodes, clean_up: ExitStack) -> str:
    directory(cluster, clean_up, "/uploads")
    body, clients = bytes(4 * MIB), [clean_up.enter_context(cluster.admin.webhdfs(node)) for node in cluster.voters * 40]
    with ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(lambda n: clients[n].put(f"/uploads/{n}", body), range(len(clients))))
    return f"all are stored; /status: buffers has a limit of {meter(cluster[1], 'files', 'buffers')['limit']}"


@flood("files", "idle connections", names="connections_max", short=True, plain=True)
def idle(cluster: Nodes, clean_up: ExitStack) -> str:
    files = directory(cluster, clean_up, "/idle")
    files.put("/idle/before", bytes(MIB))
    last = idle_connections(cluster[1], "webhdfs", clean_up)[-1]
    refusal = last.recv(1_000).decode()
    files.put("/idle/during", bytes(MIB))
    assert files.get("/idle/before") == files.get("/idle/during") == bytes(MIB)
    health = files.ask("GETHEALTH")
    assert not health["damaged"] and not any(server["failedDisks"] for server in health["servers"]), health
    return f"{refusal.split()[1]} {refusal.rsplit('message', 1)[-1]}"
