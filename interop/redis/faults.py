"""Kills, pauses and cuts off the head, the middle and the tail while clients write and read at every node (CR-3, CR-5).

    faults.py --quorate target/release/quorate --rounds 200 --blackouts 20

Clients append unique numbers to lists and read whole lists: plainly, in transactions and in scripts. So `quorate check` finds any write that was lost or doubled,
and any stale read. The script also reports how long writes paused. It ends with `N passed, M failed`.
"""

import argparse
import itertools
import json
import os
import random
import signal
import statistics
import sys
import threading
import time
from collections import Counter, defaultdict
from typing import Any

import redis
from hosts import IDS, Hosts, Record, wait_until

FAULTS = ("kill -9", "SIGSTOP", "cut off", "one link cut", "SIGTERM")
SUSPICIOUS_PAUSE_S = 3
# Clients move to a new list after this many operations, which keeps the history small.
OPERATIONS_PER_LIST = 100
# The script pauses while the list ends with an element that nobody may see.
APPEND = """redis.call('RPUSH', KEYS[1], -1) for i = 1, ARGV[2] do end
    redis.call('RPOP', KEYS[1]) return redis.call('RPUSH', KEYS[1], ARGV[1])"""
READ = "for i = 1, ARGV[1] do end return redis.call('LRANGE', KEYS[1], 0, -1)"


def append(client: Any, key: int | str, number: int) -> None:
    if number % 3 == 0:
        client.rpush(key, number)
    elif number % 3 == 1:
        client.eval(APPEND, 1, key, number, 300_000 if number % 4 == 0 else 0)
    else:
        client.pipeline().rpush(key, -1).rpop(key).rpush(key, number).execute()


def read(client: Any, key: int | str, number: int) -> list[int]:
    items = client.eval_ro(READ, 1, key, 300_000 if number % 4 == 0 else 0) if number % 3 == 0 else client.lrange(key, 0, -1)
    return [int(item) for item in items]


class Load:
    """A writer and a reader at each node."""

    def __init__(self, hosts: Hosts) -> None:
        self.hosts = hosts
        self.history: list[dict[str, Any]] = []
        self.numbers = itertools.count()
        self.errors: Counter[int] = Counter()
        self.stopped = threading.Event()
        self.threads = [threading.Thread(target=self.run, args=(i, verb), daemon=True) for i in IDS for verb in ("append", "read")]
        for thread in self.threads:
            thread.start()

    def run(self, node: int, verb: str) -> None:
        client = self.hosts.client(node, timeout=8)
        while not self.stopped.wait(random.uniform(0, 0.02)):
            try:
                client.ping()
                while not self.stopped.wait(random.uniform(0, 0.02)):
                    self.call(client, node, verb)
            except redis.RedisError:
                self.errors[node] += 1
                time.sleep(0.1)

    def call(self, client: Any, node: int, verb: str, key: int | None = None) -> None:
        number = next(self.numbers)
        key = number // OPERATIONS_PER_LIST if key is None else key
        operation: dict[str, Any] = {"client": number, "node": node, "f": verb, "key": key, "call": time.monotonic_ns()}
        self.history.append(operation)
        try:
            if verb == "append":
                operation["value"] = number
                append(client, key, number)
            else:
                operation["result"] = read(client, key, number) or None
        except redis.ResponseError:
            # A refused write must not take effect: the checker rejects a read that returns it.
            self.history.remove(operation)
            raise
        operation["return"] = time.monotonic_ns()

    def wait_for_write(self, nodes: list[int]) -> float:
        """Seconds until one of these nodes acknowledges a write that started after this call."""
        start, began = len(self.history), time.monotonic_ns()

        def acknowledged() -> list[int]:
            return [it["return"] for it in self.history[start:] if it["f"] == "append" and it["node"] in nodes and "return" in it]

        return float(min(wait_until(f"a write at {nodes}", acknowledged, 60)) - began) / 1e9

    def settle(self) -> list[int]:
        self.hosts.chain()
        for node in IDS:
            self.wait_for_write([node])
        return self.hosts.chain()

    def judge(self) -> str:
        self.stopped.set()
        for thread in self.threads:
            thread.join()
        for node in IDS:
            client = self.hosts.client(node)
            for key in {operation["key"] for operation in self.history}:
                self.call(client, node, "read", key)
        path = self.hosts.folder / "history.jsonl"
        path.write_text("".join(json.dumps({k: v for k, v in it.items() if k != "node"}) + "\n" for it in self.history))
        self.hosts.quorate("check", str(path))
        done = Counter(it["f"] for it in self.history if "return" in it)
        return f"{done['append']} acknowledged writes, {done['read']} reads"


