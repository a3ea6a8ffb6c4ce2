"""All services grow, shrink and replace their data near the limits of three capped nodes, while nodes are killed.

    ageing.py --quorate target/release/quorate [--minutes 30] [--cgroup DIR] [--plot FILE]

A third of the time goes to each durability of Redis. The data must match the clients' models, no process may end by itself,
and no node may use more than its memory. floods/run.py explains the caps.
"""

import argparse
import random
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from stores import Etcd, Files, MemorySampler, Redis, RedisHashes, Store, ZooKeeper, check_processes

# isort: split
from flood import MEMORY_BYTES, CappedNodes, Record, wait_until

DURABILITIES = ("always", "everysec", "memory")
# Each generation of values is larger than the last, so that it does not fit into the gaps.
GENERATIONS = (range(300, 500), range(1_000, 2_000), range(5_000, 7_000), range(50_000, 70_000))
KILL_EVERY_S = 60
MB = 1_000_000


def age(store: Store, stop: threading.Event) -> None:
    def go_on() -> bool:
        return not stop.is_set()

    while go_on():
        for sizes in GENERATIONS[2:] if isinstance(store, Files) else GENERATIONS:
            while go_on() and store.add(sizes):
                pass
            store.turn_over(0.2, sizes, go_on)
            store.verify(50)
            for numbers in store.scattered(0.85):
                if go_on():
                    store.delete(numbers)
            store.make_room()
    store.verify()


def is_whole(nodes: CappedNodes) -> bool:
    try:
        return all(nodes.report(i)["redis"]["state"] == "serving" for i in nodes.ids)
    except OSError:
        return False


def run(binary: str, cgroup: Path | None, durability: str, seconds: float, samples: list[tuple[float, int]]) -> str:
    capped = CappedNodes(binary, cgroup)
    capped.redis_keys = f'durability = "{durability}"'
    with capped as nodes, ThreadPoolExecutor(8) as threads:
        nodes.start_all()
        stores = [kind(nodes) for kind in (Redis, RedisHashes, Etcd, ZooKeeper, Files)]
        stop, sampler, victims, kills = threading.Event(), MemorySampler(nodes), random.Random(durability), 0
        sampler.start()
        time.sleep(3)
        end, ageing = time.monotonic() + seconds, [threads.submit(age, store, stop) for store in stores]
        try:
            while not wait(ageing, min(KILL_EVERY_S, end - time.monotonic()), "FIRST_COMPLETED").done and time.monotonic() < end:
                check_processes(nodes)
                victim, kills = victims.choice(nodes.ids), kills + 1
                nodes.kill(victim)
                time.sleep(victims.uniform(1, 15))
                nodes.start(victim)
                wait_until("a whole chain", lambda: is_whole(nodes), 180, 1)
        finally:
            stop.set()
            samples += [(at + (samples[-1][0] if samples else 0), used) for at, used in sampler.samples]
        for client in ageing:
            client.result()
        check_processes(nodes)
        sampler.stop.set()
        assert sampler.peak() <= MEMORY_BYTES, f"a node and its children used {sampler.peak()} bytes"
        refusals = {store.name: store.refusals for store in stores}
        assert all(refusals.values()), f"not every service has reached its limit: {refusals}"
        return f"{kills} kills, {sum(store.unknown for store in stores)} unknown outcomes, refusals {refusals}; peak {sampler.peak() // MB} MB"


def plot(samples: list[tuple[float, int]]) -> str:
    width, height, left, top, end = 720, 200, 50, 28, samples[-1][0]

    def y(used: float) -> float:
        return round(top + height * (1 - used / MEMORY_BYTES), 1)

    # Each point is the most of its four samples.
    peaks = [max(samples[at : at + 4], key=lambda it: it[1]) for at in range(0, len(samples), 4)]
    points = " ".join(f"{left + width * at / end:.0f},{y(used):.0f}" for at, used in peaks)
    return "\n".join([
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {left + width + 20} {top + height + 26}" font-family="sans-serif" font-size="11">',
        '<rect width="100%" height="100%" fill="#fff"/>',
        f'<text x="{left}" y="16" font-size="12">Resident memory of the fullest node in MB, during {end / 60:.0f} minutes. Dashed: its limit</text>',
        f'<path d="M{left} {top} V{top + height} H{left + width}" fill="none" stroke="#888"/>',
        f'<path d="M{left} {top} H{left + width}" stroke="#888" stroke-dasharray="5 4"/>',
        *(f'<text x="{left - 5}" y="{y(used) + 4}" text-anchor="end">{used // MB}</text>' for used in range(0, MEMORY_BYTES + 1, 100 * MB)),
        *(f'<text x="{left + width * (2 * at + 1) // 6}" y="{top + height + 16}" text-anchor="middle">{it}</text>' for at, it in enumerate(DURABILITIES)),
        f'<polyline points="{points}" fill="none" stroke="#2a6fdb"/>',
        "</svg>\n",
    ])


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--quorate", required=True, metavar="BINARY")
    parser.add_argument("--minutes", type=float, default=30)
    parser.add_argument("--cgroup", type=Path, metavar="DIR", help="create a cgroup for each node in this one")
    parser.add_argument("--plot", type=Path, metavar="FILE", help="draw the memory as SVG")
    arguments, record = parser.parse_args(), Record()
    samples: list[tuple[float, int]] = []
    for durability in DURABILITIES:
        record.case(f"durability {durability}", run, arguments.quorate, arguments.cgroup, durability, arguments.minutes * 60 / len(DURABILITIES), samples)
    if arguments.plot and samples:
        arguments.plot.write_text(plot(samples))
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
