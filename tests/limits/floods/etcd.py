"""Floods of etcd: data, expensive requests, unread replies, watches, half-sent requests and idle connections."""

import re
import struct
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

from tests.harness import Nodes, Refused, b64, wait_until
from tests.limits.caps import meter

from .flood import flood, idle_connections, send_on_many

NO_SPACE = "etcdserver: mvcc: database space exceeded"
# Keys cannot fill the store, because another user has a prefix.
SHARE_FULL = "the rest is kept for prefixes that hold less.*quota_bytes"
EVERYTHING = {"key": b64("\0"), "range_end": b64("\0")}
DATA, HEADERS, RESET, SETTINGS, WINDOW_UPDATE = 0, 1, 3, 4, 8
END_STREAM, END_HEADERS, INITIAL_WINDOW, ENHANCE_YOUR_CALM = 1, 4, 4, 11
FRAME_BYTES = 16_384
# The server sends these messages without compression, so they can be found without decoding the headers.
REFUSAL = re.compile(rb"(quorate|etcdserver): [ -~]+")


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def field(number: int, value: int | bytes) -> bytes:
    """A field of a protobuf message."""
    return varint(number << 3) + varint(value) if isinstance(value, int) else varint(number << 3 | 2) + varint(len(value)) + value


def framed(message: bytes) -> bytes:
    return struct.pack(">BI", 0, len(message)) + message


ALL_KEYS = field(1, b"\0") + field(2, b"\0")


class Grpc:
    """A gRPC connection that can leave replies unread, which no library does. A stream may send up to 256 KiB."""

    def __init__(self, cluster: Nodes, clean_up: ExitStack, reads: bool = True, at: int = 2) -> None:
        self.socket = clean_up.enter_context(cluster.admin.socket("etcd", at))
        self.input = clean_up.enter_context(self.socket.makefile("rb"))
        self.window, self.stream, self.refusal, self.is_shed = 65_535, -1, "", False
        self.open: set[int] = set()
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self.send(SETTINGS, 0, 0, struct.pack(">HI", INITIAL_WINDOW, 1 << 30 if reads else 0))
        self.send(WINDOW_UPDATE, 0, 0, struct.pack(">I", 1 << 30))
        self.receive()

    def send(self, kind: int, flags: int, stream: int, payload: bytes) -> None:
        self.socket.sendall(len(payload).to_bytes(3) + struct.pack(">BBI", kind, flags, stream) + payload)

    def receive(self) -> None:
        head = self.input.read(9)
        assert head, "the connection was closed without a refusal"
        (kind, flags, stream), payload = struct.unpack(">BBI", head[3:]), self.input.read(int.from_bytes(head[:3]))
        if kind == SETTINGS and not flags:
            self.send(SETTINGS, 1, 0, b"")
        if kind == WINDOW_UPDATE and not stream:
            self.window += int.from_bytes(payload)
        if kind == RESET or (kind == HEADERS and flags & END_STREAM):
            self.open.discard(stream)
        self.is_shed |= kind == RESET and int.from_bytes(payload) == ENHANCE_YOUR_CALM
        if not self.refusal and (found := REFUSAL.search(payload)):
            self.refusal = found[0].decode()

    def start(self, method: str, body: bytes, end: bool = True) -> None:
        self.stream += 2
        self.open.add(self.stream)
        headers = {":method": "POST", ":scheme": "http", ":path": f"/etcdserverpb.{method}", "content-type": "application/grpc"}
        block = b"".join(b"\0" + bytes([len(name)]) + name.encode() + bytes([len(value)]) + value.encode() for name, value in headers.items())
        self.send(HEADERS, END_HEADERS, self.stream, block)
        for at in range(0, len(body), FRAME_BYTES):
            piece = body[at : at + FRAME_BYTES]
            while self.window < len(piece):
                self.receive()
            if self.stream not in self.open:
                return
            self.window -= len(piece)
            self.send(DATA, END_STREAM if end and at + FRAME_BYTES >= len(body) else 0, self.stream, piece)

    def call_all(self, method: str, messages: Iterable[bytes], at_once: int, until_refused: bool = True) -> str:
        """Keeps several calls in flight, and returns the first refusal."""
        self.refusal = ""
        for message in messages:
            self.start(method, framed(message))
            while len(self.open) >= at_once:
                self.receive()
            if self.refusal and until_refused:
                break
        while self.open:
            self.receive()
        return self.refusal or "never refused"

    def wait_refused(self) -> str:
        while not self.refusal:
            self.receive()
        return self.refusal


def call(cluster: Nodes, path: str, body: Any) -> Any:
    with cluster.admin.etcd(2) as gateway:
        return gateway.call(path, **body)


def refusal(cluster: Nodes, path: str, bodies: Iterable[Any]) -> str:
    """Calls the JSON gateway until it refuses."""
    with cluster.admin.etcd(2) as gateway:
        try:
            for body in bodies:
                gateway.call(path, **body)
        except Refused as error:
            return str(error)
    return "never refused"


