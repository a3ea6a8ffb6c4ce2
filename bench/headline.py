#!/usr/bin/env -S sh -c 'exec "${0%/*}/run-python" "$0" "$@"'
"""Measures every service against its rival, or against another build. docs/performance/headline.md has the method.

    headline.py --quorate target/release/quorate --out FOLDER [--old BINARY] [PART...]

It prints a table and changes no page; bench/figures.py does. Each part is saved as FOLDER/PART.json, so the same command
resumes a run. To measure a part again, delete its file.
"""

import argparse
import contextlib
import itertools
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from tests.harness import verdict

from . import headline_report, headline_sides, production, setups
from .generators import Sample
from .headline_rows import HEADLINE, PARTS, Row
from .headline_sides import Options, Side

# In a row with snapshots, a rival's turn has this many runs of the generator.
RIVAL_RUNS = 3
PART_SECONDS_MAX = 3600


def alternate(turns: Sequence[Callable[[], Sample]], rounds: int) -> list[list[Sample]]:
    """Every second round runs in reverse. The results are always in the order of `turns`."""
    steps = itertools.islice(itertools.cycle((1, -1)), rounds)
    return [[turn() for turn in turns[::step]][::step] for step in steps]


def turn(side: Side, row: Row, options: Options) -> Sample:
    """One system's share of a round. In a row with snapshots, Quorate's goes on until it has finished one."""
    os.sync()
    total: dict[str, float] = {}

    def add(sample: Sample) -> None:
        total.update({name: total.get(name, 0) + value for name, value in sample.items()})

    load = partial(side.loads[row.name], options.seconds)
    if row.snapshot and side.cluster:
        before = production.snapshots(side.cluster, row.snapshot)
        while not total or not (total["snapshots"] or total["seconds"] >= options.snapshot_seconds):
            add(load() | {"snapshots": len(production.snapshots(side.cluster, row.snapshot) - before)})
    else:
        for _ in range(RIVAL_RUNS if row.snapshot and options.snapshot_seconds else 1):
            add(load())
    figures = ", ".join(f"{name} {headline_report.rounded(value)}" for name, value in total.items())
    print(f"  {row.title}, {side.version}: {figures}", file=sys.stderr)
    assert total["count"], "no request has succeeded"
    assert not (side.cluster and total["errors"]), "Quorate has failed requests"
    return total


def rates(sides: list[Side], part: str, options: Options) -> dict[str, list[list[Sample]]]:
    for side in sides:
        if side.warm_up and not options.cold:
            side.warm_up()
    found = {}
    for row in PARTS[part].rows:
        for side in sides:
            # A first run is slow, so the second sets the number of requests. A job has a fixed size.
            for _ in range(1 if options.cold or row.is_job else 2):
                side.loads[row.name](1)
        found[row.name] = alternate([partial(turn, side, row, options) for side in sides], options.rounds)
    return found


def saved(part: str, options: Options) -> Any:
    file = options.out / f"{part}.json"
    return json.loads(file.read_text()) if file.exists() else {}


def measure(part: str, options: Options) -> None:
    """Saves the rates before it kills anything. In each round, Quorate's sample is listed first."""

    def save(**more: object) -> None:
        unfinished = options.out / f"{part}.unfinished"
        unfinished.write_text(json.dumps(saved(part, options) | more, indent=1) + "\n")
        unfinished.rename(options.out / f"{part}.json")

    with contextlib.ExitStack() as stack:
        sides = [stack.enter_context(headline_sides.SIDES[part](options, binary)) for binary in (options.quorate, options.old)]
        if "rows" not in saved(part, options):
            sizes = {name: getattr(options, name) for name in ("seconds", "snapshot_seconds", "cold", "file_mib", "job_mb")}
            save(versions=[side.version for side in sides], options=sizes, rows=rates(sides, part, options))
        os.sync()
        pauses = [side.pause for side in sides if side.pause and not options.old]
        save(pauses=alternate(pauses, options.rounds) if pauses else [])


def run_part(part: str, options: Options) -> None:
    began = time.monotonic()
    try:
        headline_sides.install(part, options)
        with tempfile.TemporaryDirectory(dir=options.dir, ignore_cleanup_errors=True) as folder:
            subprocess.run([sys.executable, *sys.orig_argv[1:], "--inside", part, "--dir", folder], stdout=sys.stderr, timeout=PART_SECONDS_MAX, check=True)
    except (RuntimeError, OSError, subprocess.SubprocessError) as error:
        print(f"headline: {part} failed: {error}", file=sys.stderr)
    print(f"{part}: {time.monotonic() - began:.0f} s", file=sys.stderr)


def arguments() -> Options:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", default=list(HEADLINE), help=f"{', '.join(PARTS)} (default: all but the last)")
    parser.add_argument("--quorate", type=os.path.abspath, required=True)
    parser.add_argument("--out", type=lambda it: Path(it).resolve(), required=True, help="the folder of the results; use a new one for another build")
    parser.add_argument("--old", type=os.path.abspath, help="this build takes the rivals' place, and nothing is killed")
    parser.add_argument("--rounds", type=int, help="default 3, or 5 with --old")
    parser.add_argument("--seconds", type=int, default=3, help="one run of a generator (default 3)")
    parser.add_argument("--snapshot-seconds", type=int, default=90, help="a turn of small writes ends after this long even without a snapshot (default 90)")
    parser.add_argument("--cold", action="store_true", help="skip the long warm-ups, to try the harness")
    parser.add_argument("--file-mib", type=int, default=256)
    parser.add_argument("--job-mb", type=int, default=500)
    parser.add_argument("--dir", type=os.path.abspath, default=setups.temporary_folder_on_disk(), help="where the servers keep their data")
    parser.add_argument("--inside", help=argparse.SUPPRESS)
    parser.set_defaults(rivals=Path(__file__).resolve().with_name("rivals"))
    options = parser.parse_args()
    options.rounds = options.rounds or (5 if options.old else 3)
    if unknown := set(options.parts) - set(PARTS):
        parser.error(f"there is no part {min(unknown)}")
    return options


def main() -> None:
    options = arguments()
    if options.inside:
        with setups.namespaces(), contextlib.chdir(options.dir):
            os.environ["TMPDIR"] = tempfile.tempdir = options.dir
            return measure(options.inside, options)

    def missing() -> list[str]:
        return [part for part in options.parts if "pauses" not in saved(part, options)]

    options.out.mkdir(parents=True, exist_ok=True)
    for part in missing():
        run_part(part, options)
    results = {part: it for part in options.parts if (it := saved(part, options))}
    print(headline_report.ranges(results, ("new", "old") if options.old else ("Quorate", "rival")))
    if missing():
        sys.exit(f"headline: these parts are not done: {', '.join(missing())}")


if __name__ == "__main__":
    with verdict.judged():
        main()
