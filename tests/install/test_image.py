"""The images, on a base system from debootstrap, because the tests reach no registry. The default command needs a set-up by hand."""

import json
import os
import shutil
import signal
import subprocess
import tarfile

import pytest

from tests.harness import PATIENCE_S, QUORATE, ROOT, TARGET, eventually, isolation, run, tools
from tests.harness.verdict import Log
from tests.upgrade.builds import CURRENT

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
@pytest.mark.needs(tools.REAL_ROOT, tools.Program("debootstrap", "debootstrap"), DOWNLOAD, tools.Program("buildah", "buildah"), tools.GUESTS)
def test_a_release_has_images_that_load_and_serve(tmp_path):
    """Buildah runs the commands in a chroot, as in the release workflow."""
    storage, files = tmp_path / "storage.conf", tmp_path / "files"
    storage.write_text(f'[storage]\ndriver = "vfs"\ngraphroot = "{tmp_path}/images"\nrunroot = "{tmp_path}/run"\n')
    (tmp_path / "registries.conf").write_text('[aliases]\ndebian = "docker.io/library/debian"\n[[registry]]\nlocation = "docker.io"\nblocked = true\n')
    variables = os.environ | {"CONTAINER_ENGINE": "buildah", "BUILDAH_ISOLATION": "chroot", "CONTAINERS_STORAGE_CONF": str(storage),
                              "CONTAINERS_REGISTRIES_CONF": str(tmp_path / "registries.conf")}

    def buildah(*words):
        return run("buildah", *words, env=variables).stdout.strip()

    base = buildah("from", "scratch")
    buildah("add", base, BASE, "/")
    buildah("commit", "--rm", base, "docker.io/library/debian:13-slim")
    run(ROOT / "packaging/release", "--quorate", QUORATE, "--guest", QUORATE.with_name("quorate-guest"), files, env=variables, timeout=3600)
    assert run("sha256sum", "--check", "SHA256SUMS", cwd=files).stdout.count(": OK") == len(list(files.iterdir())) - 1 == 4

    buildah("rmi", "--all", "--force")
    for pattern, name in ("quorate-image-*", f"quorate:{CURRENT.version}"), ("quorate-dev-image-*", "quorate:dev"):
        (file,) = files.glob(pattern)
        with tarfile.open(file) as archive:
            (manifest,) = json.load(archive.extractfile("manifest.json"))
            config = json.load(archive.extractfile(manifest["Config"]))["config"]
        assert f"docker.io/library/{name}" in manifest["RepoTags"]
        container = buildah("from", f"docker-archive:{file}")
        assert CURRENT.version in buildah("run", container, "quorate-guest", "--version")

    with Log(tmp_path / "container.log") as log, log.path.open("w") as output:
        command = ["buildah", "run", container, *config["Entrypoint"], *config["Cmd"]]
        node = subprocess.Popen(command, env=variables, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        eventually(lambda: buildah("run", container, *config["Healthcheck"]["Test"][1:]))
        run(QUORATE, "zk", "create", "--servers", "127.0.0.1:2181", "/there", "yes")
        node.terminate()
        node.wait(PATIENCE_S)


@pytest.mark.long
@pytest.mark.needs(tools.REAL_ROOT, tools.Program("debootstrap", "debootstrap"), DOWNLOAD)
def test_the_image_is_built_and_serves(tmp_path):
    """Runs the Dockerfile's steps without an engine. Its mounts last until the end of this file, so it comes last."""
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
        eventually(lambda: run(*entry, "status", "--cluster", "127.0.0.1:8080"))
        run(*entry, "zk", "create", "--servers", "127.0.0.1:2181", "/there", "yes")
        node.send_signal(getattr(signal, image["STOPSIGNAL"]))
        assert node.wait(PATIENCE_S) == 0 and "serving clients" in log.read()
