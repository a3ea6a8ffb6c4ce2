"""One client runs a word count after the other. A job's output is its record."""

import contextlib
from typing import Any

from tests.harness import Node, Nodes, Refused, Unknown, User

from .workload import Workload


class JobsLoad(Workload):
    service, grants = "jobs", ("jobs", "files:/{name}")

    def __init__(self, cluster: Nodes, **options: Any) -> None:
        options |= {"nodes": list(options.get("nodes") or cluster.voters)[:1], "pause_s": max(3 * options.get("pause_s", 0), 2)}
        super().__init__(cluster, **options)

    def connect(self, user: User, node: Node, timeout_s: float) -> contextlib.nullcontext[tuple[User, Node]]:
        return contextlib.nullcontext((user, node))

    def record(self, number: int) -> bytes:
        return b"be\t2\njob%d\t1\nnot\t1\nor\t1\nto\t2\n" % number

    def store(self, connection: tuple[User, Node], number: int) -> None:
        user, node = connection
        with user.webhdfs(node, self.timeout_s) as files:
            files.put(f"/{self.name}/in/{number}", b"to be or not to be job%d\n" % number)
        done = user.run(f"quorate mr run wordcount --input /{self.name}/in/{number} --output /{self.name}/out/{number} --reduces 1")
        if done.returncode != 0:
            raise Unknown(f"exit {done.returncode}: {done.stderr[-1000:]}")

    def fetch(self, connection: tuple[User, Node], numbers: list[int]) -> dict[int, bytes]:
        user, node = connection
        found = {}
        with user.webhdfs(node) as files:
            for number in numbers:
                with contextlib.suppress(Refused):
                    found[number] = files.get(f"/{self.name}/out/{number}/part-00000")
        return found
