"""Three voters and two workers from `quorate init` and `join`, their spare hosts, and the operator's workstation."""

import json
import re
import subprocess
import time
from pathlib import Path
from typing import Any

from transcript import Transcript
from year_hosts import PATIENCE_S, SERVICE_USER, Host, Network, install_stand_ins

FIRST_ADMIN = "/var/lib/quorate/admin"
HOST_NUMBERS = range(1, 15)


def token_in(printed: str) -> str:
    return str(re.findall(r"qrt1_\S+", printed)[0])


class YearCluster:
    def __init__(self, transcript: Transcript, logs: Path, new: Path, old: Path | None) -> None:
        """The cluster begins with the build `old`, if there is one."""
        install_stand_ins()
        self.transcript = transcript
        self.logs = logs
        self.new = new
        self.old = old
        self.network = Network(HOST_NUMBERS)  # type: ignore[no-untyped-call]
        self.workstation = Host("workstation", Network.address(254), transcript, logs)
        self.workstation.install_package(old or new)
        self.hosts = [self.workstation]
        self.voters: dict[int, Host] = {}
        self.workers: dict[int, Host] = {}
        self.subnet = "10.0.0"
        # The hosts have administrators of their own only once the upgrade is finished.
        self.admin_flag = f" --cluster {FIRST_ADMIN}" if old else ""

    @property
    def nodes(self) -> dict[int, Host]:
        return self.voters | self.workers

    def add_host(self, number: int) -> Host:
        with self.network.at(number):
            host = Host(f"host{number}", Network.address(number), self.transcript, self.logs)
        self.hosts.append(host)
        if not host.address.startswith(f"{self.subnet}."):
            host.renumber(f"{self.subnet}.{number}")
        return host

    def create(self) -> None:
        binary = self.old or self.new
        first = self.voters[1] = self.add_host(1)
        first.install_package(binary)
        token = token_in(first.type("sudo quorate init"))
        for number in (2, 3):
            self.voters[number] = self.join(number, binary, token)
        self.wait_until_healthy()
        token = token_in(self.admin("invite --role worker --uses 2"))
        for number in (4, 5):
            self.workers[number] = self.join(number, binary, token)
        self.wait_until_healthy()
        for host in self.nodes.values():
            assert f"\nUid:\t{SERVICE_USER}\t" in (host.node_process() / "status").read_text(), f"{host.name} does not use the service user"

    def join(self, number: int, binary: Path, arguments: str) -> Host:
        host = self.add_host(number)
        host.install_package(binary)
        host.type(f"sudo quorate join {arguments}")
        return host

    def add_voter(self, number: int, flags: str = "") -> None:
        host = self.join(number, self.new, f"{token_in(self.admin('invite'))} {flags}".strip())
        self.voters[host.node_id()] = host

    @property
    def seat(self) -> Host:
        """The voter's host on which the operator works."""
        return next(iter(self.voters.values()))

    def admin(self, arguments: str, status: int = 0) -> str:
        return self.seat.type(f"sudo quorate {arguments}{self.admin_flag}", status)

    def ask(self, arguments: str) -> subprocess.CompletedProcess[str]:
        """Like `admin`, for polling."""
        for host in self.nodes.values():
            assert not host.has_crashed(), f"the node on {host.name} has ended; see {self.logs}/{host.name}.log"
        done = self.seat.run(f"sudo quorate {arguments}{self.admin_flag}")
        if done.returncode != 0:
            (self.logs / "last-failed-poll.log").write_text(f"{arguments}\n{done.stderr}{done.stdout}")
        return done

    def statuses(self) -> dict[int, Any]:
        """The statuses of the nodes that answer."""
        nodes = json.loads(self.ask("status --json").stdout or "{}").get("nodes", [])
        return {node["id"]: node for node in nodes if node.get("alive")}

    def groups(self, node: int) -> dict[str, Any]:
        return {group["name"]: group for group in self.statuses()[node]["groups"]}

    def is_complete(self) -> bool:
        statuses = self.statuses()
        voters = [group["voters"] for node in self.voters for group in statuses.get(node, {}).get("groups", [])]
        return statuses.keys() == self.nodes.keys() and bool(voters) and all(found == sorted(self.voters) for found in voters)

    def wait_until_healthy(self) -> None:
        """Waits until exactly the expected nodes run and vote, and all data is fully replicated."""
        end = time.monotonic() + PATIENCE_S
        while not (self.ask("status --strict").returncode == 0 and self.is_complete()):
            if time.monotonic() > end:
                raise AssertionError(f"expected the voters {list(self.voters)} and the workers {list(self.workers)}:\n{self.admin('status --strict')}")
            time.sleep(2)
