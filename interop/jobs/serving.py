"""The job service's limits, the confinement of its tasks, and the access rules of its API.

    serving.py --quorate BINARY
"""

import argparse
import hashlib
import json
import os
import subprocess
import sys
from pathlib import Path

from job_cluster import JobNodes, Record, namespaces, wait_until

# The test gives this address to its own network namespace, so that it can be a client that is not on loopback.
OWN_ADDRESS = "192.0.2.1"

# Runs its arguments under a filter that kills any process that calls seccomp(2).
WITHOUT_SECCOMP = """
import ctypes, os, struct, sys
number = 317 if os.uname().machine == "x86_64" else 277
load, skip_unless, kill, allow = (0x20, 0, 0, 0), (0x15, 0, 1, number), (6, 0, 0, 0x80000000), (6, 0, 0, 0x7FFF0000)
program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *it) for it in (load, skip_unless, kill, allow)))
prctl = ctypes.CDLL(None).prctl
assert prctl(38, 1, 0, 0, 0) == 0 and prctl(22, 2, struct.pack("HP", 4, ctypes.addressof(program))) == 0
os.execv(sys.argv[1], sys.argv[1:])
"""


def submit(nodes: JobNodes, script: str, *more: str) -> int:
    return nodes.submit("--mapper", nodes.script(script), "--reduces", "0", "--input", "/in", "--attempts", "1", *more)


def unused_service(nodes: JobNodes) -> None:
    assert nodes.get("/jobs") == []
    assert "jobs" not in [group["name"] for group in nodes.get("/status")["groups"]]
    assert "jobs\n" not in [thread.read_text() for thread in Path(f"/proc/{nodes.pid(1)}").glob("task/*/comm")]


def confinement(nodes: JobNodes) -> None:
    identity = Path(nodes.directory(1)) / "identity.json"
    before = identity.stat()
    link = Path(nodes.dir) / "link"
    link.unlink(missing_ok=True)
    link.symlink_to(identity)

    def python(statement: str) -> str:
        return f'python3 -Sc "import os; {statement}"'

    changes = ["prlimit --nofile=900:900 --pid {}", "renice 15 {}", "ionice -c 3 -p {}", f"taskset -pc {min(os.sched_getaffinity(0))} {{}}", "chrt -b -p 0 {}"]
    group = os.getpgid(nodes.pid(1))
    assert group == nodes.pid(1)
    allowed = [
        f"cat {nodes.dir}/n1.log", "mkdir a && touch b && mv b a && chmod 500 a", "rm $(mktemp -p /tmp)",
        "[ $(nice) -ge 10 ]", "[ $(cat /proc/self/oom_score_adj) = 1000 ]", "grep 'CapEff:.0*$' /proc/self/status",
        "echo c > c && cp -p c d && tar cf t d && rm d && tar xpf t && touch -d 2001-01-01 d",
        f"ln -s {identity} e && touch -h e", "exec 5< c; chmod 600 /dev/fd/5", python("os.truncate('c', 0)"), "sleep 60 & kill $!",
        "ulimit -n 500", "timeout 0.1 sleep 60; [ $? = 124 ]", "nice -n 1 ionice -c 3 chrt -b 0 true",
        "sleep 60 & " + " && ".join(change.format("$!") for change in changes) + " && kill $!", "setsid sh -c 'renice 15 -g $$ && kill -0 -$$'",
        python("os.sched_setaffinity(os.getpid(), os.sched_getaffinity(0)); os.setpgid(0, os.getpgid(os.getppid()))"),
    ]
    refused = [
        f"cat {identity}", f"cat {link}", f"cat {nodes.config(1)}", f"cat {nodes.dir}/secret",
        f"echo >> {identity}", f"touch {nodes.dir}/new", "printenv NODE_ONLY",
        f"chmod 666 {identity}", "chmod 666 e", f"cd {identity.parent} && chmod 666 {identity.name}", f"chmod 777 {nodes.dir}",
        f"chown $(id -u) {identity}", f"touch -c {identity}", f"kill -0 {nodes.pid(1)}",
        python(f"os.truncate('{identity}', 0)"), python(f"os.open('{nodes.dir}/n1.log', os.O_TRUNC)"),
        python(f"os.fchmod(os.open('{identity.parent}', 0), 0o777)"), python(f"os.setxattr('{identity}', 'user.a', b'b')"),
        *(change.format(nodes.pid(1)) for change in changes), "renice 15 -u $(id -u)", "ionice -c 3 -u $(id -u)",
        "kill -0 $(cut -d' ' -f4 /proc/$PPID/stat)",  # the keeper
        f"renice 15 -g {group}", python(f"os.setpgid(0, {group})"),
    ]
    script = "".join(f"if ({probe}) >/dev/null; then echo yes; else echo no; fi\n" for probe in allowed + refused)
    answers = nodes.parts(nodes.wait(submit(nodes, script)))[0].split()
    done = [probe for probe, answer in zip(allowed + refused, answers, strict=True) if answer == b"yes"]
    assert done == allowed, set(done) ^ set(allowed)
    assert identity.stat().st_ctime_ns == before.st_ctime_ns


