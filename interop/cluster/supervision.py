"""Threads that panic or cannot start are restarted, and the status says so.

    supervision.py --quorate target/release/quorate

A preloaded library causes the failures, because the program has no switch for them. It needs `cc`.
"""

import json
import random
import socket
import subprocess
import sys
import threading
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

sys.path += [str(Path(__file__).resolve().parents[1] / folder) for folder in ("harness", "files", "jobs")]
from file_cluster import UNKNOWN, FileNodes, require, run_cases, wait_until
from job_cluster import JobNodes, records
from nodes import Nodes

# The file `THREAD.panic` makes that thread's next reading of the clock fail, and Rust panics at that.
# While `THREAD.blocked` exists, that thread cannot create its event loop.
FAULTS = r"""
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>
static const char *fault(char *path, const char *kind) {
    char thread[16] = "";
    prctl(PR_GET_NAME, thread);
    snprintf(path, 512, "%s/%s.%s", getenv("FAULTS"), thread, kind);
    return path;
}
int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*real)(clockid_t, struct timespec *);
    char path[512];
    int before = errno;
    if (clock == CLOCK_MONOTONIC && unlink(fault(path, "panic")) == 0) return errno = EIO, -1;
    if (!real) real = dlsym(RTLD_NEXT, "clock_gettime");
    return errno = before, real(clock, time);
}
int epoll_create1(int flags) {
    char path[512];
    if (access(fault(path, "blocked"), F_OK) == 0) return errno = EMFILE, -1;
    return ((int (*)(int))dlsym(RTLD_NEXT, "epoll_create1"))(flags);
}
"""


def preload(nodes: Nodes, node: int) -> None:
    require("cc")
    library = Path(nodes.dir, "faults.so")
    subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", library], input=FAULTS, text=True, check=True)
    nodes.environments[node] = {"LD_PRELOAD": str(library), "FAULTS": nodes.dir}


def get(nodes: Nodes, node: int, path: str) -> tuple[int, Any]:
    try:
        with urllib.request.urlopen(f"http://{nodes.admin(node)}{path}", timeout=30) as reply:
            return reply.status, json.load(reply)
    except urllib.error.HTTPError as error:
        return error.code, json.load(error)
    except UNKNOWN:
        return 0, {}


def failures(nodes: Nodes, node: int) -> dict[str, Any]:
    return {failure["name"]: failure for failure in get(nodes, node, "/status")[1].get("failures", [])}


def fail(nodes: Nodes, node: int, thread: str, count: int) -> Any:
    """Causes panics until the thread has failed `count` times and is up again. A panic may end only a request."""

    def has_recovered() -> Any:
        code, status = get(nodes, node, "/status")
        failure = next((it for it in status.get("failures", []) if it["name"] == thread), {"count": 0})
        if code == 200 and failure["count"] < count:
            Path(nodes.dir, f"{thread}.panic").touch()
        return failure["count"] >= count and not failure["is_down"] and failure

    failure = wait_until(f"failure {count} of {thread}", has_recovered, 90, 0.5)
    Path(nodes.dir, f"{thread}.panic").unlink(missing_ok=True)
    return failure


def check_restart(nodes: Nodes, node: int, failure: Any) -> bool:
    """Checks that only the thread has restarted. Returns false if a panic has hit Tokio's scheduler, which restarts the node."""
    has_hit_scheduler = "never placed the Core back" in nodes.log(node)
    assert ("restarted after a failure" in nodes.log(node)) == has_hit_scheduler
    assert has_hit_scheduler or (failure["restarts"] == "thread" and "panic: " in failure["cause"]), failure
    return not has_hit_scheduler


def strict(nodes: Nodes, code: int, words: str) -> None:
    command = [nodes.binary, "status", "--strict", "--servers", nodes.admin(1)]

    def holds() -> bool:
        done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
        return done.returncode == code and words in done.stdout

    wait_until(f"a strict status with code {code} and `{words}`", holds, 120, 0.5)


def connect(address: str) -> socket.socket:
    host, port = address.split(":")
    return socket.create_connection((host, int(port)), 30)


def files_cannot_start(binary: str) -> None:
    """the files thread is down while it cannot start, and then serves"""
    with FileNodes(binary, masters=1) as nodes:
        preload(nodes, 1)
        blocked = Path(nodes.dir, "files.blocked")
        blocked.touch()
        nodes.start_all()
        with connect(nodes.webhdfs(1)) as client:
            assert client.recv(1) == b"", "a client is not kept waiting"
        wait_until("a failed health check", lambda: get(nodes, 1, "/health") == (503, {"healthy": False, "down": ["files"]}))
        wait_until("the metric", lambda: nodes.metric(1, 'quorate_component_down{component="files"}') == 1)
        strict(nodes, 1, "n1: `files` is down and will restart")
        assert "Too many open files" in failures(nodes, 1)["files"]["cause"] and nodes.leader() == 1

        blocked.unlink()
        strict(nodes, 0, "n1: `files` failed")
        wait_until("the finding's metric", lambda: nodes.metric(1, 'quorate_findings{finding="recent_failure",severity="advice"}') == 1)
        nodes.client().put("/file", b"text")
        assert nodes.client().get("/file") == b"text" and get(nodes, 1, "/health")[0] == 200
        assert nodes.stop(1) == 0


