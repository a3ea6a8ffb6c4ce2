"""Each way to install Quorate gives a `quorate` that serves without the checkout.

    installed.py [--archive FILE] [--package FILE] [--cargo CLONE] [--quorate BINARY] [--nodes N]

Only the ways that are named run. The two files come from `packaging/release`, with SHA256SUMS beside them. `--cargo` compiles the
last commit of CLONE with `cargo install --git`. `--quorate` takes a binary as it is.
Each `quorate` starts a cluster in an empty folder, while empty file systems hide the sources. Its clients are `quorate` itself and redis-py.
The package needs root. It is installed in namespaces, so the machine does not change.
"""

import argparse
import hashlib
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Callable
from pathlib import Path

import redis

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Missing, QuorateCluster, Record, require, wait_until

ROOT = Path(__file__).resolve().parents[2]
CARGO_ROOT = ROOT / "target/cargo-install"
CARGO_CLONES = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"), "git")
# Long enough for an unoptimised build in an emulator.
TIMEOUT_S = 120


def run(*command: str | Path) -> str:
    done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert done.returncode == 0, done
    return done.stdout


def verify_checksum(file: Path) -> None:
    line = f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {file.name}"
    assert line in file.with_name("SHA256SUMS").read_text().splitlines(), f"SHA256SUMS lacks `{line}`"


def check_manual(prefix: Path) -> None:
    run(sys.executable, ROOT / "packaging/manual.py", "check", prefix / "share/doc/quorate")


def from_archive(archive: Path, prefix: Path) -> Path:
    verify_checksum(archive)
    run("tar", "-xzf", archive, "--strip-components=1", "-C", prefix)
    documents = [f"doc/quorate/{name}" for name in ("README.md", "LICENSE", "THIRD-PARTY-LICENSES")]
    for file in [*documents, "man/man1/quorate-serve.1.gz", "bash-completion/completions/quorate"]:
        assert (prefix / "share" / file).stat().st_size > 0, file
    check_manual(prefix)
    run(prefix / "bin/quorate-guest", "--version")
    return prefix / "bin/quorate"


def from_package(package: Path, unpacked: Path) -> Path:
    require("dpkg")
    if Path("/proc/self/uid_map").read_text().split()[2] == "1":
        raise Missing("root")
    verify_checksum(package)
    # On a minimal system, dpkg is configured to install no documentation.
    run("dpkg-deb", "--extract", package, unpacked)
    check_manual(unpacked / "usr")
    for directory in ("/etc", "/usr", "/var"):
        namespaces.own(directory)
    run("dpkg", "-i", package)
    run("/usr/bin/quorate-guest", "--version")
    return Path("/usr/bin/quorate")


def from_binary(binary: Path, prefix: Path) -> Path:
    return Path(shutil.copy(binary, prefix / "quorate"))


def cargo_install(clone: Path) -> None:
    """If this fails, there is no binary, and so its case fails."""
    shutil.rmtree(CARGO_ROOT, ignore_errors=True)
    # With CARGO_TARGET_DIR, the build would otherwise replace the binary that other tests use.
    with tempfile.TemporaryDirectory() as build:
        subprocess.run(["cargo", "install", "--locked", "--git", clone.as_uri(), "--root", CARGO_ROOT, "--target-dir", build, "quorate"], cwd=build, check=False)


def load(url: str) -> str:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=TIMEOUT_S) as reply:
        return str(reply.read().decode())


def redis_is_up(client: redis.Redis) -> bool:
    try:
        return bool(client.ping())
    except redis.RedisError:
        return False


def write_and_read(binary: Path, writer: dict[str, str], reader: dict[str, str]) -> None:
    run(binary, "zk", "--servers", writer["zookeeper"], "create", "/greeting", "hello")
    # A follower may answer before it has applied the write.
    read = [str(binary), "zk", "--servers", reader["zookeeper"], "get", "/greeting"]
    wait_until("the znode", lambda: b"hello" in subprocess.run(read, capture_output=True, timeout=TIMEOUT_S, check=False).stdout, TIMEOUT_S)
    run(binary, "kv", "--servers", writer["etcd"], "put", "greeting", "hello")
    assert "hello" in run(binary, "kv", "--servers", reader["etcd"], "get", "greeting")
    clients = [redis.Redis.from_url(f"redis://{node['redis']}", socket_timeout=TIMEOUT_S) for node in (writer, reader)]
    wait_until("Redis", lambda: all(map(redis_is_up, clients)), TIMEOUT_S)
    clients[0].set("greeting", "hello")
    assert clients[1].get("greeting") == b"hello"
    assert clients[1].eval("return redis.call('GET', 'greeting')", 0) == b"hello"


def load_dashboard(admin: str) -> None:
    files = re.findall(r'(?:src|href)="(/[^"]+\.(?:js|css))"', load(f"http://{admin}/"))
    assert files, "the dashboard names no script"
    for file in files:
        assert load(f"http://{admin}{file}"), file


def serves(install: Callable[[Path, Path], Path], source: Path, nodes: int) -> str:
    binary = install(source, Path(tempfile.mkdtemp()))
    os.chdir(tempfile.mkdtemp())
    # The sources are hidden only from the cluster, because this script's libraries may be in the checkout.
    hide = "".join(f"mount -t tmpfs tmpfs {shlex.quote(str(folder))} && " for folder in (CARGO_CLONES, ROOT) if folder.exists())
    command = shlex.join(["unshare", "--mount", "sh", "-c", hide + 'exec "$0" "$@"', str(binary)])
    launcher = Path(tempfile.mkdtemp(), "quorate")
    launcher.write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    launcher.chmod(0o755)
    cluster = QuorateCluster(launcher, nodes, directory=tempfile.mkdtemp())
    try:
        cluster.start_all(TIMEOUT_S)
        assert not os.listdir(f"/proc/{cluster.pid(1)}/root{ROOT}"), "the node can see the checkout"
        members = cluster.members()
        write_and_read(binary, members[1], members[nodes])
        load_dashboard(members[1]["admin"])
    except Exception:
        for log in Path(cluster.data).glob("*/node.log"):
            print(f"--- {log}\n{log.read_text(errors='replace')[-3000:]}")
        raise
    finally:
        cluster.stop_all()
    assert cluster.up and cluster.up.returncode == 0, cluster.tail()
    return run(binary, "--version").strip()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name in ("--archive", "--package", "--cargo", "--quorate"):
        parser.add_argument(name, type=lambda text: Path(text).resolve(), metavar="PATH")
    parser.add_argument("--nodes", type=int, default=3)
    args = parser.parse_args()
    # Cargo needs the network, which the namespaces lack.
    if args.cargo and namespaces.INSIDE not in os.environ:
        cargo_install(args.cargo)
    namespaces.enter()
    record = Record()
    for name, install, source in [
        ("the archive", from_archive, args.archive),
        ("cargo install --git", from_binary, args.cargo and CARGO_ROOT / "bin/quorate"),
        ("the binary", from_binary, args.quorate),
        ("the Debian package", from_package, args.package),
    ]:
        if source:
            record.case(f"{name} serves without the checkout", serves, install, source, args.nodes)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
