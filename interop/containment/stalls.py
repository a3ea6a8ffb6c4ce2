"""A Raft group's thread stalls, and the other services do not notice.

    stalls.py --quorate target/release/quorate [--seconds 10] [--short]

The thread is stopped with ptrace, on the group's leader and on all nodes. `--short` stalls only etcd's leader.
"""

import argparse
import contextlib
import ctypes
import os
import platform
import sys
import time
from collections.abc import Iterator
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Missing, Record, wait_until
from secure_cluster import SecureCluster
from service_clients import CLIENTS, GROUPS, NODES, PATIENCE, groups, slowest, unharmed, use_every_service, wait_until_well

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
WAIT_FOR_THREADS = 0x40000000
# The numbers of epoll_wait, epoll_pwait and epoll_pwait2.
EPOLL_WAITS = {"x86_64": ("232", "281", "441"), "aarch64": ("22", "441")}
LIBC = ctypes.CDLL(None, use_errno=True)


def ptrace(request: int, thread: int) -> None:
    if LIBC.ptrace(ctypes.c_long(request), ctypes.c_long(thread), None, None) != 0:
        raise OSError(ctypes.get_errno(), f"ptrace {request:#x} of {thread}")


def group_threads(pid: int) -> dict[str, int]:
    """The threads of a node's groups, by service."""
    threads = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            name = (task / "comm").read_text().strip()
            if name.endswith(" group"):
                threads[name.removesuffix(" group")] = int(task.name)
    return threads


@contextlib.contextmanager
def stalled(pid: int, service: str) -> Iterator[None]:
    """Stops a group's thread while it waits for events, so that it holds no lock."""
    thread = group_threads(pid)[service]

    def stop() -> bool:
        try:
            ptrace(PTRACE_SEIZE, thread)
        except PermissionError as error:
            raise Missing("ptrace") from error
        ptrace(PTRACE_INTERRUPT, thread)
        os.waitpid(thread, WAIT_FOR_THREADS)
        if Path(f"/proc/{pid}/task/{thread}/syscall").read_text().split()[0] in EPOLL_WAITS[platform.machine()]:
            return True
        ptrace(PTRACE_DETACH, thread)
        return False

    wait_until("an idle thread", stop, PATIENCE, 0.01)
    try:
        yield
    finally:
        ptrace(PTRACE_DETACH, thread)


def unused_services_have_no_threads(cluster: SecureCluster) -> None:
    threads = [group_threads(pid) for pid in cluster.pids().values()]
    assert not any(threads), threads


def used_services_have_threads(cluster: SecureCluster) -> None:
    cluster.shell(cluster.admin, "etcdctl put first use")
    wait_until("etcd's threads", lambda: all(group_threads(pid).keys() == {"etcd"} for pid in cluster.pids().values()), PATIENCE)
    use_every_service(cluster)
    wait_until("all threads", lambda: all(group_threads(pid).keys() == GROUPS.keys() for pid in cluster.pids().values()), PATIENCE)


def nothing_stalls(cluster: SecureCluster, seconds: float) -> str:
    with unharmed(cluster, 1, CLIENTS) as loads:
        time.sleep(seconds)
        return f"the slowest request took {slowest(loads)}"


def stall(cluster: SecureCluster, service: str, is_everywhere: bool, seconds: float) -> str:
    wait_until_well(cluster)
    name = GROUPS[service]
    leader = groups(cluster, 1)[name]["leader"]
    follower = next(node for node in NODES if node != leader)

    def other_terms() -> dict[tuple[int, str], int]:
        return {(node, other): group["term"] for node in NODES for other, group in groups(cluster, node).items() if other != name}

    with unharmed(cluster, leader, (it for it in CLIENTS if it != service)) as loads:
        terms = other_terms()
        with contextlib.ExitStack() as stalls:
            for node in NODES if is_everywhere else [leader]:
                stalls.enter_context(stalled(cluster.pids()[node], service))
            began, note = time.monotonic(), ""
            if not is_everywhere:
                wait_until("a new leader", lambda: groups(cluster, follower)[name]["leader"] not in (leader, None), PATIENCE, 0.1)
                note = f"; a new leader after {time.monotonic() - began:.1f} s"
            time.sleep(max(0, began + seconds - time.monotonic()))
            note = f"the others' slowest request took {slowest(loads)}{note}"
            cluster.refused(cluster.admin, "quorate status --strict", f"{name} has stalled on")
            if not is_everywhere:
                with contextlib.closing(CLIENTS[service](cluster, follower)) as client:
                    client.request(f"stalled-{began}")
        wait_until_well(cluster)
        assert other_terms() == terms, "another group has had an election"
    with contextlib.closing(CLIENTS[service](cluster, leader)) as client:
        client.request(f"resumed-{began}")
    return note


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--seconds", type=float, default=10)
    parser.add_argument("--short", action="store_true")
    args = parser.parse_args()
    namespaces.enter()
    record = Record()
    cases = [("etcd", False)] if args.short else [(service, is_everywhere) for service in GROUPS for is_everywhere in (False, True)]
    with SecureCluster(args.quorate) as cluster:
        record.case("unused services have no threads", unused_services_have_no_threads, cluster)
        record.case("used services have threads", used_services_have_threads, cluster)
        if not args.short:
            record.case("nothing stalls, for comparison", nothing_stalls, cluster, args.seconds)
        for service, is_everywhere in cases:
            record.case(f"{service} stalls on {'all nodes' if is_everywhere else 'its leader'}", stall, cluster, service, is_everywhere, args.seconds)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
