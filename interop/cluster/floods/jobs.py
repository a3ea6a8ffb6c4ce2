"""Floods of the job service: large jobs, half-sent submissions, and tasks that take all memory."""

import contextlib
import json
from contextlib import ExitStack

from flood import CappedNodes, flood, idle_connections, wait_until


def submit(nodes: CappedNodes, name: str, splits: int, input_bytes: int) -> tuple[int, bytes]:
    """Submits a job whose tasks fail, because it has no definition."""
    inputs = [{"input": "x" * input_bytes}] * splits
    return nodes.request("POST", "/jobs", json.dumps({"token": name, "user": "flood", "output": f"/{name}", "splits": inputs}).encode())


def end_all(nodes: CappedNodes) -> None:
    for job in nodes.get("/jobs"):
        nodes.request("POST", f"/jobs/{job['id']}/kill")
    wait_until("the end of all jobs", lambda: all(job["state"] in ("succeeded", "failed", "killed") for job in nodes.get("/jobs")), 120)
    status, body = submit(nodes, f"after-{nodes.get('/status')['jobs']['submitted']}", 1, 1)
    assert status == 200, body
    nodes.wait(json.loads(body)["id"], "failed")


@flood("jobs", "tasks", names=r"`state_memory_bytes` of `\[jobs\]`", short=True)
def many_tasks(nodes: CappedNodes, clean_up: ExitStack) -> str:
    clean_up.callback(end_all, nodes)
    return submit(nodes, "tasks", 50_000, 1)[1].decode()


@flood("jobs", "large jobs and history", names=r"`state_memory_bytes` of `\[jobs\]`")
def large_jobs(nodes: CappedNodes, clean_up: ExitStack) -> str:
    clean_up.callback(end_all, nodes)
    answers = [submit(nodes, f"large-{number}", 100, 19_000) for number in range(150)]
    return next((body.decode() for status, body in answers if status != 200), "never refused")


@flood("jobs", "half-sent submissions", names=r"`request_memory_bytes` of `\[jobs\]`")
def half_sent(nodes: CappedNodes, clean_up: ExitStack) -> str:
    clean_up.callback(end_all, nodes)
    head = b"POST /jobs HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2000000\r\n\r\n"
    idle_connections(nodes.admin(nodes.entry), clean_up, 20, head + b" " * 1_900_000)
    return submit(nodes, "late", 100, 1_000)[1].decode()


@flood("jobs", "memory of tasks", names=r"`worker_memory_bytes` of `\[jobs\]`", short=True)
def task_memory(nodes: CappedNodes, clean_up: ExitStack) -> str:
    clean_up.callback(end_all, nodes)
    with contextlib.closing((files := nodes.client(1)).connection):
        files.put("/flood-input", b"line\n")
    # Each process stays under its own rlimit, but together they would exceed the node's.
    mapper = nodes.script("for _ in 1 2; do dd if=/dev/zero bs=300M count=1 | sleep 600 & done; wait")
    job = nodes.submit("--mapper", mapper, "--reduces", "0", "--input", "/flood-input")
    return str(nodes.wait(job, "failed")["cause"]["failure"]["message"])
