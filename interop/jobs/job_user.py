"""A user's shell in an empty folder, with `quorate` and `hadoop` set up for a cluster of its own."""

import argparse
import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import terasort
from cluster import QuorateCluster, Record, wait_until

__all__ = ["User", "arguments", "run_cases", "session", "terasort", "wait_until"]


class User:
    def __init__(self, folder: Path, **variables: str) -> None:
        self.folder = folder
        self.environment = {**os.environ, "LC_ALL": "C", "HADOOP_USER_NAME": "ann", **variables}

    def start(self, script: str) -> subprocess.Popen[str]:
        command, pipe = ["bash", "-euo", "pipefail", "-c", script], subprocess.PIPE
        return subprocess.Popen(command, cwd=self.folder, env=self.environment, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, text=True)

    def run(self, script: str, code: int = 0) -> str:
        """Checks the exit code. Returns stdout, or stderr if the script must fail."""
        process = self.start(script)
        try:
            output, errors = process.communicate(timeout=900)
        finally:
            process.kill()
        assert process.returncode == code, f"{script}\nexited with {process.returncode}:\n{output[-2000:]}{errors[-4000:]}"
        return errors if code else output

    def fails(self, script: str, code: int, *phrases: str) -> None:
        message = self.run(script, code)
        assert all(phrase in message for phrase in phrases), f"expected {phrases} in:\n{message}"

    def ask(self, command: str) -> Any:
        return json.loads(self.run(f"quorate mr {command} --json"))

    def write(self, name: str, text: str) -> None:
        (self.folder / name).write_text(text)


@contextmanager
def session(binary: str, jobs: str = "") -> Iterator[User]:
    """`jobs` has further keys of `[jobs]`."""
    with TemporaryDirectory(prefix="quorate-jobs-") as name:
        folder, home = Path(name), Path(name, "hadoop-home")
        (folder / "up.toml").write_text(f"[jobs]\nslots = 1\n{jobs}\n")
        with QuorateCluster(binary, config=str(folder / "up.toml")) as cluster:
            files, admin = (",".join(node[port] for node in cluster.members().values()) for port in ("webhdfs", "admin"))
            user = User(folder, QUORATE_FILES=files, QUORATE_JOBS=admin, HADOOP_HOME=str(home), PATH=f"{home}/bin:{os.environ['PATH']}")
            subprocess.run([binary, "hadoop", "install", home], env=user.environment, check=True, stdout=subprocess.DEVNULL)
            (home / "bin/quorate").symlink_to(cluster.binary)
            yield user


def arguments(description: str | None) -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", metavar="BINARY", default="target/release/quorate")
    parser.add_argument("only", nargs="*", help="run only the cases whose names contain one of these words")
    return parser


def run_cases(user: User, cases: Iterable[tuple[str, Callable[[User], object]]], only: list[str]) -> int:
    record = Record()
    for name, case in cases:
        if any(word in name for word in only or [""]):
            record.case(name, case, user)
    return int(record.close())
