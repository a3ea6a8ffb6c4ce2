"""Starts a process as systemd would start a unit's, with the restrictions that the unit file names.

systemd itself cannot run inside a test without changing the machine's cgroups. This module applies the settings with the same
means: mounts, libseccomp and `prctl`. It refuses a setting that it does not know. It needs root.
"""

import ctypes
import errno
import os
import pwd
import resource
import shlex
import signal
import socket
import stat
import subprocess
import tempfile
from collections.abc import Iterable
from pathlib import Path

from tests.harness import processes, tools
from tests.harness.verdict import Log

NEEDS = (tools.REAL_ROOT, tools.Program("systemd-analyze"))
LIBC = ctypes.CDLL(None, use_errno=True)
CLONE_NEWNS, CLONE_NAMESPACES = 0x20000, (0x80, 0x20000, 0x2000000, 0x4000000, 0x8000000, 0x10000000, 0x20000000, 0x40000000)
PR_CAPBSET_DROP, PR_SET_NO_NEW_PRIVS, PR_SET_MDWE = 24, 38, 65
KILL, ERRNO, ALLOW = 0x80000000, 0x50000, 0x7FFF0000
NOT_EQUAL, EQUAL, MASKED_EQUAL = 1, 4, 7

# Settings that restrict no process.
DESCRIPTIVE = {
    "Description", "Documentation", "After", "Wants", "WantedBy", "StartLimitIntervalSec", "StartLimitBurst", "Type", "ExecStartPre", "ExecStart",
    "ExecReload", "KillSignal", "KillMode", "TimeoutStopSec", "TimeoutStartSec", "Restart", "RestartSec", "OOMPolicy", "OOMScoreAdjust",
    "StateDirectoryMode",
}
# The shell commands for each setting that changes what is mounted. `$scratch` is an empty folder.
MOUNTS = {
    "PrivateTmp=yes": "for it in /tmp /var/tmp; do mount -t tmpfs tmpfs $it; done",
    "PrivateDevices=yes": """mount -t tmpfs -o mode=755 tmpfs $scratch; mkdir $scratch/shm; mount --bind /dev/shm $scratch/shm
        cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /dev/fd /dev/stdin /dev/stdout /dev/stderr $scratch
        mount --rbind $scratch /dev""",
    "ProtectHome=yes": "for it in /home /root; do mount -t tmpfs -o ro,mode=0 tmpfs $it; done",
    "ProtectProc=invisible": "mount -t proc -o hidepid=invisible proc /proc",
    "ProtectKernelTunables=yes": "mount --bind -o ro /proc/sys /proc/sys",
    "ProtectControlGroups=yes": "findmnt -Rrno TARGET /sys/fs/cgroup | xargs -rn1 mount -o remount,bind,ro",
}
# The system calls that each setting refuses.
REFUSED = {
    "PrivateDevices=yes": ["@raw-io"], "ProtectClock=yes": ["@clock"], "ProtectHostname=yes": ["sethostname", "setdomainname"],
    "ProtectKernelModules=yes": ["@module"], "ProtectKernelLogs=yes": ["syslog"], "RestrictNamespaces=yes": ["setns", "unshare"],
}
OTHERS = {
    "ProtectSystem=strict", "NoNewPrivileges=yes", "CapabilityBoundingSet=", "MemoryDenyWriteExecute=yes", "RestrictRealtime=yes", "RestrictSUIDSGID=yes",
    "LockPersonality=yes", "SystemCallArchitectures=native",
}
WITH_ANY_VALUE = {
    "User", "Group", "StateDirectory", "UMask", "LimitNOFILE", "SystemCallFilter", "SystemCallErrorNumber", "RestrictAddressFamilies",
}


def calls_of(names: Iterable[str]) -> set[str]:
    """Expands a list of system calls and @groups."""
    calls: set[str] = set()
    for name in names:
        if name.startswith("@"):
            lines = subprocess.check_output(["systemd-analyze", "syscall-filter", name], text=True, stderr=subprocess.DEVNULL).splitlines()[1:]
            calls |= calls_of(line.strip() for line in lines)
        elif name and not name.startswith("#"):
            calls.add(name)
    return calls


