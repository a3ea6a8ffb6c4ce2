"""Tests the child process in which a node runs Redis, on capped nodes whose other services are in use.

    process.py --quorate target/release/quorate --kills 100 --stops 20

The script reports how long writes paused. It ends with `N passed, M failed`.
"""

import argparse
import contextlib
import logging
import os
import random
import signal
import statistics
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from pathlib import Path
from typing import Any

import redis
from faults import Load
from hosts import IDS, Hosts, Record, wait_until

sys.path.append(str(Path(__file__).resolve().parents[1] / "cluster/floods"))
from cluster import alive
from flood import MIB, CappedNodes, Watchers

# A node removes its replica at once only if the other members have been present for two leases.
PRESENT_S = 2.2
# Matching this pattern against keys of the letter `a` takes 200 steps for each byte.
SLOW_PATTERN = "*" + "a" * 200 + "b"
# Longer than a lease, than the timeouts of clients' commands, and than members' connections may be silent.
SLOW_S = 6
FATAL = "ended while it ran this command"


class LocalHosts(Hosts):
    """Lets the helpers of `Hosts` work on nodes that share this host's network."""

    def __init__(self, nodes: CappedNodes) -> None:
        self.nodes, self.binary, self.folder = nodes, nodes.binary, Path(nodes.dir)

    def client(self, i: int, timeout: float = 60, **options: Any) -> Any:
        return super().client(i, timeout, port=int(self.nodes.redis_address(i).split(":")[1]), **options)

    def address(self, i: int) -> str:
        return "127.0.0.1"

    def status(self, i: int) -> Any:
        with contextlib.suppress(OSError):
            return self.nodes.report(i)

    def pid(self, i: int) -> int:
        return int(wait_until(f"a Redis process on n{i}", lambda: self.status(i)["redis"]["pid"]))

    def leaders(self) -> dict[str, Any]:
        return {name: role for name, role in self.nodes.roles().items() if " view " not in name}

    def restart(self, i: int, settings: str = "") -> None:
        """Restarts a node. `settings` ends the table [redis]."""
        self.nodes.stop(i)
        self.nodes.write_config(i, list(IDS))
        with open(self.nodes.config(i), "a") as config:
            config.write(settings)
        self.nodes.start(i)
        self.chain()


@contextlib.contextmanager
def writes_at(hosts: LocalHosts, node: int, pauses: list[float]) -> Iterator[None]:
    """Writes at a node without a break, and records the longest time between two replies. Only the write that a killed head was running may fail."""
    client, times, stop = hosts.client(node), [time.monotonic()], threading.Event()

    def write() -> None:
        while not stop.is_set():
            try:
                client.incr("steady")
            except redis.ResponseError as error:
                if FATAL not in str(error):
                    raise
            times.append(time.monotonic())

    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            wait_until("the first writes", lambda: len(times) > 5 or writer.done(), pause=0.005)
            first = len(times) - 1
            yield
            enough = len(times) + 20
            wait_until("further writes", lambda: len(times) > enough or writer.done(), 60, 0.005)
        finally:
            stop.set()
        writer.result()
    pauses.append(max(after - before for before, after in pairwise(times[first:])))


def summary(pauses: list[float]) -> str:
    return f"writes paused {statistics.median(pauses):.3f} s, at most {max(pauses):.3f} s"


def wait_for_end(pid: int) -> None:
    wait_until(f"the end of process {pid}", lambda: not alive(pid), 60, 0.005)


def the_process_is_known_and_limited(hosts: LocalHosts) -> None:
    pid, status = hosts.pid(1), hosts.status(1)
    assert Path(f"/proc/{pid}/cmdline").read_bytes() == b"quorate\0redis-replica\0"
    assert hosts.client(1).info()["process_id"] == pid != status["pid"]
    assert 0 < status["redis"]["resident_bytes"] < status["resident_bytes"] and status["redis"]["writes_refused"] is None
    limit = next(line for line in Path(f"/proc/{pid}/limits").read_text().splitlines() if "data size" in line)
    assert int(limit.split()[3]) == status["redis"]["memory_limit_bytes"] < int(limit.split()[4]), limit


def kills_disturb_no_other_service(hosts: LocalHosts, kills: int) -> str:
    load, leaders, pauses = Load(hosts), hosts.leaders(), list[float]()
    with Watchers(hosts.nodes, {"redis"}) as watchers:
        for _ in range(kills):
            load.settle()
            time.sleep(PRESENT_S)
            victim, other, _ = random.sample(IDS, len(IDS))
            pid = hosts.pid(victim)
            with writes_at(hosts, other, pauses):
                os.kill(pid, signal.SIGKILL)
                wait_for_end(pid)
            # The port stays open, so the client is not refused.
            assert hosts.client(victim).info()["process_id"] != pid
            assert "SIGKILL" in hosts.status(victim)["redis"]["last_end"]
        load.settle()
    assert not watchers.errors, watchers.errors[:5]
    assert hosts.leaders() == leaders, (leaders, hosts.leaders())
    return f"{summary(pauses)}; {load.judge()}"


