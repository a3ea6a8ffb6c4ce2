"""A relay to a WebHDFS port that makes the node seem to fail at an exact point."""

import contextlib
import math
import select
import socket
import ssl
import threading
from collections.abc import Callable, Iterator

from tests.harness import Node, background


def traffic(*ends: socket.socket) -> Iterator[tuple[socket.socket, bytes]]:
    """What arrives at either end, until one of them closes."""
    while True:
        source = select.select(ends, [], [])[0][0]
        source.setblocking(False)
        try:
            data = source.recv(65536)
        except ssl.SSLWantReadError:
            continue
        finally:
            source.setblocking(True)
        if not data:
            return
        yield source, data


@contextlib.contextmanager
def failing(node: Node, after_bytes: float = math.inf, before_reply_to: str = "", silently: bool = False,
            meanwhile: Callable[[], object] = lambda: None) -> Iterator[str]:
    """Yields the relay's URL. It fails after so many bytes, or when the node answers a request that contains the given text.
    `meanwhile` runs just before the client notices."""
    failed, ended, tls = threading.Event(), threading.Event(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(node.dir / "tls/server.pem", node.dir / "tls/node.key")
    # The client's token names the user.
    anonymous = node.cluster.admin.but(certificate=None)

    def forward(accepted: socket.socket) -> None:
        nonlocal after_bytes
        is_doomed = False
        with contextlib.suppress(OSError), tls.wrap_socket(accepted, server_side=True) as client, anonymous.socket("webhdfs", node) as server:
            for source, data in traffic(client, server):
                after_bytes -= len(data)
                if after_bytes < 0 or (is_doomed and source is server):
                    meanwhile()
                    failed.set()
                if failed.is_set():
                    ended.wait(None if silently else 0)
                    return
                is_doomed |= bool(before_reply_to) and before_reply_to.encode() in data
                (server if source is client else client).sendall(data)

    def accept() -> None:
        with listener:
            while not ended.is_set():
                if select.select([listener], [], [], 0.1)[0]:
                    background(forward, listener.accept()[0])

    with node.host.enter():
        listener = socket.create_server((node.host.address, 0))
    background(accept)
    try:
        yield f"https://{node.host.address}:{listener.getsockname()[1]}"
    finally:
        ended.set()
    assert failed.is_set(), "the command ended before the planned failure"
