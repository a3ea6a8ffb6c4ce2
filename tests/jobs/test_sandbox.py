"""What a task can touch, how much it may use, and that all of its processes end."""

import os
import shlex
import sys
import tempfile

import pytest

from tests.harness import MIB, Cluster, ManualCluster, tools, wait_until

from .job import EAGER, Job, add_ann, names_in, slots, wait_until_clean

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
# strace makes this kernel answer as Linux 6.1 does.
OLD_LANDLOCK = "strace -D -f --seccomp-bpf -qq -o /dev/null -e trace=landlock_create_ruleset -e inject=landlock_create_ruleset:retval=2:when=1"


@pytest.fixture(scope="module")
def ann():
    """The tasks run on the worker, and the requests go to the voter."""
    with Cluster(1, 1, config=EAGER | {"jobs.task_memory_bytes": 128 * MIB, "jobs.task_disk_bytes": 8 * MIB}, prepare=slots(0, 1)) as cluster:
        yield add_ann(cluster)


def submit(ann, text, flags=""):
    return Job(ann, f"--mapper {shlex.quote(text)} --reduces 0 --attempts 1 {flags}")


def wrapped(*wrapper):
    def prepare(node):
        node.wrapper, node.variables = ["setsid", *wrapper], {"NODE_ONLY": "1"}
        node.configure({"jobs.readable": [str(node.cluster.dir)]})  # the node stays hidden inside it

    return Cluster(1, prepare=prepare)


def python(statement):
    return f'python3 -Sc "import os; {statement}"'


def probes(node, identity):
    """The commands that must succeed in a task, and those that must fail."""
    (link := node.cluster.dir / "link").symlink_to(identity)
    changes = ["prlimit --nofile=900:900 --pid {}", "renice 15 {}", "ionice -c 3 -p {}", f"taskset -pc {min(os.sched_getaffinity(0))} {{}}", "chrt -b -p 0 {}"]
    group = os.getpgid(node.pid)
    assert group == node.pid
    allowed = [
        f"cat {node.log.path}", "mkdir a && touch b && mv b a && chmod 500 a", "rm $(mktemp)",
        "[ $(nice) -ge 10 ]", "[ $(cat /proc/self/oom_score_adj) = 1000 ]", "grep 'CapEff:.0*$' /proc/self/status",
        "echo c > c && cp -p c d && tar cf t d && rm d && tar xpf t && touch -d 2001-01-01 d",
        f"ln -s {identity} e && touch -h e", "exec 5< c; chmod 600 /dev/fd/5", python("os.truncate('c', 0)"), "sleep 60 & kill $!",
        "ulimit -n 500", "timeout 0.1 sleep 60; [ $? = 124 ]", "nice -n 1 ionice -c 3 chrt -b 0 true",
        "sleep 60 & " + " && ".join(change.format("$!") for change in changes) + " && kill $!", "setsid sh -c 'renice 15 -g $$ && kill -0 -$$'",
        python("os.sched_setaffinity(os.getpid(), os.sched_getaffinity(0)); os.setpgid(0, os.getpgid(os.getppid()))"),
    ]
    refused = [
        f"cat {identity}", f"cat {link}", f"cat {node.config_file}", f"cat {node.dir}/tls/node.key", f"cat {node.dir}/admin/token",
        f"echo >> {identity}", f"touch {node.cluster.dir}/new", "printenv NODE_ONLY",
        f"chmod 666 {identity}", "chmod 666 e", f"cd {identity.parent} && chmod 666 {identity.name}", f"chmod 777 {node.cluster.dir}",
        f"chown $(id -u) {identity}", f"touch -c {identity}", f"kill -0 {node.pid}",
        python(f"os.truncate('{identity}', 0)"), python(f"os.open('{node.log.path}', os.O_TRUNC)"),
        python(f"os.fchmod(os.open('{identity.parent}', 0), 0o777)"), python(f"os.setxattr('{identity}', 'user.a', b'b')"),
        *(change.format(node.pid) for change in changes), "renice 15 -u $(id -u)", "ionice -c 3 -u $(id -u)",
        "kill -0 $(cut -d' ' -f4 /proc/$PPID/stat)",  # the keeper
        f"renice 15 -g {group}", python(f"os.setpgid(0, {group})"),
    ]
    return allowed, refused


@pytest.mark.parametrize("wrapper", ["", pytest.param(OLD_LANDLOCK, marks=pytest.mark.needs(tools.STRACE))], ids=["this-kernel", "linux-6.1"])
def test_a_task_cannot_touch_its_node(wrapper):
    with wrapped(*wrapper.split()) as cluster:
        identity = cluster[1].data_dir / "identity.json"
        before, (allowed, refused) = identity.stat(), probes(cluster[1], identity)
        job = submit(add_ann(cluster), "".join(f"if ({probe}) >/dev/null; then echo yes; else echo no; fi\n" for probe in allowed + refused))
        assert [probe for probe, answer in zip(allowed + refused, job.parts()[0].split(), strict=True) if answer == b"yes"] == allowed
        assert identity.stat().st_ctime_ns == before.st_ctime_ns


