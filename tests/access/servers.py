"""An HTTPS server that does not belong to the cluster."""

import contextlib
import http.server
import ssl
from collections.abc import Iterator

from tests.harness import background

from .authority import Pair


@contextlib.contextmanager
def serve_page(host: str, certificate: Pair, content: str) -> Iterator[tuple[str, list[str]]]:
    """Answers every request with the same page. Gives its address, and the heads of the requests so far."""
    heard: list[str] = []

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            heard.append(self.requestline + str(self.headers))
            self.send_response(200)
            self.send_header("Content-Type", "text/html")
            self.send_header("Content-Length", str(len(content)))
            self.end_headers()
            self.wfile.write(content.encode())

        do_POST = do_GET

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*certificate)
    with http.server.ThreadingHTTPServer((host, 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        background(server.serve_forever)
        try:
            yield f"{host}:{server.server_port}", heard
        finally:
            server.shutdown()
