"""The default cluster for end-to-end tests: `quorate up --secure`, and clients that show a user's credentials.

    namespaces.enter()
    with SecureCluster(binary) as cluster:
        ann = cluster.add("ann", "etcd:/ann/")
        cluster.shell(ann, "etcdctl put /ann/key value")
        cluster.refused(ann, "etcdctl put /bob/key value", "permission denied")
"""

import contextlib
import http.client
import json
import os
import shlex
import signal
import ssl
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Self

from cluster import alive, wait_until

HOST = "127.0.0.1"
ZOOKEEPER, ETCD, REDIS, MEMBER, GUESTS, ADMIN, S3, WEBHDFS, SENTINEL = 2281, 2379, 6379, 7400, 7600, 8080, 9000, 9870, 26379


@dataclass
class Proof:
    """What a client shows."""

    token: str = ""
    certificate: tuple[Path, Path] | None = None

    @staticmethod
    def of(folder: Path) -> "Proof":
        return Proof((folder / "token").read_text().strip(), (folder / "user.pem", folder / "user.key"))


class Clients:
    """Reaches a cluster with users, whose node `i` is in the temporary directory `dir`, as `ni`."""

    def __init__(self, binary: str) -> None:
        self.binary, self.dir = str(Path(binary).resolve()), Path(tempfile.mkdtemp())
        self.admin = self.dir / "n1" / "admin"
        (self.dir / "bin").mkdir()
        (self.dir / "bin" / "quorate").symlink_to(self.binary)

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
        return self.shell(self.admin, shlex.join(["quorate", *arguments]))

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


class SecureCluster(Clients):
    """Node `i` has the usual ports plus `i - 1`, so this must run inside `namespaces.enter()`."""

    def __init__(self, binary: str, *options: str) -> None:
        """`options` are passed to `quorate up`, such as `--nodes 1` or `--workers 2`."""
        super().__init__(binary)
        self.options = options
        self.up: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        self.start_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop_all()

    def start_all(self) -> None:
        log = self.dir / "up.log"
        with log.open("wb") as out:
            command = [self.binary, "up", "--secure", "--dir", str(self.dir), "--port-offset", "0", *self.options]
            self.up = up = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=out, stderr=out)
        wait_until("the cluster's start", lambda: up.poll() is not None or "Ctrl-C" in log.read_text(), 180)
        assert up.poll() is None, log.read_text()

    def stop_all(self) -> None:
        if self.up:
            pids = self.pids().values()
            self.up.send_signal(signal.SIGINT)
            self.up.wait(60)
            wait_until("the nodes' end", lambda: not any(map(alive, pids)), 60)
        self.up = None

    def pids(self) -> dict[int, int]:
        """The nodes' processes, by id."""
        return {node["id"]: node["pid"] for node in json.loads((self.dir / "cluster.json").read_text())["nodes"]}

    def kill(self, node: int) -> None:
        pid = self.pids()[node]
        os.kill(pid, signal.SIGKILL)
        wait_until(f"the end of node {node}", lambda: not alive(pid))

    def start(self, node: int) -> None:
        self.quorate("node", "start", "--dir", str(self.dir), "--id", str(node))

    def add(self, name: str, *grants: str) -> Path:
        """Adds a user, waits until every running node knows it, and returns its folder."""
        self.quorate("user", "add", name, *(f"--grant={it}" for it in grants))
        self.wait_for_user(name)
        return self.dir / name

    def wait_for_user(self, name: str) -> None:
        proof = Proof.of(self.dir / name)
        ports = [ADMIN + node - 1 for node, pid in self.pids().items() if alive(pid)]
        wait_until(f"{name} on all nodes", lambda: all(self.request(proof, port, "GET", "/roles")[0] != 401 for port in ports), 60)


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
