"""Each way to install Quorate gives a `quorate` that serves without the checkout. Its cluster is from `quorate up`, a newcomer's first command."""

import hashlib
import os
import re
import shlex
import shutil
import sys
import tempfile
from pathlib import Path

import pytest

from tests.harness import QUORATE, ROOT, TARGET, LocalCluster, eventually, isolation, run, tools
from tests.workloads import RedisLoad

pytestmark = pytest.mark.long

ARTIFACTS = TARGET / "test-artifacts"
RELEASE = tools.Script(f"rm -rf '{ARTIFACTS}'; packaging/release --no-images '{ARTIFACTS}'", base=("dpkg-shlibdeps",))
CARGO_CLONES = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"), "git")


@pytest.fixture
def prefix():
    """It is outside the checkout."""
    return Path(tempfile.mkdtemp())


def verified_artifact(pattern):
    (file,) = ARTIFACTS.glob(pattern)
    assert f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}" in (ARTIFACTS / "SHA256SUMS").read_text().splitlines()
    return file


def check_manual(prefix):
    run(sys.executable, ROOT / "packaging/manual.py", "check", prefix / "share/doc/quorate")


def check_it_serves(binary, voters=3):
    hide = "".join(f"mount -t tmpfs tmpfs {shlex.quote(str(folder))} && " for folder in (CARGO_CLONES, ROOT) if folder.exists())
    command = shlex.join(["unshare", "--mount", f"--wd={tempfile.mkdtemp()}", "sh", "-c", hide + 'exec "$0" "$@"', str(binary)])
    launcher = Path(tempfile.mkdtemp(), "quorate")
    launcher.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    launcher.chmod(0o755)
    run(launcher, "--version")
    with LocalCluster(voters, binary=launcher) as cluster:
        writer, reader = cluster[1], cluster[voters]
        assert not os.listdir(f"/proc/{writer.pid}/root{ROOT}"), "the node can see the checkout"
        cluster.quorate(f"zk --servers {writer.address('zookeeper')} create /greeting hello")
        # A follower may answer before it has applied the write.
        assert "hello" in eventually(lambda: cluster.quorate(f"zk --servers {reader.address('zookeeper')} get /greeting"))
        cluster.quorate(f"kv --servers {writer.address('etcd')} put greeting hello")
        assert "hello" in cluster.quorate(f"kv --servers {reader.address('etcd')} get greeting")
        with RedisLoad(cluster, timeout_s=60):
            cluster.admin.redis(writer).set("greeting", "hello")
            assert cluster.admin.redis(reader).eval("return redis.call('GET', 'greeting')", 0) == b"hello"
        cluster.admin.s3(writer).create_bucket(Bucket="greetings")
        cluster.admin.s3(writer).put_object(Bucket="greetings", Key="english", Body=b"hello")
        assert cluster.admin.s3(reader).get_object(Bucket="greetings", Key="english")["Body"].read() == b"hello"
        cluster.admin.webhdfs(writer).put("/greeting", b"hello")
        assert cluster.admin.webhdfs(reader).get("/greeting") == b"hello"
        dashboard = re.findall(r'(?:src|href)="(/[^"]+\.(?:js|css))"', writer.get("/"))
        assert dashboard and all(map(writer.get, dashboard))
        cluster.finish()
        cluster.down()


@pytest.mark.release
@pytest.mark.needs(RELEASE)
def test_the_archive_serves(prefix):
    run("tar", "-xzf", verified_artifact("*.tar.gz"), "--strip-components=1", "-C", prefix)
    documents = [f"doc/quorate/{name}" for name in ("README.md", "LICENSE", "THIRD-PARTY-LICENSES")]
    for file in [*documents, "man/man1/quorate-serve.1.gz", "bash-completion/completions/quorate"]:
        assert (prefix / "share" / file).stat().st_size > 0, file
    check_manual(prefix)
    run(prefix / "bin/quorate-guest", "--version")
    check_it_serves(prefix / "bin/quorate")


@pytest.mark.release
@pytest.mark.needs(RELEASE, tools.REAL_ROOT)
def test_the_package_serves(system, prefix):
    package = verified_artifact("*.deb")
    # On a minimal system, dpkg is configured to install no documentation.
    run("dpkg-deb", "--extract", package, prefix)
    check_manual(prefix / "usr")
    run("dpkg", "-i", package)
    run("/usr/bin/quorate-guest", "--version")
    check_it_serves("/usr/bin/quorate")


def test_cargo_installs_the_last_commit(prefix):
    # With CARGO_TARGET_DIR, the build would replace the binary that other tests use.
    with tempfile.TemporaryDirectory(dir=TARGET) as build:
        install = ("cargo", "install", "--locked", "--git", ROOT.as_uri(), "--root", build, "--target-dir", build, "quorate")
        isolation.online(lambda: run(*install, cwd="/", timeout=3 * 3600))
        check_it_serves(shutil.copy(f"{build}/bin/quorate", prefix))


def test_a_copy_of_the_binary_serves(prefix):
    """.ci/arm64 runs this in an emulator."""
    check_it_serves(shutil.copy(QUORATE, prefix / "quorate"), voters=1)


def test_the_arm64_build_serves_and_agrees_with_this_one():
    done = isolation.online(lambda: run(ROOT / ".ci/arm64", QUORATE, code=None, timeout=5 * 3600))
    print(done.stdout, done.stderr)
    assert done.returncode in (0, 77)
    if lack := re.search(r"\[needs (\S+)\]", done.stdout + done.stderr):
        pytest.skip(lack[1])
    assert done.returncode == 0
