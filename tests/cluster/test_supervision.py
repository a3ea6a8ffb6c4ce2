"""Threads that panic or cannot start are restarted, and the status says so. A preloaded library causes the failures."""

import contextlib
import json
import random
import re
import socket
import time
from pathlib import Path

from tests.harness import PATIENCE_S, Cluster, Refused, Unknown, eventually, expect_error, faults, run, wait_until
from tests.harness.verdict import expect_panic
from tests.workloads import FilesLoad

from .groups import lead

# A panic in Tokio's scheduler causes this one, which restarts the whole node.
IN_SCHEDULER = "never placed the Core back"


def preload(node):
    """Only the threads of the first node fail."""
    if node.id == 1:
        run("cc", "-shared", "-fPIC", "-o", library := node.cluster.dir / "failing_threads.so", Path(__file__).with_name("failing_threads.c"))
        node.variables |= {"LD_PRELOAD": str(library), "FAULTS": str(node.cluster.dir)}


def plant_panic(node, thread):
    expect_panic("Input/output error", IN_SCHEDULER, "the backtrace of the panic")
    expect_error(f"a component has failed.*{thread}")
    (node.cluster.dir / f"{thread}.panic").touch()


def failure_of(node, thread):
    return next((it for it in eventually(node.status, Refused, Unknown).get("failures", []) if it["name"] == thread), {"count": 0})


def fail(node, thread, count):
    """Causes panics until the thread has failed `count` times and is up again. A panic may end only a request."""

    def has_recovered():
        if (failure := failure_of(node, thread))["count"] >= count:
            (node.cluster.dir / f"{thread}.panic").unlink(missing_ok=True)
            return not failure["is_down"]
        plant_panic(node, thread)
        time.sleep(0.5)  # A second panic must not hit the handling of the first.
        return False

    wait_until(f"failure {count} of {thread}", has_recovered)


def has_restarted_alone(node, thread):
    """It must have, unless a panic has hit the scheduler."""
    has_hit_scheduler, failure = IN_SCHEDULER in node.log.read(), failure_of(node, thread)
    assert ("restarted after a failure" in node.log.read()) == has_hit_scheduler
    assert has_hit_scheduler or (failure["restarts"] == "thread" and "panic: " in failure["cause"]), failure
    return not has_hit_scheduler


def wait_for_status(cluster, code, words):
    wait_until(f"`{words}` in the status", lambda: words in eventually(lambda: cluster.admin.run("quorate status --strict", code)).stdout)


def test_the_files_thread_is_down_while_it_cannot_start():
    expect_error("a component has failed.*Too many open files")
    with Cluster(voters=1, prepare=preload) as cluster:
        with faults.stopped(node := cluster[1]):
            (cluster.dir / "files.blocked").touch()
        with socket.create_connection((node.host.address, node.port("webhdfs")), PATIENCE_S) as client:
            assert client.recv(1) == b"", "a client is not kept waiting"
        down = (503, {"healthy": False, "down": ["files"]})
        wait_until("a failed health check", lambda: ((reply := cluster.admin.request("GET", "/health")).status, reply.json()) == down)
        wait_for_status(cluster, 1, "n1: `files` is down and will restart")
        wait_until("the metric", lambda: node.metrics()['quorate_component_down{component="files"}'] == 1)
        assert "Too many open files" in failure_of(node, "files")["cause"] and cluster.leader() is node

        (cluster.dir / "files.blocked").unlink()
        wait_for_status(cluster, 0, "n1: `files` failed")
        wait_until("the finding's metric", lambda: node.metrics().get('quorate_findings{finding="recent_failure",severity="advice"}') == 1)
        cluster.admin.webhdfs().put("/file", b"text")
        assert cluster.admin.webhdfs().get("/file") == b"text" and node.get("/health")
        node.stop()


def test_the_files_thread_restarts_alone_and_loses_no_write():
    with Cluster(prepare=preload) as cluster:
        node = cluster[1]
        with FilesLoad(cluster, nodes=[node, node, node, cluster[2]], large_bytes=100_000) as load:
            for count in range(1, 5):
                fail(node, "files", count)
                load.wait_for_progress(rounds=3)
        if has_restarted_alone(node, "files"):
            assert node.metrics()["quorate_panics_total"] >= 4
        wait_until("a backtrace with names", lambda: "quorate_runtime::threads::supervision" in node.log.read())
        wait_for_status(cluster, 0, "n1: `files` failed")


def task_processes(node):
    found = set()
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if (process / "cwd").readlink().is_relative_to(node.dir):
                found.add(process)
    return found


def test_the_jobs_thread_restarts_alone_and_its_attempts_run_again():
    def ask(path):
        return json.loads(eventually(lambda: cluster[3].get(f"/jobs/{path}")))

    def attempts(job, kind="", **fields):
        return [it for it in ask(f"{job}/attempts") if kind in it["id"] and fields.items() <= it.items()]

    def submit(output):
        programs = f"--mapper cat --reducer 'while [ -e {gate} ]; do sleep 0.1; done; cat'"
        return int(cluster.quorate(f"mr run {programs} --input /in --output {output} --split-size 100000 --reduces 4 --no-backups --detach"))

    def check_output(job, output):
        wait_until("the job's end", lambda: ask(f"{job}?wait_ms=5000")["state"] in ("succeeded", "failed", "killed"))
        assert ask(job)["state"] == "succeeded"
        assert sorted(cluster.quorate(f"fs cat '{output}/part-*'").splitlines(keepends=True)) == sorted(lines)

    lines = [f"{random.randbytes(5).hex()}\t{number:088}\n" for number in range(6000)]
    with Cluster(config={"jobs.slots": 1, "jobs.task_nice": 0}, prepare=preload) as cluster:
        lead(cluster[3])
        cluster.quorate("fs put - /in", input="".join(lines))
        (gate := cluster.dir / "gate").touch()
        node, job = cluster[1], submit("/out")
        wait_until("the end of the maps", lambda: (maps := ask(job)["maps"])["done"] == maps["total"] and attempts(job, "reduce", node=1))
        before = wait_until("a task on n1", lambda: task_processes(node))
        fail(node, "jobs", 1)
        wait_until("the end of the thread's tasks", lambda: not before & task_processes(node))
        gate.unlink()
        check_output(job, "/out")
        if has_restarted_alone(node, "jobs"):
            assert attempts(job, "reduce", node=1, state="failed") and not attempts(job, "map", state="output_lost")
        check_output(again := submit("/again"), "/again")
        assert attempts(again, node=1) and not attempts(again, state="failed")
        wait_until("nodes without tasks and their files", lambda: not any(task_processes(it) or list(it.data_dir.glob("jobs/work/*/*")) for it in cluster))


def test_a_panic_of_the_log_thread_restarts_the_node_with_a_growing_delay():
    with Cluster(voters=1, prepare=preload) as cluster:
        node = cluster[1]
        cluster.admin.webhdfs().put("/file", b"kept")
        for count in 1, 2:
            plant_panic(node, "log")
            with contextlib.suppress(Unknown):
                cluster.admin.webhdfs().put("/unknown", b"")
            wait_until("the restart", lambda: failure_of(node, "log")["count"] == count)  # noqa: B023
            wait_for_status(cluster, 0, "and restarted the node")
        assert cluster.admin.webhdfs().get("/file") == b"kept"
        assert node.log.read().count("the backtrace of the panic") == 2, "a backtrace is written before the restart"
        assert re.findall("restarted after a failure.*delay=(.*)", node.log.read()) == ["100ms", "200ms"]
        node.stop()
