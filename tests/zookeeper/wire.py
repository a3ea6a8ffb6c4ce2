"""ZooKeeper's client protocol without a client library: one blocking connection, replies as tuples, and the four-letter words."""

import ssl
import struct
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Self

from tests.harness import PATIENCE_S, Node, User

CREATE, DELETE, EXISTS, GET_DATA, SET_DATA, GET_ACL, SET_ACL, GET_CHILDREN = 1, 2, 3, 4, 5, 6, 7, 8
SYNC, PING, GET_CHILDREN2, CHECK, MULTI, CREATE2 = 9, 11, 12, 13, 14, 15
RECONFIG, CHECK_WATCHES, REMOVE_WATCHES, CREATE_CONTAINER, CREATE_TTL, MULTI_READ = 16, 17, 18, 19, 21, 22
AUTH, SET_WATCHES, GET_EPHEMERALS, GET_ALL_CHILDREN_NUMBER = 100, 101, 103, 104
SET_WATCHES2, ADD_WATCH, WHO_AM_I, CLOSE_SESSION = 105, 106, 107, -11
ERROR = -1
XIDS = {AUTH: -4, SET_WATCHES: -8, SET_WATCHES2: -8, PING: -2}

Acl = list[tuple[int, str, str]]
Answer = tuple[Any, ...]
OPEN: Acl = [(31, "world", "anyone")]


class Closed(OSError):
    """The server has closed the connection. A server that stays silent causes a `TimeoutError` instead."""


def integer(value: int) -> bytes:
    return struct.pack(">i", value)


def long(value: int) -> bytes:
    return struct.pack(">q", value)


def flag(value: bool) -> bytes:
    return b"\1" if value else b"\0"


def buffer(value: bytes | None) -> bytes:
    return integer(-1) if value is None else integer(len(value)) + value


def text(value: str | None) -> bytes:
    return buffer(None if value is None else value.encode())


def texts(values: Sequence[str]) -> bytes:
    return integer(len(values)) + b"".join(map(text, values))


def acl(entries: Acl) -> bytes:
    return integer(len(entries)) + b"".join(integer(p) + text(s) + text(i) for p, s, i in entries)


def create(path: str, data: bytes | None = b"", entries: Acl = OPEN, flags: int = 0) -> bytes:
    return text(path) + buffer(data) + acl(entries) + integer(flags)


def multi(ops: Iterable[tuple[int, bytes]]) -> bytes:
    """`ops` are pairs of an opcode and its record."""
    body = b"".join(integer(opcode) + flag(False) + integer(-1) + record for opcode, record in ops)
    return body + integer(-1) + flag(True) + integer(-1)


