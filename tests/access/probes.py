"""Single requests on bare connections, which show exactly how a port turns a client away."""

import contextlib
import enum
import json
import re
import shutil
import socket
import ssl
import struct
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.harness import Cluster, Node, Nodes, Refused, User, b64, run, tools, wait_until
from tests.harness.http import is_certificate_alert

CURL = tools.Program("curl", "curl")
# The grants that allow what `outcome` asks for.
APP = ("zookeeper:/app", "etcd:/app/", "redis:app:*", "files:/app")
KEY = {"key": b64("/app/x")}
WRONG_TOKEN = "0" * 64
OK, NO_NODE, NO_AUTH, NODE_EXISTS, AUTH_FAILED = 0, -101, -102, -110, -115
CREATE, GET_DATA, AUTH, WHO_AM_I = 1, 4, 100, 107


class Outcome(enum.Enum):
    SERVED = "served"
    REFUSED = "an error reply about the credential or the grant"
    ALERT = "a TLS alert about the certificate"
    CLOSED = "closed without a reply, and the node has recorded why"


SERVED, REFUSED, ALERT, CLOSED = Outcome


def with_token(cluster: Nodes, token: str = "") -> User:
    """A client that trusts the cluster, and shows this token or nothing."""
    return User(cluster, ca=cluster.admin.ca, token=token)


def copy_of(user: User, folder: Path) -> User:
    """Keeps the user's present credentials."""
    assert user.folder
    return user.with_folder(shutil.copytree(user.folder, folder))


def ask(connection: socket.socket, request: bytes = b"") -> bytes:
    """Returns nothing once the server has closed the connection. An alert about the certificate raises `Refused`."""
    try:
        with contextlib.suppress(ConnectionError, ssl.SSLEOFError, ssl.SSLZeroReturnError):
            connection.sendall(request)
        return connection.recv(1 << 16)
    except ConnectionResetError:
        return b""
    except ssl.SSLError as error:
        if is_certificate_alert(error):
            raise Refused(None, str(error)) from error
        raise


def wait_until_closed(connection: socket.socket, keepalive: bytes = b"") -> None:
    wait_until("the end of a connection", lambda: not ask(connection, keepalive))
    connection.close()


def http_request(line: str, body: dict[str, Any] | None = None, token: str = "") -> bytes:
    content, login = json.dumps(body) if body else "", f"Authorization: {token}\r\n" if token else ""
    return f"{line} HTTP/1.1\r\nHost: localhost\r\n{login}Content-Length: {len(content)}\r\n\r\n{content}".encode()


def status_at(user: User, service: str, line: str, body: dict[str, Any] | None = None, at: int | None = None) -> int:
    method, path = line.split()
    with user.http(service, at) as connection:
        return connection.request(method, path, body).status


def framed(packet: bytes) -> bytes:
    return struct.pack(">i", len(packet)) + packet


CONNECT, PING = framed(struct.pack(">iqiqi16x", 0, 0, 40_000, 0, 16)), framed(struct.pack(">ii", -2, 11))


def session(user: User, at: int | None = None) -> Any:
    connection = user.socket("zookeeper", at)
    assert ask(connection, CONNECT)
    return connection


def error_of(connection: socket.socket, opcode: int, body: bytes) -> int:
    """Sends a ZooKeeper request."""
    return int(struct.unpack_from(">i", ask(connection, framed(struct.pack(">ii", 1, opcode) + body)), 16)[0])


def get(connection: socket.socket, path: str) -> int:
    return error_of(connection, GET_DATA, framed(path.encode()) + b"\0")


def create(connection: socket.socket, path: str) -> int:
    acl = struct.pack(">ii", 1, 31) + framed(b"world") + framed(b"anyone")
    return error_of(connection, CREATE, framed(path.encode()) + framed(b"") + acl + bytes(4))


def log_in(connection: socket.socket, name: str, token: str) -> int:
    return error_of(connection, AUTH, bytes(4) + framed(b"digest") + framed(f"{name}:{token}".encode()))