def test_a_task_reads_no_folder_of_a_user_and_the_error_names_the_setting(ann):
    failure = submit(ann, f"cat {ann.folder}/token").wait("failed")["cause"]["failure"]
    assert "Permission denied" in failure["stderr"] and "`readable`" in failure["message"]


@pytest.fixture
def note():
    with tempfile.NamedTemporaryFile("w", dir="/tmp") as file:
        print("private", file=file, flush=True)
        yield file.name


def test_a_task_reads_nothing_in_tmp(ann, note):
    for command in (f"cat {note}", f"ln {note} mine", f"mv {note} mine"):
        assert note in submit(ann, command).wait("failed")["cause"]["failure"]["stderr"]


def test_a_task_reads_tmp_if_the_node_lists_it(note):
    with Cluster(1, config={"jobs.writable": ["/tmp"]}) as cluster:
        assert submit(add_ann(cluster), f"cat {note}; rm $(mktemp -p /tmp)").parts() == [b"private\n"]


def test_ordinary_programs_find_a_temporary_directory(ann):
    script = "import multiprocessing, tempfile; multiprocessing.Lock(); print(tempfile.TemporaryFile().write(b'ab'))"
    assert submit(ann, f'seq 50000 | sort -S 64K -nr | tac | tail -1; python3 -c "{script}"').parts() == [b"50000\n2\n"]


@pytest.mark.long
@pytest.mark.needs(tools.Program("javac", "default-jdk-headless"))
def test_java_finds_a_temporary_directory():
    source = 'class A { public static void main(String[] a) throws Exception { System.out.println(java.io.File.createTempFile("abc", "").delete()); } }'
    with Cluster(1) as cluster:
        assert submit(add_ann(cluster), f"echo '{source}' > A.java; java -Xmx64m A.java").parts() == [b"true\n"]


def test_a_task_runs_the_virtualenv_on_the_path_of_its_node(ann):
    assert submit(ann, "python3 -c 'import mrjob, sys; print(sys.prefix)'").parts() == [f"{sys.prefix}\n".encode()]


def test_no_task_runs_if_systemd_forbids_seccomp():
    with wrapped(sys.executable, "-c", WITHOUT_SECCOMP) as cluster:
        cause = submit(add_ann(cluster), "cat").wait("failed")["cause"]["failure"]["stderr"]
        assert "runs only confined tasks" in cause and "SystemCallFilter" in cause


def test_tasks_run_with_a_warning_if_a_node_without_users_lacks_seccomp():
    """Only a set-up by hand tolerates this."""

    def prepare(node):
        node.wrapper = [sys.executable, "-c", WITHOUT_SECCOMP]
        node.configure({"files.listen": node.address("webhdfs")})

    with ManualCluster(1, config=EAGER, prepare=prepare) as cluster:
        cluster.admin.webhdfs().put("/user/ann/in", b"line\n")
        job = submit(cluster.admin.but(name="ann"), "cat")
        assert job.parts() == [b"line\n"]
        for log in (job.log().decode(), cluster[1].log.read()):
            assert "tasks can change the modes" in log and "SystemCallFilter" in log


@pytest.mark.parametrize(("text", "flags", "cause"), [
    ("dd if=/dev/zero bs=150M count=1 | sleep 600", "", "`task_memory_bytes` of `[jobs]` allows 128 MiB"),
    ("dd if=/dev/zero bs=150M count=1 | sleep 600", "--memory 1G", "`task_memory_bytes` of `[jobs]` allows 128 MiB"),
    ("head -c 9M /dev/zero > large; sleep 600", "", "`task_disk_bytes` of `[jobs]` allows 8 MiB"),
    ("sleep 600", "--timeout 1", "no progress for 1s"),
], ids=["memory", "requested-memory", "disk", "time"])
def test_a_task_that_exceeds_a_limit_fails(ann, text, flags, cause):
    job = submit(ann, text, flags)
    assert cause in job.wait("failed")["cause"]["failure"]["message"]
    assert names_in(ann, job.folder) == []


def test_a_killed_job_leaves_only_the_end_of_its_log(ann):
    job = submit(ann, "seq 100000 >&2; sleep 600 & setsid sleep 600 & timeout 600 sleep 600")
    wait_until("the log of a running task on another node", lambda: job.log().endswith(b"\n100000\n"))
    assert ann.cluster[1].metrics()["quorate_jobs_running"] == 1
    assert ann.request("POST", f"/jobs/{job.id}/kill").status == 200
    job.wait("killed")
    wait_until_clean(ann.cluster)
    assert len(job.log()) == 256 << 10
    assert names_in(ann, job.folder) == []


def test_daemons_end_with_their_task_even_if_it_is_killed_first(ann):
    daemon = "setsid sh -c 'touch up; sleep 600 & sleep 600' </dev/null >/dev/null 2>&1 & until [ -e up ]; do sleep 0.01; done"
    submit(ann, daemon).wait()
    assert "ended without a result (signal: 9" in submit(ann, f"{daemon}; kill -9 $PPID").wait("failed")["cause"]["failure"]["message"]
    wait_until_clean(ann.cluster)
