"""Replicas return to the Redis chain: after a restart, beside a full disk, and after a fatal entry was skipped.

    rejoining.py --quorate target/release/quorate restart skip full_disk
    rejoining.py --quorate target/release/quorate --old OLD_BINARY skip
    rejoining.py --quorate target/release/quorate --keys 1000000 measure

With `--old`, that build writes the log for `skip`, and the skipped command is an endless script. `measure` reports how
long a restarted replica needs, and its peak memory while it replaces its state with a copy.
"""

import argparse
import contextlib
import json
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

import redis
from dataset import send
from hosts import IDS, Hosts, Record, wait_until

RESUMES, COPIES = "fetches only the rest", "receives a copy"
ENDLESS = "while not redis.call('lpos', 'poison', 'absent') do end"
# The replicas keep their logs this long for a member that has left.
ABSENCE_MAX_S = 60


def log_of(hosts: Hosts, node: int) -> str:
    return (hosts.folder / f"n{node}.log").read_text()


def fill(hosts: Hosts, node: int, keys: range) -> None:
    for at in range(0, len(keys), 1_000):
        send(f"{hosts.address(node)}:6379", [f"SET key:{key} {key:0100}" for key in keys[at : at + 1_000]])


def create(hosts: Hosts, keys: int) -> list[int]:
    hosts.create(node_settings="snapshot_log_bytes = 1048576\n")
    hosts.client(1).set("first", 1)
    chain = hosts.chain()
    fill(hosts, chain[0], range(keys))
    return chain


def take_snapshot(hosts: Hosts, node: int) -> None:
    """Overwrites one key until the node has taken a snapshot with all earlier writes."""
    client, log = hosts.client(node), hosts.folder / f"n{node}" / "redis" / "log"
    applied = hosts.status(node)["redis"]["applied"]

    def is_taken() -> bool:
        client.set("first", bytes(1 << 18))
        return any(int(path.name.split("-")[2]) > applied for path in log.glob("snapshot-*.snap"))

    wait_until("a snapshot", is_taken, 120, 0.005)


def bring_back(hosts: Hosts, node: int) -> tuple[float, str]:
    """Starts a node. Returns how long it needed to serve Redis, and what it has logged."""
    before, began = len(log_of(hosts, node)), time.monotonic()
    hosts.start(node)
    wait_until("the replica serving", lambda: (status := hosts.status(node)) and status["redis"]["state"] == "serving", 120, 0.02)
    return time.monotonic() - began, log_of(hosts, node)[before:]


def restart(hosts: Hosts, options: argparse.Namespace) -> str:
    keys, times = options.keys, []
    create(hosts, keys)
    for how in (signal.SIGKILL, signal.SIGTERM):
        victim, other, tail = hosts.chain()
        hosts.kill(victim, how=how)
        fill(hosts, other, range(keys, keys + 1_000))
        keys += 1_000
        take_snapshot(hosts, tail)
        took, said = bring_back(hosts, victim)
        assert RESUMES in said and COPIES not in said, said
        assert hosts.client(victim).dbsize() == keys + 1
        why = f"n{victim} is removed because" if how == signal.SIGKILL else "because it is shutting down"
        assert any(why in log_of(hosts, node) for node in IDS), hosts.logs()
        times.append(f"{took:.1f} s after {how.name}")
    return ", ".join(times)


def full_disk(hosts: Hosts, options: argparse.Namespace) -> None:
    """The tail's disk is full, and the only other replica besides the head needs a copy."""
    head, full, newcomer = create(hosts, options.keys)
    directory = hosts.folder / f"n{full}"
    hosts.kill(full, how=signal.SIGTERM)
    moved = directory.rename(hosts.folder / "moved")
    directory.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=512m", "tmpfs", directory], check=True)
    try:
        shutil.copytree(moved, directory, dirs_exist_ok=True)
        bring_back(hosts, full)
        with contextlib.suppress(OSError), (directory / "ballast").open("wb", buffering=0) as ballast:
            while ballast.write(bytes(1 << 16)):
                pass
        hosts.kill(newcomer, how=signal.SIGTERM)
        shutil.rmtree(hosts.folder / f"n{newcomer}" / "redis")
        hosts.start(newcomer)
        assert hosts.chain() == [head, full, newcomer] and COPIES in log_of(hosts, newcomer)
        for _ in range(160):
            hosts.client(head).set("large", bytes(933_000))
        assert "leaves because its disk is full" in log_of(hosts, full), hosts.logs()
        time.sleep(15)
        lines = Counter(line.split(maxsplit=1)[-1] for node in IDS for line in log_of(hosts, node).splitlines())
        assert max(lines.values()) < 20, lines.most_common(3)
        (directory / "ballast").unlink()
        assert hosts.chain() == [head, newcomer, full]
        assert hosts.client(full).dbsize() == options.keys + 2
    finally:
        hosts.kill(*hosts.processes)
        subprocess.run(["umount", "--lazy", directory], check=True)


