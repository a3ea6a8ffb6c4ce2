"""The primary's whole host fails, while the same connections stay in use.

Telnet-like clients and a browser's WebSocket talk in the chat room, and other clients count in the key/value guest. They connect
once, through n3 and through `quorate guest edge`. The chat room is built for WASI preview 2, and the other guest for preview 1.
"""

import re
import statistics
import threading
import time
from collections import Counter, defaultdict
from functools import partial

import pytest

from tests.cluster.groups import lead
from tests.harness import PATIENCE_S, background, faults, tools, wait_until
from tests.harness.browser import Browser
from tests.workloads.guests import connect

from .replicas import MODULES, add_ballast, assert_no_divergence, edge, protected

PORTS = {"chat2": 4000, "kv": 7100}
BROWSER_CLIENT = """
window.heard = []; window.said = 0; window.probe = new WebSocket(`ws://${location.host}/`);
probe.onmessage = (message) => heard.push(message.data);
probe.onopen = () => { probe.send("browser"); window.timer = setInterval(() => probe.send(String(++said)), 100); }; true
"""


class Clients:
    """Unlike the clients of a workload, these fail the test if a connection breaks."""

    def __init__(self, page):
        self.page, self.stopping = page, threading.Event()
        self.talkers, self.heard, self.rounds, self.threads = {}, {}, {}, []
        self.wait_max_s = 0.0

    def add(self, name, chat, kv):
        assert chat.ask(name).startswith("* welcome")
        self.talkers[name], self.heard[name] = chat, []
        for act in (partial(self.talk, name), partial(self.count, name, kv)):
            self.rounds[act] = 0
            self.threads.append(background(self.repeat, act))

    def talk(self, name, number):
        self.talkers[name].send(str(number))
        self.listen(name, f"] {name}: {number}")

    def listen(self, name, last):
        while not (line := self.talkers[name].read()).endswith(last):
            self.heard[name].append(line)
        self.heard[name].append(line)

    def count(self, name, kv, number):
        # Except with `always`, small replies are relayed, and large ones are gated.
        value = f"{number}," * (10_000 if number % 8 == 0 else 1)
        kv.send(f"INCR {name}\r\n*2\r\n$4\r\nECHO\r\n${len(value)}\r\n{value}")
        assert [kv.read() for _ in range(3)] == [f":{number}", f"${len(value)}", value]

    def repeat(self, act):
        while not self.stopping.wait(0.02):
            began = time.monotonic()
            act(self.rounds[act] + 1)
            self.wait_max_s = max(self.wait_max_s, time.monotonic() - began)
            self.rounds[act] += 1

    def wait_for_progress(self):
        """Returns the longest wait for a reply since the last call."""
        before = self.rounds.copy()
        wait_until("progress of all clients", lambda: all(self.rounds[it] > before[it] + 2 for it in before))
        self.page.wait("a message for the browser", f"heard.length > {self.page.run('heard.length')}", PATIENCE_S)
        longest, self.wait_max_s = self.wait_max_s, 0.0
        return longest

    def verify(self):
        self.stopping.set()
        for thread in self.threads:
            thread.result()
        said = self.page.run("clearInterval(timer); probe.send(String(++said)); said")
        self.page.wait("the last message", f"heard.at(-1).endsWith('] browser: {said}')", PATIENCE_S)
        for name in self.talkers:
            self.listen(name, f"] browser: {said}")
        # The first talker was there from the start, and the others must have heard the same since they joined.
        whole, *parts = [*self.heard.values(), self.page.run("heard.slice(1)")]
        assert all(part == whole[-len(part) :] for part in parts), "clients have heard different conversations"
        counts = Counter()
        for number, line in enumerate((line for line in whole if not re.fullmatch(r"\* \S+ joined", line)), 1):
            name = line.split()[1].rstrip(":")
            counts[name] += 1
            assert line == f"[{number}] {name}: {counts[name]}"


def fail_primaries(cluster, ann, clients, rounds):
    """Each round moves both primaries to n1 or n2, and takes that host away. In every other three rounds, it also leads the Raft groups."""
    figures = defaultdict(list)
    for number, fault in enumerate(faults.in_turn(rounds)):
        victim = cluster[1 + number % 2]
        for name in PORTS:
            protected(cluster, name)
            ann.quorate(f"guest move {name} --to {victim.id}")
        lead(cluster[3] if number // 3 % 2 else victim)
        clients.wait_for_progress()
        with fault(victim):
            began = time.monotonic()
            assert not any(protected(cluster, name)["restarts"] for name in PORTS)
            figures[fault.__name__].append((time.monotonic() - began, clients.wait_for_progress(), protected(cluster, "kv")["pause_us"] / 1e6))
    for kind, rows in figures.items():
        repair, wait, pause = (f"{statistics.median(column):.3f} s (at most {max(column):.3f})" for column in zip(*rows, strict=True))
        print(f"{kind}, {len(rows)} times: clients waited {wait}, new backup after {repair}, capture took {pause}")


@pytest.mark.needs(tools.GUESTS, tools.CHROMIUM)
@pytest.mark.parametrize(("rounds", "mebibytes", "durability"), [
    (3, 4, "always"),
    pytest.param(6, 4, "memory", marks=pytest.mark.release),
    pytest.param(200, 64, "always", marks=pytest.mark.long),
])
def test_no_byte_is_lost_repeated_or_reordered_when_primaries_fail(cluster, ann, scaled, rounds, mebibytes, durability):
    """VM-1, VM-3, VM-5, VM-6"""
    for name, port in PORTS.items():
        ann.quorate(f"guest run {name} {MODULES}/{name}.wasm --port {port} --durability {durability}")
        protected(cluster, name)
    with connect(cluster[3], PORTS["kv"]) as kv:
        add_ballast(kv, scaled(mebibytes))
    with (
        edge(ann, "chat2", PORTS["chat2"]) as chat,
        edge(ann, "kv", PORTS["kv"], f"--nodes {cluster.addresses('guests')}") as kv,
        Browser() as browser,
        browser.page() as page,
    ):
        page.go(f"http://{cluster[3].host.address}:{PORTS['chat2']}/")
        page.wait("the chat page", "location.port && document.readyState === 'complete'", PATIENCE_S)
        clients = Clients(page)
        clients.add("n3", *(connect(cluster[3], port) for port in PORTS.values()))
        clients.add("edge", chat, kv)
        page.run(BROWSER_CLIENT)
        fail_primaries(cluster, ann, clients, scaled(rounds))
        clients.verify()
    assert_no_divergence(cluster)
