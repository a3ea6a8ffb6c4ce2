"""A Raft group's thread is stopped with ptrace, and the other services do not notice. Sessions of 4 s and unchanged terms need an idle machine."""

import contextlib
import ctypes
import os
import platform
import time
from pathlib import Path

import pytest

from tests.harness import PATIENCE_S, tools, wait_until

from .services import GROUPS, LOADS, all_but, unharmed, use_every_service

pytestmark = [pytest.mark.timed, pytest.mark.needs(tools.GUESTS)]

STALL_S = 10
PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
WAIT_FOR_THREADS = 0x40000000
# The numbers of epoll_wait, epoll_pwait and epoll_pwait2.
EPOLL_WAITS = {"x86_64": ("232", "281", "441"), "aarch64": ("22", "441")}
LIBC = ctypes.CDLL(None, use_errno=True)


def ptrace(request, thread):
    if LIBC.ptrace(ctypes.c_long(request), ctypes.c_long(thread), None, None) != 0:
        raise OSError(ctypes.get_errno(), f"ptrace {request:#x} of {thread}")


def group_threads(pid):
    """The threads of a node's groups, by service."""
    threads = {}
    for task in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            name = (task / "comm").read_text().strip()
            if name.endswith(" group"):
                threads[name.removesuffix(" group")] = int(task.name)
    return threads


@contextlib.contextmanager
def stalled(pid, service):
    """Stops a group's thread while it waits for events, so that it holds no lock."""
    thread = group_threads(pid)[service]

    def stop():
        try:
            ptrace(PTRACE_SEIZE, thread)
        except PermissionError:
            pytest.skip("ptrace")
        ptrace(PTRACE_INTERRUPT, thread)
        os.waitpid(thread, WAIT_FOR_THREADS)
        if Path(f"/proc/{pid}/task/{thread}/syscall").read_text().split()[0] in EPOLL_WAITS[platform.machine()]:
            return True
        ptrace(PTRACE_DETACH, thread)
        return False

    wait_until("an idle thread", stop)
    try:
        yield
    finally:
        ptrace(PTRACE_DETACH, thread)


@pytest.fixture(scope="module")
def used(shared):
    return use_every_service(shared)


def write_once(load, node):
    with load.connect(load.user, node, PATIENCE_S) as connection:
        load.store(connection, next(load.numbers))


def test_each_group_has_a_thread_which_sleeps_while_unused(cluster):
    assert all(group_threads(node.pid).keys() == GROUPS.keys() for node in cluster)
    pid = cluster[1].pid

    def cpu_s():
        return sum(int(Path(f"/proc/{pid}/task/{it}/schedstat").read_text().split()[0]) for it in group_threads(pid).values()) / 1e9

    def are_asleep():
        before = cpu_s()
        time.sleep(2)
        return cpu_s() - before < 0.02

    wait_until("threads that take less than 1% of a core", are_asleep)


def test_nothing_stalls_for_comparison(shared, used, scaled):
    with unharmed(shared[1], LOADS):
        time.sleep(scaled(STALL_S))


@pytest.mark.parametrize("where", ["leader", "everywhere"])
@pytest.mark.parametrize("service", [pytest.param(it, marks=[pytest.mark.release] if it == "etcd" else []) for it in GROUPS])
def test_a_stalled_group_leaves_the_others_alone(shared, used, service, where):
    name = GROUPS[service]
    leader = shared.leader(name)
    follower = shared.others(leader)[0]

    def other_terms():
        return {(node, other): group["term"] for node in shared for other, group in node.groups().items() if other != name}

    with unharmed(leader, all_but(service)) as loads:
        terms = other_terms()
        with contextlib.ExitStack() as stalls:
            for node in [leader] if where == "leader" else shared:
                stalls.enter_context(stalled(node.pid, service))
            time.sleep(STALL_S)
            loads.wait_for_progress()
            shared.admin.fails("quorate status --strict", f"{name} has stalled on")
            if where == "leader":
                wait_until("a new leader", lambda: follower.groups()[name]["leader"] not in (leader.id, None))
                write_once(used[service], follower)
        shared.wait_until_healthy()
        assert other_terms() == terms, "another group has had an election"
    write_once(used[service], leader)
