"""Jobs, a guest and a scheduled backup work on a node from `init`, under all restrictions of the package's systemd unit."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.harness import QUORATE, ROOT, User, eventually, run, tools, wait_until
from tests.workloads.guests import Lines

from .systemd_unit import NEEDS, Unit

pytestmark = [pytest.mark.needs(*NEEDS), pytest.mark.usefixtures("unit")]

STATE = "/var/lib/quorate"
OPERATOR = User(home=Path("/run"), variables={"PATH": os.defpath})
ANN = OPERATOR.but(folder=Path("/run/ann"))
# What tasks commonly run, with the output that each has.
TOOLS = {
    "sed": ("echo a >f && sed -i s/a/b/ f && cat f", "b"),
    "gzip": ("echo a >g && gzip g && gunzip g.gz && cat g", "a"),
    "tar": ("echo a >t && cp -p t u && tar cf t.tar u && rm u && tar xpf t.tar && cat u", "a"),
    "make": ("printf 'all:\\n\\t@echo made\\n' >Makefile && make", "made"),
    "timeout": ("timeout 0.1 sleep 60; echo $?", "124"),
    "python3": ("python3 -c 'import multiprocessing as m; print(m.Pool(1).apply(abs, [-7]))'", "7"),
    "node": ("node -p 'Object.keys(os.networkInterfaces()).join()'", "lo"),
    "java": ("java -Xmx32m -version 2>/dev/null; echo $?", "0"),
}
PACKAGES = {"make": "make", "python3": "python3", "node": "nodejs", "java": "default-jre-headless"}


def start(unit):
    unit.start()
    eventually(lambda: OPERATOR.shell("quorate user list; quorate fs ls /"))


@pytest.fixture(scope="module")
def unit(system):
    for program in filter(Path.exists, (QUORATE, QUORATE.with_name("quorate-guest"))):
        Path("/usr/bin", program.name).touch()
        run("mount", "--bind", program, f"/usr/bin/{program.name}")
    OPERATOR.shell(f"""/usr/sbin/useradd --system --home-dir {STATE} quorate; install -d -o quorate -g quorate -m 700 {STATE}
        mkdir /etc/quorate; ln -s {STATE}/quorate.toml /etc/quorate/serve.toml""")
    with Unit(ROOT / "packaging/quorate.service") as unit:
        run("/usr/bin/quorate", "init", "--dir", STATE, "--voters", 1, "--advertise", "127.0.0.1", "--no-start", preexec_fn=unit.become, cwd="/")
        start(unit)
        OPERATOR.shell("quorate user add ann --grant jobs --grant files:/ann --grant guests; echo line | quorate fs put - /ann/in")
        yield unit


def task(name, script):
    """Runs a shell script as the only mapper of a job, and returns its output."""
    (ANN.home / f"{name}.sh").write_text(f"cat >/dev/null\n({script}) 2>&1\ntrue\n")
    ANN.quorate(f"mr run --mapper 'sh {name}.sh' --file {name}.sh --reduces 0 --attempts 1 --input /ann/in --output /ann/{name}")
    return ANN.quorate(f"fs cat '/ann/{name}/part-*'").strip()


@pytest.mark.parametrize("name", [pytest.param(it, marks=pytest.mark.needs(tools.Program(f"/usr/bin/{it}", PACKAGES.get(it, "")))) for it in TOOLS])
def test_a_task_runs_a_common_tool(name):
    script, expected = TOOLS[name]
    assert task(name, script) == expected


def test_a_task_cannot_reach_its_node(unit):
    """`ProtectProc` hides the node from the task's supervisor too."""
    probes = [f"{command} {unit.pid}" for command in ("prlimit --nofile=900:900 --pid", "renice 5", "taskset -p 1", "kill -0")]
    probes += ["touch /usr/bin/new", f"cat {STATE}/admin/token"]
    assert task("reach", "".join(f'{probe} >/dev/null 2>&1 && echo "{probe}"; ' for probe in probes) + "echo end") == "end"


@pytest.mark.needs(tools.STRACE)
def test_small_reads_come_from_the_page_cache_without_openat2(unit, tmp_path):
    """`RestrictSUIDSGID` forbids that call. Only the fast path calls `preadv2`."""
    ANN.quorate("fs put - /ann/small", input="x" * 50_000)
    trace = tmp_path / "trace"
    with subprocess.Popen(["strace", "-fqy", "-e", "trace=preadv2", "-o", trace, "-p", str(unit.pid)]) as tracer:

        def reads_from_cache():
            assert ANN.quorate("fs cat /ann/small") == "x" * 50_000
            return trace.exists() and ".chunk>" in trace.read_text()

        try:
            wait_until("a read on the fast path", reads_from_cache)
        finally:
            tracer.terminate()


@pytest.mark.needs(tools.GUESTS)
def test_a_guest_runs():
    ANN.quorate(f"guest run kv {tools.GUESTS.path}/kv.wasm --port 4000")
    with Lines(User().socket("guests", "127.0.0.1:4000")) as connection:
        assert connection.ask("INCR x") == ":1"


def test_the_node_takes_a_scheduled_backup():
    repository = f"--repository {STATE}/backups --password-file password"
    OPERATOR.shell(f"head -c 24 /dev/urandom | base64 >password; quorate backup schedule set {repository} --wait")
    assert "1 backup: no damage" in OPERATOR.quorate(f"backup verify {repository}")


def test_the_node_reloads_stops_and_starts(unit):
    unit.reload()
    OPERATOR.quorate("user list")
    unit.stop()
    start(unit)
