"""What the applications have in common. Their users and configurations come from the manual's recipes."""

import json
import re
import subprocess
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, ClassVar

from cluster import wait_until
from manual import DOCS
from year_hosts import PATIENCE_S, Host

RECIPES = "".join((DOCS / "recipes" / f"{name}.md").read_text() for name in ("patroni", "kafka", "vault"))
INSTALLED = DOCS.parent / "target" / "applications"
# The recipes show the files of this host.
FIRST_ADDRESS = "10.0.0.11"


def configuration(name: str, host: Host) -> str:
    text, = re.findall(rf"^<!-- file: {re.escape(name)} -->\n```\w+\n(.*?)^```$", RECIPES, re.DOTALL | re.MULTILINE)
    return str(text).replace(FIRST_ADDRESS, host.address)


def call(method: str, url: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
    """Sends and receives JSON. Raises an `OSError` unless the request succeeds."""
    request = urllib.request.Request(url, None if body is None else json.dumps(body).encode(), headers or {}, method=method)
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=90) as reply:
        return json.loads(reply.read() or "null")


class Application:
    name: ClassVar[str]
    user: ClassVar[str]
    # Its directory in /etc.
    program: ClassVar[str]
    # Paths in `INSTALLED`, by the name under which a skip reports them.
    needs: ClassVar[dict[str, str]]

    def __init__(self, hosts: list[Host]) -> None:
        self.hosts = hosts
        self.processes: dict[Host, subprocess.Popen[bytes]] = {}

    @classmethod
    def missing(cls) -> list[str]:
        return [name for name, path in cls.needs.items() if not (INSTALLED / path).exists()]

    def folder(self) -> Path:
        return self.hosts[0].path(f"/etc/{self.program}/quorate")

    def launch(self, host: Host, file: str, text: str, line: str) -> None:
        host.path(f"/etc/{self.program}/{file}").write_text(text)
        self.processes[host] = host.spawn(self.program, line)

    def wait_until(self, what: str, condition: Callable[[], object]) -> None:
        """The condition may fail with an `OSError` at first."""
        def holds() -> object:
            for host, process in self.processes.items():
                assert process.poll() is None, f"{self.name} has ended; see {host.logs}/{host.name}-{self.program}.log"
            try:
                return condition()
            except OSError:
                return False
        wait_until(f"{self.name}: {what}", holds, PATIENCE_S, 1)

    def start(self) -> None:
        """Returns once the application is in use."""
        raise NotImplementedError

    def check_undisturbed(self) -> None:
        """Is called while a node is down."""
        raise NotImplementedError

    def finish(self) -> str:
        """Reads everything back, and returns a summary."""
        raise NotImplementedError

    def stop(self) -> None:
        for process in self.processes.values():
            process.terminate()
        for process in self.processes.values():
            process.wait(PATIENCE_S)
