#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Regenerates every figure of the performance pages and of README.md with one binary on one machine, which should be idle.

    bench/figures.py                        builds the `release` profile, installs the rivals, and measures
    bench/figures.py --only etcd redis      measures these steps, even if they are done
    bench/figures.py --only headline        measures and publishes the table of README.md; `tls` and `listing` also stand alone
    bench/figures.py --old BINARY           prints the headline rows and the listing against another build, in five rounds
    bench/figures.py --seconds 10 --files 1000000 --file-mib 1024 --job-mb 1000      a longer run

Finished steps are kept under target/figures, so the same command resumes an interrupted run. Another binary, machine or size starts
a new run. The other pages change only when all steps are done. The steps that stand alone keep their results in parts/, also with --only:
delete a file there to measure it again. It needs the tools of `.ci/setup`, and go, mvn and micromamba.
"""

import argparse
import hashlib
import os
import platform
import shlex
import subprocess
import sys
import time
from pathlib import Path

from . import figures_pages, report
from .figures_pages import ALONE, ROOT
from .headline_rows import HEADLINE

SIZES = {"rounds": 3, "seconds": 3, "entries": 1_000_000, "files": 100_000, "file-mib": 256, "job-mb": 500, "job-rounds": 1}
HDFS_ROWS = ("speed", "small", "metadata", "failover", "growth", "namenode", "huge")


def headline(options: argparse.Namespace, folder: Path) -> list[str]:
    sizes = f"--seconds {options.seconds} --files {options.files} --file-mib {options.file_mib} --job-mb {options.job_mb}"
    return [str(ROOT / "bench/headline.py"), "--quorate", str(options.quorate), "--out", str(folder), *sizes.split()]


def steps(options: argparse.Namespace, folder: Path) -> dict[str, str]:
    """The shell command of each step. It prints a part of a page, or writes it into `folder`."""
    quorate, out = (shlex.quote(str(it)) for it in (options.quorate, folder))
    rounds = f"--quorate {quorate} --rounds {options.rounds}"
    timing = f"{rounds} --seconds {options.seconds}"
    compare = f"bench/compare {timing} --entries {options.entries} --file-mib {options.file_mib} --job-mb {options.job_mb} --out {out}"
    newest = 'rivals=$(bench/newest-rivals target/rivals) && eval "$rivals"'
    restic = "{ [ -d target/rivals/restic ] || micromamba create -qy -p ./target/rivals/restic -c conda-forge restic=0.18 >&2; }"
    servers = "$PWD/target/redis-servers"
    parts = f"{shlex.join(headline(options, folder / 'parts'))} --rounds {options.rounds}"
    return {
        "headline": parts,
        "tls": f"{parts} tls",
        "listing": f"{parts} listing",
        "etcd": f"{newest} && {compare} etcd",
        "etcd-debian": f"env -u ETCD_BIN -u ETCDCTL_BIN {compare}/debian etcd --rows put-100,put-1000,kubernetes-update",
        "zookeeper": f"{newest} && {compare} zookeeper",
        "redis": f'tests/redis/setup-servers && PATH="{servers}/redis-7.4/bin:{servers}/valkey-9/bin:$PATH" {compare} redis',
        **{f"hdfs-{row}": f"{compare} hdfs --rows {row} --entries {options.files}" for row in HDFS_ROWS},
        "s3": f"{compare} s3 --entries {options.files}",
        "jobs": f"{compare} jobs --rounds {options.job_rounds}",
        "neighbours": f"{newest} && bench/neighbours.py --quorate {quorate} --out {out}",
        "guests": f"bench/guests.py {rounds} --size {options.seconds / 10}",
        "ceiling": f"bench/ceiling.py {timing}",
        "instance-costs": f"bench/redis_instances.py {rounds} --only costs",
        "instance-growth": f"bench/redis_instances.py {rounds} --only growth",
        "scaling": f"bench/scaling.py --quorate {quorate}",
        "s3-versions": f"bench/s3_versions.py {quorate} --rounds {options.rounds} --seconds {options.seconds} --markers {options.entries}",
        "curves": f"bench/curves --quorate {quorate} --repeat 1 --seconds {options.seconds} --max {options.entries} --out {out}",
        "workers": f"bench/workers.py --quorate {quorate} --workers 4 8 16 --idle-workers 0 30 --seconds 12 --out {out}",
        "backups": f"{restic} && bench/backups.py --quorate {quorate} --restic target/rivals/restic/bin/restic --rounds 1",
        "namespace": "cargo run --release -p quorate-namespace --example scale",
    }


def describe(options: argparse.Namespace) -> str:
    """Everything that the steps of one run have in common."""
    digest = hashlib.sha256(options.quorate.read_bytes()).hexdigest()
    version = subprocess.check_output([options.quorate, "--version"], text=True).strip()
    sizes = "".join(f" --{name} {value}" for name, default in SIZES.items() if (value := getattr(options, name.replace("-", "_"))) != default)
    return (
        f"- Command: `bench/figures.py{sizes}`\n"
        f"- Binary: {version}, profile `{options.quorate.parent.name}`, SHA-256 `{digest[:12]}`\n"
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


def build() -> Path:
    for command in (["cargo", "build", "--release"], [".ci/run", "guests"]):
        subprocess.run(command, cwd=ROOT, check=True)
    return ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "release/quorate"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=Path, help="measure this binary, which needs quorate-guest beside it")
    parser.add_argument("--only", nargs="+", metavar="STEP", default=[])
    parser.add_argument("--old", type=Path, metavar="BINARY", help="compare with this build, and change no page")
    for name, default in SIZES.items():
        parser.add_argument(f"--{name}", type=int, default=default, metavar="N", help=f"default {default}")
    options = parser.parse_args()
    options.quorate = (options.quorate or build()).resolve()
    for binary in filter(None, (options.quorate, options.old)):
        if not binary.is_file():
            parser.error(f"there is no {binary}")
    run = describe(options)
    folder = ROOT / "target/figures" / hashlib.sha256(run.encode()).hexdigest()[:12]
    folder.mkdir(parents=True, exist_ok=True)
    if options.old:
        folder /= f"old-{hashlib.sha256(options.old.read_bytes()).hexdigest()[:12]}"
        sys.exit(subprocess.call([*headline(options, folder), "--old", options.old, *HEADLINE, "listing"]))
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
    for name in options.only or ALONE:
        if name in ALONE and name not in missing():
            figures_pages.publish_alone(name, folder, run)
            print(f"the figures of {name} are published")
    if options.only and set(options.only) <= set(ALONE):
        sys.exit(bool(set(options.only) & set(missing())))
    if missing():
        sys.exit(f"figures: the other pages are unchanged, because these steps are not done: {', '.join(missing())}")
    figures_pages.publish(folder, run)
    print("README.md and docs/performance are up to date")


if __name__ == "__main__":
    main()
