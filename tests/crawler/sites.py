"""Web servers on loopback, whose pages a test defines."""

import collections
import http.server
import ssl
import sys
import threading
import traceback
from typing import Any

from tests.harness import background, verdict


class Site(verdict.Watched):
    """Each page is a body, a triple of status, headers and body, or a function of the request that returns either."""

    def __init__(self, pages: dict[str, Any], host: str = "127.0.0.1", tls: ssl.SSLContext | None = None, port: int = 0) -> None:
        self.pages, self.server = pages, Server((host, port), Handler)
        self.requests: collections.Counter[str] = collections.Counter()
        self.server.site, self.port = self, self.server.server_port
        self.url = f"{'https' if tls else 'http'}://{host}:{self.port}"
        if tls:
            self.server.socket = tls.wrap_socket(self.server.socket, server_side=True)

    def open(self) -> None:
        background(self.server.serve_forever, 0.05)

    def close(self) -> None:
        self.server.shutdown()
        self.server.server_close()


def serve(pages: dict[str, Any], **options: Any) -> Site:
    """Starts a site that lasts until the test ends."""
    return Site(pages, **options).__enter__()


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128
    site: Site

    def handle_error(self, request: object, client_address: object) -> None:
        # Clients are killed on purpose.
        if not isinstance(sys.exception(), ConnectionError):
            verdict.report(f"a page has failed:\n{traceback.format_exc()}")


class Handler(http.server.BaseHTTPRequestHandler):
    lock = threading.Lock()
    server: Server

    def do_GET(self) -> None:
        site = self.server.site
        with self.lock:
            site.requests[self.path] += 1
        page = site.pages.get(self.path, site.pages.get("*", (404, {}, "")))
        page = page(self) if callable(page) else page
        status, headers, body = (200, {}, page) if isinstance(page, str) else page
        content = body.encode() if isinstance(body, str) else body
        self.send_response(status)
        for name, value in {"Content-Type": "text/html", "Content-Length": len(content), "Connection": "close", **headers}.items():
            self.send_header(name, str(value))
        self.end_headers()
        self.wfile.write(content)

    do_PUT = do_POST = do_GET

    def log_message(self, format: str, *arguments: object) -> None:
        pass


def links(*targets: object) -> str:
    return "".join(f'<a href="{target}">link</a>\n' for target in targets)


def moved(target: str) -> tuple[int, dict[str, str], str]:
    return 301, {"Location": target}, ""


def tree(pages: int) -> dict[str, str]:
    """A binary tree whose leaves link back."""
    return {"/": links(1), **{f"/{n}": links(*(child if child < pages else "/" for child in (2 * n, 2 * n + 1))) for n in range(1, pages)}}
