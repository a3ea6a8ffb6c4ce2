"""The Debian package is installed, started as its unit starts it, upgraded and removed. Its own configuration is that of a single node, set up by hand."""

import glob
import os
import re
import shlex
import shutil
import tempfile
from pathlib import Path

import pytest

from tests.harness import TARGET, eventually, run, step, tools

from .systemd_unit import NEEDS, Unit

FOLDER = TARGET / "test-debian"
BUILD = tools.Script(f"rm -rf '{FOLDER}'; packaging/deb '{FOLDER}'", base=("dpkg-shlibdeps",))
UNIT, CONFIG = Path("/usr/lib/systemd/system/quorate.service"), Path("/etc/quorate/serve.toml")
BINARY, DATA = Path("/usr/bin/quorate"), Path("/var/lib/quorate")
MASK, LINKS = "/etc/systemd/system/quorate.service", "/etc/systemd/system/*/quorate.service"


def serve_one_write(unit, verb, *wrapper):
    unit.start(*wrapper)
    eventually(lambda: run(BINARY, "status", "--cluster", "127.0.0.1:8080"))
    run(BINARY, "zk", "--servers", "127.0.0.1:2181", verb, "/kept", "data")
    unit.stop()


def check_what_systemd_is_told(package, scratch):
    """Runs the package's scripts as on a host with systemd. A stand-in for `systemctl` records what they ask for."""
    calls = scratch / "calls"
    run("systemctl", "enable", "quorate")
    (scratch / "systemctl").write_text(f'#!/bin/sh\necho "$*" >>{calls}\ncase "$*" in *is-enabled*) echo enabled ;; esac\n')
    (scratch / "systemctl").chmod(0o755)
    # Container images forbid packages to start and stop services.
    Path("/usr/sbin/policy-rc.d").unlink(missing_ok=True)

    def verbs(*arguments):
        calls.write_text("")
        run("env", f"PATH={scratch}:{os.environ['PATH']}", "dpkg", *arguments)
        return set(calls.read_text().split()) & {"daemon-reload", "enable", "start", "restart", "try-restart", "stop"}

    CONFIG.write_text(CONFIG.read_text() + "# edited\n")
    os.makedirs("/run/systemd/system")
    assert verbs("-i", package) == {"daemon-reload", "try-restart"}
    assert CONFIG.read_text().endswith("# edited\n"), "an upgrade replaced the configuration"
    assert verbs("-r", "quorate") == {"stop", "daemon-reload"}
    verbs("-i", package)
    assert not os.path.lexists(MASK) and glob.glob(LINKS), "installing it again did not bring the enabled unit back"
    verbs("-P", "quorate")
    assert not os.path.lexists(MASK) and not glob.glob(LINKS), "purging it left the unit masked or enabled"
    assert verbs("-i", package) == {"daemon-reload"}
    shutil.rmtree("/run/systemd")


@pytest.mark.release
@pytest.mark.needs(*NEEDS, tools.STRACE, BUILD)
def test_the_package_works_from_its_installation_to_its_removal(system):
    (package,) = FOLDER.glob("*.deb")
    scratch = Path(tempfile.mkdtemp())
    scratch.chmod(0o777)
    with step("it is installed"):
        run("dpkg", "-i", package)
        run(BINARY, "--version")
        # Some machines keep no manuals, so this asks what belongs to the package.
        files = set(run("dpkg", "-L", "quorate").stdout.split())
        assert {"/usr/share/man/man1/quorate-serve.1.gz", "/usr/share/bash-completion/completions/quorate", str(UNIT), str(CONFIG)} <= files
        assert not glob.glob(LINKS), "it would start before anybody has configured it"
    with step("systemd finds nothing wrong with its unit"):
        done = run("systemd-analyze", "verify", "--man=no", UNIT)
        assert "quorate" not in done.stdout + done.stderr
    with Unit(UNIT) as unit:
        with step("it runs as its unit says"):
            assert DATA == Path(unit.user.pw_dir) == Path("/var/lib", unit.one("StateDirectory"))
            assert (DATA.owner(), DATA.stat().st_mode & 0o777) == (unit.user.pw_name, 0o700)
            run(BINARY, "format", "--dir", DATA, "--node", 1, preexec_fn=unit.become)
            run(*shlex.split(unit.one("ExecStartPre").lstrip("-")), preexec_fn=unit.confine)
            serve_one_write(unit, "create")
            assert '"serving clients"' in unit.read()
        with step("it does nothing that its unit forbids"):
            serve_one_write(unit, "set", "strace", "-f", "-qq", "-o", f"{scratch}/trace")
            made, allowed = set(re.findall(r"^\d+ +(\w+)\(", (scratch / "trace").read_text(errors="replace"), re.MULTILINE)), unit.allowed_calls()
            assert "fdatasync" in made and len(allowed) > 200 and made <= allowed
    with step("upgrades and removals reach systemd"):
        check_what_systemd_is_told(package, scratch)
    with step("it is removed, and the data stays"):
        run("dpkg", "-r", "quorate")
        assert not BINARY.exists() and not UNIT.exists() and CONFIG.exists() and os.listdir(DATA)
        run("dpkg", "-P", "quorate")
        assert not CONFIG.exists() and os.listdir(DATA)
