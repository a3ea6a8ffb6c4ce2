"""Hosts with the package, at the manual's addresses, on which an operator types the manual's commands.

Each has its own network, /etc, /usr/bin and /var/lib. The scripts in stand-ins/ replace sudo, apt, systemctl, ssh and scp.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import textwrap
import tomllib
from pathlib import Path
from typing import Any

from tests.harness import ROOT, Node, Nodes, digests, eventually, isolation, processes, run, tools, wait_until
from tests.harness.network import Host, ip
from tests.harness.verdict import Log

from .pages import Command, commands

# An unprivileged user namespace has only one user.
SERVICE_USER = 0 if tools.REAL_ROOT.lack() else 7400
STATE, CONFIG = "/var/lib/quorate", "/etc/quorate/serve.toml"
RECOVERY_S = 300
PANIC = re.compile(r"panicked at (crates|guest)/|this is a bug, please report")
# Runs in a new mount namespace, and keeps it alive. It also hides the real machine's name servers and Quorate.
BOOT = f"""for place in /etc /usr/bin /var/lib; do
  mkdir -p "$0$place/new" "$0$place/work"
  mount -t overlay overlay -o "lowerdir=$place,upperdir=$0$place/new,workdir=$0$place/work" $place
done
rm -rf /etc/resolv.conf /etc/quorate {STATE}
echo $$ >.holder
exec sleep infinity"""


def token_in(printed: str) -> str:
    return str(re.findall(r"qrt1_\S+", printed)[0])


class Machine(Node):
    """A host. It becomes a node of the cluster once a command has started its service. `dir` is the operator's home."""

    cluster: PackagedCluster

    def __init__(self, cluster: PackagedCluster, address: str) -> None:
        super().__init__(cluster, 0, cluster.dir / address, Host.create(address))
        cluster.cleanup.callback(self.host.remove)
        self.dir.mkdir()
        self.log, self.pid_file = Log(self.dir / "journal", address), self.dir / ".pid"
        self.exports: list[str] = []
        with self.host.enter():
            self.holder = subprocess.Popen(["unshare", "--mount", "sh", "-ec", BOOT, f"{self.dir}-layers"], cwd=self.dir).pid
        cluster.cleanup.callback(processes.kill, self.holder)
        wait_until(f"the files of {address}", (self.dir / ".holder").exists)

    @property
    def pid(self) -> int:
        return int(self.pid_file.read_text())

    def address(self, service: str) -> str:
        """After a set-up by hand, the admin port is on loopback."""
        return "127.0.0.1:8080" if service == "admin" and not self.cluster.admin.ca else super().address(service)

    def spawn(self, *arguments: object) -> None:
        self.type("sudo systemctl start quorate")

    def wait_for_exit(self, seconds: float = RECOVERY_S) -> None:
        super().wait_for_exit(seconds)
        self.pid_file.unlink()

    def path(self, absolute: str) -> Path:
        """Where the test sees a file of this host. An absolute symbolic link would lead out of the host."""
        return Path(f"/proc/{self.holder}/root{absolute}")

    def command(self, line: str) -> list[str]:
        variables = (f"HOME={self.dir}", f"SITE={self.cluster.dir}", f"PATH={self.cluster.dir}/stand-ins:/usr/bin:/usr/sbin",
                     f"SERVICE_USER={SERVICE_USER}", f"DIGEST_SETTING={digests.INTERVAL_KEY} = {digests.INTERVAL_MS}")
        return ["nsenter", "--target", str(self.holder), "--mount", "--net", "env", *variables, "bash", "-c", "\n".join(["cd || exit", *self.exports, line])]

    def run(self, line: str, code: int | None = None, **options: Any) -> processes.Done:
        """Runs a command that the transcript leaves out."""
        assert "--force" not in line, line
        # A restart would hide that the node had ended.
        for node in self.cluster:
            if node.is_running and not processes.is_alive(node.pid):
                raise RuntimeError(f"{node} has ended without a plan")
        self.cluster.typed.add(line)
        try:
            return run(*self.command(line), code=code, timeout=1200, **options)
        finally:
            self.is_running = self.pid_file.exists()
            if self.is_running and not self.id:
                self.id = tomllib.loads(run(*self.command(f"cat {CONFIG}")).stdout)["node"]
                self.cluster.nodes.append(self)

    def type(self, line: str, code: int = 0) -> str:
        """Returns both outputs, in the order in which a terminal shows them."""
        print(f"{self.host.address}$ {line}")
        printed = self.run(line, code, stderr=subprocess.STDOUT).stdout
        assert not PANIC.search(printed), printed
        if line.startswith("export "):
            self.exports.append(line)
        print(textwrap.indent(printed[-3000:], "    "), end="", flush=True)
        return printed

    def type_block(self, block: str, repeated: str = "quorate status --strict", marks: str = "") -> str:
        """Checks the output that the block shows. Only the command `repeated` gets more than one try."""

        def type_once(command: Command) -> str:
            printed = self.type(command.line, command.exit_code)
            assert not command.difference(printed), command.difference(printed)
            return printed

        def type_command(command: Command) -> str:
            is_repeated = command.line.removeprefix("sudo ").startswith(repeated)
            return eventually(lambda: type_once(command), seconds=RECOVERY_S) if is_repeated else type_once(command)

        return "".join(map(type_command, commands(block, "console" if block.startswith("$ ") else "sh", marks)))

    def launch(self, program: str, line: str) -> subprocess.Popen[bytes]:
        """Starts another program's server, which logs to PROGRAM.log in the home directory."""
        with (self.dir / f"{program}.log").open("ab") as log:
            server = subprocess.Popen(self.command(f"exec {line}"), stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.cluster.cleanup.callback(server.kill)
        return server

    def send(self, folder: str, to: Machine, place: str = "") -> None:
        """Copies a folder from the home directory to another host."""
        shutil.copytree(self.dir / folder, to.path(place) if place else to.dir / folder, dirs_exist_ok=True)

    def install(self) -> Machine:
        (self.dir / "quorate.deb").write_text(str(self.cluster.binary))
        self.run("sudo apt install ./quorate.deb", 0)
        return self

    def renumber(self, address: str) -> None:
        self.host.ip("address flush dev eth0", f"address add {address}/8 dev eth0")
        ip(f"neighbour flush to {address}")
        self.host.address = address


class PackagedCluster(Nodes):
    """It begins with only the operator's workstation. `binary` is the build in the package."""

    def open(self) -> None:
        isolation.require_isolation()
        shutil.copytree(Path(__file__).with_name("stand-ins"), self.dir / "stand-ins")
        for name in ("quorate.service", "serve.toml"):
            shutil.copy(ROOT / "packaging" / name, self.dir)
        self.typed: set[str] = set()
        self.subnet = "10.0.0"
        self.workstation = self.add_host(254)

    def __getitem__(self, id: int) -> Machine:
        return {node.id: node for node in self.machines}[id]

    @property
    def machines(self) -> list[Machine]:
        return [node for node in self if isinstance(node, Machine)]

    @property
    def seat(self) -> Machine:
        """The voter's host on which the operator works."""
        return self[self.any.id]

    def add_host(self, number: int) -> Machine:
        return Machine(self, f"{self.subnet}.{number}")

    def create(self, *hosts: Machine) -> None:
        """The first three hosts become voters, and the others workers."""
        token = token_in(hosts[0].install().type("sudo quorate init"))
        for host in hosts[1:3]:
            host.install().type(f"sudo quorate join {token}")
        self.wait_until_healthy()
        token = token_in(self.quorate(f"invite --role worker --uses {len(hosts) - 3}")) if hosts[3:] else ""
        for host in hosts[3:]:
            host.is_worker = True
            host.install().type(f"sudo quorate join {token}")
        self.wait_until_healthy()
        for host in hosts:
            assert f"\nUid:\t{SERVICE_USER}\t" in Path(f"/proc/{host.pid}/status").read_text(), f"{host} does not use the service user"

    def lose(self, *nodes: Node) -> None:
        """The hosts fall silent for good."""
        for node in nodes:
            node.host.cut()
        for node in nodes:
            self.forget(node)

    def quorate(self, arguments: str, **options: Any) -> str:
        return self.seat.type(f"sudo quorate {arguments}", **options)

    def ask(self, arguments: str, code: int | None = None) -> processes.Done:
        """Like `quorate`, for polling."""
        return self.seat.run(f"sudo quorate {arguments}", code)

    def statuses(self) -> dict[int, Any]:
        """Fails unless exactly the expected nodes answer."""
        found = {node["id"]: node for node in json.loads(self.ask("status --json").stdout or "{}").get("nodes", []) if node.get("alive")}
        assert found.keys() == {node.id for node in self}, f"of {self.nodes}, the nodes {list(found)} answer"
        return found

    def check_voters(self) -> None:
        statuses, ids = self.statuses(), sorted(node.id for node in self.voters)
        found = [group["voters"] for id in ids for group in statuses[id].get("groups", [])]
        assert found and all(it == ids for it in found), f"the voters are {found}, not {ids}"

    def wait_until_healthy(self, seconds: float = RECOVERY_S) -> None:
        eventually(self.check_voters, seconds=seconds)
        eventually(lambda: self.ask("status --strict", 0), seconds=seconds)
        self.admin = self.admin.with_folder(self.seat.path(f"{STATE}/local"))

    def finish(self) -> None:
        assert digests.replicas(self.nodes), "no replicas can be compared"
        super().finish()

    def keep_evidence(self, folder: Path) -> None:
        super().keep_evidence(folder)
        for log in self.dir.glob("10.*/*.log"):
            shutil.copy(log, folder / self.dir.name / f"{log.parent.name}-{log.name}")
