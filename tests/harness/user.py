"""A user of a cluster: credentials, a shell, and a client of each protocol."""

from __future__ import annotations

import contextlib
import dataclasses
import functools
import json
import os
import re
import shlex
import socket
import ssl
import subprocess
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any

from .http import Body, Etcd, Http, Reply, WebHdfs
from .processes import Done, run
from .waiting import PATIENCE_S

if TYPE_CHECKING:
    from .node import Node
    from .nodes import Nodes

    # A node, its id, or an address. None is the first voter without a fault.
    At = Node | int | str | None

_boto_lock = threading.Lock()


@functools.cache
def boto_session() -> Any:
    """A session takes long to load its description of S3. Clients are imported on first use for the same reason."""
    import boto3

    return boto3.Session(region_name="us-east-1")


def exports_in(file: Path) -> dict[str, str]:
    return dict(re.findall(r"export (\w+)=(\S+)", file.read_text())) if file.exists() else {}


@dataclasses.dataclass(frozen=True)
class User:
    """`User()` has no credentials and uses no TLS, and can talk to a rival's address."""

    cluster: Nodes | None = None
    name: str = ""
    # The folder from `user add`. The shell reads its `env` and `s3.env`.
    folder: Path | None = None
    # The shell's working directory.
    home: Path = Path()
    variables: dict[str, str] = dataclasses.field(default_factory=dict)
    ca: Path | None = None
    certificate: tuple[Path, Path] | None = None
    token: str = ""
    s3_key: tuple[str, str] = ("", "")

    def but(self, **changes: Any) -> User:
        """`ann.but(certificate=None)` shows only her token."""
        return dataclasses.replace(self, **changes)

    def with_folder(self, folder: Path) -> User:
        s3 = exports_in(folder / "s3.env")
        user = self.but(folder=folder, s3_key=(s3.get("AWS_ACCESS_KEY_ID", ""), s3.get("AWS_SECRET_ACCESS_KEY", "")))
        if not (folder / "token").exists():
            return user
        return user.but(ca=folder / "ca.pem", certificate=(folder / "user.pem", folder / "user.key"), token=(folder / "token").read_text().strip())

    def reloaded(self) -> User:
        """With the secrets that the folder holds after a rotation."""
        return self.with_folder(self.folder) if self.folder else self

    def through(self, *nodes: Node) -> User:
        """Commands begin at the admin ports of these nodes, in this order. A folder would name all voters."""
        variables = {"QUORATE_CLUSTER": ",".join(node.address("admin") for node in nodes)}
        if self.folder and self.ca:
            files = {"CA": "ca.pem", "CERTIFICATE": "user.pem", "KEY": "user.key", "TOKEN_FILE": "token"}
            variables |= {f"QUORATE_ADMIN_{name}": str(self.folder / file) for name, file in files.items()}
        return self.but(variables=self.variables | variables)

    def _command(self, script: str) -> tuple[list[str], dict[str, Any]]:
        files = [self.folder / name for name in ("env", "s3.env")] if self.folder else []
        lines = [f". {shlex.quote(str(file))}" for file in files if file.exists()]
        lines += [f"export {name}={shlex.quote(value)}" for name, value in self.variables.items()]
        path = f"{self.cluster.dir}/bin:" if self.cluster else ""
        variables = os.environ | {"HOME": str(self.home.absolute()), "PATH": f"{path}/usr/share/zookeeper/bin:{os.environ['PATH']}"}
        return ["bash", "-eo", "pipefail", "-c", "\n".join([*lines, script])], {"cwd": self.home, "env": variables}

    def run(self, script: str, code: int | None = None, **options: Any) -> Done:
        """Runs shell commands up to the first that fails. `quorate` is on the path."""
        command, place = self._command(script)
        return run(*command, code=code, **place | options)

    def shell(self, script: str, **options: Any) -> str:
        """The output of commands that must succeed."""
        return self.run(script, code=0, **options).stdout

    def fails(self, script: str, *causes: str, code: int | None = None) -> str:
        """The commands must fail, and say why. Returns all that they have printed."""
        assert causes or code, "any failure would pass, even a dropped connection"
        done = self.run(script, code)
        printed = done.stdout + done.stderr
        assert done.returncode != 0 and all(cause in printed for cause in causes), f"{script}\nshould fail with {causes}, but ended with {done}"
        return printed

    def spawn(self, line: str, **options: Any) -> subprocess.Popen[str]:
        """Starts one command. By default, both of its outputs go to one pipe."""
        command, place = self._command(f"exec {line}")
        pipes: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        return subprocess.Popen(command, text=True, **pipes | place | options)

    def quorate(self, arguments: str, **options: Any) -> str:
        return self.shell(f"quorate {arguments}", **options)

    def json(self, arguments: str) -> Any:
        return json.loads(self.quorate(f"{arguments} --json"))

    def address(self, service: str, at: At = None) -> str:
        if isinstance(at, str):
            return at
        if at is None or isinstance(at, int):
            assert self.cluster, "a user without a cluster needs an address"
            at = self.cluster.any if at is None else self.cluster[at]
        return at.address("zookeeper_tls" if service == "zookeeper" and self.ca else service)

    def url(self, service: str, at: At = None) -> str:
        return f"{'https' if self.ca else 'http'}://{self.address(service, at)}"

    def tls(self) -> ssl.SSLContext | None:
        if not self.ca:
            return None
        context = ssl.create_default_context(cafile=self.ca)
        if self.certificate:
            context.load_cert_chain(*self.certificate)
        return context

    def socket(self, service: str, at: At = None, timeout: float = PATIENCE_S) -> Any:
        """A bare connection, after the TLS handshake."""
        host, port = self.address(service, at).rsplit(":", 1)
        plain, tls = socket.create_connection((host, int(port)), timeout), self.tls()
        plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return tls.wrap_socket(plain, server_hostname=host) if tls else plain

    def http(self, service: str = "admin", at: At = None, timeout: float = PATIENCE_S) -> Http:
        return Http(self.address(service, at), self.tls(), self.token, timeout)

    def request(self, method: str, path: str, body: Body | dict[str, Any] = None, at: At = None, timeout: float = PATIENCE_S) -> Reply:
        """One request to the admin port."""
        with self.http("admin", at, timeout) as connection:
            return connection.request(method, path, body)

    def etcd(self, at: At = None, timeout: float = PATIENCE_S) -> Etcd:
        return Etcd(self.address("etcd", at), self.tls(), timeout=timeout)

    def webhdfs(self, at: At = None, timeout: float = PATIENCE_S) -> WebHdfs:
        return WebHdfs(self.address("webhdfs", at), self.tls(), self.token, timeout)

    def redis_options(self, at: At = None, instance: str = "") -> dict[str, Any]:
        """The address and the login, as redis-py takes them."""
        host, port = self.address("redis", at).rsplit(":", 1)
        login = {"username": f"{self.name}.{instance}" if instance else self.name, "password": self.token} if self.token else {}
        return {"host": host, "port": int(port), **login, **({"ssl": True, "ssl_ca_certs": str(self.ca)} if self.ca else {})}

    def redis(self, at: At = None, instance: str = "", timeout: float = PATIENCE_S, **options: Any) -> Any:
        """redis-py, without retries."""
        from redis import Redis
        from redis.backoff import NoBackoff
        from redis.retry import Retry

        limits: dict[str, Any] = {"socket_timeout": timeout, "socket_connect_timeout": timeout, "retry": Retry(NoBackoff(), 0)}
        return Redis(**self.redis_options(at, instance) | limits | options)

    def s3(self, at: At = None, timeout: float = PATIENCE_S, **config: Any) -> Any:
        """boto3, without retries."""
        from botocore.config import Config

        limits = {"proxies": {}, "connect_timeout": timeout, "read_timeout": timeout, "retries": {"total_max_attempts": 1}}
        with _boto_lock:
            return boto_session().client("s3", endpoint_url=self.url("s3", at), verify=self.ca and str(self.ca), config=Config(**limits | config),
                                         aws_access_key_id=self.s3_key[0], aws_secret_access_key=self.s3_key[1])

    @contextlib.contextmanager
    def zookeeper(self, *at: At, session_s: float = 30, timeout: float = PATIENCE_S, **options: Any) -> Iterator[Any]:
        """A kazoo session at these nodes, or at any voter."""
        from kazoo.client import KazooClient

        hosts = ",".join(self.address("zookeeper", it) for it in at or (self.cluster.voters if self.cluster else ()))
        tls: dict[str, Any] = {"use_ssl": True, "ca": str(self.ca)} if self.ca else {}
        if self.certificate:
            tls |= {"certfile": str(self.certificate[0]), "keyfile": str(self.certificate[1])}
        # Kazoo shuffles after each pass, so it may retry a silent server first, and wait there until its session expires.
        retries = {"randomize_hosts": False, "connection_retry": {"max_tries": -1, "delay": 0.05, "max_delay": 0.5}}
        client = KazooClient(hosts, timeout=session_s, **tls | retries | options)
        client.start(timeout)
        try:
            yield client
        finally:
            client.stop()
            client.close()
