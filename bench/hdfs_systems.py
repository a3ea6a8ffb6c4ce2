"""Starts the systems of `bench/compare hdfs` on loopback, with three copies of all data."""

import argparse
import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "interop/s3"))
import systems
from redis_compare import Servers, output, running, wait_for
from rivals import PROGRAMS, rival

TOOLS = Path(__file__).resolve().parent.parent / "target/rivals"
HADOOP_LIB = Path(os.environ.get("HADOOP_LIB", TOOLS / "hadoop/lib"))
LOAD = TOOLS / "webhdfs-load"
MIB = 1 << 20


def run(*command: object) -> str:
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=3600, check=False)
    if done.returncode:
        raise RuntimeError(f"{command} failed: {done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout


def build_load(options: argparse.Namespace) -> None:
    TOOLS.mkdir(parents=True, exist_ok=True)
    if not LOAD.exists():
        run("rustc", "--edition", "2021", "-O", "-o", LOAD, f"{options.rivals}/webhdfs-load.rs")


def install(options: argparse.Namespace) -> str:
    """Fetches or builds what is missing, and returns the rivals' versions."""
    build_load(options)
    if not HADOOP_LIB.exists():
        run("bash", f"{options.rivals}/hadoop/setup.sh", HADOOP_LIB.parent)
    weed = run("env", f"RIVALS_HOME={os.environ.get('RIVALS_HOME', PROGRAMS)}", f"{options.rivals}/s3/seaweedfs.sh", "install", TOOLS).strip()
    hadoop = next(HADOOP_LIB.glob("hadoop-common-*.jar")).stem.removeprefix("hadoop-common-")
    return f"Apache HDFS {hadoop} and SeaweedFS {run(weed, 'version').split()[2]}"


def memory_mib(pid: int, field: str = "VmRSS") -> float:
    return int(Path(f"/proc/{pid}/status").read_text().split(f"{field}:")[1].split()[0]) / 1024


@dataclass
class WebHdfs(Servers):
    """Running servers. The leading master comes first, and gets the load."""

    def url(self, path: str, op: str, node: int = 0) -> str:
        return f"http://{self.addresses[node]}/webhdfs/v1{path}?op={op}&user.name=root"

    def call(self, method: str, url: str, body: bytes | None = None) -> Any:
        with urllib.request.urlopen(urllib.request.Request(url, body, method=method), timeout=60) as reply:
            return json.loads(reply.read() or "null")

    def load(self, verb: str, clients: int, limit: str | int) -> dict[str, float]:
        """Runs for a number of operations, or for a time such as `10s`. Files have 1 KiB."""
        before = sum(self.cpu_seconds())
        line = run(LOAD, f"http://{self.addresses[0]}", verb, clients, limit, 1024)
        seen = {name: float(value) for name, value in re.findall(r"(\S+)=([\d.]+)", line)}
        return seen | {"cpu_us": 1e6 * (sum(self.cpu_seconds()) - before) / seen["ops"]}

    def cpu_seconds(self) -> list[float]:
        """Reads the kernel's CPU clock of each process, which is finer than the ticks in /proc."""
        return [time.clock_gettime(~pid << 3 | 2) for pid in self.pids]


@contextlib.contextmanager
def quorate(options: argparse.Namespace) -> Iterator[WebHdfs]:
    offset = systems.free([range(base, base + 3) for base in (*systems.PORT_BASES, 9870)], 15_000)
    with tempfile.TemporaryDirectory(dir=options.dir) as folder:
        log = Path(folder, "up.log")
        with running([options.quorate, "up", "--dir", folder, "--port-offset", str(offset)], log):
            wait_for("Quorate", lambda: "nodes serve" in log.read_text())
            nodes = json.loads(Path(folder, "cluster.json").read_text())["nodes"]
            fs = [options.quorate, "fs", "--servers", nodes[0]["webhdfs"]]
            run(*fs, "put", log, "/")
            wait_for("the masters' leader", lambda: json.loads(output(*fs, "health", "--json"))["leader"])
            leader = json.loads(output(*fs, "health", "--json"))["leader"]
            nodes.sort(key=lambda node: node["id"] != leader)
            yield WebHdfs(options, [it["webhdfs"] for it in nodes], [it["pid"] for it in nodes], zookeeper=nodes[0]["zookeeper"], folder=folder)


@contextlib.contextmanager
def hdfs(options: argparse.Namespace, properties: str = "") -> Iterator[WebHdfs]:
    offset = systems.free([[8020], range(9870, 9913)], 15_000)
    script = ["env", f"HADOOP_LIB={HADOOP_LIB}", f"HDFS_PROPS={properties}", "HADOOP_USER_NAME=root", "bash", f"{options.rivals}/hdfs-cluster.sh"]
    with tempfile.TemporaryDirectory(dir=options.dir) as folder:
        try:
            run(*script, "start", folder, offset)
            pids = [int(Path(folder, f"{name}.pid").read_text()) for name in ("nn", "dn1", "dn2", "dn3")]
            yield WebHdfs(options, [f"127.0.0.1:{9870 + offset}"], pids, folder=folder)
        finally:
            run(*script, "stop", folder)


@contextlib.contextmanager
def seaweedfs(options: argparse.Namespace) -> Iterator[str]:
    """Yields the filer's URL. The S3 gateways stay idle."""
    with rival(Path(options.rivals, "s3/seaweedfs.sh")) as server:
        filer = server["FILER_URL"]
        wait_for("SeaweedFS", lambda: "size" in output("curl", "-sfm", "10", "-T", __file__, f"{filer}/first"))
        yield filer
