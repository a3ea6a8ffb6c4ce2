"""An operator's host on which every node's address leads to a relay that can lose a reply of the admin port."""

import contextlib
import re
import select
import socket
import ssl
import threading
from collections.abc import Iterator

from tests.files.relay import traffic
from tests.harness import Cluster, Node, background
from tests.harness.network import PORTS, Host
from tests.harness.processes import Done


class LossyHost:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.host = cluster, Host.create("10.77.0.200")
        self.host.cut()
        self.host.ip(*(f"address add {node.host.address}/32 dev lo" for node in cluster))
        self._request, self._hidden, self._lost_status = b"", b"", 0
        self._lock = threading.Lock()

    def run(self, script: str, route: str, hidden_field: str = "") -> tuple[Done, int]:
        """Loses the first reply of a route, and returns its status too. The command does not see `hidden_field` in any reply."""
        self._request = re.sub(r"{\w+}", "[^/ ?]+", f"{route}[ ?]").encode()
        self._hidden, self._lost_status = f'"{hidden_field}":'.encode(), 0
        with self.host.enter():
            return self.cluster.admin.run(script), self._lost_status

    @contextlib.contextmanager
    def relaying(self) -> Iterator[None]:
        with self.host.enter():
            listeners = {socket.create_server((node.host.address, node.port(service))): (node, service) for node in self.cluster for service in PORTS}
        ended = threading.Event()

        def accept() -> None:
            while not ended.is_set():
                for listener in select.select(list(listeners), [], [], 0.1)[0]:
                    background(self._relay, listener.accept()[0], *listeners[listener])
            for listener in listeners:
                listener.close()

        background(accept)
        try:
            yield
        finally:
            ended.set()

    def _relay(self, client: socket.socket, node: Node, service: str) -> None:
        with client, contextlib.suppress(OSError), socket.create_connection((node.host.address, node.port(service))) as server:
            if service == "admin":
                self._relay_request(client, server, node)
                return
            for source, data in traffic(client, server):
                (server if source is client else client).sendall(data)

    def _relay_request(self, accepted: socket.socket, dialled: socket.socket, node: Node) -> None:
        """A command sends one request on each connection, and its token names the user."""
        as_node, as_client = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        as_node.load_cert_chain(node.dir / "tls/server.pem", node.dir / "tls/node.key")
        as_client.check_hostname, as_client.verify_mode = False, ssl.CERT_NONE
        request = reply = b""
        with as_node.wrap_socket(accepted, server_side=True) as client, as_client.wrap_socket(dialled) as server:
            for source, data in traffic(client, server):
                if source is client:
                    request = request or data
                    server.sendall(data)
                else:
                    reply += data
            with self._lock:
                if reply and not self._lost_status and re.match(self._request, request):
                    self._lost_status = int(reply.split()[1])
                    return
            client.sendall(reply.replace(self._hidden, self._hidden.upper()))
