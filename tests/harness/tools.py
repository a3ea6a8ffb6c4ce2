"""What tests need besides Python. tests/run installs it first, because the tests cannot reach the network.

    @pytest.mark.needs(tools.ETCDCTL, tools.CHROMIUM)
"""

import glob
import os
import shutil
import subprocess
import sys
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from .paths import OUTSIDE, QUORATE, ROOT, TARGET


class Tool:
    def lack(self) -> str | None:
        """What this machine lacks and the tests cannot install. The test is then skipped, which CI counts as a failure unless told otherwise."""
        return None

    def install(self) -> None:
        """Must be quick when there is nothing to do."""


def exists(program_or_glob: str) -> bool:
    return bool(glob.glob(program_or_glob) if "/" in program_or_glob else shutil.which(program_or_glob))


def shell(line: str) -> None:
    subprocess.run(["bash", "-ec", line], cwd=ROOT, stdin=subprocess.DEVNULL, stdout=sys.stderr, check=True)


@dataclass(frozen=True)
class Program(Tool):
    """A program or a file, and the Debian packages that provide it."""

    name: str
    packages: str = ""

    def lack(self) -> str | None:
        return None if exists(self.name) or (self.packages and exists("apt-get")) else Path(self.name).name


@dataclass(frozen=True)
class Script(Tool):
    """A shell command that installs something under target/, and the programs without which it cannot."""

    line: str
    base: tuple[str, ...] = ()

    def lack(self) -> str | None:
        return next((program for program in self.base if not exists(program)), None)

    def install(self) -> None:
        shell(f"{{ {self.line}; }} >/dev/null")


@dataclass(frozen=True)
class Built(Tool):
    """A program of ours. With QUORATE_BINARY, the caller has built it."""

    path: Path
    line: str

    def install(self) -> None:
        if "QUORATE_BINARY" not in os.environ:
            shell(self.line)


@dataclass(frozen=True)
class Release(Tool):
    """The `quorate` of an earlier commit. `extras` are further arguments of .ci/build-commit."""

    commit: str
    extras: str = ""

    def _full_commit(self) -> str:
        return subprocess.run(["git", "rev-parse", "-q", "--verify", f"{self.commit}^{{commit}}"], cwd=ROOT, capture_output=True, text=True, check=False).stdout

    @property
    def path(self) -> Path:
        return TARGET / "upgrade" / self._full_commit().strip() / "quorate"

    def lack(self) -> str | None:
        return None if self._full_commit() else "git-history"

    def install(self) -> None:
        shell(f".ci/build-commit {self.commit} {self.extras} >/dev/null")


@dataclass(frozen=True)
class Planted(Tool):
    """A `quorate` with a bug that .ci/build-planted knows by this name."""

    bug: str

    @property
    def path(self) -> Path:
        return ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "planted" / self.bug / "release/quorate"

    def install(self) -> None:
        shell(f".ci/build-planted {self.bug} >/dev/null")


@dataclass(frozen=True)
class Outside(Tool):
    """Other people's files, in the folder `shared` beside the checkout."""

    name: str

    @property
    def path(self) -> Path:
        return OUTSIDE / self.name

    def lack(self) -> str | None:
        return None if self.path.exists() else "shared"


class Root(Tool):
    """The test switches between Unix users, which a user namespace with one user cannot do."""

    def lack(self) -> str | None:
        return None if os.geteuid() == 0 and Path("/proc/self/uid_map").read_text().split()[2] != "1" else "root"


def install(tools: Iterable[Tool]) -> None:
    wanted = list(dict.fromkeys(tools))
    if packages := " ".join(it.packages for it in wanted if isinstance(it, Program) and not exists(it.name)):
        apt = f"{'sudo ' if os.geteuid() else ''}env DEBIAN_FRONTEND=noninteractive apt-get -q -o DPkg::Lock::Timeout=600"
        shell(f"{apt} update; {apt} install -y --no-install-recommends {packages}")
    for tool in wanted:
        tool.install()


# With an example, the dependencies get the features of `cargo test --workspace`, so both share one build.
BUILD = "cargo build --profile test --workspace --bin quorate --example wordcount"
ALWAYS = (Program("ip", "iproute2"), Program("cc", "gcc libc6-dev"), Built(QUORATE, BUILD))
CHROMIUM = Program("chromium", "chromium")
ETCD = Program("etcd", "etcd-server")
ETCDCTL = Program("etcdctl", "etcd-client")
NFT = Program("nft", "nftables")
REAL_ROOT = Root()
REDIS = Program("redis-server", "redis-server")
STRACE = Program("strace", "strace")
ZKCLI = Program("/usr/share/zookeeper/bin/zkCli.sh", "zookeeper")
WORDCOUNT = Built(QUORATE.parent / "examples/wordcount", BUILD)
# quorate-guest, and the example guests in this folder
GUESTS = Built(TARGET / "guests", ".ci/run guest-programs")
