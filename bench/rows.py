"""The workloads of the comparison and their measurements.

A row marked `alone` takes minutes. It runs once, on a fresh cluster."""

import functools
import json
import os
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

from .systems import Running

ROOT = Path(__file__).resolve().parents[1]
DEBIAN_ZOOKEEPER = "/usr/share/java/zookeeper.jar"


@dataclass
class Load:
    """A closed loop of `quorate bench zk` or `kv`."""

    name: str
    title: str
    clients: int
    in_flight: int
    size: int
    reads: int
    more: tuple = ()
    alone = False

    def measure(self, running, seconds):
        return figures(running, [
            running.service, "--clients", str(self.clients), "--in-flight", str(self.in_flight), "--size", str(self.size),
            "--reads", str(self.reads), "--duration", str(seconds), "--warmup", "1", *self.more,
        ])


@dataclass
class Watchers:
    """`quorate bench watch`: the delay between a write and its watch events."""

    name: str
    title: str
    watchers: int
    # One write in a few hundred hits a disk stall, which would dominate p99 in a small sample.
    seconds_min: int = 20
    alone = False

    def measure(self, running, seconds):
        seconds = max(seconds, self.seconds_min)
        seen = figures(running, ["watch", "--watchers", str(self.watchers), "--writes", "20", "--duration", str(seconds)])
        # The rate is fixed, so it is not a result.
        del seen["ops"]
        return seen


def bench(running, words):
    pids = ",".join(map(str, running.pids()))
    command = [running.quorate, "bench", *words, "--servers", running.hosts, "--pids", pids, "--json", *running.credentials.quorate_flags()]
    ended = subprocess.run(command, env=running.credentials.environment(), capture_output=True, text=True, timeout=900)
    if not ended.stdout:
        raise RuntimeError("no figures for %s: %s" % (" ".join(words), ended.stderr.strip()))
    return json.loads(ended.stdout)


def figures(running, words):
    seen = bench(running, words)
    return {
        "ops": seen["operations_per_second"],
        "p50_ms": seen["p50_ms"],
        "p99_ms": seen["p99_ms"],
        "errors": seen["errors"],
        "server_cpu_us_per_op": 1e6 * seen["servers_cpu_seconds"] / max(1, seen["operations"]),
        "generator_cpu_s": seen["generator_cpu_seconds"],
    }


