"""Submits jobs, and follows them through the admin port."""

import base64
import itertools
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.harness import Node, Nodes, User, eventually, wait_until

# On a busy machine, tasks with the default priority hardly get any CPU.
EAGER = {"jobs.task_nice": 0, "jobs.slots": 1}
_numbers = itertools.count(1)


def records(count: int) -> bytes:
    """Lines of 100 bytes with random keys."""
    text = base64.b64encode(random.Random(count).randbytes(count * 74))
    return b"".join(text[at : at + 10] + b"\t" + text[at + 10 : at + 98] + b"\n" for at in range(0, count * 98, 98))


def slots(*counts: int) -> Callable[[Node], None]:
    """For a cluster's `prepare`: the slots of each node."""
    return lambda node: node.configure({"jobs.slots": counts[node.id - 1]})


def add_ann(cluster: Nodes, input: bytes = b"line\n") -> User:
    """A user who may run jobs in her home, which holds the file `in`."""
    ann = cluster.add_user("ann", "jobs", "files:/user/ann")
    eventually(lambda: ann.webhdfs().put("/user/ann/in", input))
    return ann


def names_in(user: User, folder: str) -> list[str]:
    return [it["pathSuffix"] for it in user.webhdfs().ask("LISTSTATUS", folder)["FileStatus"]]


class Job:
    """It reads the file `in` of the user's home."""

    def __init__(self, user: User, arguments: str) -> None:
        self.user, self.folder = user, f"/user/{user.name}/job-{next(_numbers)}"
        self.id = int(user.quorate(f"mr run {arguments} --input /user/{user.name}/in --output {self.folder}/out --detach"))

    def get(self, path: str = "") -> Any:
        reply = wait_until("an answer", lambda: it if (it := self.user.request("GET", f"/jobs/{self.id}{path}")).status != 503 else None)
        return reply.ok().json()

    def wait(self, state: str = "succeeded") -> Any:
        wait_until(f"the end of job {self.id}", lambda: self.get("?wait_ms=5000")["state"] in ("succeeded", "failed", "killed"), 300)
        status = self.get()
        assert status["state"] == state, status
        return status

    def attempts(self, kind: str = "", **fields: object) -> list[Any]:
        return [it for it in self.get("/attempts") if kind in it["id"] and all(it[key] == value for key, value in fields.items())]

    def repeated_attempts(self) -> list[Any]:
        return [it for it in self.attempts() if not it["id"].endswith(".0")]

    def wait_for(self, kind: str, **fields: object) -> None:
        wait_until(f"a {kind} with {fields}", lambda: self.attempts(kind, **fields))

    def log(self, at: Node | None = None) -> bytes:
        """That of the first attempt."""
        return self.user.request("GET", f"/jobs/{self.id}/logs/{self.id}-map-0.0", at=at).body

    def parts(self) -> list[bytes]:
        """Waits for the job's success, and returns its output."""
        self.wait()
        with self.user.webhdfs() as files:
            return [files.get(f"{self.folder}/out/{name}") for name in names_in(self.user, f"{self.folder}/out") if name != "_SUCCESS"]

    def check_sort(self, input: bytes) -> Any:
        """Checks the output and the counters of a job whose tasks copy their lines. Returns its status."""
        parts, lines, status = [part.splitlines() for part in self.parts()], sorted(input.splitlines()), self.get()
        assert len(parts) == status["reduces"]["total"] and all(part == sorted(part) for part in parts), "a part is missing or out of order"
        assert sorted(itertools.chain(*parts)) == lines, "the output has other lines than the input"
        counters = status["counters"]["Map-Reduce Framework"]
        assert counters["Map input records"] == counters["Reduce output records"] == len(lines), counters
        return status


def task_processes(node: Node) -> list[Path]:
    """The processes that work in a folder of this node."""

    def is_task(process: Path) -> bool:
        try:
            return (process / "cwd").readlink().is_relative_to(node.data_dir)
        except OSError:
            return False

    return list(filter(is_task, Path("/proc").glob("[0-9]*")))


def work_files(node: Node, pattern: str = "*") -> list[Path]:
    return list(node.data_dir.glob(f"jobs/work/*/{pattern}"))


def wait_until_clean(cluster: Nodes) -> None:
    wait_until("nodes without tasks and their files", lambda: not any(task_processes(node) or work_files(node) for node in cluster))