def a_stopping_node_hardly_pauses_writes(hosts: LocalHosts, stops: int) -> str:
    pauses: list[float] = []
    for _ in range(stops):
        hosts.chain()
        victim, other, _ = random.sample(IDS, len(IDS))
        with writes_at(hosts, other, pauses):
            assert hosts.nodes.stop(victim) == 0
        hosts.nodes.start(victim)
    assert not any("did not stop gracefully" in hosts.nodes.log(i) for i in IDS), hosts.logs()
    return summary(pauses)


def the_process_ends_with_its_node(hosts: LocalHosts) -> None:
    """SIGINT and SIGTERM go to both processes, as from a terminal or a service manager."""
    for to_child, to_node in ((signal.SIGSTOP, signal.SIGKILL), (signal.SIGINT, signal.SIGINT), (signal.SIGTERM, signal.SIGTERM)):
        pid, node = hosts.pid(1), hosts.nodes.processes[1]
        os.kill(pid, to_child)
        node.send_signal(to_node)
        assert node.wait(30) == (-signal.SIGKILL if to_node == signal.SIGKILL else 0)
        assert to_node == signal.SIGKILL or not alive(pid)
        wait_for_end(pid)
        hosts.nodes.start(1)
        hosts.chain()


def a_stopped_process_counts_as_dead(hosts: LocalHosts) -> None:
    head, other, _ = hosts.chain()
    with writes_at(hosts, other, []):
        os.kill(hosts.pid(head), signal.SIGSTOP)
    assert head not in hosts.status(other)["views"][0]["serving"]
    os.kill(hosts.pid(head), signal.SIGCONT)


def a_stopped_node_counts_as_dead_although_its_redis_process_runs(hosts: LocalHosts) -> None:
    head, other, _ = hosts.chain()
    reader = hosts.client(head)
    reader.set("fresh", "old")
    hosts.nodes.signal(head, signal.SIGSTOP)
    wait_until("the removal", lambda: head not in hosts.status(other)["views"][0]["serving"])
    hosts.client(other).set("fresh", "new")
    with ThreadPoolExecutor(1) as pool, contextlib.suppress(redis.RedisError):
        read = pool.submit(reader.get, "fresh")
        time.sleep(0.5)
        hosts.nodes.signal(head, signal.SIGCONT)
        assert read.result() == b"new"


def a_process_that_keeps_dying_is_reported_and_turns_clients_away(hosts: LocalHosts) -> None:
    identity = Path(hosts.nodes.directory(1)) / "redis/identity.json"
    intact = identity.read_bytes()
    identity.write_text("damaged")
    os.kill(hosts.pid(1), signal.SIGKILL)
    wait_until("a long delay", lambda: "delay_ms=1600" in hosts.nodes.log(1), 60)
    wait_until("the cause in the status", lambda: "identity.json" in (hosts.status(1)["redis"]["writes_refused"] or ""))
    with contextlib.suppress(redis.ConnectionError):
        raise AssertionError(f"n1 answers {hosts.client(1).ping()}")
    identity.write_bytes(intact)
    hosts.chain()


def make_keys_slow(client: Any, seconds: float) -> float:
    """Adds long keys until KEYS with `SLOW_PATTERN` takes this long, and returns how long it took."""
    count, wanted = 0, 1
    while True:
        for number in range(count, wanted):
            client.set(f"{number}".ljust(50_000, "a"), 1)
        began = time.monotonic()
        assert client.keys(SLOW_PATTERN) == []
        if (took := time.monotonic() - began) >= seconds:
            return took
        count, wanted = wanted, int(wanted * min(1.2 * seconds / took, 10)) + 1


def a_slow_command_changes_no_view(hosts: LocalHosts) -> str:
    _, middle, tail = hosts.chain()
    client, subscribers = hosts.client(middle), [hosts.client(i).pubsub() for i in IDS]
    for subscriber in subscribers:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=60)
    roles = hosts.nodes.roles()
    with writes_at(hosts, tail, []):
        took = make_keys_slow(client, SLOW_S)
    client.flushall()
    client.publish("news", "still here")
    assert all(subscriber.get_message(timeout=60)["data"] == b"still here" for subscriber in subscribers)
    assert hosts.nodes.roles() == roles, hosts.logs()
    return f"KEYS took {took:.1f} s"