@dataclass
class Failover:
    """One writer on the rival's own client, while the leader is killed with -9 or stopped for a while.

    The writer is given the other two servers, and prints `ready` after its first write. Once its input ends, it continues until a write is
    acknowledged. Then it prints the longest time between two acknowledgements, and the numbers of errors and lost writes."""

    name: str
    title: str
    stopped: bool = False
    alone = False

    def measure(self, running: Running, _: int) -> dict[str, float]:
        command = [*stock_writer(running), running.follower_hosts()]
        variables = running.credentials.environment()
        with subprocess.Popen(command, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as writer:
            try:
                if writer.stdout.readline() != "ready\n":
                    raise RuntimeError(f"{' '.join(command)} could not write")
                time.sleep(1.5)
                if self.stopped:
                    running.stop_leader()
                    time.sleep(5)
                    running.go_on()
                else:
                    running.kill_leader()
                time.sleep(2)
                seen = json.loads(writer.communicate(timeout=120)[0])
            finally:
                writer.kill()
        if not self.stopped:
            running.revive()
        return seen


def stock_writer(running: Running) -> list[str]:
    """The command of a writer in bench/outage."""
    if running.service == "kv":
        return [etcd_writer()]
    # The manifest of Debian's jar omits parts of Netty.
    debian = ":".join([DEBIAN_ZOOKEEPER, *(f"/usr/share/java/netty-{it}.jar" for it in ("codec", "resolver", "transport-native-unix-common"))])
    return ["java", *running.credentials.zookeeper_flags(), "-cp", os.environ.get("ZK_CLASSPATH", debian), f"{ROOT}/bench/outage/Outage.java"]


@functools.cache
def etcd_writer() -> str:
    """Builds the program, unless ETCD_WRITER names it."""
    return os.environ.get("ETCD_WRITER") or subprocess.check_output([ROOT / ".ci/setup-clients", "etcd-go"], text=True).strip() + "/etcd-go/outage"


@dataclass
class Entries:
    """Many small entries: creation rate, memory use and restart time."""

    name: str
    title: str
    count: int
    # Data from earlier loads would distort the results.
    alone = True

    def measure(self, running, _):
        seen = bench(running, ["create", running.service, "--count", str(self.count)])
        return {
            "ops": seen["per_second"],
            "resident_mib": seen["resident_after"] / 2**20,
            "seconds": running.restart(),
        }


@dataclass
class Overwrites:
    """Memory after many puts to the same 1,000 keys, without compaction."""

    name: str
    title: str
    count: int
    alone = True

    def measure(self, running: Running, _: int) -> dict[str, float]:
        flags = "kv --clients 24 --in-flight 32 --keys 1000 --duration 1 --warmup 0"
        puts = 0
        while puts < self.count:
            # Each run first writes every key once.
            puts += 1000 + bench(running, flags.split())["operations"]
        return {"puts": puts, "resident_mib": running.resident_mib()}


def rows(service, entries):
    """The rows of a service."""
    overwrites = Overwrites("overwrites", f"{entries:,} puts of 256 B to 1,000 keys", entries)
    return (ZK if service == "zk" else [*KV, overwrites]) + [Entries("entries", "{:,} entries of 100 B".format(entries), entries)]


SERIALIZABLE = ("--serializable",)
KUBERNETES = ("--kubernetes", "--keys", "2000")
WARM_UP = Load("warm-up", "", 24, 32, 100, 50)
ZK = [
    Load("write-1", "setData 100 B, 1 client", 1, 1, 100, 0),
    Load("write-100", "setData 100 B, 24 clients x 32", 24, 32, 100, 0),
    Load("read-100", "getData 100 B, 24 clients x 32", 24, 32, 100, 100),
    Load("mixed-50", "half reads, 24 clients x 32", 24, 32, 100, 50),
    Load("mixed-90", "90 % reads, 24 clients x 32", 24, 32, 100, 90),
    # This load comes last, because the loads share their znodes, and a read returns what the previous load wrote.
    Load("write-1k", "setData 1 KiB, 24 clients x 32", 24, 32, 1024, 0),
    Failover("failover", "leader killed with -9"),
    Failover("failover-stop", "leader stopped for 5 s", stopped=True),
]
KV = [
    Load("put-1", "put 256 B, 1 client", 1, 1, 256, 0),
    Load("put-100", "put 256 B, 100 clients", 100, 1, 256, 0),
    Load("put-1000", "put 256 B, 1,000 clients", 1000, 1, 256, 0),
    Load("get-100", "linearizable get, 100 clients", 100, 1, 256, 100),
    Load("get-1000", "linearizable get, 1,000 clients", 1000, 1, 256, 100),
    Load("serializable-100", "serializable get, 100 clients", 100, 1, 256, 100, SERIALIZABLE),
    Load("serializable-1000", "serializable get, 1,000 clients", 1000, 1, 256, 100, SERIALIZABLE),
    Load("mixed-90", "90 % reads, 100 clients", 100, 1, 256, 90),
    Watchers("watch", "events to 1,000 watchers, 20 a second", 1000),
    Failover("failover", "leader killed with -9"),
    Failover("failover-stop", "leader stopped for 5 s", stopped=True),
    Load("kubernetes-update", "Kubernetes' update of 2 KiB, 100 clients", 100, 1, 2048, 0, KUBERNETES),
    Load("kubernetes-get", "Kubernetes' get of 2 KiB, 100 clients", 100, 1, 2048, 100, KUBERNETES),
]
