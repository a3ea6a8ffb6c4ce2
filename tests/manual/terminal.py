"""A newcomer's shell: an empty directory, `quorate` on the path, and no variable that names a cluster."""

import contextlib
import os
import re
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from tests.harness import PATIENCE_S, QUORATE, LocalCluster, run, wait_until
from tests.harness.processes import Done
from tests.harness.verdict import Log

from .pages import Command

REPEAT_S = 90


class Terminal:
    def __init__(self) -> None:
        self.dir, programs = Path(tempfile.mkdtemp()), Path(tempfile.mkdtemp())
        (programs / "quorate").symlink_to(QUORATE)
        self.path = f"{programs}:{os.environ['PATH']}:/usr/share/zookeeper/bin"
        self.exports: list[str] = []

    def command(self, line: str) -> list[str]:
        return ["env", f"--chdir={self.dir}", f"PATH={self.path}", "bash", "-c", "\n".join([*self.exports, line])]

    def run(self, line: str, code: int | None = 0) -> Done:
        done = run(*self.command(line), code=code)
        if line.startswith("export "):
            self.exports.append(line)
        return done

    def type(self, command: Command) -> str:
        """Returns both outputs, in their order. A command with `# repeat until ...` runs until it prints what its page shows."""
        deadline = time.monotonic() + (REPEAT_S if "# repeat until" in command.line else 0)
        while True:
            done = run(*self.command(command.line), code=None, stderr=subprocess.STDOUT)
            if (done.returncode == command.exit_code and not command.difference(done.stdout)) or time.monotonic() >= deadline:
                break
            time.sleep(0.2)
        assert done.returncode == command.exit_code and "panicked at" not in done.stdout, f"`{command.line}` ended with {done.returncode}:\n{done.stdout[-6000:]}"
        if command.line.startswith("export "):
            self.exports.append(command.line)
        return done.stdout

    def quorate(self, arguments: str, text: str = "", code: int | None = 0) -> str:
        """The command must print the text, on either output."""
        done = self.run(f"quorate {arguments}", code)
        assert text in done.stdout + done.stderr, done
        return done.stdout

    def write(self, name: str, text: str, mode: int = 0o644) -> None:
        file = self.dir / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        file.chmod(mode)

    def cluster(self, directory: str = "quorate-data", port_offset: int = 0, **options: Any) -> LocalCluster:
        """A cluster on the default ports."""
        cluster = LocalCluster(port_offset=port_offset, **options)
        cluster.data_dir = self.dir / directory
        return cluster

    def up(self, line: str) -> LocalCluster:
        """The cluster of exactly this command."""
        flags = line.split("#")[0].removeprefix("quorate up")
        values = dict(re.findall(r"--(dir|port-offset) (\S+)", flags))
        cluster = self.cluster(values.get("dir", "quorate-data"), flags=flags, port_offset=int(values.get("port-offset", 0)), compare_digests=False)
        cluster.command = self.command(f"exec {line}")
        return cluster

    @contextlib.contextmanager
    def serving(self, line: str, ready: str = "opened the log") -> Iterator[None]:
        """Waits for a text in the output of a server, and presses Ctrl-C after the block."""
        with Log(Path(tempfile.mkdtemp(), "server.log")) as log, log.path.open("w") as output:
            server = subprocess.Popen(self.command(f"PYTHONUNBUFFERED=1 exec {line}"), stdin=subprocess.DEVNULL, stdout=output, stderr=output)
            try:
                wait_until(f"`{ready}` from `{line}`", lambda: ready in log.read() or server.poll() is not None)
                assert server.poll() is None, log.read()
                yield
                assert server.poll() is None, log.read()
            finally:
                server.send_signal(signal.SIGINT)
            # The signal may arrive before the process has installed its handler.
            assert server.wait(PATIENCE_S) in (0, -signal.SIGINT), log.read()