def a_command_that_ends_the_head_is_not_retried(hosts: LocalHosts) -> None:
    hosts.restart(1, "max_busy_seconds = 1\n")
    # A restarted replica joins at the tail, so the others must restart for n1 to become the head.
    while (head := hosts.chain()[0]) != 1:
        os.kill(pid := hosts.pid(head), signal.SIGTERM)
        wait_for_end(pid)
    pids, client = [hosts.pid(i) for i in IDS], hosts.client(2)
    make_keys_slow(client, 4)
    count, error = client.pipeline().incr("fatal").keys(SLOW_PATTERN).execute(raise_on_error=False)
    assert count == 1 and FATAL in str(error), error
    wait_for_end(pids[0])
    hosts.chain()
    assert client.get("fatal") == b"1" and [hosts.pid(2), hosts.pid(3)] == pids[1:]
    assert "max_busy_seconds" in hosts.status(1)["redis"]["last_end"] and "will not be retried" in hosts.nodes.log(1)


def clients_that_never_read_are_disconnected(hosts: LocalHosts) -> None:
    client, pid, subscribers = hosts.client(1), hosts.pid(1), [hosts.client(1).pubsub() for _ in range(20)]
    for subscriber in subscribers:
        subscriber.subscribe("flood")
        assert subscriber.get_message(timeout=60)
    wait_until("all subscribers being dropped", lambda: client.publish("flood", b"x" * (MIB // 4)) == 0, 120, 0)
    wait_until("the refusals being counted", lambda: hosts.nodes.meter(1, "redis", "output")["refusals"] == len(subscribers))
    assert hosts.pid(1) == pid and "too much unread output" in hosts.nodes.log(1)


def fill(client: Any, megabytes: int) -> None:
    for batch in range(megabytes):
        client.mset({f"filler:{batch}:{key}": b"x" * 10_000 for key in range(100)})


def data_beyond_the_share_still_loads(hosts: LocalHosts) -> None:
    fill(hosts.client(2), 55)
    hosts.restart(1, "[budget.redis]\nmemory_bytes = 10_000_000\n")
    assert hosts.client(1).dbsize() == hosts.client(2).dbsize() >= 5_500
    assert hosts.client(1).flushall() and hosts.status(1)["redis"]["restarts"] == 0
    hosts.restart(1)


def the_largest_requests_and_replies_fit_the_process(hosts: LocalHosts) -> None:
    client, pids, limit = hosts.client(hosts.chain()[1]), [hosts.pid(i) for i in IDS], hosts.nodes.meter(1, "redis", "input")["limit"]
    fill(client, 50)
    for _ in range(3):
        client.set("large", value := random.randbytes(limit * 7 // 8 - 1024))
        assert client.get("large") == value
    client.flushall()
    assert [hosts.pid(i) for i in IDS] == pids


def freed_memory_returns_to_the_system(hosts: LocalHosts) -> str:
    def resident() -> int:
        return max(int(hosts.status(i)["redis"]["resident_bytes"]) for i in IDS)

    client = hosts.client(1)
    fill(client, 50)
    full = resident()
    client.flushall()
    wait_until("memory being returned", lambda: resident() < full - 25 * MIB, 90)
    return f"{full // MIB} MiB, then {resident() // MIB} MiB"


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--kills", type=int, default=3, help="how often a Redis process is killed")
    parser.add_argument("--stops", type=int, default=2, help="how often a node is stopped with SIGTERM")
    parser.add_argument("only", nargs="?", default="", help="runs the cases whose names contain this")
    options, record = parser.parse_args(), Record()
    logging.getLogger("kazoo").setLevel(logging.CRITICAL)
    cases: list[tuple[Callable[..., str | None], list[int]]] = [
        (the_process_is_known_and_limited, []),
        (kills_disturb_no_other_service, [options.kills]),
        (a_stopping_node_hardly_pauses_writes, [options.stops]),
        (the_process_ends_with_its_node, []),
        (a_stopped_process_counts_as_dead, []),
        (a_stopped_node_counts_as_dead_although_its_redis_process_runs, []),
        (a_process_that_keeps_dying_is_reported_and_turns_clients_away, []),
        (a_slow_command_changes_no_view, []),
        (clients_that_never_read_are_disconnected, []),
        (data_beyond_the_share_still_loads, []),
        (the_largest_requests_and_replies_fit_the_process, []),
        (freed_memory_returns_to_the_system, []),
        (a_command_that_ends_the_head_is_not_retried, []),
    ]
    with CappedNodes(options.quorate) as nodes:
        nodes.start_serving()
        hosts = LocalHosts(nodes)
        for case, arguments in cases:
            if options.only in (name := case.__name__.replace("_", " ")):
                hosts.chain()
                record.case(name, case, hosts, *arguments)
        if record.failed:
            print(hosts.logs())
    return int(record.close())


sys.exit(main())
