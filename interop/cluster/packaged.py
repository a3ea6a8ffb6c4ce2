"""Jobs, a guest and a scheduled backup work on a host with the package, under all restrictions of its systemd unit.

    packaged.py --quorate BINARY [--unit FILE] [--modules FOLDER]

Needs root, and changes nothing outside its namespaces. `debian.py` tests the package file itself.
"""

import argparse
import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Record, require, wait_until
from systemd_unit import Unit

ROOT = Path(__file__).resolve().parents[2]
HOME = "/var/lib/quorate"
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


def shell(script: str, cluster: str = f"{HOME}/admin") -> str:
    variables = {"PATH": os.defpath, **({"QUORATE_CLUSTER": cluster} if cluster else {})}
    done = subprocess.run(["sh", "-ec", script], cwd="/run", env=variables, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, (script, done.stdout, done.stderr)
    return done.stdout


def install(binary: Path, unit_file: Path) -> Unit:
    for directory in ("/etc", "/usr", "/var"):
        namespaces.own(directory)
    for program in binary.parent.glob("quorate*"):
        if program.name in ("quorate", "quorate-guest"):
            Path("/usr/bin", program.name).touch()
            subprocess.run(["mount", "--bind", program, f"/usr/bin/{program.name}"], check=True)
    shell(f"""/usr/sbin/useradd --system --home-dir {HOME} quorate; install -d -o quorate -g quorate -m 700 {HOME}
        mkdir /etc/quorate; ln -s {HOME}/quorate.toml /etc/quorate/serve.toml""")
    unit = Unit(unit_file)
    create = ["quorate", "init", "--dir", HOME, "--voters", "1", "--advertise", "127.0.0.1", "--no-start"]
    subprocess.run(create, preexec_fn=unit.become, cwd="/", check=True, stdout=subprocess.DEVNULL)
    return unit


def starts(unit: Unit) -> None:
    unit.start()
    wait_until("the node", lambda: shell("quorate user list >/dev/null 2>&1 && quorate fs ls / >/dev/null 2>&1 && echo up || true"), 120, 0.2)
    shell("quorate user add ann --grant jobs --grant files:/ann --grant guests; echo line >input; quorate fs put input /ann/in")


def task(name: str, script: str) -> str:
    """Runs a shell script as the only mapper of a job of `ann`, and returns its output."""
    Path(f"/run/{name}.sh").write_text(f"cat >/dev/null\n({script}) 2>&1\ntrue\n")
    run = f"quorate mr run --mapper 'sh {name}.sh' --file {name}.sh --reduces 0 --attempts 1 --input /ann/in --output /ann/{name}"
    return shell(f"{run} >&2; quorate fs cat '/ann/{name}/part-*'", "/run/ann").strip()


def runs_tool(name: str) -> None:
    require(f"/usr/bin/{name}")
    script, expected = TOOLS[name]
    assert (output := task(name, script)) == expected, output


def the_node_is_out_of_reach(unit: Unit) -> None:
    """`ProtectProc` hides the node from the task's supervisor too."""
    pid = unit.process.pid
    probes = [f"prlimit --pid {pid} --nofile=900:900", f"renice 5 {pid}", f"taskset -p 1 {pid}", f"kill -0 {pid}", "touch /usr/bin/new", f"cat {HOME}/admin/token"]
    assert task("reach", "".join(f'{probe} >/dev/null 2>&1 && echo "{probe}"; ' for probe in probes) + "echo end") == "end"


def runs_guest(modules: Path) -> None:
    require("/usr/bin/quorate-guest")
    shell(f"quorate guest run kv {modules}/kv.wasm --port 4000", "/run/ann")
    with socket.create_connection(("127.0.0.1", 4000), 120) as connection:
        connection.sendall(b"*2\r\n$4\r\nINCR\r\n$1\r\nx\r\n")
        assert connection.makefile("rb").readline() == b":1\r\n"


def takes_a_scheduled_backup() -> None:
    repository = f"--repository {HOME}/backups --password-file password"
    shell(f"head -c 24 /dev/urandom | base64 >password; quorate backup schedule set {repository} --wait", cluster="")
    assert "1 backup: no damage" in shell(f"quorate backup verify {repository}", cluster="")


def reloads_and_stops(unit: Unit) -> None:
    unit.reload()
    shell("quorate user list")
    unit.stop()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", type=Path, required=True)
    parser.add_argument("--unit", type=Path, default=ROOT / "packaging/quorate.service")
    parser.add_argument("--modules", type=Path, default=ROOT / "target/guests", help="the output of examples/guests/build")
    args, record = parser.parse_args(), Record()
    has_all_users = Path("/proc/self/uid_map").read_text().split()[2] != "1"
    if os.geteuid() != 0 or not has_all_users or not shutil.which("systemd-analyze"):
        record.skip("the packaged unit", "systemd-analyze")
        return int(record.close())
    namespaces.enter()
    unit = install(args.quorate.absolute(), args.unit)
    record.case("the node starts under its unit", starts, unit)
    for name in TOOLS:
        record.case(f"a task runs {name}", runs_tool, name)
    record.case("a task cannot reach its node", the_node_is_out_of_reach, unit)
    record.case("a guest runs", runs_guest, args.modules.resolve())
    record.case("the node takes a scheduled backup", takes_a_scheduled_backup)
    record.case("the node reloads and stops", reloads_and_stops, unit)
    if record.failed:
        print(unit.journal.read_text()[-4000:])
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
