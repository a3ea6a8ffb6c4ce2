"""The steps of packaging/Dockerfile, run on Debian's base system without a container engine. The image's default command needs a set-up by hand."""

import json
import shutil
import signal
import subprocess

import pytest

from tests.harness import PATIENCE_S, QUORATE, ROOT, TARGET, eventually, isolation, run, tools
from tests.harness.verdict import Log

BASE = TARGET / "debian-13"
# The steps have no network, so their packages must be in apt's cache.
DOWNLOAD = tools.Script(f"""[ -e '{BASE}/ready' ] || {{ debootstrap --variant=minbase trixie '{BASE}'; touch '{BASE}/ready'; }}
    chroot '{BASE}' sh -c 'apt-get update && apt-get install -y --download-only --no-install-recommends ca-certificates'""")


def build():
    """Returns the instructions that change no file."""
    settings = {}
    for line in (ROOT / "packaging/Dockerfile").read_text().splitlines():
        match line.split(" ", 1):
            case ["FROM", "debian:13-slim"]:
                assert (BASE / "etc/debian_version").read_text().startswith("13")
            case ["RUN", command]:
                run("env", "-u", "TMPDIR", "chroot", BASE, "sh", "-c", command)
            case ["COPY", files]:
                pattern, target = files.split()
                for file in QUORATE.parent.glob(pattern):
                    shutil.copy(file, f"{BASE}{target}")
            case ["USER" | "VOLUME" | "STOPSIGNAL" | "ENTRYPOINT" | "CMD" as name, value]:
                settings[name] = value
            case _:
                assert not line or line.startswith("#"), f"teach this test: {line}"
    return settings


@pytest.mark.long
@pytest.mark.needs(tools.REAL_ROOT, tools.Program("debootstrap", "debootstrap"), DOWNLOAD)
def test_the_image_is_built_and_serves(tmp_path):
    isolation.overlay(BASE)
    run("mount", "--types=proc", "proc", BASE / "proc")
    run("mount", "--rbind", "/dev", BASE / "dev")
    image = build()
    assert "BEGIN CERTIFICATE" in (BASE / "etc/ssl/certs/ca-certificates.crt").read_text()

    run("install", "-D", "-m", "644", ROOT / "packaging/serve.toml", BASE / "etc/quorate/serve.toml")
    entry = ["env", "-u", "TMPDIR", "chroot", f"--userspec={image['USER']}", BASE, *json.loads(image["ENTRYPOINT"])]
    run(*entry, "format", "--dir", image["VOLUME"], "--node", 1)
    with Log(tmp_path / "container.log") as log, log.path.open("w") as output:
        node = subprocess.Popen([*entry, *json.loads(image["CMD"])], stdout=output, stderr=output)
        eventually(lambda: run(*entry, "status", "--servers", "127.0.0.1:8080"))
        run(*entry, "zk", "create", "--servers", "127.0.0.1:2181", "/there", "yes")
        node.send_signal(getattr(signal, image["STOPSIGNAL"]))
        assert node.wait(PATIENCE_S) == 0 and "serving clients" in log.read()