class Comparison(ctypes.Structure):
    """libseccomp's `scmp_arg_cmp`."""

    _fields_ = (("argument", ctypes.c_uint), ("operator", ctypes.c_int), ("first", ctypes.c_uint64), ("second", ctypes.c_uint64))


class Filter:
    """A seccomp filter for the native architecture."""

    def __init__(self, default: int) -> None:
        self.library = ctypes.CDLL("libseccomp.so.2")
        self.library.seccomp_init.restype = ctypes.c_void_p
        self.rules = ctypes.c_void_p(self.library.seccomp_init(ctypes.c_uint32(default)))

    def add(self, action: int, call: str, *comparisons: Comparison) -> None:
        """Skips a call that libseccomp does not know, as systemd does."""
        number = self.library.seccomp_syscall_resolve_name(call.encode())
        if number >= 0:
            array = (Comparison * len(comparisons))(*comparisons)
            assert self.library.seccomp_rule_add_array(self.rules, ctypes.c_uint32(action), number, len(comparisons), array) == 0, call

    def load(self) -> None:
        assert self.library.seccomp_load(self.rules) == 0


def prctl(option: int, value: int) -> None:
    assert LIBC.prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0))) == 0, os.strerror(ctypes.get_errno())


class Unit(Log):
    """What a unit file says, and a process started as it says. The `with` block judges its journal and its exit."""

    def __init__(self, path: Path) -> None:
        self.lines = [line for line in path.read_text().splitlines() if "=" in line and not line.startswith("#")]
        known = {*MOUNTS, *REFUSED, *OTHERS}
        unknown = [line for line in self.lines if line not in known and line.partition("=")[0] not in DESCRIPTIVE | WITH_ANY_VALUE]
        assert not unknown, f"teach systemd_unit.py these settings: {unknown}"
        self.user, self.scratch = pwd.getpwnam(self.one("User")), Path(tempfile.mkdtemp())
        self.scratch.chmod(0o755)
        super().__init__(self.scratch / "journal")
        self.is_running = False
        self.filters = [self.restrictions(), self.allow_list()]

    def all(self, key: str) -> list[str]:
        return [line.partition("=")[2] for line in self.lines if line.startswith(key + "=")]

    def one(self, key: str) -> str:
        (value,) = self.all(key)
        return value

    def allowed_calls(self) -> set[str]:
        allowed: set[str] = set()
        for rule in self.all("SystemCallFilter"):
            calls = calls_of(rule.lstrip("~").split())
            allowed = allowed - calls if rule.startswith("~") else allowed | calls
        return allowed

    def allow_list(self) -> Filter:
        rules = Filter(next((ERRNO | getattr(errno, name) for name in self.all("SystemCallErrorNumber")), KILL))
        for call in self.allowed_calls():
            rules.add(ALLOW, call)
        return rules

    def restrictions(self) -> Filter:
        rules, refuse, absent = Filter(ALLOW), ERRNO | errno.EPERM, ERRNO | errno.ENOSYS
        for call in calls_of(name for line in self.lines for name in REFUSED.get(line, [])):
            rules.add(refuse, call)
        families = {getattr(socket, name) for name in self.one("RestrictAddressFamilies").split()}
        for family in set(range(64)) - families:
            rules.add(ERRNO | errno.EAFNOSUPPORT, "socket", Comparison(0, EQUAL, family))
        if "RestrictNamespaces=yes" in self.lines:
            rules.add(absent, "clone3")
            for flag in CLONE_NAMESPACES:
                rules.add(refuse, "clone", Comparison(0, MASKED_EQUAL, flag, flag))
        if "RestrictRealtime=yes" in self.lines:
            for policy in (os.SCHED_FIFO, os.SCHED_RR):
                rules.add(refuse, "sched_setscheduler", Comparison(1, EQUAL, policy))
        if "RestrictSUIDSGID=yes" in self.lines:
            rules.add(absent, "openat2")
            for call, mode_at in (("chmod", 1), ("fchmod", 1), ("fchmodat", 2), ("mkdir", 1), ("mkdirat", 2)):
                for bit in (stat.S_ISUID, stat.S_ISGID):
                    rules.add(refuse, call, Comparison(mode_at, MASKED_EQUAL, bit, bit))
        if "LockPersonality=yes" in self.lines:
            rules.add(refuse, "personality", Comparison(0, NOT_EQUAL, 0))
        return rules

    def mount(self) -> None:
        assert LIBC.unshare(CLONE_NEWNS) == 0
        script = ["mount --make-rprivate /"]
        if "ProtectSystem=strict" in self.lines:
            state = f"/var/lib/{self.one('StateDirectory')}"
            script += [f"mount --bind {state} {state}", "for it in / /etc /run /usr /var; do ! mountpoint -q $it || mount -o remount,bind,ro $it; done"]
        script += [commands for line, commands in MOUNTS.items() if line in self.lines]
        subprocess.run(["sh", "-ec", "\n".join(script)], env={"PATH": os.defpath, "scratch": tempfile.mkdtemp()}, check=True)

    def become(self) -> None:
        """Takes only the unit's user."""
        os.setgid(self.user.pw_gid)
        os.initgroups(self.user.pw_name, self.user.pw_gid)
        os.setuid(self.user.pw_uid)
        os.umask(int(self.one("UMask"), 8))

    def confine(self) -> None:
        """Applies all settings to this process. The limit on open files stays within the machine's."""
        self.mount()
        os.chdir("/")
        files = min(int(self.one("LimitNOFILE")), resource.getrlimit(resource.RLIMIT_NOFILE)[1])
        resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))
        if "CapabilityBoundingSet=" in self.lines:
            for capability in range(int(Path("/proc/sys/kernel/cap_last_cap").read_text()) + 1):
                prctl(PR_CAPBSET_DROP, capability)
        self.become()
        if "MemoryDenyWriteExecute=yes" in self.lines:
            prctl(PR_SET_MDWE, 1)
        prctl(PR_SET_NO_NEW_PRIVS, 1)
        for rules in self.filters:
            rules.load()

    def start(self, *wrapper: str) -> None:
        """Waits until the node says that it is ready. Under a wrapper, such as a tracer, it has only the unit's user."""
        address = self.scratch / "notify"
        address.unlink(missing_ok=True)
        self.notified = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.notified.bind(str(address))
        address.chmod(0o666)
        self.notified.settimeout(float(self.one("TimeoutStartSec")))
        variables = {"PATH": "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", "HOME": self.user.pw_dir, "NOTIFY_SOCKET": str(address)}
        with self.path.open("ab") as journal:
            self.process = subprocess.Popen(
                [*wrapper, *shlex.split(self.one("ExecStart"))],
                preexec_fn=self.become if wrapper else self.confine,  # noqa: PLW1509 (no other thread is at work)
                env=variables, stdin=subprocess.DEVNULL, stdout=journal, stderr=journal)
        self.is_running = True
        assert b"READY=1" in self.notified.recv(4096)
        self.pid = processes.descendants(self.process.pid)[0] if wrapper else self.process.pid

    def reload(self) -> None:
        command = shlex.split(self.one("ExecReload").replace("${MAINPID}", str(self.process.pid)))
        subprocess.run(command, preexec_fn=self.confine, check=True)

    def stop(self) -> None:
        self.is_running = False
        os.kill(self.pid, getattr(signal, self.one("KillSignal")))
        status = self.process.wait(float(self.one("TimeoutStopSec")))
        assert status == 0, f"it ended with {status}: {self.read()[-2000:]}"
        assert b"STOPPING=1" in self.notified.recv(4096)

    def problems(self) -> list[str]:
        has_ended = self.is_running and self.process.poll() is not None
        return super().problems() + ([f"the unit has ended without a plan, with {self.process.returncode}"] if has_ended else [])