def files_panic(binary: str) -> None:
    """the files thread restarts without its node, and loses no acknowledged write"""
    with FileNodes(binary, files="reserve_bytes = 0\nreplication = 3") as nodes:
        preload(nodes, 1)
        nodes.start_all()
        nodes.wait_healthy()
        written: dict[str, bytes] = {}
        done = threading.Event()

        def write(node: int, name: int) -> None:
            while not done.is_set():
                path, data = f"/{name}-{random.getrandbits(60)}", random.randbytes(random.choice([100, 100_000]))
                try:
                    nodes.client(node).put(path, data)
                    written[path] = data
                except UNKNOWN:
                    pass
                done.wait(0.02)

        writers = [threading.Thread(target=write, args=(node, name)) for name, node in enumerate([1, 1, 1, 2])]
        for writer in writers:
            writer.start()
        try:
            for count in range(1, 5):
                failure = fail(nodes, 1, "files", count)
                before = len(written)
                wait_until("further writes", lambda: len(written) > before + 20, 60)  # noqa: B023
        finally:
            done.set()
            for writer in writers:
                writer.join()
        if check_restart(nodes, 1, failure):
            assert nodes.metric(1, "quorate_panics_total") >= 4
        wait_until("a backtrace with names", lambda: "quorate_runtime::supervision" in nodes.log(1))
        nodes.wait_healthy()
        client = nodes.client(1)
        assert all(client.get(path) == data for path, data in written.items())
        strict(nodes, 0, "n1: `files` failed")


def jobs_panic(binary: str) -> None:
    """the jobs thread restarts without its node, and its attempts run again"""
    with JobNodes(binary, [0, 1, 1], "task_nice = 0") as nodes:
        preload(nodes, 2)
        nodes.start_all()
        nodes.wait_healthy()
        data, gate = records(6000), Path(nodes.dir, "gate")
        nodes.client().put("/in", data)
        gate.touch()
        reducer = nodes.script(f"while [ -e {gate} ]; do sleep 0.05; done; cat")
        arguments = ["--mapper", "cat", "--reducer", reducer, "--input", "/in", "--split-size", "100000", "--reduces", "4", "--no-backups"]
        job = nodes.submit(*arguments)
        wait_until("the end of the maps", lambda: (maps := nodes.get(f"/jobs/{job}")["maps"])["done"] == maps["total"], 120)
        nodes.reach(job, "reduce", node=2)
        before = wait_until("a task on node 2", lambda: set(nodes.task_processes(2)))
        failure = fail(nodes, 2, "jobs", 1)
        wait_until("the end of the thread's tasks", lambda: not before & set(nodes.task_processes(2)))
        gate.unlink()
        assert sorted(b"".join(nodes.parts(nodes.wait(job))).splitlines()) == sorted(data.splitlines())
        if check_restart(nodes, 2, failure):
            assert nodes.attempts(job, "reduce", node=2, state="failed") and not nodes.attempts(job, "map", state="output_lost")
        again = nodes.submit(*arguments)
        nodes.wait(again)
        assert nodes.attempts(again, node=2) and not nodes.attempts(again, state="failed")
        nodes.wait_clean()


def log_panic(binary: str) -> None:
    """a panic of the log's thread restarts the node, with a growing delay"""
    with FileNodes(binary, masters=1) as nodes:
        preload(nodes, 1)
        nodes.start_all()
        nodes.client().put("/file", b"kept")
        for count in (1, 2):
            Path(nodes.dir, "log.panic").touch()
            try:
                nodes.client().put("/unknown", b"")
            except UNKNOWN:
                pass
            wait_until("the restart", lambda: failures(nodes, 1).get("log", {}).get("count") == count, 60)  # noqa: B023
            strict(nodes, 0, "and restarted the node")
        assert nodes.processes[1].poll() is None and nodes.client().get("/file") == b"kept"
        delays = [line.split("delay=")[1] for line in nodes.log(1).splitlines() if "restarted after a failure" in line]
        assert nodes.log(1).count("the backtrace of the panic") == 2, "a backtrace is written before the restart"
        assert delays == ["100ms", "200ms"], delays
        assert nodes.stop(1) == 0


if __name__ == "__main__":
    run_cases(__doc__, files_cannot_start, files_panic, jobs_panic, log_panic)
