"""Gives each test file a network and mounts of its own, and ends every process that it leaves behind."""

import contextlib
import ctypes
import os
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar
from unittest import mock

from .processes import descendants, kill, run

T = TypeVar("T")
CLONE_FS, CLONE_NEWNS, CLONE_NEWNET, PR_SET_CHILD_SUBREAPER = 0x200, 0x20000, 0x40000000, 36
MARKER = Path("/run/quorate-test")
# The caller's own clusters and accounts must stay out of the tests.
FOREIGN_VARIABLES = ("AWS_", "ETCDCTL_", "REDISCLI_", "HADOOP_", "QUORATE_")
OWN_VARIABLES = ("QUORATE_BINARY", "QUORATE_TEST_")

_libc = ctypes.CDLL(None, use_errno=True)
# A namespace belongs to a thread, and this thread stays in the machine's.
_outside = ThreadPoolExecutor(1)
_outside_variables = dict(os.environ)


def system_call(name: str, *arguments: int) -> None:
    if getattr(_libc, name)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), f"{name} has failed; tests/run provides the necessary namespaces")


@contextlib.contextmanager
def isolated() -> Iterator[None]:
    """Inside, only loopback exists, and temporary files are in memory."""
    _outside.submit(os.getpid).result()
    system_call("prctl", PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    variables = {name: value for name, value in os.environ.items() if not is_foreign(name)} | {"AWS_EC2_METADATA_DISABLED": "true", "TMPDIR": "/run"}
    directory = os.getcwd()
    with open("/proc/thread-self/ns/mnt") as mounts, mock.patch.dict(os.environ, variables, clear=True), mock.patch("tempfile.tempdir", "/run"):
        system_call("unshare", CLONE_NEWNS | CLONE_NEWNET)
        try:
            run("sh", "-ec", "mount --make-rprivate /; mount -t tmpfs tmpfs /run; mount -t tmpfs tmpfs /dev/shm; ip link set lo up")
            MARKER.touch()
            # If the machine's name server has an address in the hosts' network, each look-up would wait for it.
            if Path("/etc/resolv.conf").exists():
                run("mount", "--bind", MARKER, "/etc/resolv.conf")
            yield
        finally:
            end_all_children()
            # A thread that is left over would keep the files in memory.
            if MARKER.exists():
                run("umount", "--lazy", "/run", "/dev/shm")
            system_call("unshare", CLONE_FS)
            system_call("setns", mounts.fileno(), CLONE_NEWNS)
            os.chdir(directory)


def is_foreign(variable: str) -> bool:
    return variable.lower().endswith("_proxy") or (variable.startswith(FOREIGN_VARIABLES) and not variable.startswith(OWN_VARIABLES))


def end_all_children() -> None:
    while left := descendants(os.getpid()):
        kill(*left)
        for pid in left:
            with contextlib.suppress(ChildProcessError):
                os.waitpid(pid, 0)


def require_isolation() -> None:
    assert MARKER.exists(), "this changes mounts or the network, so it must run inside `isolated()`"


def online(work: Callable[[], T]) -> T:
    """Runs a function with the machine's network, mounts and variables, for a test whose subject is a build or an installation."""
    with mock.patch.dict(os.environ, _outside_variables, clear=True):
        return _outside.submit(work).result()


def overlay(directory: str | Path) -> None:
    """Changes below this directory vanish with the test file."""
    require_isolation()
    changes = tempfile.mkdtemp()
    os.chmod(changes, os.stat(directory).st_mode)
    run("mount", "-t", "overlay", "overlay", "-o", f"lowerdir={directory},upperdir={changes},workdir={tempfile.mkdtemp()}", directory)
