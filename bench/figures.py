#!/usr/bin/env python3
"""Regenerates every figure of the performance pages and of README.md with one binary on one machine, which should be idle.

    bench/figures.py                        builds the `release` profile, installs the rivals, and measures
    bench/figures.py --only etcd redis      measures these steps, even if they are done
    bench/figures.py --outages              measures only the rows of a killed or stopped leader, and keeps all others
    bench/figures.py --seconds 10 --files 1000000 --file-mib 1024 --job-mb 1000      a longer run

Finished steps are kept under target/figures, so the same command resumes an interrupted run. Another binary, machine or size starts
a new run. The pages change only when all steps are done. It needs the tools of `.ci/setup`, and go, mvn, micromamba and valgrind.
"""

import argparse
import hashlib
import os
import platform
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import figures_pages
import report
from figures_pages import ROOT

SIZES = {"rounds": 3, "seconds": 3, "entries": 1_000_000, "files": 100_000, "file-mib": 256, "job-mb": 500, "job-rounds": 1}
HDFS_ROWS = ("speed", "small", "metadata", "failover", "coordination", "growth", "namenode", "huge")


def steps(options: argparse.Namespace, folder: Path) -> dict[str, str]:
    """The shell command of each step. It writes a page into `folder`, or prints a part of one."""
    quorate, out, python = (shlex.quote(str(it)) for it in (options.quorate, folder, sys.executable))
    rounds = f"--quorate {quorate} --rounds {options.rounds}"
    timing = f"{rounds} --seconds {options.seconds}"
    compare = f"{python} bench/compare {timing} --entries {options.entries} --file-mib {options.file_mib} --job-mb {options.job_mb} --out {out}"
    newest = 'rivals=$(bench/newest-rivals target/rivals) && eval "$rivals"'
    restic = "{ [ -d target/rivals/restic ] || micromamba create -qy -p ./target/rivals/restic -c conda-forge restic=0.18 >&2; }"
    servers = "$PWD/target/redis-servers"
    return {
        "limits": f"{python} bench/rate_limits.py",
        "etcd": f"{newest} && {compare} etcd",
        "etcd-debian": f"env -u ETCD_BIN -u ETCDCTL_BIN {compare}/debian etcd --rows put-100,put-1000,kubernetes-update",
        "zookeeper": f"{newest} && {compare} zookeeper",
        "redis": f'interop/redis/setup-servers && PATH="{servers}/redis-7.4/bin:{servers}/valkey-9/bin:$PATH" {compare} redis',
        **{f"hdfs-{row}": f"{compare} hdfs --rows {row} --entries {options.files}" for row in HDFS_ROWS},
        "s3": f"{compare} s3 --entries {options.files}",
        "jobs": f"{compare} jobs --rounds {options.job_rounds}",
        "guests": f"{python} bench/guests.py {rounds} --size {options.seconds / 10}",
        "ceiling": f"{python} bench/ceiling.py {timing}",
        "curves": f"{python} bench/curves --quorate {quorate} --repeat 1 --seconds {options.seconds} --max {options.entries} --out {out}",
        "workers": f"{python} bench/workers.py --quorate {quorate} --workers 4 8 16 --idle-workers 0 30 --seconds 12 --out {out}",
        "backups": f"{restic} && {python} bench/backups.py --quorate {quorate} --restic target/rivals/restic/bin/restic --rounds 1",
        "instructions": f"{python} bench/instructions --quorate {quorate} --seconds {options.seconds} --loads {','.join(figures_pages.REQUESTS)}",
        "namespace": "cargo run --release -p quorate-namespace --example scale",
        "simulator": f"{quorate} sim raft --nodes 5 --seeds 100 --threads 1 --json",
    }


def describe(options: argparse.Namespace) -> str:
    """Everything that the steps of one run have in common."""
    digest = hashlib.sha256(options.quorate.read_bytes()).hexdigest()
    sizes = " ".join(f"--{name} {getattr(options, name.replace('-', '_'))}" for name in SIZES)
    return (
        f"- Command: `bench/figures.py {sizes}`\n"
        f"- Binary: profile `{options.quorate.parent.name}`, SHA-256 `{digest[:12]}`\n"
        f"- Machine: {os.cpu_count()} cores of an {report.cpu()}, Linux {platform.release().partition('-')[0]}"
    )


def run_step(name: str, command: str, folder: Path) -> None:
    """A step is done once its output is saved."""
    began, log, output = time.monotonic(), folder / f"{name}.log", folder / f"{name}.out"
    print(f"{name:20}", end="", flush=True)
    output.unlink(missing_ok=True)
    os.sync()
    with log.open("w") as errors:
        ended = subprocess.run(["bash", "-c", command], cwd=ROOT, stdout=subprocess.PIPE, stderr=errors, check=False)
    if ended.returncode == 0:
        output.write_bytes(ended.stdout)
    print(f"failed; see {log}" if ended.returncode else f"{time.monotonic() - began:.0f} s", flush=True)


def measure_outages(options: argparse.Namespace) -> None:
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        commands = steps(options, folder)
        for rival in ("zookeeper", "etcd"):
            shutil.copy(figures_pages.PAGES / f"{rival}.json", folder)
            subprocess.run(["bash", "-c", f"{commands[rival]} --rows {','.join(figures_pages.OUTAGES)}"], cwd=ROOT, stdout=subprocess.DEVNULL, check=True)
        figures_pages.publish_outages(folder)
    print("the outage rows of README.md and docs/performance are up to date")


def build() -> Path:
    for command in (["cargo", "build", "--release"], [".ci/run", "guests"]):
        subprocess.run(command, cwd=ROOT, check=True)
    return ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "release/quorate"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=Path, help="measure this binary, which needs quorate-guest beside it")
    parser.add_argument("--only", nargs="+", metavar="STEP", default=[])
    parser.add_argument("--outages", action="store_true", help="measure only the failovers of ZooKeeper and etcd")
    for name, default in SIZES.items():
        parser.add_argument(f"--{name}", type=int, default=default, metavar="N", help=f"default {default}")
    options = parser.parse_args()
    options.quorate = (options.quorate or build()).resolve()
    if not options.quorate.is_file():
        parser.error(f"there is no {options.quorate}")
    if options.outages:
        return measure_outages(options)
    run = describe(options)
    folder = ROOT / "target/figures" / hashlib.sha256(run.encode()).hexdigest()[:12]
    folder.mkdir(parents=True, exist_ok=True)
    commands = steps(options, folder)
    if unknown := set(options.only) - set(commands):
        parser.error(f"there is no step {min(unknown)}; the steps are {', '.join(commands)}")

    def missing() -> list[str]:
        return [name for name in commands if not (folder / f"{name}.out").exists()]

    for name in options.only or missing():
        run_step(name, commands[name], folder)
        if describe(options) != run:
            (folder / f"{name}.out").unlink(missing_ok=True)
            sys.exit(f"figures: {options.quorate} has changed during the run")
    if missing():
        sys.exit(f"figures: the pages are unchanged, because these steps are not done: {', '.join(missing())}")
    figures_pages.publish(folder, run)
    print("README.md and docs/performance are up to date")


if __name__ == "__main__":
    main()
