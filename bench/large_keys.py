#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""The memory of large Redis keys, and the longest wait for a small change to one, beside Redis.

    large_keys.py --quorate target/release/quorate [--redis-server PROGRAM] [--items 2000000]

Each key is built on a new server. It is then changed for five seconds while the server takes snapshots (ours for a backup, Redis
with BGSAVE), and is deleted with UNLINK. The waits are those of one client, so they include the machine's noise.
"""

import argparse
import contextlib
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.harness import TARGET, User, verdict, wait_until
from tests.redis.dataset import real_redis

from . import setups

MB = 1_000_000
BATCH = 2_000
Command = tuple[object, ...]


@dataclass
class Key:
    name: str
    add: Callable[[range], list[Command]]
    change: Callable[[int], Command]


@dataclass
class Server:
    client: Any
    take_snapshot: Callable[[], object]


def pairs(numbers: range) -> list[object]:
    return [it for number in numbers for it in (number, number)]


def add_entries(numbers: range) -> list[Command]:
    script = "for id = ARGV[1], ARGV[2] do redis.call('XADD', KEYS[1], id + 1, 'f', 'v') end"
    group: list[Command] = [] if numbers.start else [("XGROUP", "CREATE", "key", "g", 0, "MKSTREAM")]
    read = "redis.call('XREADGROUP', 'GROUP', 'g', 'c', 'STREAMS', KEYS[1], '>')"
    return [*group, ("EVAL", f"{script} {read}", 1, "key", numbers[0], numbers[-1])]


KEYS = (
    Key("hash with expiring fields", lambda it: [("HSET", "key", *pairs(it)), ("HEXPIRE", "key", 99_999, "FIELDS", len(it), *it)], lambda at: ("HINCRBY", "key", at, 1)),
    Key("sorted set", lambda it: [("ZADD", "key", *pairs(it))], lambda at: ("ZINCRBY", "key", 1_000, at)),
    Key("stream with pending entries", add_entries, lambda at: ("XACK", "key", "g", at + 1)),
    Key("string of 32 bytes an item", lambda it: [("APPEND", "key", bytes(32 * len(it)))], lambda at: ("SETBIT", "key", at, 1)),
)


@contextlib.contextmanager
def quorate(options: argparse.Namespace) -> Iterator[Server]:
    with setups.up(options.quorate, 1, config={"redis.durability": "everysec"}) as cluster:
        yield Server(cluster.admin.redis(), lambda: cluster.quorate("backup --repository backups"))


@contextlib.contextmanager
def rival(options: argparse.Namespace) -> Iterator[Server]:
    with tempfile.TemporaryDirectory(dir=TARGET) as place, real_redis(Path(place), program=options.redis_server) as address:
        client = User().redis(address)

        def save() -> None:
            client.bgsave()
            wait_until("the save", lambda: not client.info()["rdb_bgsave_in_progress"])

        yield Server(User().redis(address), save)


def wait_ms(client: Any, command: Command) -> float:
    began = time.perf_counter()
    client.execute_command(*command)
    return (time.perf_counter() - began) * 1_000


def measure(server: Server, key: Key, items: int) -> list[float]:
    client = server.client
    for first in range(0, items, BATCH):
        for command in key.add(range(first, first + BATCH)):
            client.execute_command(*command)
    time.sleep(5)
    resident, changes, end = client.info()["used_memory_rss"] / MB, [0.0], time.monotonic() + 5
    with ThreadPoolExecutor() as threads:
        while time.monotonic() < end:
            snapshot = threads.submit(server.take_snapshot)
            while not snapshot.done():
                changes.append(wait_ms(client, key.change(len(changes) * 7_919 % items)))
                time.sleep(0.002)
            snapshot.result()
    deletion, end = wait_ms(client, ("UNLINK", "key")), time.monotonic() + 2
    while time.monotonic() < end:
        deletion = max(deletion, wait_ms(client, ("GET", "other")))
    return [resident, max(changes), deletion]


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("--quorate", required=True, metavar="BINARY")
    parser.add_argument("--redis-server", default="redis-server", metavar="PROGRAM", help="Redis 7.4 or newer")
    parser.add_argument("--items", type=int, default=2_000_000)
    options = parser.parse_args()
    print("| key | resident MB: Quorate, Redis | slowest change, ms | slowest reply from `UNLINK` on, ms |\n| --- | --: | --: | --: |")
    for key in KEYS:
        results = []
        for start in (quorate, rival):
            with start(options) as server:
                results.append(measure(server, key, options.items))
        print(f"| {key.name} | {' | '.join(f'{ours:.0f}, {theirs:.0f}' for ours, theirs in zip(*results, strict=True))} |", flush=True)


if __name__ == "__main__":
    with verdict.judged():
        main()
