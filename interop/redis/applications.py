"""Runs Celery, RQ, Sidekiq and Django's cache, each on its own instance, while one of them does its worst to its Redis.

    applications.py --quorate target/release/quorate [NOISY ...]

Each application gets a URL and the CA. It stores a backlog of 100 jobs or sessions, and then does one small job after another.
When its input ends, it must find the whole backlog. It must log no warning, and a plain client beside it, which never retries,
must get no error. Each of the named applications is the noisy one in turn; by default, all are. Ends with `N passed, M failed`.
"""

import argparse
import contextlib
import os
import re
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import redis
from instance_cluster import InstanceCluster, Record, eventually, namespaces, refusal, wait_until, wait_until_busy

FOLDER = Path(__file__).resolve().parent / "clients"
# Job queues must never be evicted.
POLICIES = {"celery": "noeviction", "rq": "noeviction", "sidekiq": "noeviction", "django": "allkeys-lru"}
MAXMEMORY = 16 << 20
COMPLAINT = re.compile(r"WARN|ERROR|CRITICAL|FATAL|Error|Traceback")


class Application:
    def __init__(self, cluster: InstanceCluster, place: str, name: str, url: str) -> None:
        self.name, self.output, self.log = name, cluster.dir / f"{name}.out", cluster.dir / f"{name}.err"
        program = ["ruby", f"{FOLDER}/ruby/sidekiq_application.rb"] if name == "sidekiq" else [f"{place}/python/bin/python", "-B", f"{FOLDER}/python/{name}_application.py"]
        environment = {"PATH": os.environ["PATH"], "REDIS_URL": url, "SSL_CERT_FILE": cluster.ca}
        with self.output.open("w") as output, self.log.open("w") as log:
            self.process = subprocess.Popen(["timeout", "-k", "10", "1200", *program], env=environment, stdin=subprocess.PIPE, stdout=output, stderr=log)

    def rounds(self) -> int:
        return len(self.output.read_text().splitlines())

    def advance(self) -> None:
        """Waits for a round that starts after this call."""
        enough = self.rounds() + 2
        wait_until(f"a round of {self.name}", lambda: self.rounds() >= enough or self.process.poll() is not None, 240)
        assert self.process.poll() is None, f"{self.name} has ended:\n{self.log.read_text()[-3000:]}"

    def finish(self) -> None:
        self.process.communicate()
        log = self.log.read_text()
        assert self.process.returncode == 0 and not COMPLAINT.search(log), f"{self.name} ended with {self.process.returncode}:\n{log[-3000:]}"


def count(client: Any, stop: threading.Event) -> float:
    """Increments a key on one connection, and returns the seconds of the slowest request."""
    expected, slowest = client.incr("bystander"), 0.0
    while not stop.wait(0.05):
        began, expected = time.monotonic(), expected + 1
        assert client.incr("bystander") == expected
        slowest = max(slowest, time.monotonic() - began)
    return slowest


def flood(cluster: InstanceCluster, name: str, url: str) -> None:
    """Writes four times what fits, through all nodes."""

    def write(node: int) -> int:
        client, refused = cluster.client(url, node), 0
        for batch in range(4 * MAXMEMORY // 3 // 500_000):
            pipeline = client.pipeline(False)
            for number in range(50):
                pipeline.set(f"flood:{node}:{batch}:{number}", bytes(10_000))
            errors = [it for it in pipeline.execute(raise_on_error=False) if it is not True]
            assert all(isinstance(it, redis.exceptions.OutOfMemoryError) for it in errors), errors[0]
            refused += len(errors)
        return refused

    with ThreadPoolExecutor() as threads:
        refused = sum(threads.map(write, (1, 2, 3)))
    assert MAXMEMORY / 2 < len(cluster.client(url).keys("flood:*")) * 10_000 < MAXMEMORY * 1.25
    assert bool(refused) == (POLICIES[name] == "noeviction"), refused


def flush(cluster: InstanceCluster, _: str, url: str) -> None:
    client = cluster.client(url)
    assert client.flushall() and client.script_flush() and client.dbsize() == 0


def loop(cluster: InstanceCluster, url: str, meanwhile: Callable[[], None]) -> None:
    client = cluster.client(url)

    with ThreadPoolExecutor() as threads:
        script = threads.submit(refusal, cluster.client(url).eval, "while true do end", 0)
        wait_until_busy(client)
        meanwhile()
        assert client.script_kill() and "killed" in script.result()


def kill(cluster: InstanceCluster, name: str, url: str) -> None:
    for number in range(3):
        assert cluster.client(url).set("before the kill", number)
        cluster.instances.settled(name)
        assert cluster.kill_processes(name) == 3
        eventually("the instance's return", lambda: cluster.client(url).set("probe", 1))
        assert int(cluster.client(url).get("before the kill")) == number


def the_others_notice_nothing(cluster: InstanceCluster, place: str, urls: dict[str, str], noisy: str) -> str:
    stop = threading.Event()
    with ThreadPoolExecutor(len(urls)) as threads, contextlib.ExitStack() as stack:
        stack.callback(stop.set)
        applications = {name: Application(cluster, place, name, url) for name, url in urls.items()}
        for application in applications.values():
            stack.callback(application.process.terminate)
            application.advance()
        applications.pop(noisy).finish()
        counters = [threads.submit(count, cluster.client(urls[name], single_connection_client=True), stop) for name in applications]

        def restarts() -> list[int]:
            return [sum(it["restarts"] for it in cluster.replicas(name)) for name in applications]

        def advance() -> None:
            for application in applications.values():
                application.advance()

        before = restarts()
        for act in (flood, flush, kill):
            act(cluster, noisy, urls[noisy])
            advance()
        loop(cluster, urls[noisy], advance)
        stop.set()
        slowest = max(it.result() for it in counters)
        for application in applications.values():
            application.finish()
        assert restarts() == before
    return ", ".join(f"{name} {it.rounds()} rounds" for name, it in applications.items()) + f"; slowest write {slowest:.2f} s"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("noisy", nargs="*", metavar="NOISY", help=", ".join(POLICIES))
    args, record = parser.parse_args(), Record()
    place = subprocess.check_output([FOLDER / "setup", *POLICIES], text=True).strip()
    namespaces.enter()
    with InstanceCluster(args.quorate) as cluster:
        urls = {name: cluster.create(name, "--maxmemory", str(MAXMEMORY), "--policy", policy) for name, policy in POLICIES.items()}
        for noisy in args.noisy or POLICIES:
            record.case(f"{noisy} floods, flushes, is killed and loops", the_others_notice_nothing, cluster, place, urls, noisy)
        if record.failed:
            print(cluster.logs())
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
