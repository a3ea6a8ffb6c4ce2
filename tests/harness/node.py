"""One node: its process, its files and its addresses."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

import tomli_w

from . import processes
from .http import Refused, Unknown
from .network import PORTS, Host
from .verdict import Log
from .waiting import PATIENCE_S, wait_until

if TYPE_CHECKING:
    from .nodes import Nodes

# Keys of a configuration file, such as `{"files.dead_after_ms": 3000}`. None removes a key.
Config = Mapping[str, Any]


def edit_config(file: Path, changes: Config) -> None:
    content = tomllib.loads(file.read_text()) if file.exists() else {}
    for key, value in changes.items():
        *tables, name = key.split(".")
        table = content
        for it in tables:
            table = table[int(it)] if isinstance(table, list) else table.setdefault(it, {})
        table[name] = str(value) if isinstance(value, Path) else value
        if value is None:
            del table[name]
    file.write_text(tomli_w.dumps(content))


class Node:
    """`binary`, `wrapper` and `variables` apply from the next start."""

    def __init__(self, cluster: Nodes, id: int, dir: Path, host: Host, port_offset: int = 0) -> None:
        self.cluster, self.id, self.dir, self.host, self.port_offset = cluster, id, dir, host, port_offset
        self.binary = cluster.binary
        # Words before the binary, such as `["prlimit", "--nofile=256"]`.
        self.wrapper: list[str] = []
        self.variables: dict[str, str] = {}
        self.is_worker = False
        self.config_file, self.data_dir = dir / "quorate.toml", dir / "data"
        self.log = Log(cluster.dir / f"{dir.name}.log")
        # The test expects the node to run.
        self.is_running = False
        # The faults that last on this node.
        self.faults: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None

    def __repr__(self) -> str:
        return f"n{self.id}"

    @property
    def is_well(self) -> bool:
        return self.is_running and not self.faults

    @property
    def pid(self) -> int:
        assert self.process, f"{self} was never started"
        return self.process.pid

    def pids(self) -> list[int]:
        """The node and its children."""
        return [self.pid, *processes.descendants(self.pid)]

    def port(self, service: str) -> int:
        return PORTS[service] + self.port_offset

    def address(self, service: str) -> str:
        return f"{self.host.address}:{self.port(service)}"

    def configure(self, changes: Config) -> None:
        edit_config(self.config_file, changes)

    def spawn(self, *arguments: object) -> None:
        """Starts `quorate serve`, or another verb that runs the node, and does not wait."""
        assert not self.is_running, f"{self} runs already"
        command = [*self.wrapper, str(self.binary), *map(str, arguments or ("serve", "--config", self.config_file))]
        with self.host.enter(), self.log.path.open("ab") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=os.environ | self.variables)
        self.is_running = True

    def start(self) -> None:
        """Returns once the admin port answers. `cluster.wait_until_healthy()` waits for the services."""
        self.spawn()
        self.wait_until_answering()

    def wait_until_answering(self) -> None:
        def answers() -> bool:
            assert processes.is_alive(self.pid), f"{self} has ended:\n{self.log.read()[-3000:]}"
            try:
                with self.host.enter():
                    return bool(self.cluster.admin.request("GET", "/health", at=self, timeout=5))
            # A node that reboots with a wrong clock refuses certificates until it has the cluster's time.
            except (Refused, Unknown):
                return False

        wait_until(f"an answer from {self}", answers)

    def signal(self, how: signal.Signals) -> None:
        assert processes.is_alive(self.pid), f"{self} has ended without a plan:\n{self.log.read()[-3000:]}"
        os.kill(self.pid, how)

    def kill(self) -> None:
        """Kills the node and its children, as a crash of the host does."""
        self.cluster.kill(self)

    def stop(self) -> None:
        """Stops the node as a service manager does."""
        self.signal(signal.SIGTERM)
        code = self.wait_for_exit()
        assert not code, f"{self} has stopped with {code}:\n{self.log.read()[-3000:]}"

    def restart(self) -> None:
        self.stop()
        self.start()

    def wait_for_exit(self, seconds: float = PATIENCE_S) -> int | None:
        """Declares that the node ends. Returns its exit code, which is unknown under `quorate up`."""
        pid = self.pid
        wait_until(f"the end of {self}", lambda: not processes.is_alive(pid), seconds)
        self.is_running = False
        return self.process.wait() if self.process else None

    def get(self, path: str, timeout: float = 30) -> str:
        """Asks the admin port from the node's own host, so it also works while the host is cut off."""
        with self.host.enter():
            return self.cluster.admin.request("GET", path, at=self, timeout=timeout).ok().text

    def status(self, timeout: float = 30) -> Any:
        return json.loads(self.get("/status", timeout))

    def groups(self) -> dict[str, Any]:
        return {group["name"]: group for group in self.status().get("groups", [])}

    def metrics(self) -> dict[str, float]:
        """By name and labels, as in `quorate_digest_alarm{group="kv"}`."""
        samples = (line.rsplit(" ", 1) for line in self.get("/metrics").splitlines() if line and not line.startswith("#"))
        return {name: float(value) for name, value in samples}

    def problems(self) -> list[str]:
        found = self.log.problems()
        if self.is_running and not processes.is_alive(self.pid):
            found.append(f"{self} has ended without a plan, with {self.wait_for_exit()}:\n{self.log.read()[-2000:]}")
        return found
