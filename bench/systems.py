"""Starts, inspects and stops the systems under test. Only processes started here are ended.

A system is compared as one of two services: `zk` (ZooKeeper's protocol) or `kv` (etcd's API). The scripts in bench/rivals start
the rivals, with TLS and authentication; production.py starts their counterpart. ETCD_BIN and ZK_CLASSPATH choose other versions than Debian's.
"""

import contextlib
import os
import re
import shutil
import subprocess
import time
from pathlib import Path

from tests.harness.network import is_free

from .credentials import PLAIN, Credentials


def free(spans, start):
    """The first offset, from `start`, at which all port ranges are free."""
    for base in range(start, start + 8000, 50):
        if all(is_free(base + port) for span in spans for port in span):
            return base
    raise RuntimeError("no free range of ports from %d on" % start)


class Running:
    """A running cluster."""

    def __init__(self, system, hosts):
        self.system, self.hosts, self.credentials = system, hosts, system.credentials
        self.quorate, self.service, self.pids = system.binary, system.service, system.pids

    def follower_hosts(self) -> str:
        leader = self.system.leader_pid()
        return ",".join(host for host, pid in zip(self.hosts.split(","), self.pids(), strict=True) if pid != leader)

    def kill_leader(self):
        """`kill -9`."""
        self.system.kill_leader()

    def revive(self):
        self.system.revive()


def first_write(system, hosts, credentials=PLAIN):
    """Waits for the first acknowledged write."""
    end = time.monotonic() + 90
    while time.monotonic() < end:
        # Not `quorate kv put`: that numbers its calls, which only we understand.
        command = [system.binary, "bench", "create", system.service, "--servers", hosts, "--count", "1", *credentials.quorate_flags()]
        # Without a pipe to wait on, Python would notice the exit up to 50 ms late.
        ended = subprocess.run(command, env=credentials.environment(), capture_output=True, text=True, timeout=60)
        if ended.returncode == 0:
            return
        time.sleep(0.01)
    raise RuntimeError("no write was acknowledged by %s within 90 s: %s" % (hosts, ended.stderr))


class System:
    credentials = PLAIN

    @contextlib.contextmanager
    def running(self):
        with self.started():
            hosts = self.hosts()
            first_write(self, hosts, self.credentials)
            yield Running(self, hosts)


class Scripted(System):
    """Started by a script in bench/rivals."""

    def __init__(self, binary, rivals, folder):
        self.binary, self.folder = binary, os.path.join(folder, self.name)
        self.script = os.path.realpath(os.path.join(rivals, self.SCRIPT))
        self.credentials = Credentials.for_rival(Path(folder, self.name + "-tls"))

    @contextlib.contextmanager
    def started(self):
        self.base = free([range(0, 40)], 25000)
        try:
            self.start()
            yield
        finally:
            self.halt()
            shutil.rmtree(self.folder, ignore_errors=True)

    def ask(self, verb, *words):
        return subprocess.run([self.script, verb, self.folder, *words], capture_output=True, text=True, timeout=120).stdout.strip()

    def start(self):
        """Starts a new cluster. If the script fails, its message ends the run."""
        command = [self.script, "start", self.folder, str(self.base)]
        ended = subprocess.run(command, env=os.environ | {"TLS_DIR": str(self.credentials.folder)}, capture_output=True, text=True, timeout=120)
        if ended.returncode:
            raise SystemExit("bench: %s does not start: %s" % (self.name, ended.stderr.strip()))

    def halt(self):
        self.ask("stop")


def debian(package):
    return subprocess.run(["dpkg-query", "-W", "-f", "${Version}", package], capture_output=True, text=True).stdout


class ZooKeeper(Scripted):
    name, service, SCRIPT = "zookeeper", "zk", "zk-ensemble.sh"

    def version(self):
        jars = re.search(r"^(.*)/\*$", os.environ.get("ZK_CLASSPATH", ""))
        found = [re.match(r"zookeeper-([0-9.]+)\.jar", name) for name in os.listdir(jars.group(1))] if jars else []
        versions = [name.group(1) for name in found if name]
        return "Apache ZooKeeper " + (versions[0] if versions else "%s (Debian)" % debian("zookeeper"))

    def hosts(self):
        return ",".join("127.0.0.1:%d" % (self.base + 30 + int(server)) for server in self.servers())

    def servers(self):
        return sorted(name for name in os.listdir(self.folder) if name.isdigit())

    def pid(self, server):
        with open(os.path.join(self.folder, server, "pid")) as file:
            return int(file.read().strip() or 0)

    def pids(self):
        """Covers only running servers."""
        return [pid for pid in map(self.pid, self.servers()) if os.path.exists("/proc/%d/stat" % pid)]

    def leader_pid(self):
        return self.pid(self.ask("leader"))

    def kill_leader(self):
        self.killed = self.ask("kill-leader").split()[0]

    def revive(self):
        self.ask("start-one", self.killed)
        self.ask("wait")


class Etcd(Scripted):
    name, service, SCRIPT = "etcd", "kv", "etcd-cluster.sh"

    def version(self):
        binary = os.environ.get("ETCD_BIN", "etcd")
        said = subprocess.run([binary, "--version"], capture_output=True, text=True).stdout
        version = re.search(r"etcd Version: (\S+)", said)
        return "etcd %s%s" % (version.group(1) if version else "?", "" if "ETCD_BIN" in os.environ else " (Debian)")

    def hosts(self):
        return self.ask("endpoints").replace("https://", "")

    def pids(self):
        return [int(pid) for pid in self.ask("pids").split()]

    def leader_pid(self):
        port = int(self.ask("leader").rsplit(":", 1)[1])
        with open(os.path.join(self.folder, "n%d" % ((port - self.base) // 2 + 1), "pid")) as file:
            return int(file.read())

    def kill_leader(self):
        self.ask("kill-leader")

    def revive(self):
        self.ask("restart-dead")
        first_write(self, self.hosts(), self.credentials)