def redis_login(user: User, at: int | None = None) -> Any:
    connection = user.socket("redis", at)
    wait_until("a login", lambda: ask(connection, f"AUTH {user.token}\r\n".encode()) == b"+OK\r\n")
    return connection


def _zookeeper(user: User, node: Node) -> Outcome:
    with user.socket("zookeeper", node) as connection:
        return {OK: SERVED, NO_NODE: SERVED, NO_AUTH: REFUSED}[get(connection, "/app/x")] if ask(connection, CONNECT) else CLOSED


def _etcd(user: User, node: Node) -> Outcome:
    with user.socket("etcd", node) as connection:
        reply = ask(connection, http_request("POST /v3/kv/range", KEY, user.token))
    # As in etcd, a request without any credential has the status 400.
    return {b"": CLOSED, b"200": SERVED, b"401": REFUSED, b"403" if user.token or user.certificate else b"400": REFUSED}[reply[9:12]]


def _resp(user: User, node: Node, service: str, command: bytes, served: bytes) -> Outcome:
    with user.socket(service, node) as connection:
        assert ask(connection, f"AUTH {user.token}\r\n".encode())
        reply = ask(connection, command + b"\r\n")
    assert reply.startswith((served, b"-NOAUTH", b"-NOPERM")), reply
    return SERVED if reply.startswith(served) else REFUSED


def _http(user: User, node: Node, service: str, path: str) -> Outcome:
    # S3 cannot parse a bearer token.
    return {200: SERVED, 400 if service == "s3" and user.token else 403: REFUSED}[status_at(user, service, f"GET {path}", at=node.id)]


def _member(user: User, node: Node) -> Outcome:
    """Whatever follows a handshake that has passed, the certificate was accepted."""
    with user.but(ca=node.dir / "tls/members-ca.pem").socket("member", node) as connection:
        ask(connection, bytes(100))
    return SERVED


PROBES: dict[str, Callable[[User, Node], Outcome]] = {
    "zookeeper": _zookeeper,
    "etcd": _etcd,
    "redis": lambda user, node: _resp(user, node, "redis", b"EXISTS app:x", b":"),
    "sentinel": lambda user, node: _resp(user, node, "sentinel", b"SENTINEL get-master-addr-by-name mymaster", b"*2"),
    "webhdfs": lambda user, node: _http(user, node, "webhdfs", "/webhdfs/v1/app?op=GETACLSTATUS&user.name=admin"),
    "s3": lambda user, node: _http(user, node, "s3", "/"),
    "member": _member,
}


def outcome(user: User, service: str, at: int = 1) -> Outcome:
    """Asks for something of `app`. A connection that closes without a recorded reason fails the test."""
    cluster = user.cluster
    assert isinstance(cluster, Cluster)
    try:
        result = PROBES[service](user, cluster[at])
    except Refused:
        return ALERT
    if result is CLOSED and f'lack of a grant user="{user.name}" service="{service}" action="log in"' not in cluster[at].log.read():
        # The log names each address only once in a while.
        host = cluster.new_node().host
        with host.enter():
            assert PROBES[service](user, cluster[at]) is CLOSED
        reason = f'service="{service}" user="" from={host.address} cause="the client has no current certificate of a user"'
        wait_until(reason, lambda: reason in cluster[at].log.read())
    return result


def is_trusted(node: Node, ca: Path, name: str = "", service: str = "admin") -> bool:
    """Whether a strict client accepts the port's certificate, by default for the host's address."""
    context = ssl.create_default_context(cafile=ca)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    with socket.create_connection((node.host.address, node.port(service)), 60) as plain, contextlib.suppress(ssl.SSLCertVerificationError):
        context.wrap_socket(plain, server_hostname=name or node.host.address).close()
        return True
    return False


def listeners(node: Node) -> set[tuple[str, int]]:
    """All on the node's host."""
    with node.host.enter():
        return {(address, int(port)) for address, port in re.findall(r"(\S+):(\d+) ", run("ss", "-Hltn").stdout)}


def audit_log(node: Node) -> list[dict[str, Any]]:
    return [json.loads(line) for line in (node.data_dir / "audit.log").read_text().split("\n")[:-1]]