def signal_all(pids: list[int], how: signal.Signals) -> None:
    for pid in pids:
        os.kill(pid, how)


def inject(hosts: Hosts, load: Load, fault: str, victim: int, others: list[int]) -> float:
    """Returns how long writes paused at the other nodes, and ends the fault."""
    pids = [hosts.processes[victim].pid, hosts.status(victim)["redis"]["pid"]]
    if fault == "SIGSTOP":
        signal_all(pids, signal.SIGSTOP)
    elif fault == "cut off":
        hosts.network.cut(victim)
    elif fault == "one link cut":
        hosts.network.part(victim, others[0])
    else:
        hosts.kill(victim, how=signal.SIGTERM if fault == "SIGTERM" else signal.SIGKILL)
    pause = load.wait_for_write(others)
    if pause > SUSPICIOUS_PAUSE_S:
        print(f"{fault} at n{victim} paused writes for {pause:.1f} s\n{hosts.logs()}")
    if fault == "SIGSTOP":
        # The node goes last, because it may kill its child as soon as it runs.
        signal_all(pids[::-1], signal.SIGCONT)
    elif fault == "cut off":
        hosts.network.heal(victim)
    elif fault == "one link cut":
        hosts.network.join(victim, others[0])
    else:
        hosts.start(victim)
    return pause


def single_faults(hosts: Hosts, load: Load, rounds: int) -> str:
    pauses: dict[str, list[float]] = defaultdict(list)
    errors = 0
    for number in range(rounds):
        chain, fault = load.settle(), FAULTS[number % len(FAULTS)]
        victim, *others = chain[number % 3 :] + chain[: number % 3]
        leads = any(group["name"] == "views" and group["role"] == "leader" for group in hosts.status(victim)["groups"])
        before = load.errors.copy()
        pauses[fault + (", leader of the views" if leads else "")].append(inject(hosts, load, fault, victim, others))
        errors += sum((load.errors - before)[node] for node in others if fault != "one link cut")
    for fault, all_pauses in sorted(pauses.items()):
        print(f"      {fault}: {len(all_pauses)} times, writes paused {statistics.median(all_pauses):.2f} s, at most {max(all_pauses):.2f} s")
    assert errors == 0, f"{errors} errors at surviving nodes"
    return "no errors at surviving nodes"


def blackouts(hosts: Hosts, load: Load, rounds: int) -> None:
    for _ in range(rounds):
        load.settle()
        hosts.kill(*IDS)
        hosts.start(*random.sample(IDS, len(IDS)))
    load.settle()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--rounds", type=int, default=5, help="single faults")
    parser.add_argument("--blackouts", type=int, default=2, help="how often all nodes are killed at once")
    options = parser.parse_args()
    hosts, record = Hosts(options.quorate), Record()
    hosts.create()
    load = Load(hosts)
    record.case(f"writes resume after {options.rounds} single faults", single_faults, hosts, load, options.rounds)
    record.case(f"the chain restarts after {options.blackouts} blackouts", blackouts, hosts, load, options.blackouts)
    record.case("the history is linearizable", load.judge)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
