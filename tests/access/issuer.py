"""An OpenID issuer whose keys and tokens a test controls."""

import base64
import contextlib
import http.server
import itertools
import json
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.harness import run, tools

OPENSSL = tools.Program("openssl", "openssl")
AUDIENCE = "quorate-test"


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def make_certificate(folder: Path) -> None:
    """Writes ca.pem, and server.pem with server.key for 127.0.0.1."""
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
    run(*request, "-subj", "/CN=ca", "-keyout", "ca.key", "-out", "ca.pem", cwd=folder)
    run(*request, "-subj", "/CN=issuer", "-keyout", "server.key", "-out", "server.pem", "-CA", "ca.pem", "-CAkey", "ca.key",
        "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE", cwd=folder)


class Issuer:
    def __init__(self, folder: Path, url: str = "https://issuer.example") -> None:
        self.folder, self.url, self.is_down = folder, url, False
        self._numbers = itertools.count()
        folder.mkdir(exist_ok=True)
        self.rotate()

    def rotate(self) -> None:
        """Replaces the key, also in the file `jwks.json`."""
        self._key = self.folder / f"{next(self._numbers)}.key"
        run("openssl", "genrsa", "-out", self._key, "2048")
        modulus = bytes.fromhex(run("openssl", "rsa", "-in", self._key, "-noout", "-modulus").stdout.split("=")[1])
        key = {"kty": "RSA", "use": "sig", "kid": self._key.stem, "n": encoded(modulus), "e": "AQAB"}
        (self.folder / "jwks.json").write_text(json.dumps({"keys": [key]}))

    def token(self, **claims: object) -> str:
        usual = {"iss": self.url, "aud": AUDIENCE, "sub": "job", "exp": int(time.time()) + 600}
        text = ".".join(encoded(json.dumps(it).encode()) for it in ({"alg": "RS256", "kid": self._key.stem}, usual | claims))
        signed = subprocess.run(["openssl", "dgst", "-sha256", "-sign", self._key], input=text.encode(), capture_output=True, check=True)
        return f"{text}.{encoded(signed.stdout)}"

    def token_file(self, **claims: object) -> Path:
        path = self.folder / "token"
        path.write_text(self.token(**claims) + "\n")
        return path

    @property
    def flags(self) -> str:
        """Those of `issuer add` with which the nodes never ask the issuer."""
        return f"{self.url} --audience {AUDIENCE} --jwks {self.folder}/jwks.json"

    @contextlib.contextmanager
    def serving(self) -> Iterator[None]:
        """Serves discovery and the keys on loopback, which changes `url`."""
        issuer = self

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                discovery = json.dumps({"issuer": issuer.url, "jwks_uri": f"{issuer.url}/keys"})
                body = ((issuer.folder / "jwks.json").read_text() if self.path == "/keys" else discovery).encode()
                self.send_response(503 if issuer.is_down else 200)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: Any) -> None:
                pass

        make_certificate(self.folder)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.folder / "server.pem", self.folder / "server.key")
        with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
            server.socket = context.wrap_socket(server.socket, server_side=True)
            self.url = f"https://127.0.0.1:{server.server_port}"
            threading.Thread(target=server.serve_forever, daemon=True).start()
            try:
                yield
            finally:
                server.shutdown()
