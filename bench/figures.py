#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Regenerates every figure of the performance pages and of README.md with one binary on one machine, which should be idle.

    bench/figures.py                       builds the `release` profile, installs the rivals, and measures
    bench/figures.py --only tls guests     measures these steps, even if they are done

Finished steps are kept under target/figures, so the same command resumes an interrupted run. Another binary or machine starts a new run.
The pages change only when all steps are done. The steps `headline` and `tls` keep each result in parts/: delete a file there to measure it again.
It needs the tools of `.ci/setup`, and go, mvn and micromamba.
"""

import argparse
import hashlib
import os
import platform
import re
import shlex
import subprocess
import sys
import time
from pathlib import Path

from tests.harness import ROOT

from . import figures_pages


def steps(quorate: Path, folder: Path) -> dict[str, str]:
    """The shell command of each step. It prints a part of a page, or writes its results into `folder`."""
    binary, out = f"--quorate {shlex.quote(str(quorate))}", f"--out {shlex.quote(str(folder))}"
    newest_rivals = 'rivals=$(bench/newest-rivals target/rivals) && eval "$rivals" && PATH=$(tests/redis/setup-servers)/redis-8.8/bin:$PATH'
    return {
        "headline": f"bench/headline.py {binary} {out}/parts",
        "tls": f"bench/headline.py {binary} {out}/parts tls",
        "neighbours": f"{newest_rivals} && bench/neighbours.py {binary} {out}",
        "instance-costs": f"bench/redis_instances.py {binary} --rounds 3 --only costs",
        "coding": f"bench/coding.py {binary}",
        "guests": f"bench/guests.py {binary} --rounds 3 --size 0.3",
        "ceiling": f"bench/ceiling.py {binary} --rounds 3 --seconds 3",
        "workers": f"bench/workers.py {binary} --workers 4 8 16 --idle-workers 0 30 --seconds 12 {out}",
        "instance-growth": f"bench/redis_instances.py {binary} --rounds 3 --only growth",
        "scaling": f"bench/scaling.py {binary}",
    }


def describe(quorate: Path) -> str:
    """Everything that the steps of one run have in common."""
    digest = hashlib.sha256(quorate.read_bytes()).hexdigest()
    version = subprocess.check_output([quorate, "--version"], text=True).partition("(")[0].strip()
    cpu = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return (
        f"- Binary: {version}, profile `release`, SHA-256 `{digest[:12]}`\n"
        f"- Machine: {os.cpu_count()} cores, {cpu[1] if cpu else platform.machine()}, Linux {platform.release().partition('-')[0]}"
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
    subprocess.run([".ci/run", "programs"], cwd=ROOT, check=True)
    return ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "release/quorate"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=Path, help="measure this release build, which needs quorate-guest beside it")
    parser.add_argument("--only", nargs="+", metavar="STEP", default=[])
    options = parser.parse_args()
    quorate = (options.quorate or build()).resolve()
    if not quorate.is_file():
        parser.error(f"there is no {quorate}")
    run = describe(quorate)
    folder = ROOT / "target/figures" / hashlib.sha256(run.encode()).hexdigest()[:12]
    folder.mkdir(parents=True, exist_ok=True)
    commands = steps(quorate, folder)
    if unknown := set(options.only) - set(commands):
        parser.error(f"there is no step {min(unknown)}; the steps are {', '.join(commands)}")

    def missing() -> list[str]:
        return [name for name in commands if not (folder / f"{name}.out").exists()]

    for name in options.only or missing():
        run_step(name, commands[name], folder)
        if describe(quorate) != run:
            (folder / f"{name}.out").unlink(missing_ok=True)
            sys.exit(f"figures: {quorate} has changed during the run")
    if missing():
        sys.exit(f"figures: the results are in {folder}. The pages are unchanged, because these steps are not done: {', '.join(missing())}")
    figures_pages.publish(folder, run)
    print("README.md and docs/performance are up to date")


if __name__ == "__main__":
    main()
