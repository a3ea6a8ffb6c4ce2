"""The Debian package: installed, started as its unit starts it, removed.

    debian.py --package target/debian/quorate_0.1.0-1_amd64.deb

Needs root, and leaves nothing behind: what it changes of this machine's files is its own, and gone when it ends (`namespaces`). No systemd runs there: the unit is checked by `systemd-analyze verify`, and this script does what the unit
says: its user, its restrictions, its commands, its signal, and the datagram by which the node says that it is ready.
"""

import argparse
import glob
import os
import pwd
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Record, require, wait_until
from systemd_unit import Unit

UNIT = "/usr/lib/systemd/system/quorate.service"
MASK, LINKS = "/etc/systemd/system/quorate.service", "/etc/systemd/system/*/quorate.service"
DATA, CONFIG = "/var/lib/quorate", "/etc/quorate/serve.toml"
ADMIN = "127.0.0.1:8080"
SCRATCH = "/run/debian"
TRACE = SCRATCH + "/system-calls"


def run(*command, expect=0, **more):
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, **more)
    assert done.returncode == expect, "%s ended with %d:\n%s%s" % (" ".join(command), done.returncode, done.stdout, done.stderr)
    return done.stdout + done.stderr


def installs(package):
    run("dpkg", "-i", package)
    run("quorate", "--version")
    # Some machines keep no manuals, so that it is asked what belongs to the package.
    files = run("dpkg", "-L", "quorate").split()
    for path in ("/usr/share/man/man1/quorate-serve.1.gz", "/usr/share/bash-completion/completions/quorate", UNIT, CONFIG):
        assert path in files, "%s is missing" % path
    assert pwd.getpwnam("quorate").pw_dir == DATA
    assert not glob.glob(LINKS), "it would start before anybody has configured it"
    return run("dpkg-query", "-W", "-f", "${Package} ${Version}, ${Installed-Size} KiB, needs ${Depends}", "quorate")


def unit_is_sound():
    said = run("systemd-analyze", "verify", "--man=no", UNIT)
    assert "quorate" not in said, said


def runs():
    unit = Unit(Path(UNIT))
    state = os.stat("/var/lib/" + unit.one("StateDirectory"))
    assert (state.st_uid, oct(state.st_mode & 0o777)) == (unit.user.pw_uid, "0o700"), state
    run("quorate", "format", "--dir", DATA, "--node", "1", preexec_fn=unit.become)
    run(*shlex.split(unit.one("ExecStartPre").lstrip("-")), preexec_fn=unit.confine)
    unit.start()
    wait_until("the node to serve", lambda: subprocess.run(["quorate", "status", "--servers", ADMIN], capture_output=True).returncode == 0)
    run("quorate", "zk", "--servers", "127.0.0.1:2181", "create", "/kept", "data")
    unit.stop()
    assert '"serving clients"' in unit.journal.read_text(), "its log is not on stdout"
    return "it ran as %s, and stopped when told" % unit.user.pw_name


def is_allowed():
    """The system calls of a node that starts, serves and stops are those that the unit lets it make."""
    require("strace")
    unit = Unit(Path(UNIT))
    allowed = unit.allowed_calls()
    unit.start("strace", "-f", "-qq", "-o", TRACE)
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


def tells_systemd(package):
    """Runs the package's scripts as on a host with systemd. A stand-in for `systemctl` records what they ask for."""
    calls = Path(SCRATCH, "systemctl-calls")
    run("systemctl", "enable", "quorate")
    stand_in = Path(SCRATCH, "systemctl")
    stand_in.write_text('#!/bin/sh\necho "$*" >>%s\ncase "$*" in *is-enabled*) echo enabled ;; esac\n' % calls)
    stand_in.chmod(0o755)
    # Container images forbid packages to start and stop services.
    Path("/usr/sbin/policy-rc.d").unlink(missing_ok=True)

    def verbs(*command):
        calls.write_text("")
        run("dpkg", *command, env={**os.environ, "PATH": SCRATCH + ":" + os.environ["PATH"]})
        return set(calls.read_text().split()) & {"daemon-reload", "enable", "start", "restart", "try-restart", "stop"}

    with open(CONFIG, "a") as config:
        config.write("# edited\n")
    os.makedirs("/run/systemd/system")
    try:
        assert verbs("-i", package) == {"daemon-reload", "try-restart"}, calls.read_text()
        assert Path(CONFIG).read_text().endswith("# edited\n"), "an upgrade replaced the configuration"
        assert verbs("-r", "quorate") == {"stop", "daemon-reload"}, calls.read_text()
        verbs("-i", package)
        assert not os.path.lexists(MASK) and glob.glob(LINKS), "installing it again did not bring the enabled unit back"
        verbs("-P", "quorate")
        assert not os.path.lexists(MASK) and not glob.glob(LINKS), "purging it left the unit masked or enabled"
        assert verbs("-i", package) == {"daemon-reload"}, calls.read_text()
    finally:
        shutil.rmtree("/run/systemd")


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
    record.case("debian: upgrades and removals reach systemd", tells_systemd, package)
    record.case("debian: it is removed", goes)
    return record.close()


if __name__ == "__main__":
    if os.geteuid() != 0:
        sys.exit("debian.py: it installs a package, if only for itself: run it as root")
    namespaces.enter()
    sys.exit(main())
