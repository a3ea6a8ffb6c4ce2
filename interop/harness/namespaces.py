"""Namespaces of a test's own: what it mounts, the network it lays and the processes it starts are nobody else's, and the kernel takes all
of it away when the test ends, however it ends.
"""

import contextlib
import ctypes
import os
import shutil
import signal
import subprocess
import sys
import tempfile

from cluster import Record

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
INSIDE = "QUORATE_TEST_INSIDE"
CLONE_NEWNET = 0x40000000


def enter():
    """Starts this script again where it may mount, lay a network and be the first process; what it started ends with it. Files made by
    `tempfile` are in memory there."""
    if INSIDE in os.environ:
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # the first process of a namespace has no default for it
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        for place in ("/run", "/dev/shm"):
            subprocess.run(["mount", "-t", "tmpfs", "tmpfs", place], check=True)
        os.environ["TMPDIR"] = tempfile.tempdir = "/run"
        return
    flags = ["--mount", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"] + ([] if os.geteuid() == 0 else ["--map-root-user"])
    if not shutil.which("unshare") or subprocess.run(["unshare", *flags, "true"]).returncode != 0:
        record = Record()
        record.skip(os.path.relpath(sys.argv[0], ROOT), "namespaces")
        sys.exit(record.close())
    os.environ[INSIDE] = "1"
    os.execvp("unshare", ["unshare", *flags, sys.executable, os.path.abspath(sys.argv[0]), *sys.argv[1:]])


def own(directory):
    """What is changed below a directory from now on is this test's alone, and gone with it."""
    layers = tempfile.mkdtemp()
    changed, work = (os.path.join(layers, name) for name in ("changed", "work"))
    os.mkdir(changed)
    os.mkdir(work)
    options = "lowerdir=%s,upperdir=%s,workdir=%s" % (directory, changed, work)
    subprocess.run(["mount", "-t", "overlay", "overlay", "-o", options, directory], check=True)


class Network:
    """Hosts 1, 2, ..., each a network namespace with a cable to a bridge; the test itself is at the bridge too, as host 254."""

    def __init__(self, hosts):
        self.hosts = list(hosts)
        ip("link", "add", "bridge", "type", "bridge")
        ip("address", "add", self.address(254) + "/24", "dev", "bridge")
        ip("link", "set", "bridge", "up")
        for i in self.hosts:
            ip("netns", "add", "host%d" % i)
            ip("link", "add", "cable%d" % i, "type", "veth", "peer", "name", "eth0", "netns", "host%d" % i)
            ip("link", "set", "cable%d" % i, "master", "bridge", "up")
            for words in (("link", "set", "lo", "up"), ("link", "set", "eth0", "up"), ("address", "add", self.address(i) + "/24", "dev", "eth0")):
                ip("-n", "host%d" % i, *words)

    @staticmethod
    def address(i):
        return "10.77.0.%d" % i

    @contextlib.contextmanager
    def at(self, i):
        """What this thread connects, and the threads and processes that it starts, are on host `i`."""
        with open("/proc/thread-self/ns/net") as here, open("/run/netns/host%d" % i) as there:
            enter_network(there)
            try:
                yield
            finally:
                enter_network(here)

    def cut(self, i):
        """Host `i` reaches nobody, and nobody is told: what it sends vanishes on its way."""
        ip("link", "set", "cable%d" % i, "nomaster")

    def heal(self, i):
        ip("link", "set", "cable%d" % i, "master", "bridge")

    def part(self, i, j):
        """Hosts `i` and `j` do not hear each other, and both hear everybody else."""
        for one, other in ((i, j), (j, i)):
            nobody = ("neighbour", "replace", self.address(other), "lladdr", "02:00:00:00:00:01", "nud", "permanent", "dev", "eth0")
            ip("-n", "host%d" % one, *nobody)

    def join(self, i, j):
        for one, other in ((i, j), (j, i)):
            ip("-n", "host%d" % one, "neighbour", "del", self.address(other), "dev", "eth0")


def ip(*words):
    subprocess.run(["ip", *words], check=True)


def enter_network(namespace):
    if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "setns")
