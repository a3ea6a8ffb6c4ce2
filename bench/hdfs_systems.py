"""Starts HDFS or Quorate's files on loopback, with three copies of all data."""

import argparse
import contextlib
import json
import os
import tempfile
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.harness import MIB

from . import production, systems
from .credentials import USER
from .generators import run
from .production import HOME
from .redis_systems import Servers

TOOLS = Path(__file__).resolve().parent.parent / "target/rivals"
HADOOP_LIB = Path(os.environ.get("HADOOP_LIB", TOOLS / "hadoop/lib"))


def install_hadoop(options: argparse.Namespace) -> str:
    """Returns its version."""
    if not HADOOP_LIB.exists():
        run("bash", f"{options.rivals}/hadoop/setup.sh", HADOOP_LIB.parent)
    return next(HADOOP_LIB.glob("hadoop-common-*.jar")).stem.removeprefix("hadoop-common-")


@contextlib.contextmanager
def local_file(options: argparse.Namespace, size: int) -> Iterator[str]:
    with tempfile.NamedTemporaryFile(dir=options.dir, buffering=0) as file:
        block = os.urandom(MIB)
        file.writelines(block[: size - at] for at in range(0, size, MIB))
        os.fsync(file.fileno())
        yield file.name


@dataclass
class WebHdfs(Servers):
    """Running servers. The leading master comes first, and gets the load. Paths start at the user's home."""

    def url(self, path: str, op: str, node: int = 0) -> str:
        return f"{self.credentials.url(self.addresses[node])}/webhdfs/v1{HOME}{path}?op={op}&user.name={USER}"

    def call(self, method: str, url: str, body: bytes | None = None) -> Any:
        with urllib.request.urlopen(urllib.request.Request(url, body, method=method), timeout=60, context=self.credentials.context()) as reply:
            return json.loads(reply.read() or "null")


@contextlib.contextmanager
def quorate(binary: str) -> Iterator[WebHdfs]:
    with production.started(binary) as cluster:
        yield WebHdfs.of(cluster, "files")


@contextlib.contextmanager
def hdfs(options: argparse.Namespace) -> Iterator[WebHdfs]:
    """Without TLS or a login, because HDFS' secure mode needs Kerberos."""
    offset = systems.free([[8020], range(9870, 9913)], 15_000)
    script = ["env", f"HADOOP_LIB={HADOOP_LIB}", f"HADOOP_USER_NAME={USER}", "bash", f"{options.rivals}/hdfs-cluster.sh"]
    with tempfile.TemporaryDirectory(dir=options.dir) as folder:
        try:
            run(*script, "start", folder, offset)
            pids = [int(Path(folder, f"{name}.pid").read_text()) for name in ("nn", "dn1", "dn2", "dn3")]
            servers = WebHdfs([f"127.0.0.1:{9870 + offset}"], pids, folder=folder)
            servers.call("PUT", servers.url("", "MKDIRS"))
            yield servers
        finally:
            run(*script, "stop", folder)
