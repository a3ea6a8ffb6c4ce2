"""The cluster of `quorate up`, for the tests of that command and of clients that know no credentials."""

import json
import shlex
import signal
import subprocess
from typing import Any

from . import processes
from .network import Host, free_offset
from .node import Node, edit_config
from .nodes import Nodes
from .verdict import Log
from .waiting import PATIENCE_S, wait_until


class LocalNode(Node):
    """`quorate up` owns the process."""

    @property
    def pid(self) -> int:
        nodes = json.loads((self.dir.parent / "cluster.json").read_text())["nodes"]
        return next((int(node["pid"]) for node in nodes if node["id"] == self.id), NO_PROCESS)

    def spawn(self, *arguments: object) -> None:
        self.cluster.start(self)


# Linux has no process id that is this high.
NO_PROCESS = 1 << 30


class LocalCluster(Nodes):
    def __init__(self, voters: int = 3, workers: int = 0, *, flags: str = "", port_offset: int | None = None, **common: Any) -> None:
        """`flags` are those of `quorate up`, such as `--playground`. `common` are the options of `Nodes`."""
        # `up --secure` takes no configuration.
        common.setdefault("compare_digests", "--secure" not in flags)
        super().__init__(**common)
        self.port_offset = free_offset(voters + workers + 5) if port_offset is None else port_offset
        self.data_dir, self.log = self.dir / "data", Log(self.dir / "up.log")
        self.flags = f"--nodes {voters} {f'--workers {workers}' if workers else ''} {flags}"
        # A test of `up`'s defaults gives the whole command, and sets `data_dir`.
        self.command: list[str] = []
        self.process: subprocess.Popen[bytes] | None = None

    def open(self) -> None:
        self.up()

    def up(self) -> None:
        command = [str(self.binary), "up", "--dir", str(self.data_dir), "--port-offset", str(self.port_offset), *shlex.split(self.flags)]
        if self.config:
            edit_config(self.dir / "up.toml", self.config)
            command += ["--config", str(self.dir / "up.toml")]
        start = len(self.log.read())
        with self.log.path.open("ab") as log:
            process = self.process = subprocess.Popen(self.command or command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        wait_until("the start of `quorate up`", lambda: process.poll() is not None or "Ctrl-C" in self.log.read()[start:])
        self.find_nodes()
        assert process.poll() is None, self.log.read()[start:]
        if "--secure" in self.flags:
            self.admin = self.admin.but(name="admin").with_folder(self.data_dir / "n1/admin")
        else:
            self.admin = self.admin.but(variables={"QUORATE_CLUSTER": str(self.data_dir)}).with_folder(self.data_dir)

    def find_nodes(self) -> None:
        """Reads which nodes `up` runs. Call it after a command or the playground has added, started or stopped one."""
        file = self.data_dir / "cluster.json"
        for entry in json.loads(file.read_text())["nodes"] if file.exists() else []:
            if entry["id"] not in [node.id for node in self.nodes + self.former_nodes]:
                node = LocalNode(self, entry["id"], self.data_dir / f"n{entry['id']}", Host(), self.port_offset + entry["id"] - 1)
                node.is_worker, node.log = entry.get("role") == "worker", Log(node.dir / "node.log", repr(node))
                if "--secure" not in self.flags:
                    node.config_file, node.data_dir = node.dir / "serve.toml", node.dir
                self.nodes.append(node)
        for known in self:
            known.is_running = processes.is_alive(known.pid)

    def down(self) -> None:
        """Presses Ctrl-C."""
        assert self.process and not (problems := self.problems()), problems
        process, self.process = self.process, None
        pids = [node.pid for node in self if node.is_running]
        for node in self:
            node.is_running = False
        process.send_signal(signal.SIGINT)
        assert process.wait(PATIENCE_S) == 0, self.log.read()
        wait_until("the nodes' end", lambda: not any(map(processes.is_alive, pids)))

    def start(self, *nodes: Node) -> None:
        starting = nodes or [node for node in self if not node.is_running]
        # Each command waits until its node serves, for which it may need the others.
        for command in [self.admin.spawn(f"quorate node start --dir {self.data_dir} {node.id}") for node in starting]:
            output, _ = command.communicate(timeout=PATIENCE_S)
            assert command.returncode == 0, output
        for node in starting:
            node.is_running = True

    def problems(self) -> list[str]:
        has_ended = self.process and self.process.poll() is not None
        return super().problems() + self.log.problems() + ([f"`quorate up` has ended without a plan:\n{self.log.read()}"] if has_ended else [])

    def close(self) -> None:
        if self.process and self.process.poll() is None:
            processes.kill(self.process.pid, *processes.descendants(self.process.pid))
        super().close()
