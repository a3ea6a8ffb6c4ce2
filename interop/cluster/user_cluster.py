"""A voter that `quorate init` has made and a worker that has joined it, and clients that show a user's credentials."""

import contextlib
import http.client
import json
import os
import ssl
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Self

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from cluster import wait_until

HOST = "127.0.0.1"
ZOOKEEPER, ETCD, REDIS, MEMBER, GUESTS, ADMIN, S3, WEBHDFS, SENTINEL = 2281, 2379, 6379, 7400, 7600, 8080, 9000, 9870, 26379
WORKER = 100


@dataclass
class Proof:
    """What a client shows."""

    token: str = ""
    certificate: tuple[Path, Path] | None = None

    @staticmethod
    def of(folder: Path) -> "Proof":
        return Proof((folder / "token").read_text().strip(), (folder / "user.pem", folder / "user.key"))


class UserCluster:
    """Must run inside `namespaces.enter()`, since it takes the usual ports."""

    def __init__(self, binary: str, *options: str) -> None:
        """`options` are passed to `init`."""
        self.options = options
        self.binary, self.dir = str(Path(binary).resolve()), Path(tempfile.mkdtemp())
        self.processes: list[subprocess.Popen[bytes]] = []
        self.admin = self.dir / "n1" / "admin"
        (self.dir / "bin").mkdir()
        (self.dir / "bin" / "quorate").symlink_to(self.binary)

    def __enter__(self) -> Self:
        self.start("n1", "init", "--voters", "1", *self.options)
        wait_until("the first node", lambda: self.is_healthy(ADMIN), 120, 0.2)
        self.start("n2", "join", self.quorate("invite", "--role", "worker").strip(), "--port-offset", str(WORKER))
        wait_until("the worker", lambda: self.is_healthy(ADMIN + WORKER), 120, 0.2)
        return self

    def __exit__(self, *_: object) -> None:
        for process in self.processes:
            process.kill()
            process.wait()

    def start(self, name: str, *arguments: str) -> None:
        with (self.dir / f"{name}.log").open("ab") as log:
            command = [self.binary, *arguments, "--dir", str(self.dir / name), "--advertise", HOST]
            self.processes.append(subprocess.Popen(command, stdout=log, stderr=log))

    def is_healthy(self, port: int) -> bool:
        assert all(process.poll() is None for process in self.processes), [log.read_text() for log in self.dir.glob("*.log")]
        with contextlib.suppress(OSError):
            return self.request(Proof(), port, "GET", "/health")[0] == 200
        return False

    def run(self, folder: Path, script: str) -> subprocess.CompletedProcess[str]:
        """Runs shell commands that know nothing but a user's folder."""
        variables = {"PATH": f"{self.dir}/bin:/usr/share/zookeeper/bin:{os.environ['PATH']}", "HOME": str(self.dir)}
        command = ["bash", "-ec", f'. "$1/env"\n{script}', "bash", str(folder)]
        return subprocess.run(command, cwd=self.dir, env=variables, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300, check=False)

    def shell(self, folder: Path, script: str) -> str:
        done = self.run(folder, script)
        assert done.returncode == 0, (script, done.stdout, done.stderr)
        return done.stdout

    def refused(self, folder: Path, script: str, cause: str) -> None:
        done = self.run(folder, script)
        assert done.returncode != 0 and cause in done.stdout + done.stderr, (script, done.stdout, done.stderr)

    def quorate(self, *arguments: str) -> str:
        return self.shell(self.admin, " ".join(["quorate", *(f"'{it}'" for it in arguments)]))

    def add(self, name: str, *grants: str) -> Path:
        """Adds a user, and waits until the worker knows it too."""
        self.quorate("user", "add", name, *(f"--grant={it}" for it in grants))
        wait_until(f"{name} on the worker", lambda: self.request(Proof.of(self.dir / name), ADMIN + WORKER, "GET", "/roles")[0] == 200, 60)
        return self.dir / name

    def context(self, proof: Proof) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=self.admin / "ca.pem")
        if proof.certificate:
            context.load_cert_chain(*proof.certificate)
        return context

    def connect(self, proof: Proof, port: int) -> http.client.HTTPSConnection:
        return http.client.HTTPSConnection(HOST, port, timeout=90, context=self.context(proof))

    def request(self, proof: Proof, port: int, method: str, path: str, body: object = None) -> tuple[int, bytes]:
        with contextlib.closing(self.connect(proof, port)) as connection:
            return exchange(connection, proof.token, method, path, b"" if body is None else json.dumps(body).encode())


def exchange(connection: http.client.HTTPConnection, token: str, method: str, path: str, body: bytes) -> tuple[int, bytes]:
    """A connection that the server ends without an answer has the status 401."""
    try:
        connection.request(method, path, body, {"Authorization": f"Bearer {token}"} if token else {})
        reply = connection.getresponse()
    except (ssl.SSLError, ConnectionResetError, BrokenPipeError):
        connection.close()
        return 401, b""
    if reply.getheader("content-type") == "text/event-stream":
        connection.close()
        return reply.status, b""
    content = reply.read()
    if body:
        connection.close()  # The server may not have read it.
    return reply.status, content
