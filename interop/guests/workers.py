"""Runs a guest on workers, which hold no Raft state, while one client stays connected through a voter.

    workers.py --quorate BINARY [--modules FOLDER]
"""

import json
import os
import signal
import sys
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from guest_cluster import Lines, Record, arguments, wait_until

# isort: split
import namespaces
from nodes import Nodes

VOTERS, WORKERS = [1, 2, 3], [4, 5, 6, 7, 8]
PORT = 4000


class WorkerNodes(Nodes):
    """Of the voters, only n1 hosts guests."""

    def __init__(self, binary: str) -> None:
        Nodes.__init__(self, binary, VOTERS + WORKERS, per_member=lambda i: "worker = true\n" * (i in WORKERS))
        self.said = 0

    def write_config(self, i: int, members: list[int], join: bool = False) -> None:
        Nodes.write_config(self, i, sorted({*VOTERS, i}), join)
        if i not in VOTERS[1:]:
            with open(self.config(i), "a") as config:
                config.write(f'\n[guests]\nlisten = "127.0.0.1:{7600 + i}"\nport_offset = {i}\n')

    def guest(self, verb: str, *words: object) -> str:
        return str(self.quorate("guest", verb, "--admin", self.admin(1), "chat", *map(str, words), timeout=300))

    def request(self, i: int, method: str, path: str) -> bytes:
        with closing(HTTPConnection(self.admin(i), timeout=60)) as connection:
            connection.request(method, path)
            return connection.getresponse().read()

    def status(self, i: int) -> Any:
        """The node's own status, which is empty while it is starting."""
        try:
            return json.loads(self.request(i, "GET", "/status"))
        except ConnectionError:
            return {}

    def report(self, i: int) -> Any:
        return next(iter(self.status(i).get("guests", {}).get("all", [])), None)

    def protected(self, without: int = 0) -> tuple[int, int]:
        """Waits for a primary and a backup on other nodes than `without`."""

        def replicas() -> Any:
            record = self.report(1)
            pair = (record["primary"], record["backup"])
            return None not in pair and without not in pair and pair

        pair: tuple[int, int] = wait_until("a primary and a backup", replicas, 90, 0.1)
        return pair

    def talk(self, client: Lines) -> None:
        """The room numbers its messages, so the reply shows that the guest has kept its state."""
        self.said += 1
        assert client.ask("hello") == f"[{self.said}] ada: hello"


def only_a_few_workers_host_it(nodes: WorkerNodes, client: Lines) -> None:
    wait_until("three hosts among the workers", lambda: sum(nodes.report(i) is not None for i in WORKERS) == 3)
    nodes.talk(client)
    refusal = json.loads(nodes.request(WORKERS[0], "DELETE", "/guests/chat"))
    assert refusal["code"] == 421 and f"n1 at {nodes.admin(1)}" in refusal["error"], refusal


def it_moves_to_any_worker(nodes: WorkerNodes, client: Lines) -> None:
    target = next(i for i in WORKERS if nodes.report(i) is None)
    nodes.guest("move", "--to", target)
    assert nodes.protected()[0] == target
    nodes.talk(client)


def it_outlasts_its_worker_and_the_leader(nodes: WorkerNodes, client: Lines) -> None:
    primary, backup = nodes.protected()
    wait_until("n2 leading", lambda: b"leads every group" in nodes.request(1, "POST", "/lead/2"), 60, 0.2)
    for i in (2, primary):
        nodes.kill(i)
    nodes.talk(client)
    assert nodes.protected(without=primary)[0] == backup
    nodes.start(primary)
    nodes.start_all([2])


def a_paused_primary_halts_when_it_returns(nodes: WorkerNodes, client: Lines) -> None:
    nodes.guest("move", "--to", WORKERS[0])
    processes = [nodes.pid(WORKERS[0]), replica := nodes.report(WORKERS[0])["pid"]]
    for process in processes:
        os.kill(process, signal.SIGSTOP)
    nodes.talk(client)
    nodes.protected(without=WORKERS[0])
    # The node goes last, because it kills the replica as soon as it runs.
    for process in reversed(processes):
        os.kill(process, signal.SIGCONT)
    wait_until("the end of the old primary", lambda: not Path(f"/proc/{replica}").exists())
    nodes.protected()
    nodes.talk(client)


def stopping_it_frees_the_workers(nodes: WorkerNodes, _: Lines) -> None:
    assert nodes.report(1)["restarts"] == 0
    nodes.guest("stop")
    wait_until("workers without guests", lambda: not any(map(nodes.report, WORKERS)))


def main() -> int:
    options = arguments(__doc__).parse_args()
    namespaces.enter()
    record = Record()
    with WorkerNodes(options.quorate) as nodes:
        for i in WORKERS:
            nodes.start(i)
        nodes.start_all(VOTERS)
        wait_until("the workers' links", lambda: all(len(nodes.status(i).get("links", [])) == len(VOTERS) for i in WORKERS), 60)
        nodes.guest("run", options.modules / "chat.wasm", "--port", PORT)
        client = Lines("127.0.0.1", PORT + 1)
        assert client.ask("ada").startswith("* welcome")
        cases = (only_a_few_workers_host_it, it_moves_to_any_worker, it_outlasts_its_worker_and_the_leader, a_paused_primary_halts_when_it_returns, stopping_it_frees_the_workers)
        for case in cases:
            record.case(case.__name__.replace("_", " "), case, nodes, client)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