def skip(hosts: Hosts, options: argparse.Namespace) -> None:
    binary, hosts.binary = hosts.binary, str(Path(options.old or hosts.binary).resolve())
    client = hosts.client(create(hosts, 100)[0], timeout=2)
    if options.old:
        client.rpush("poison", *range(100_000))
    pipeline = client.pipeline(transaction=False).set("before", 1)
    pipeline.execute_command(*(("EVAL", ENDLESS, 0) if options.old else ("SET", "poison", 1)))
    with contextlib.suppress(redis.RedisError):
        pipeline.set("after", 1).execute()
    if not options.old:
        client.set("later", 1)
    hosts.kill(*IDS)
    hosts.binary = binary
    listed = map(json.loads, hosts.quorate("log", "entries", str(hosts.folder / "n1"), "--json").splitlines())
    found = [(it["entry"], str(number)) for it in listed for number, text in enumerate(it["operations"], 1) if "poison" in text]
    entry, number = found[-1]
    # A node that has survived the entry may be left out. It must then get a copy.
    for node in IDS if options.old else IDS[:2]:
        directory = hosts.folder / f"n{node}"
        original = {path.name: path.read_bytes() for path in (directory / "redis" / "log").iterdir()}
        assert "skipped operation" in hosts.quorate("log", "skip", str(directory), entry, "--operation", number)
        assert "already skipped" in hosts.quorate("log", "skip", str(directory), entry, "--operation", number)
        assert original == {path.name: path.read_bytes() for path in (directory / "redis.original-1" / "log").iterdir()}
        hosts.quorate("log", "verify", str(directory))
    hosts.start(1, 2)
    wait_until("two replicas serving", lambda: all((it := hosts.status(i)) and it["redis"]["state"] == "serving" for i in (1, 2)))
    bring_back(hosts, 3)
    for node in IDS:
        client = hosts.client(node)
        assert client.mget("before", "after") == [b"1", b"1"] and client.incr("counter") == node
        assert options.old or (client.get("poison"), client.get("later")) == (None, b"1")


def memory_mib(pid: int, field: str) -> float:
    """The largest value of a field of /proc/PID/status among a process and its children."""
    children = [int(child) for file in Path(f"/proc/{pid}/task").glob("*/children") for child in file.read_text().split()]
    own = next(line for line in Path(f"/proc/{pid}/status").read_text().splitlines() if line.startswith(field))
    return max([int(own.split()[1]) / 1024, *(memory_mib(child, field) for child in children)])


def measure(hosts: Hosts, options: argparse.Namespace) -> str:
    head, middle, victim = create(hosts, options.keys)
    take_snapshot(hosts, victim)
    hosts.kill(victim)
    hosts.network.cut(victim)
    began = time.monotonic()
    hosts.start(victim)
    with hosts.network.at(victim):
        wait_until("the snapshot loading", lambda: (it := hosts.status(victim)) and it["redis"]["keys"] >= options.keys, 120, 0.02)
    loading, data = time.monotonic() - began, memory_mib(hosts.processes[victim].pid, "VmRSS")
    hosts.kill(victim)
    hosts.network.heal(victim)
    fill(hosts, head, range(10_000))
    back, said = bring_back(hosts, victim)
    assert RESUMES in said, said
    hosts.kill(victim)
    fill(hosts, head, range(10_000))
    take_snapshot(hosts, middle)
    time.sleep(ABSENCE_MAX_S + 2)
    copying, said = bring_back(hosts, victim)
    assert COPIES in said, said
    peak = memory_mib(hosts.processes[victim].pid, "VmHWM")
    return (
        f"loads its snapshot in {loading:.2f} s; back in {back:.2f} s (target {loading + 1:.2f} s), with a copy in {copying:.2f} s; "
        f"peak {peak:.0f} MiB, {peak / data:.2f} times the {data:.0f} MiB of the loaded data (target 1.3)"
    )


def main() -> int:
    cases = {case.__name__: case for case in (restart, full_disk, skip, measure)}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--old", help="a build that logs commands before it runs them")
    parser.add_argument("--keys", type=int, default=10_000)
    parser.add_argument("cases", nargs="+", choices=list(cases))
    options = parser.parse_args()
    hosts, record = Hosts(options.quorate), Record()
    for name in options.cases:
        record.case(name, cases[name], hosts, options)
    return int(record.close())


sys.exit(main())
