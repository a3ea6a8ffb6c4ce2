"""Floods of the job service: large jobs, half-sent submissions, and tasks that take all memory."""

import json
from contextlib import ExitStack
from typing import Any

from tests.harness import Nodes, Reply, Unknown, eventually, wait_until

from .flood import flood, send_on_many

ENDED = ("succeeded", "failed", "killed")


def submit(cluster: Nodes, name: str, splits: int, input_bytes: int) -> Reply:
    """Submits a job whose tasks fail, because it has no definition."""
    inputs = [{"input": "x" * input_bytes}] * splits
    return cluster.admin.request("POST", "/jobs", {"token": name, "user": "admin", "output": f"/{name}", "splits": inputs}, at=3)


def get(cluster: Nodes, path: str) -> Any:
    return json.loads(eventually(lambda: cluster[3].get(path), Unknown))


def wait_for_failure(cluster: Nodes, job: int) -> Any:
    wait_until(f"the end of job {job}", lambda: get(cluster, f"/jobs/{job}")["state"] in ENDED, 300)
    status = get(cluster, f"/jobs/{job}")
    assert status["state"] == "failed", status
    return status


def end_all(cluster: Nodes) -> None:
    for job in get(cluster, "/jobs"):
        cluster.admin.request("POST", f"/jobs/{job['id']}/kill", at=3)
    wait_until("the end of all jobs", lambda: all(job["state"] in ENDED for job in get(cluster, "/jobs")))
    wait_for_failure(cluster, submit(cluster, "after", 1, 1).ok().json()["id"])


@flood("jobs", "tasks", names=r"`state_memory_bytes` of `\[jobs\]`", short=True)
def many_tasks(cluster: Nodes, clean_up: ExitStack) -> str:
    clean_up.callback(end_all, cluster)
    return submit(cluster, "tasks", 50_000, 1).text


@flood("jobs", "large jobs and history", names=r"`state_memory_bytes` of `\[jobs\]`")
def large_jobs(cluster: Nodes, clean_up: ExitStack) -> str:
    clean_up.callback(end_all, cluster)
    answers = [submit(cluster, f"large-{number}", 100, 19_000) for number in range(150)]
    return next((it.text for it in answers if it.status != 200), "never refused")


@flood("jobs", "half-sent submissions", names=r"`request_memory_bytes` of `\[jobs\]`")
def half_sent(cluster: Nodes, clean_up: ExitStack) -> str:
    clean_up.callback(end_all, cluster)
    head = b"POST /jobs HTTP/1.1\r\nHost: localhost\r\nContent-Length: 2000000\r\n\r\n"
    send_on_many(cluster[3], "admin", clean_up, 20, head + b" " * 1_900_000)
    return submit(cluster, "late", 100, 1_000).text


@flood("jobs", "memory of tasks", names=r"`worker_memory_bytes` of `\[jobs\]`", short=True)
def task_memory(cluster: Nodes, clean_up: ExitStack) -> str:
    clean_up.callback(end_all, cluster)
    with cluster.admin.webhdfs() as files:
        files.put("/flood-input", b"line\n")
    # Each process stays under its own rlimit, but together they would exceed the node's.
    mapper = "sh -c 'for _ in 1 2; do dd if=/dev/zero bs=300M count=1 | sleep 600 & done; wait'"
    job = cluster.quorate(f'mr run --mapper "{mapper}" --reduces 0 --input /flood-input --output /flood-output --detach')
    return str(wait_for_failure(cluster, int(job))["cause"]["failure"]["message"])