class Reader:
    def __init__(self, data: bytes) -> None:
        self.data, self.at = data, 0

    def take(self, form: str) -> Any:
        values = struct.unpack_from(form, self.data, self.at)
        self.at += struct.calcsize(form)
        return values[0] if len(values) == 1 else values

    def integer(self) -> int:
        return int(self.take(">i"))

    def long(self) -> int:
        return int(self.take(">q"))

    def flag(self) -> bool:
        return bool(self.take(">?"))

    def buffer(self) -> bytes | None:
        length = self.integer()
        if length < 0:
            return None
        self.at += length
        return self.data[self.at - length:self.at]

    def text(self) -> str | None:
        value = self.buffer()
        return None if value is None else value.decode()

    def vector(self, item: Callable[[], Any]) -> list[Any]:
        return [item() for _ in range(self.integer())]

    def stat(self) -> dict[str, int]:
        names = ("czxid", "mzxid", "ctime", "mtime", "version", "cversion", "aversion", "owner", "length", "children", "pzxid")
        return dict(zip(names, self.take(">qqqqiiiqiiq")))

    def acl(self) -> Acl:
        """Sorted: what `auth` stands for comes in any order."""
        return sorted(self.vector(lambda: (self.integer(), self.text(), self.text())))

    def multi(self) -> list[Answer]:
        results: list[Answer] = []
        while True:
            kind, done, error = self.integer(), self.flag(), self.integer()
            if done:
                return results
            body = (self.integer(),) if kind == ERROR else self.record(kind)
            results.append((kind, error) + body)

    def record(self, opcode: int) -> Answer:
        """The record of a reply without an error, as a tuple."""
        if opcode in (CREATE, SYNC):
            return (self.text(),)
        if opcode in (CREATE2, CREATE_CONTAINER, CREATE_TTL):
            return (self.text(), self.stat())
        if opcode in (EXISTS, SET_DATA, SET_ACL):
            return (self.stat(),)
        if opcode in (GET_DATA, RECONFIG):
            return (self.buffer(), self.stat())
        if opcode == GET_ACL:
            return (self.acl(), self.stat())
        if opcode in (GET_CHILDREN, GET_EPHEMERALS):
            return (sorted(self.vector(self.text)),)
        if opcode == GET_CHILDREN2:
            return (sorted(self.vector(self.text)), self.stat())
        if opcode in (GET_ALL_CHILDREN_NUMBER, ADD_WATCH):
            return (self.integer(),)
        if opcode == WHO_AM_I:
            return (sorted(self.vector(lambda: (self.text(), self.text()))),)
        if opcode in (MULTI, MULTI_READ):
            return (self.multi(),)
        return ()


class Connection:
    """One session at one server. `events` gathers its notifications, in order."""

    def __init__(self, user: User, at: Node | int | str | None = None, timeout_ms: int = 30_000, session: int = 0, password: bytes | None = bytes(16),
                 last_zxid: int = 0) -> None:
        self.socket, self.xid, self.last_zxid = user.socket("zookeeper", at), 0, last_zxid
        self.events: list[tuple[int, str | None]] = []
        self.send(integer(0) + long(last_zxid) + integer(timeout_ms) + long(session) + buffer(password) + flag(False))
        reply = Reader(self.packet())
        _, self.timeout_ms, self.session, self.password = reply.integer(), reply.integer(), reply.long(), reply.buffer()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def send(self, packet: bytes) -> None:
        try:
            self.socket.sendall(buffer(packet))
        except (ConnectionError, ssl.SSLEOFError, ssl.SSLZeroReturnError) as error:
            raise Closed from error

    def receive(self, length: int) -> bytes:
        data = bytearray()
        while len(data) < length:
            try:
                piece = self.socket.recv(length - len(data))
            except ConnectionError as error:
                raise Closed from error
            if not piece:
                raise Closed
            data += piece
        return bytes(data)

    def packet(self) -> bytes:
        return self.receive(struct.unpack(">i", self.receive(4))[0])

    def ask(self, opcode: int, record: bytes = b"") -> Answer:
        """Sends one request, and returns ("ok", ...) or ("error", code)."""
        self.xid += 1
        xid = XIDS.get(opcode, self.xid)
        self.send(integer(xid) + integer(opcode) + record)
        while True:
            reader = Reader(self.packet())
            got, zxid, error = reader.integer(), reader.long(), reader.integer()
            if got == -1:
                kind, _state = reader.integer(), reader.integer()
                self.events.append((kind, reader.text()))
                continue
            assert got == xid, f"the reply to {got} came instead of that to {xid}"
            # The replies to auth and to unknown requests have no zxid.
            if opcode != AUTH and zxid > 0:
                assert zxid >= self.last_zxid, f"the zxid went back from {self.last_zxid} to {zxid}"
                self.last_zxid = zxid
            return ("ok", *reader.record(opcode)) if error == 0 else ("error", error)

    def close(self) -> None:
        self.socket.close()


def four_letter_word(user: User, at: Node | int | str | None, word: str, timeout: float = PATIENCE_S) -> str:
    with user.socket("zookeeper", at, timeout) as connection:
        connection.sendall(word.encode())
        return b"".join(iter(lambda: connection.recv(65536), b"")).decode()