def empty(cluster: Nodes) -> None:
    """Deletes all keys, compacts, and disarms the alarms, as etcd's manual says."""
    call(cluster, "kv/deleterange", EVERYTHING)
    revision = call(cluster, "kv/range", {"key": b64("none")})["header"]["revision"]
    said = refusal(cluster, "kv/compaction", [{"revision": revision, "physical": True}])
    assert said == "never refused" or "has been compacted" in said, said
    for alarm in call(cluster, "maintenance/alarm", {}).get("alarms", []):
        call(cluster, "maintenance/alarm", {"action": "DEACTIVATE", **alarm})


def puts(key: Callable[[int], str], count: int, size: int) -> Iterator[object]:
    value = b64("x" * size)
    return ({"key": b64(key(number)), "value": value} for number in range(count))


def small_keys(count: int) -> Iterator[object]:
    return ({"success": [{"request_put": {"key": b64(f"k{batch}/{key}")}} for key in range(128)]} for batch in range(count // 128))


def with_small_keys(cluster: Nodes, clean_up: ExitStack) -> None:
    """Stores 100,000 keys, which are deleted afterwards."""
    # A compaction keeps the tombstones of its own revision, so those of the last flood need a second one.
    empty(cluster)
    clean_up.callback(empty, cluster)
    said = refusal(cluster, "kv/txn", small_keys(100_000))
    assert said == "never refused", said


def with_values(cluster: Nodes, clean_up: ExitStack) -> int:
    """Stores 20 MB, which are deleted afterwards. Returns the revision of the first value."""
    clean_up.callback(empty, cluster)
    first = int(call(cluster, "kv/range", {"key": b64("none")})["header"]["revision"]) + 1
    assert refusal(cluster, "kv/put", puts(lambda number: f"k{number}", 200, 100_000)) == "never refused"
    return first


@flood("etcd", "large values", names=SHARE_FULL, short=True)
def large_values(cluster: Nodes, clean_up: ExitStack) -> str:
    clean_up.callback(empty, cluster)
    return refusal(cluster, "kv/put", puts(lambda number: f"k{number}", 1_000, 1_000_000))


@flood("etcd", "small keys", names=SHARE_FULL)
def many_keys(cluster: Nodes, clean_up: ExitStack) -> str:
    clean_up.callback(empty, cluster)
    return refusal(cluster, "kv/txn", small_keys(10_000_000))


@flood("etcd", "history", names=SHARE_FULL)
def history(cluster: Nodes, clean_up: ExitStack) -> str:
    clean_up.callback(empty, cluster)
    cluster.quorate("config set etcd.compact_when_full false")
    return Grpc(cluster, clean_up).call_all("KV/Put", (field(1, b"key") + field(2, bytes(2_000)) for _ in range(500_000)), 256)


@flood("etcd", "leases", names=NO_SPACE)
def leases(cluster: Nodes, clean_up: ExitStack) -> str:
    clean_up.callback(empty, cluster)
    client = Grpc(cluster, clean_up)

    def revoke() -> None:
        granted = call(cluster, "lease/leases", {}).get("leases", [])
        assert client.call_all("Lease/LeaseRevoke", (field(1, int(lease["ID"])) for lease in granted), 256) == "never refused"

    clean_up.callback(revoke)
    said = client.call_all("Lease/LeaseGrant", (field(1, 3_600) for _ in range(5_000_000)), 256)
    wait_until("the status to name the limit", lambda: any("_bytes` of `[etcd]`" in it.get("refused", "") for it in cluster[1].status()["writes"]))
    return said


@flood("etcd", "users and roles", names=NO_SPACE)
def users(cluster: Nodes, clean_up: ExitStack) -> str:
    def delete() -> None:
        for kind, key in (("user", "name"), ("role", "role")):
            for name in call(cluster, f"auth/{kind}/list", {}).get(f"{kind}s", []):
                call(cluster, f"auth/{kind}/delete", {key: name})

    clean_up.callback(empty, cluster)
    clean_up.callback(delete)
    client = Grpc(cluster, clean_up)
    client.call_all("Auth/UserAdd", (field(1, b"user%d" % number) + field(2, b"secret") for number in range(40)), 40)
    return client.call_all("Auth/RoleAdd", (field(1, (b"%d" % number).ljust(20_000)) for number in range(50_000)), 16)


@flood("etcd", "transactions with many ranges", names="the reply would exceed reply_memory_bytes", short=True)
def large_transaction(cluster: Nodes, clean_up: ExitStack) -> str:
    with_values(cluster, clean_up)
    ranges = [{"request_range": EVERYTHING}] * 127
    assert "reply_memory_bytes" in refusal(cluster, "kv/txn", [{"success": ranges}])
    return refusal(cluster, "kv/txn", [{"success": [{"request_put": {"key": b64("new")}}, *ranges]}])


@flood("etcd", "prev_kv and the JSON gateway", names="the reply would exceed reply_memory_bytes")
def previous_values(cluster: Nodes, clean_up: ExitStack) -> str:
    with_values(cluster, clean_up)
    assert "reply_memory_bytes" in refusal(cluster, "kv/range", [EVERYTHING])
    return refusal(cluster, "kv/deleterange", [{**EVERYTHING, "prev_kv": True}])


# A comparison that examines every key, and a branch that writes.
ALL_WRITTEN = field(1, field(1, 1) + field(2, 2) + field(3, b"\0") + field(6, 0) + field(64, b"\0"))
THEN_PUT = field(2, field(2, field(1, b"new")))


@flood("etcd", "comparisons of ranges", names="request_keys_max")
def comparisons(cluster: Nodes, clean_up: ExitStack) -> str:
    with_small_keys(cluster, clean_up)
    client = Grpc(cluster, clean_up)
    # Each of these is within the limit, but together they take seconds.
    client.call_all("KV/Txn", [ALL_WRITTEN * 4 + THEN_PUT] * 100, 100, until_refused=False)
    return client.call_all("KV/Txn", [ALL_WRITTEN * 128 + THEN_PUT], 1)


@flood("etcd", "costly reads and writes on every node", names="request_keys_max")
def costly_mix(cluster: Nodes, clean_up: ExitStack) -> str:
    def send(client: Grpc) -> None:
        client.call_all("KV/Txn", ([ALL_WRITTEN * 4] * 3 + [ALL_WRITTEN * 4 + THEN_PUT]) * 15, 8, until_refused=False)

    with_small_keys(cluster, clean_up)
    clients = [Grpc(cluster, clean_up, at=node.id) for node in cluster]
    with ThreadPoolExecutor(len(clients)) as pool:
        list(pool.map(send, clients))
    return clients[0].call_all("KV/Txn", [ALL_WRITTEN * 128], 1)


@flood("etcd", "unread ranges", names="fill reply_memory_bytes")
def unread_ranges(cluster: Nodes, clean_up: ExitStack) -> str:
    with_values(cluster, clean_up)
    clients = [Grpc(cluster, clean_up, reads=False) for _ in range(20)]
    for client in clients:
        for _ in range(50):
            client.start("KV/Range", framed(ALL_KEYS))
    return clients[-1].wait_refused()


@flood("etcd", "unread values", names="fill (reply|request)_memory_bytes")
def unread_values(cluster: Nodes, clean_up: ExitStack) -> str:
    with_values(cluster, clean_up)
    client = Grpc(cluster, clean_up, reads=False)
    for _ in range(6_000):
        client.start("KV/Range", framed(field(1, b"k1")))
    return client.wait_refused()


@flood("etcd", "unread snapshots", names="fill request_memory_bytes")
def unread_snapshots(cluster: Nodes, clean_up: ExitStack) -> str:
    with_values(cluster, clean_up)
    client = Grpc(cluster, clean_up, reads=False)
    for _ in range(4_000):
        client.start("Maintenance/Snapshot", framed(b""))
    time.sleep(3)
    return client.wait_refused()


@flood("etcd", "watches", names="watches fill watch_memory_bytes", short=True)
def watches(cluster: Nodes, clean_up: ExitStack) -> str:
    client = Grpc(cluster, clean_up)
    for stream in range(100):
        client.start("Watch/Watch", b"".join(framed(field(1, field(1, b"%d/%d" % (stream, key)))) for key in range(200)), end=False)
    return client.wait_refused()


@flood("etcd", "unread events", names="event_memory")
def unread_events(cluster: Nodes, clean_up: ExitStack) -> str:
    first = with_values(cluster, clean_up)
    client = Grpc(cluster, clean_up, reads=False)
    for stream in range(1_000):
        start = field(3, first) if stream % 2 else b""
        client.start("Watch/Watch", framed(field(1, ALL_KEYS + start + field(6, 1))), end=False)
    assert refusal(cluster, "kv/put", puts(lambda _: "k0", 20, 100_000)) == "never refused"
    while not client.is_shed:
        client.receive()
    found = meter(cluster[2], "etcd", "event_memory")
    assert found["refusals"], found
    return f"the stream is reset with ENHANCE_YOUR_CALM (ResourceExhausted), and `{found['name']}` counts the refusal"


@flood("etcd", "half-sent requests", names="fill request_memory_bytes", short=True)
def half_sent(cluster: Nodes, clean_up: ExitStack) -> str:
    client, half = Grpc(cluster, clean_up), framed(bytes(1_000_000))[:200_000]
    for _ in range(3_000):
        client.start("KV/Put", half, end=False)
        if client.refusal:
            break
    head = b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: 3000000\r\n\r\n"
    send_on_many(cluster[3], "etcd", clean_up, 100, head + b" " * 2_900_000)
    return client.wait_refused()


@flood("etcd", "idle connections", names="connections_max", short=True, plain=True)
def idle_clients(cluster: Nodes, clean_up: ExitStack) -> str:
    last = [idle_connections(node, "etcd", clean_up)[-1] for node in cluster][-1]
    found = REFUSAL.search(last.recv(1_000))
    return found[0].decode() if found else "no refusal"
