"""Kills, stops and cuts off the primary's whole host, while the same connections stay in use (VM-1, VM-3, VM-5, VM-6).

    failover.py --quorate target/release/quorate --rounds 200 --memory 64

Telnet-like clients and a browser's WebSocket talk in the chat room, and redis-py counts in the key/value guest. They connect
once, through n3 and through `quorate guest edge`. Each round moves both primaries to n1 or n2 and takes that host away. In
every other three rounds the host also leads the Raft groups. The chat room is built for WASI preview 2, and the other guest
for preview 1. The script ends with `N passed, M failed`.
"""

import contextlib
import itertools
import re
import statistics
import sys
import threading
import time
import urllib.error
import urllib.request
from collections import Counter, defaultdict
from collections.abc import Callable
from typing import Any

import redis
from guest_cluster import DIRECT, GuestCluster, Lines, Record, arguments, wait_until
from redis.backoff import NoBackoff
from redis.retry import Retry

# isort: split
from browser import Browser

FAULTS = ("kill -9", "SIGSTOP", "cut off")
PORTS = {"chat": 7000, "kv": 7100}
MODULES = {"chat": "chat2.wasm", "kv": "kv.wasm"}
BROWSER_CLIENT = """
window.heard = []; window.said = 0; window.probe = new WebSocket(`ws://${location.host}/`);
probe.onmessage = (message) => heard.push(message.data);
probe.onopen = () => { probe.send("browser"); window.timer = setInterval(() => probe.send(String(++said)), 50); }; true
"""


class Load:
    def __init__(self, cluster: GuestCluster, page: Any, memory_mib: int) -> None:
        self.page, self.stopped = page, threading.Event()
        self.heard: dict[str, list[str]] = {}
        self.talkers: dict[str, Lines] = {}
        self.done: Counter[str] = Counter()
        self.wait_max_s = 0.0
        self.threads: list[threading.Thread] = []
        self.errors: list[object] = []
        with cluster.client(3, port=PORTS["kv"], protocol=2) as client:
            for key in range(memory_mib * 16):
                client.set(f"ballast{key}", b"x" * 65000)
        for way, host in (("n3", cluster.address(3)), ("edge", "127.0.0.1")):
            self.start_talker(f"telnet-{way}", Lines(host, PORTS["chat"]))
            self.start_counter(f"redis-{way}", redis.Redis(host, PORTS["kv"], socket_timeout=60, retry=Retry(NoBackoff(), 0), protocol=2))
        page.go(f"http://{cluster.address(3)}:{PORTS['chat']}/")
        page.wait("the chat page", "location.port && document.readyState === 'complete'", 60)
        page.run(BROWSER_CLIENT)

    def start_talker(self, name: str, lines: Lines) -> None:
        def say(number: int) -> None:
            lines.send(str(number))
            self.listen(name, f"] {name}: {number}")

        assert lines.ask(name).startswith("* welcome")
        self.talkers[name], self.heard[name] = lines, []
        self.repeat(name, say)

    def listen(self, name: str, last: str) -> None:
        while not (line := self.talkers[name].read()).endswith(last):
            self.heard[name].append(line)
        self.heard[name].append(line)

    def start_counter(self, name: str, client: Any) -> None:
        # One connection by itself, since a pool would hide a reconnect. Except with `always`, small replies are relayed, and large ones are gated.
        connection = client.connection_pool.get_connection()

        def count(number: int) -> None:
            value = b"%d," % number * (10_000 if number % 8 == 0 else 1)
            connection.send_packed_command(connection.pack_commands([("INCR", name), ("ECHO", value)]))
            assert [connection.read_response(), connection.read_response()] == [number, value], f"reply {number} from {client} is wrong"

        self.repeat(name, count)

    def repeat(self, name: str, act: Callable[[int], None]) -> None:
        def run() -> None:
            try:
                while not self.stopped.wait(0.005):
                    began = time.monotonic()
                    act(self.done[name] + 1)
                    self.wait_max_s = max(self.wait_max_s, time.monotonic() - began)
                    self.done[name] += 1
            except (AssertionError, OSError, redis.RedisError) as error:
                self.errors.append((name, error))

        self.done[name] = 0
        self.threads.append(threading.Thread(target=run, daemon=True))
        self.threads[-1].start()

    def advance(self) -> float:
        """Waits until every client has been served again. Returns the longest wait for a reply since the last call."""
        before = self.done.copy()
        wait_until("progress of all clients", lambda: self.errors or all(self.done[name] > before[name] + 2 for name in before), 60)
        assert not self.errors, self.errors
        self.page.wait("a message for the browser", f"heard.length > {self.page.run('heard.length')}", 60)
        longest, self.wait_max_s = self.wait_max_s, 0.0
        return longest

    def judge(self) -> str:
        self.stopped.set()
        for thread in self.threads:
            thread.join()
        assert not self.errors, self.errors
        said = self.page.run("clearInterval(timer); probe.send(String(++said)); said")
        self.page.wait("the last message", f"heard.at(-1).endsWith('] browser: {said}')", 60)
        for name in self.talkers:
            self.listen(name, f"] browser: {said}")
        # The first talker was there from the start, and the others must have heard the same since they joined.
        whole, *parts = [*self.heard.values(), self.page.run("heard.slice(1)")]
        assert all(part == whole[-len(part) :] for part in parts), "clients heard different conversations"
        counts: Counter[str] = Counter()
        for number, line in enumerate((line for line in whole if not re.fullmatch(r"\* \S+ joined", line)), 1):
            name = line.split()[1].rstrip(":")
            counts[name] += 1
            assert line == f"[{number}] {name}: {counts[name]}", f"message {number} is {line!r}"
        return f"{counts.total()} chat messages, {self.done['redis-n3'] + self.done['redis-edge']} Redis round trips"