def limits(nodes: JobNodes) -> None:
    for script, more, cause in (
        ("dd if=/dev/zero bs=150M count=1 | sleep 600", [], "`task_memory_bytes` of `[jobs]` allows 128 MiB"),
        ("dd if=/dev/zero bs=150M count=1 | sleep 600", ["--memory", "1G"], "`task_memory_bytes` of `[jobs]` allows 128 MiB"),
        ("head -c 9M /dev/zero > large; sleep 600", [], "`task_disk_bytes` of `[jobs]` allows 8 MiB"),
        ("sleep 600", ["--timeout", "1"], "no progress for 1s"),
    ):
        failure = nodes.wait(submit(nodes, script, *more), "failed")["cause"]["failure"]
        assert cause in failure["message"], failure


def log_and_kill(nodes: JobNodes) -> None:
    job = submit(nodes, "seq 100000 >&2; sleep 600 & setsid sleep 600 & timeout 600 sleep 600")
    log = f"/jobs/{job}/logs/{job}-map-0.0"
    wait_until("the log of a running task on another node", lambda: nodes.request("GET", log)[1].endswith(b"\n100000\n"), 60)
    assert b"quorate_jobs_running 1" in nodes.request("GET", "/metrics")[1]
    assert nodes.request("POST", f"/jobs/{job}/kill")[0] == 200
    nodes.wait(job, "killed")
    nodes.wait_clean()
    assert len(nodes.request("GET", log)[1]) == 256 << 10
    assert nodes.names("/out") == ["1"]


def daemons(nodes: JobNodes) -> None:
    """They end with their task, also if that is killed first."""
    daemon = "setsid sh -c 'touch up; sleep 600 & sleep 600' </dev/null >/dev/null 2>&1 & until [ -e up ]; do sleep 0.01; done"
    nodes.wait(submit(nodes, daemon))
    failure = nodes.wait(submit(nodes, f"{daemon}; kill -9 $PPID"), "failed")["cause"]["failure"]
    assert "ended without a result (signal: 9" in failure["message"], failure
    nodes.wait_clean()


def bad_requests(nodes: JobNodes) -> None:
    spec = {"token": "t", "user": "u", "output": "/o", "reduces": 10**6}
    for method, path, body, status, cause in (
        ("POST", "/jobs", b"{", 400, "not a job"),
        ("POST", "/jobs", json.dumps(spec).encode(), 400, "number of reduces"),
        ("POST", "/jobs", bytes((2 << 20) + 1), 413, "fewer splits"),
        ("POST", "/jobs/1/kill", b"", 409, "too late"),
        ("GET", "/jobs/99", b"", 404, "does not exist"),
        ("GET", "/jobs/1?wait=1", b"", 400, "wait_ms"),
        ("GET", "/jobs/1/logs/stderr", b"", 400, "not the name of an attempt"),
        ("GET", "/jobs/1/logs/1-map-7.0", b"", 404, "no attempt"),
    ):
        reply = nodes.request(method, path, body)
        assert reply[0] == status and cause in json.loads(reply[1])["error"], (path, reply)


def access(nodes: JobNodes) -> None:
    assert nodes.request("POST", "/jobs", b"{}", Origin=f"http://{nodes.admin(nodes.entry)}")[0] == 403
    subprocess.run(["ip", "address", "add", OWN_ADDRESS, "dev", "lo"], check=True)
    for method, path in (("POST", "/jobs"), ("POST", "/jobs/1/kill"), ("GET", "/jobs/1/logs/1-map-0.0")):
        assert nodes.request(method, path, host=OWN_ADDRESS)[0] == 403, path
    status = json.loads(nodes.request("GET", "/jobs/2", host=OWN_ADDRESS)[1])
    assert (status["state"], status["output"], status["cause"]) == ("failed", "", None), status


