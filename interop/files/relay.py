"""A relay to a node that makes the node seem to die at an exact point."""

import contextlib
import math
import select
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator


@contextlib.contextmanager
def failing_node(address: str, after_bytes: float = math.inf, before_reply_to: bytes = b"", meanwhile: Callable[[], object] = lambda: None) -> Iterator[str]:
    """Yields the relay's address. It dies after so many bytes, or when the node answers a request that contains the given text.
    `meanwhile` runs just before the client notices."""
    host, port = address.split(":")
    dead = threading.Event()

    def forward(client: socket.socket, node: socket.socket) -> None:
        nonlocal after_bytes
        is_doomed = False
        while True:
            source = select.select([client, node], [], [])[0][0]
            data = source.recv(65536)
            after_bytes -= len(data)
            if after_bytes < 0 or (is_doomed and source is node):
                meanwhile()
                dead.set()
            if dead.is_set() or not data:
                return
            is_doomed |= bool(before_reply_to) and before_reply_to in data
            (node if source is client else client).sendall(data)

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with contextlib.suppress(OSError), self.request as client, socket.create_connection((host, int(port))) as node:
                forward(client, node)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.02]).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}"
        finally:
            server.shutdown()
    assert dead.is_set(), "the command ended before the planned failure"
