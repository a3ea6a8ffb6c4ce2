"""The operator, who types what the schedule says and does not wait for a command's end.

Only what the manual calls a loss or a lock-out is left out, in `objection`.
"""

import json
import re
import subprocess
import time
from concurrent.futures import Future

from tests.harness import Node, background, eventually
from tests.harness.processes import Done
from tests.harness.verdict import PANIC

from .site import Departure, Site

# Done, refused, unknown, and not sent.
EXIT_CODES = (0, 1, 2, 69)
FILE_ERROR = 74
HOSTS_MIN, HOSTS_MAX = 3, 8
# The time that the cluster gets to copy the data of a removed node.
REPAIR_S = 30


def is_orderly(done: Done) -> bool:
    """A repeated `user add` refuses to overwrite the first one's folder. Any other complaint about a file is a fault."""
    keeps_folder = done.returncode == FILE_ERROR and "the folder is not empty" in done.stderr
    return (done.returncode in EXIT_CODES or keeps_folder) and not PANIC.search(done.stderr)


class Operator:
    def __init__(self, site: Site) -> None:
        self.site, self.cluster = site, site.cluster
        self.commands: dict[Future[object], str] = {}
        self.draining: set[Node] = set()
        self.told_to_stop: list[Node] = []
        # When each successful backup began, and its id.
        self.backups: list[tuple[float, str]] = []
        self.repository, self.password = self.cluster.dir / "backups", self.cluster.dir / "password"
        self.password.write_text("the password of the backups\n")
        self._processes: list[subprocess.Popen[str]] = []
        self._has_given_up = False

    def begin(self, event: str) -> None:
        assert "--force" not in event, event
        named = {word: self.site.find(word) for word in event.split()}
        node = next(filter(None, named.values()), None)
        line = " ".join(str(found.id) if (found := named[word]) else word for word in event.split()).replace("stranger", "99")
        if objection := self.objection(line, node):
            self.site.note(f"{line}: left out, because {objection}")
        elif line == "stop-removed":
            self.stop(self.told_to_stop)
        else:
            self.site.note(line)
            departure = Departure(node, time.monotonic()) if node and re.search("node remove|node demote|--replace", line) else None
            self.site.departures += [departure] if departure else []
            if node and "node drain" in line and "--cancel" not in line:
                self.draining.add(node)
            self.commands[background(self._perform, line, node, departure)] = line

    def objection(self, line: str, node: Node | None) -> str | None:
        staying = set(self.site.nodes) - self.site.leaving_since(2) - self.draining - {node}
        if node and re.search("node remove|--replace", line):
            others_out = ({it.node for it in self.site.failures} | self.site.leaving_since(REPAIR_S)) - {node}
            if not node.is_well and others_out:
                return f"it is down, and may hold the last copy of what {others_out} held"
        if node and re.search("node remove|node drain (?!.*--cancel)", line) and len(staying) < HOSTS_MIN:
            return "too few hosts would be left for three replicas"
        return "there is no spare host" if line.startswith("join") and len(self.site.nodes) >= HOSTS_MAX else None

    def _perform(self, line: str, node: Node | None, departure: Departure | None) -> object:
        match line.split():
            case ["backup"]:
                code = self.back_up()
            case ["renew"]:
                users = ["admin", *(it.parent.name for it in self.cluster.admin.home.glob("*/user.json"))]
                code = max(self.type(f"quorate user renew {user}").returncode for user in users)
            case ["join", role, *flags]:
                code = self.join(role, " ".join(flags))
            case ["quorate", *_]:
                code = self.type(line).returncode
            case _:
                raise ValueError(f"the schedule has an unknown event: {line}")
        if node and code == 0 and "--cancel" in line:
            self.draining.discard(node)
        if node and code == 0 and re.search("node remove|--replace", line):
            self.told_to_stop.append(node)
        if departure and code in (1, 69):
            self.site.departures.remove(departure)
        elif departure:
            departure.ended = time.monotonic()
        return code

    def type(self, line: str) -> Done:
        command = self.cluster.admin.spawn(line, stderr=subprocess.PIPE)
        self._processes.append(command)
        output, errors = command.communicate()
        done = Done(line, command.returncode, output, errors)
        said = " ".join(done.stderr.split())[-400:] if done.returncode else ""
        self.site.note(f"  exit {done.returncode} of `{line.partition(' --repository')[0]}` {said}")
        assert self._has_given_up or is_orderly(done), done
        return done

    def back_up(self) -> int:
        began = time.monotonic()
        done = self.type(f"quorate backup --repository {self.repository} --password-file {self.password} --json")
        if done.returncode == 0:
            self.backups.append((began, json.loads(done.stdout)["id"]))
        return done.returncode

    def join(self, role: str, flags: str = "") -> int:
        """Repeats the command until the host is in, but tries the flags only once. Returns the exit code of that attempt."""
        node = self.cluster.new_node()
        codes: list[int] = []

        def attempt() -> None:
            if self._has_given_up:
                return
            try:
                self.cluster.join(role, "" if codes else flags, node=node, wait=False)
            except AssertionError as error:
                if node in self.cluster.nodes:
                    raise RuntimeError(f"{node} has joined, but does not run") from error
                self.site.note(f"  {node.host.address} has not joined: {' '.join(str(error).split())[-300:]}")
                codes.append(1 if "ended with 1:" in str(error) else 2)
                raise

        eventually(attempt, AssertionError, seconds=300)
        self.site.note(f"  {node.host.address} has joined as {node}")
        return codes[0] if codes else 0

    def stop(self, removed: list[Node]) -> None:
        for node in list(removed):
            if node in self.cluster.nodes and node.is_well:
                self.site.note(f"stop {node}")
                self.cluster.forget(node)

    def unfinished(self) -> list[str]:
        """The commands that still run. Raises the failure of any other."""
        for command in filter(Future.done, self.commands):
            command.result()
        return [line for command, line in self.commands.items() if not command.done()]

    def give_up(self) -> None:
        self._has_given_up = True
        for command in self._processes:
            command.kill()
