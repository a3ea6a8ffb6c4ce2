"""A cluster that runs jobs, with a `quorate serve` for each node."""

import base64
import http.client
import json
import random
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parent.parent / "files"))

from file_cluster import FileNodes, Record, namespaces, wait_until

__all__ = ["JobNodes", "Json", "Record", "namespaces", "records", "wait_until"]

Json = dict[str, Any]


def records(count: int) -> bytes:
    """Lines of 100 bytes with random keys."""
    text = base64.b64encode(random.Random(count).randbytes(count * 74))
    return b"".join(text[at : at + 10] + b"\t" + text[at + 10 : at + 98] + b"\n" for at in range(0, count * 98, 98))


class JobNodes(FileNodes):
    """Node i has `slots[i - 1]` slots. `jobs` has further keys of `[jobs]`. Requests go to the last node."""

    def __init__(self, binary: str, slots: Sequence[int], jobs: str = "") -> None:
        super().__init__(binary, masters=len(slots))
        self.slots, self.jobs, self.entry, self.outputs = slots, jobs, len(slots), 0

    def write_config(self, i: int, members: list[int], join: bool = False) -> None:
        super().write_config(i, members, join)
        with open(self.config(i), "a") as config:
            config.write(f"\n[jobs]\nslots = {self.slots[i - 1]}\n{self.jobs}\n")

    def request(self, method: str, path: str, body: bytes = b"", host: str = "127.0.0.1", **headers: str) -> tuple[int, bytes]:
        connection = http.client.HTTPConnection(self.admin(self.entry).replace("127.0.0.1", host), timeout=90)
        try:
            connection.request(method, path, body, headers)
            reply = connection.getresponse()
            return reply.status, reply.read()
        finally:
            connection.close()

    def get(self, path: str) -> Any:
        status, body = wait_until(f"an answer to {path}", lambda: (reply := self.request("GET", path))[0] != 503 and reply, 90)
        assert status == 200, (path, status, body)
        return json.loads(body)

    def submit(self, *arguments: str) -> int:
        self.outputs += 1
        places = ["--admin", self.admin(self.entry), "--servers", self.webhdfs(self.entry), "--output", f"/out/{self.outputs}"]
        return int(self.quorate("mr", "run", *arguments, *places, "--detach"))

    def script(self, text: str) -> str:
        """A command that runs this shell script."""
        path = Path(self.dir) / f"task-{hash(text):x}.sh"
        path.write_text(text)
        return f"sh {path}"

    def wait(self, job: int, state: str = "succeeded") -> Json:
        wait_until(f"the end of job {job}", lambda: self.get(f"/jobs/{job}?wait_ms=5000")["state"] in ("succeeded", "failed", "killed"), 300, 0)
        status: Json = self.get(f"/jobs/{job}")
        assert status["state"] == state, status
        return status

    def attempts(self, job: int, kind: str = "", **fields: object) -> list[Json]:
        return [it for it in self.get(f"/jobs/{job}/attempts") if kind in it["id"] and all(it[key] == fields[key] for key in fields)]

    def reach(self, job: int, kind: str, **fields: object) -> None:
        wait_until(f"a {kind} with {fields}", lambda: self.attempts(job, kind, **fields), 120, 0.02)

    def names(self, folder: str) -> list[str]:
        return [it["pathSuffix"] for it in self.client(self.entry).ask("LISTSTATUS", folder)["FileStatus"]]

    def parts(self, status: Json) -> list[bytes]:
        files, folder = self.client(self.entry), f"/out/{status['output'].rsplit('/', 1)[1]}"
        return [files.get(f"{folder}/{name}") for name in self.names(folder) if name != "_SUCCESS"]

    def lead(self, i: int) -> None:
        """Makes a node the leader of all groups."""
        wait_until(f"node {i} leading", lambda: b"leads every group" in self.request("POST", f"/lead/{i}")[1], 60, 0.2)

    def task_processes(self, i: int) -> list[Path]:
        """The processes that work in a folder of this node."""

        def is_task(process: Path) -> bool:
            try:
                return (process / "cwd").readlink().is_relative_to(self.directory(i))
            except OSError:
                return False

        return list(filter(is_task, Path("/proc").glob("[0-9]*")))

    def work_files(self, i: int, pattern: str = "*") -> list[Path]:
        return list(Path(self.directory(i)).glob(f"jobs/work/*/{pattern}"))

    def wait_clean(self) -> None:
        wait_until("workers without processes and files", lambda: not any(self.task_processes(i) or self.work_files(i) for i in self.ids))
