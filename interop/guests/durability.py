"""Takes all nodes away while clients count the changes that a guest acknowledges (VM-10).

    durability.py --quorate target/release/quorate --rounds 50 --memory 64

The script ends with `N passed, M failed`.
"""

import contextlib
import os
import random
import re
import signal
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from typing import Any

from guest_cluster import IDS, GuestCluster, Lines, Record, arguments, wait_until

PORT = 7100


def increment(cluster: GuestCluster, i: int) -> int:
    """Returns 0 if the guest does not answer."""
    with contextlib.suppress(OSError, AssertionError), contextlib.closing(Lines(cluster.address(i), PORT)) as lines:
        return int(lines.ask("INCR n")[1:])
    return 0


def interrupt(cluster: GuestCluster, stop: Callable[[], None]) -> list[int]:
    """Stops the cluster under load, and returns the acknowledged values of one counter."""
    seen: list[int] = []

    def count(lines: Lines) -> None:
        with contextlib.suppress(OSError, AssertionError):
            while True:
                seen.append(int(lines.ask("INCR n")[1:]))

    cluster.protected("kv")
    threads = [threading.Thread(target=count, args=[Lines(cluster.address(i), PORT)], daemon=True) for i in IDS]
    for thread in threads:
        thread.start()
    wait_until("acknowledged changes", lambda: len(seen) > 20, 60)
    time.sleep(random.random() / 4)
    stop()
    for thread in threads:
        thread.join()
    assert len(set(seen)) == len(seen), "two primaries gave out the same value"
    return seen


def resume(cluster: GuestCluster, seen: list[int], *ids: int) -> float:
    began = time.monotonic()
    cluster.start(*ids)
    value = wait_until("the guest's return", lambda: increment(cluster, ids[0]), 90)
    assert value > max(seen), f"the counter is {value} after {max(seen)} was acknowledged"
    return time.monotonic() - began


def blackouts(cluster: GuestCluster, rounds: int) -> str:
    changes, seconds = 0, []
    for _ in range(rounds):
        seen = interrupt(cluster, cluster.black_out)
        seconds.append(resume(cluster, seen, *IDS))
        changes += len(seen)
    assert cluster.protected("kv")["restarts"] == 0
    return f"{changes} acknowledged changes; served {statistics.median(seconds):.2f} s after the nodes' start (at most {max(seconds):.2f} s)"


def traced(cluster: GuestCluster) -> None:
    report = cluster.protected("kv")
    pids = [cluster.report(report[role], "kv")["pid"] for role in ("primary", "backup")]
    trace, lines = cluster.scratch / "trace", Lines(cluster.address(1), PORT)
    options = ["-f", "-y", "-s", "200", "-e", "trace=pwrite64,fdatasync,sendto", "-e", "inject=fdatasync:delay_enter=50000"]
    with subprocess.Popen(["strace", *options, "-o", trace, *(f"-p{pid}" for pid in pids)], stderr=subprocess.PIPE) as strace:
        assert strace.stderr and all(b"attached" in strace.stderr.readline() for _ in pids)
        assert lines.ask("INCRBY traced 424242") == ":424242"
        strace.terminate()
    before, reply, _ = trace.read_text().partition(":424242")
    synced = re.findall(r"^(?=(\d+) +pwrite64\(\d+<\S+/(n\d)/guests/\S+/log\.\d+>.*traced(?s:.*?)^\1 .*fdatasync.*= 0)", before, re.MULTILINE)
    assert reply and {node for _, node in synced} == {f"n{report['primary']}", f"n{report['backup']}"}, before


def damage(cluster: GuestCluster) -> None:
    def flip(node: int) -> None:
        (path,) = cluster.folder.glob(f"n{node}/guests/kv.*/state/checkpoint")
        whole = path.read_bytes()
        path.write_bytes(whole[:-1] + bytes([whole[-1] ^ 1]))

    def stop() -> None:
        report.update(cluster.protected("kv"))
        cluster.black_out()

    report: dict[str, Any] = {}
    seen = interrupt(cluster, stop)
    flip(report["primary"])
    resume(cluster, seen, *IDS)
    stop()
    flip(report["primary"])
    flip(report["backup"])
    cluster.start(*IDS)
    wait_until("the nodes", lambda: all(map(cluster.status, IDS)), 60)
    wait_until("a refusal to start from scratch", lambda: "only current copy: the checkpoint is damaged" in cluster.guest("list"), 60, 0.2)


def recompiled(cluster: GuestCluster) -> None:
    """Another version of quorate-guest cannot use the cached machine code."""
    cache = cluster.scratch / "empty-cache"
    os.environ["QUORATE_GUEST_CACHE"] = str(cache)
    resume(cluster, interrupt(cluster, cluster.black_out), *IDS)
    assert any(cache.glob("*.cwasm"))


def orderly(cluster: GuestCluster) -> None:
    cluster.guest("stop", "kv")
    cluster.run("kv", PORT, "--durability", "everysec")
    resume(cluster, interrupt(cluster, lambda: cluster.kill(*IDS, how=signal.SIGINT)), *IDS)


def main() -> int:
    parser = arguments(__doc__)
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--memory", type=int, default=1, help="MiB of data in the guest")
    options = parser.parse_args()
    cluster, record = GuestCluster(options), Record()
    cluster.found()
    cluster.run("kv", PORT)
    cluster.protected("kv")
    with cluster.client(1, port=PORT, protocol=2) as client:
        for key in range(options.memory * 16):
            client.set(f"ballast{key}", b"x" * 65000)
    record.case("both replicas sync the log before the reply leaves", traced, cluster)
    record.case(f"kill -9 of all nodes, {options.rounds} times", blackouts, cluster, options.rounds)
    record.case("the state does not depend on the cached machine code", recompiled, cluster)
    cluster.use_volatile_disks()
    cluster.black_out()
    cluster.start(*IDS)
    record.case(f"a power failure that drops unsynced bytes, {options.rounds} times", blackouts, cluster, options.rounds)
    record.case("one damaged disk is replaced, and two are reported", damage, cluster)
    record.case("with everysec, an orderly stop loses nothing", orderly, cluster)
    return int(record.close())


sys.exit(main())
