"""Starts the systems of `bench/compare hdfs` on loopback, with three copies of all data."""

import argparse
import contextlib
import json
import os
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.harness import processes, wait_until

from . import production, s3_systems, systems
from .credentials import USER
from .generators import CURL, run
from .production import HOME
from .redis_compare import Servers, output

TOOLS = Path(__file__).resolve().parent.parent / "target/rivals"
HADOOP_LIB = Path(os.environ.get("HADOOP_LIB", TOOLS / "hadoop/lib"))
LOAD = TOOLS / "webhdfs-load"
MIB = 1 << 20


def build_load(options: argparse.Namespace) -> None:
    TOOLS.mkdir(parents=True, exist_ok=True)
    source = Path(options.rivals, "webhdfs-load.go")
    if not LOAD.exists() or LOAD.stat().st_mtime < source.stat().st_mtime:
        run("go", "build", "-o", LOAD, source)


def install_hadoop(options: argparse.Namespace) -> str:
    """Returns its version."""
    if not HADOOP_LIB.exists():
        run("bash", f"{options.rivals}/hadoop/setup.sh", HADOOP_LIB.parent)
    return next(HADOOP_LIB.glob("hadoop-common-*.jar")).stem.removeprefix("hadoop-common-")


def install(options: argparse.Namespace) -> str:
    """Fetches or builds what is missing, and returns the rivals' versions."""
    build_load(options)
    return f"Apache HDFS {install_hadoop(options)} and {s3_systems.install(options, 'SeaweedFS')}"


def memory_mib(pid: int, field: str = "VmRSS") -> float:
    return processes.memory_bytes(pid, field) / MIB


@dataclass
class WebHdfs(Servers):
    """Running servers. The leading master comes first, and gets the load. Paths start at the user's home."""

    def url(self, path: str, op: str, node: int = 0) -> str:
        return f"{self.credentials.url(self.addresses[node])}/webhdfs/v1{HOME}{path}?op={op}&user.name={USER}"

    def curl(self, *words: str) -> str:
        return run(*CURL, *self.credentials.certificate_flags(), *words)

    def call(self, method: str, url: str, body: bytes | None = None) -> Any:
        with urllib.request.urlopen(urllib.request.Request(url, body, method=method), timeout=60, context=self.credentials.context()) as reply:
            return json.loads(reply.read() or "null")

    def load(self, verb: str, clients: int, limit: str | int) -> dict[str, float]:
        """Runs for a number of operations, or for a time such as `10s`. Files have 1 KiB."""
        before = sum(self.cpu_seconds())
        seen = json.loads(run(LOAD, f"-user={self.credentials.folder or ''}", self.credentials.url(self.addresses[0]), verb, clients, limit))
        return {"ops/s": seen["operations"] / seen["seconds"], "cpu_us": 1e6 * (sum(self.cpu_seconds()) - before) / seen["operations"]}

    def cpu_seconds(self) -> list[float]:
        """Reads the kernel's CPU clock of each process, which is finer than the ticks in /proc."""
        return [time.clock_gettime(~pid << 3 | 2) for pid in self.pids]


@contextlib.contextmanager
def quorate(options: argparse.Namespace) -> Iterator[WebHdfs]:
    with production.started(options.quorate) as cluster:
        yield WebHdfs.of(options, cluster, "files")


@contextlib.contextmanager
def hdfs(options: argparse.Namespace, properties: str = "") -> Iterator[WebHdfs]:
    """Without TLS or a login, because HDFS' secure mode needs Kerberos."""
    offset = systems.free([[8020], range(9870, 9913)], 15_000)
    script = ["env", f"HADOOP_LIB={HADOOP_LIB}", f"HDFS_PROPS={properties}", f"HADOOP_USER_NAME={USER}", "bash", f"{options.rivals}/hdfs-cluster.sh"]
    with tempfile.TemporaryDirectory(dir=options.dir) as folder:
        try:
            run(*script, "start", folder, offset)
            pids = [int(Path(folder, f"{name}.pid").read_text()) for name in ("nn", "dn1", "dn2", "dn3")]
            servers = WebHdfs(options, [f"127.0.0.1:{9870 + offset}"], pids, folder=folder)
            servers.call("PUT", servers.url("", "MKDIRS"))
            yield servers
        finally:
            run(*script, "stop", folder)


@contextlib.contextmanager
def seaweedfs(options: argparse.Namespace) -> Iterator[tuple[str, list[str]]]:
    """Yields the filer's URL, and curl's flags for it. The S3 gateways stay idle."""
    with s3_systems.rival(options, "SeaweedFS") as store:
        filer, flags = store.variables["FILER_URL"], ["--http1.1", *store.credentials.certificate_flags()]
        wait_until("SeaweedFS", lambda: "size" in output("curl", "-sfm", "10", *flags, "-T", __file__, f"{filer}/first"))
        yield filer, flags