def lead(cluster: GuestCluster, node: int) -> None:
    headers = {"Authorization": "Bearer " + (cluster.scratch / "token").read_text().strip()}
    with contextlib.suppress(urllib.error.HTTPError):  # It may lead already.
        DIRECT.open(urllib.request.Request(f"http://{cluster.address(3)}:8080/lead/{node}", b"", headers), timeout=20).close()


def inject_faults(cluster: GuestCluster, load: Load, rounds: int) -> None:
    figures = defaultdict(list)
    for number, kind in zip(range(rounds), itertools.cycle(FAULTS)):
        victim = 1 + number % 2
        for name in PORTS:
            cluster.protected(name)
            cluster.guest("move", name, "--to", victim)
        lead(cluster, 3 if number // 3 % 2 else victim)
        load.advance()
        with cluster.fault(kind, victim):
            began = time.monotonic()
            reports = [cluster.protected(name) for name in PORTS]
            figures[kind].append((time.monotonic() - began, load.advance(), cluster.protected("kv")["pause_us"] / 1e6))
        assert not any(report["restarts"] for report in reports)
    for kind, rows in figures.items():
        repair, wait, pause = (f"{statistics.median(column):.3f} s (at most {max(column):.3f})" for column in zip(*rows, strict=True))
        print(f"      {kind}, {len(rows)} times: clients waited {wait}, new backup after {repair}, capture took {pause}")
    assert not any("differed" in log.read_text() for log in cluster.folder.glob("*.log")), "a backup diverged"


def transcript(cluster: GuestCluster) -> None:
    cluster.protected("chat")
    cluster.guest("move", "chat", "--to", 1)
    lines, began = Lines(cluster.address(3), PORTS["chat"]), time.monotonic()

    def show(text: str) -> None:
        print(f"      {time.monotonic() - began:6.3f}  {text}")

    def say(text: str) -> None:
        show(f"> {text}")
        show(f"< {lines.ask(text)}")

    say("ada")
    say("the primary is on n1")
    with cluster.fault("kill -9", 1):
        show("  kill -9 of all processes on n1")
        say("still here?")
        report = cluster.protected("chat")
        show(f"  n{report['primary']} is the primary, and n{report['backup']} its new backup")
        say("yes")


def main() -> int:
    parser = arguments(__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--memory", type=int, default=4, help="MiB of data in the key/value guest")
    parser.add_argument("--tls", action="store_true", help="use TLS between the members")
    parser.add_argument("--durability", default="always")
    options = parser.parse_args()
    cluster, record = GuestCluster(options), Record()
    cluster.found(options.tls)
    cluster.run("chat", PORTS["chat"])
    record.case("a session goes on across a failover", transcript, cluster)
    cluster.guest("stop", "chat")
    for name, port in PORTS.items():
        cluster.guest("run", name, cluster.modules / MODULES[name], "--port", port, "--durability", options.durability)
        cluster.protected(name)
        cluster.start_edge(name, port)
    with Browser() as browser, browser.page() as page:
        load = Load(cluster, page, options.memory)
        record.case(f"connections survive {options.rounds} lost primaries", inject_faults, cluster, load, options.rounds)
        record.case("no byte was lost, repeated or reordered", load.judge)
    return int(record.close())


sys.exit(main())
