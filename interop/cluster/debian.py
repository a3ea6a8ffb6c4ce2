"""The Debian package: installed, started as its unit starts it, removed.

    debian.py --package target/debian/quorate_0.1.0-1_amd64.deb

Needs root, and leaves nothing behind: what it changes of this machine's files is its own, and gone when it ends (`namespaces`). No systemd runs there: the unit is checked by `systemd-analyze verify`, and this script does what the unit
says: its user, its directory, its commands, its signal, and the datagram by which the node says that it is ready.
"""

import argparse
import glob
import os
import pwd
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Record, require, wait_until

UNIT = "/usr/lib/systemd/system/quorate.service"
DATA, CONFIG, NOTIFY = "/var/lib/quorate", "/etc/quorate/serve.toml", "/run/quorate-notify"
ADMIN = "127.0.0.1:8080"
SCRATCH = "/run/debian"
JOURNAL, TRACE = SCRATCH + "/journal", SCRATCH + "/system-calls"


def run(*command, expect=0, **more):
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, **more)
    assert done.returncode == expect, "%s ended with %d:\n%s%s" % (" ".join(command), done.returncode, done.stdout, done.stderr)
    return done.stdout + done.stderr


class Unit:
    """What the unit says, and a process started as it says."""

    def __init__(self):
        self.settings = {}
        with open(UNIT) as lines:
            for line in lines:
                key, equals, value = line.strip().partition("=")
                if equals and not key.startswith("#"):
                    self.settings.setdefault(key, []).append(value)
        self.user = pwd.getpwnam(self.one("User"))
        self.process = self.notified = None

    def one(self, key):
        value, = self.settings[key]
        return value

    def become(self):
        os.setgid(self.user.pw_gid)
        os.initgroups(self.user.pw_name, self.user.pw_gid)
        os.setuid(self.user.pw_uid)
        os.umask(int(self.one("UMask"), 8))

    def start(self, wrap=()):
        self.notified = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        if os.path.exists(NOTIFY):
            os.unlink(NOTIFY)
        self.notified.bind(NOTIFY)
        os.chmod(NOTIFY, 0o666)
        self.notified.settimeout(float(self.one("TimeoutStartSec")))
        environment = {"PATH": os.environ["PATH"], "NOTIFY_SOCKET": NOTIFY}
        command = [*wrap, *shlex.split(self.one("ExecStart"))]
        with open(JOURNAL, "ab") as journal:
            self.process = subprocess.Popen(
                command, preexec_fn=self.become, env=environment, stdin=subprocess.DEVNULL, stdout=journal, stderr=journal)
        assert b"READY=1" in self.notified.recv(4096)

    def stop(self):
        self.process.send_signal(getattr(signal, self.one("KillSignal")))
        status = self.process.wait(float(self.one("TimeoutStopSec")))
        assert status == 0, "it ended with %s: %s" % (status, open(JOURNAL).read()[-2000:])
        assert b"STOPPING=1" in self.notified.recv(4096)


def installs(package):
    run("dpkg", "-i", package)
    run("quorate", "--version")
    # Some machines keep no manuals, so that it is asked what belongs to the package.
    files = run("dpkg", "-L", "quorate").split()
    for path in ("/usr/share/man/man1/quorate-serve.1.gz", "/usr/share/bash-completion/completions/quorate", UNIT, CONFIG):
        assert path in files, "%s is missing" % path
    assert pwd.getpwnam("quorate").pw_dir == DATA
    assert not glob.glob("/etc/systemd/system/*/quorate.service"), "it would start before anybody has configured it"
    return run("dpkg-query", "-W", "-f", "${Package} ${Version}, ${Installed-Size} KiB, needs ${Depends}", "quorate")


def unit_is_sound():
    said = run("systemd-analyze", "verify", "--man=no", UNIT)
    assert "quorate" not in said, said


def runs():
    unit = Unit()
    state = os.stat("/var/lib/" + unit.one("StateDirectory"))
    assert (state.st_uid, oct(state.st_mode & 0o777)) == (unit.user.pw_uid, "0o700"), state
    run("quorate", "format", "--dir", DATA, "--node", "1", preexec_fn=unit.become)
    before, = unit.settings["ExecStartPre"]
    run(*shlex.split(before.lstrip("-")), preexec_fn=unit.become)
    unit.start()
    wait_until("the node to serve", lambda: subprocess.run(["quorate", "status", "--servers", ADMIN], capture_output=True).returncode == 0)
    run("quorate", "zk", "--servers", "127.0.0.1:2181", "create", "/kept", "data")
    unit.stop()
    with open(JOURNAL) as journal:
        assert '"serving clients"' in journal.read(), "its log is not on stdout"
    return "it ran as %s, and stopped when told" % unit.user.pw_name


def is_allowed():
    """The system calls of a node that starts, serves and stops are those that the unit lets it make."""
    require("strace")
    allowed = set()
    for rule in Unit().settings["SystemCallFilter"]:
        calls = calls_of(rule.lstrip("~").split())
        allowed = allowed - calls if rule.startswith("~") else allowed | calls
    unit = Unit()
    unit.start(wrap=["strace", "-f", "-qq", "-o", TRACE])
    wait_until("the node to serve", lambda: subprocess.run(["quorate", "status", "--servers", ADMIN], capture_output=True).returncode == 0)
    run("quorate", "zk", "--servers", "127.0.0.1:2181", "set", "/kept", "more")
    # strace passes it on.
    children = run("pgrep", "-P", str(unit.process.pid)).split()
    os.kill(int(children[0]), signal.SIGTERM)
    unit.process.wait(60)
    made = set()
    with open(TRACE, errors="replace") as lines:
        for line in lines:
            call = line.split(None, 1)[1].split("(")[0]
            if call.replace("_", "").isalnum():
                made.add(call)
    assert "fdatasync" in made and len(allowed) > 200, (made, len(allowed))
    assert made <= allowed, "the unit forbids %s" % sorted(made - allowed)
    return "%d system calls of %d that are allowed" % (len(made), len(allowed))


def calls_of(names):
    """Expands a list of system calls and @groups."""
    calls = set()
    for name in names:
        if name.startswith("@"):
            lines = run("systemd-analyze", "syscall-filter", name).splitlines()[1:]
            calls |= calls_of(line.strip() for line in lines)
        elif name and not name.startswith("#"):
            calls.add(name)
    return calls


def goes():
    run("dpkg", "-r", "quorate")
    assert not shutil.which("quorate") and not os.path.exists(UNIT)
    assert os.path.exists(CONFIG) and os.listdir(DATA), "removing it took the configuration or the data"
    run("dpkg", "-P", "quorate")
    assert not os.path.exists(CONFIG) and os.listdir(DATA), "purging it left the configuration, or took the data"
    return "the data stays"


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--package", metavar="FILE", required=True)
    package = os.path.abspath(parser.parse_args().package)
    for directory in ("/etc", "/usr", "/var"):
        namespaces.own(directory)
    os.mkdir(SCRATCH)
    os.chmod(SCRATCH, 0o777)
    record = Record()
    record.case("debian: it is installed", installs, package)
    record.case("debian: systemd finds nothing wrong with its unit", unit_is_sound)
    record.case("debian: it runs as its unit says", runs)
    record.case("debian: it does nothing that its unit forbids", is_allowed)
    record.case("debian: it is removed", goes)
    return record.close()


if __name__ == "__main__":
    if os.geteuid() != 0:
        sys.exit("debian.py: it installs a package, if only for itself: run it as root")
    namespaces.enter()
    sys.exit(main())
