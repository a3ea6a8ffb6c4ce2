"""Three hosts in network namespaces, each running `quorate serve` with the Redis service on."""

import json
import signal
import subprocess
import sys
import tempfile
import urllib.request
from pathlib import Path
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Record, wait_until

__all__ = ["IDS", "Hosts", "Record", "wait_until"]

IDS = (1, 2, 3)
DIRECT = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Hosts:
    """Restarts the script in namespaces of its own, so that all nodes end with it."""

    def __init__(self, binary: str) -> None:
        namespaces.enter()
        self.binary = str(Path(binary).resolve())
        self.network = namespaces.Network(IDS)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.folder = Path()

    def create(self, settings: str = "allow_anonymous = true", node_settings: str = "") -> None:
        """Replaces the cluster with an empty one. `settings` ends the table [redis]; {i} in it is the node's id.
        `node_settings` are lines before the first table."""
        self.kill(*self.processes)
        subprocess.run(["rm", "-rf", *Path(tempfile.gettempdir()).glob("cluster-*")], check=True)
        self.folder = Path(tempfile.mkdtemp(prefix="cluster-"))
        members = "".join(
            f'[[members]]\nid = {i}\nmember = "{at}:7400"\nzookeeper = "{at}:2181"\nadmin = "{at}:8080"\n'
            for i, at in zip(IDS, map(self.address, IDS), strict=True)
        )
        for i in IDS:
            self.quorate("format", "--dir", str(self.folder / f"n{i}"), "--cluster", "c4a1", "--node", str(i))
            table = '[redis]\nlisten = "0.0.0.0:6379"\nsentinel_listen = "0.0.0.0:26379"\n' + settings.replace("{i}", str(i))
            start = f'node = {i}\ndata_dir = "n{i}"\nsegment_bytes = 4194304\n{node_settings}'
            (self.folder / f"n{i}.toml").write_text(f"{start}{members}{table}\n")
        self.start(*IDS)
        wait_until("all nodes starting", lambda: all(map(self.status, IDS)))

    def quorate(self, *arguments: str) -> str:
        done = subprocess.run([self.binary, *arguments], capture_output=True, text=True, timeout=300, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def address(self, i: int) -> str:
        return str(self.network.address(i))

    def client(self, i: int, timeout: float = 30, **options: Any) -> Any:
        """A client that never sends a command twice."""
        return redis.Redis(self.address(i), socket_timeout=timeout, socket_connect_timeout=1, retry=Retry(NoBackoff(), 0), **options)

    def start(self, *ids: int) -> None:
        for i in ids:
            with self.network.at(i), (self.folder / f"n{i}.log").open("ab") as log:
                command = [self.binary, "serve", "--config", str(self.folder / f"n{i}.toml")]
                self.processes[i] = subprocess.Popen(command, stdout=log, stderr=log)

    def kill(self, *ids: int, how: signal.Signals = signal.SIGKILL) -> None:
        for i in ids:
            self.processes[i].send_signal(how)
        for i in ids:
            self.processes.pop(i).wait(30)

    def logs(self) -> str:
        return "\n".join(f"n{i}:\n" + (self.folder / f"n{i}.log").read_text()[-2500:] for i in IDS)

    def status(self, i: int) -> Any:
        try:
            with DIRECT.open(f"http://{self.address(i)}:8080/status", timeout=2) as answer:
                return json.load(answer)
        except OSError:
            return None

    def chain(self) -> list[int]:
        """Waits until all three serve in one view, and returns them from head to tail."""

        def whole() -> Any:
            nodes = [self.status(i) for i in IDS]
            if not all(node and node["views"] and node["redis"]["state"] == "serving" for node in nodes):
                return None
            epochs = {epoch for node in nodes for epoch in (node["redis"]["epoch"], node["views"][0]["epoch"])}
            return len(epochs) == 1 and nodes[0]["views"][0]["serving"]

        try:
            return list(wait_until("a chain of three", whole, 60, 0.1))
        except AssertionError as error:
            raise AssertionError(self.logs()) from error