def roles(nodes: JobNodes) -> None:
    (Path(nodes.dir) / "tokens").write_text("".join(f"{it} {it} {hashlib.sha256(it.encode()).hexdigest()}\n" for it in ("admin", "viewer")))
    with open(nodes.config(nodes.entry), "a") as config:
        config.write('[admin_access]\ntokens = "tokens"\n')
    nodes.stop(nodes.entry)
    nodes.start_all([nodes.entry])
    for method, path in (("POST", "/jobs"), ("GET", "/jobs/1/logs/malformed")):
        assert nodes.request(method, path)[0] == 401
        assert nodes.request(method, path, Authorization="Bearer viewer")[0] == 403
        assert nodes.request(method, path, host=OWN_ADDRESS, Authorization="Bearer admin")[0] == 400


def token_user(binary: str) -> None:
    """The job and its relative paths belong to the token's user, whatever the login name is."""
    with JobNodes(binary, [1]) as nodes:
        Path(nodes.dir, "tokens").write_text(f"admin ann {hashlib.sha256(b'secret').hexdigest()}\n")
        config, source = Path(nodes.config(1)), Path(nodes.dir, "in")
        config.write_text(config.read_text().replace("[files]", '[files]\ntokens = "tokens"\nsuperusers = ["ann"]'))
        source.write_text("word word\n")
        nodes.start_all()
        variables = {"USER": "bob", "QUORATE_FILES_TOKEN": "secret", "QUORATE_FILES": nodes.webhdfs(1), "QUORATE_JOBS": nodes.admin(1)}
        subprocess.run([binary, "mr", "run", "wordcount", "--input", f"file://{source}", "--output", "hdfs:/user/ann/out"], env=variables, check=True)
        assert subprocess.check_output([binary, "fs", "cat", "out/part-00000"], env=variables) == b"word\t2\n"


def other_kernels(binary: str) -> None:
    """strace makes this kernel answer as Linux 6.1 does. Then a filter forbids seccomp, as systemd can."""
    with JobNodes(binary, [1]) as nodes:

        def start(*wrapper: str) -> None:
            nodes.wraps[1] = ["setsid", *wrapper]
            nodes.start_all()
            nodes.wait_healthy()

        (Path(nodes.dir) / "secret").write_text("a secret that the members of this test share")
        config = Path(nodes.config(1))
        config.write_text('member_secret_file = "secret"\n' + config.read_text())
        call = "landlock_create_ruleset"
        start("strace", "-D", "-f", "--seccomp-bpf", "-qq", "-o", "/dev/null", "-e", f"trace={call}", "-e", f"inject={call}:retval=2:when=1")
        nodes.client().put("/in", b"line\n")
        confinement(nodes)
        nodes.stop(1)
        start(sys.executable, "-c", WITHOUT_SECCOMP)
        job = submit(nodes, "cat")
        assert nodes.parts(nodes.wait(job)) == [b"line\n"]
        for log in (nodes.request("GET", f"/jobs/{job}/logs/{job}-map-0.0")[1], Path(nodes.dir, "n1.log").read_bytes()):
            assert b"tasks can change the modes" in log and b"SystemCallFilter" in log, log


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    args = parser.parse_args()
    namespaces.enter()
    record = Record()
    with JobNodes(args.quorate, [1, 0], f"task_memory_bytes = {128 << 20}\ntask_disk_bytes = {8 << 20}") as nodes:
        (Path(nodes.dir) / "secret").write_text("a secret that the members of this test share")
        for i in nodes.ids:
            config, admin = Path(nodes.config(i)), nodes.admin(i)
            config.write_text('member_secret_file = "secret"\n' + config.read_text().replace(admin, admin.replace("127.0.0.1", "0.0.0.0")))
            nodes.environments[i] = {"NODE_ONLY": "1"}
        nodes.wraps[1] = ["setsid"]
        nodes.start_all()
        nodes.wait_healthy()
        nodes.client().put("/in", b"line\n")
        for case in (unused_service, confinement, limits, log_and_kill, daemons, bad_requests, access, roles):
            record.case(case.__name__.replace("_", " "), case, nodes)
    record.case("the token decides the user", token_user, args.quorate)
    record.case("other kernels", other_kernels, args.quorate)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
