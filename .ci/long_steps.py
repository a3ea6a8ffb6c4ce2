"""Runs the long tests: first those that have failed, with the seeds that failed, and then the stalest, with fresh seeds."""

import argparse
import dataclasses
import json
import os
import re
import secrets
import shlex
import signal
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from xml.etree import ElementTree

FOLDER = Path("target/long")
RESULTS = FOLDER / "results.jsonl"
RELEASE_MINUTES = 120


@dataclasses.dataclass
class Result:
    step: str
    # passed, partial (with a scale below 1), failed, skipped, or unfinished (the time was up)
    outcome: str
    seed: int
    scale: float
    seconds: float
    # It ends with `+` if the working tree had changes.
    commit: str
    unix_time: float


@dataclasses.dataclass
class Step:
    name: str
    results: list[Result]

    @property
    def failure(self) -> Result | None:
        """A failure stands until the same seed has passed at the same scale."""
        standing: dict[tuple[int, float], Result] = {}
        for result in self.results:
            if result.outcome == "failed":
                standing[result.seed, result.scale] = result
            elif result.outcome in ("passed", "partial"):
                standing.pop((result.seed, result.scale), None)
        return next(iter(standing.values()), None)

    @property
    def last_pass(self) -> Result | None:
        return next((it for it in reversed(self.results) if it.outcome == "passed"), None)

    @property
    def shown(self) -> Result | None:
        return self.failure or self.last_pass or (self.results[-1] if self.results else None)

    def urgency(self) -> tuple[bool, float]:
        return not self.failure, self.last_pass.unix_time if self.last_pass else 0

    def seconds_needed(self, scale: float) -> float:
        timed = [it for it in self.results if it.scale == scale and it.outcome in ("passed", "partial", "unfinished")]
        # An unfinished run needs more than it had.
        return 0 if not timed else timed[-1].seconds * (1.5 if timed[-1].outcome == "unfinished" else 1)

    def has_passed(self, commit: str | None) -> bool:
        """At this commit without changes, or else at any."""
        passes = [it for it in self.results if it.outcome == "passed" and commit in (None, it.commit)]
        return bool(passes) and not self.failure and not (commit or "").endswith("+")


def current_commit() -> str:
    changes = subprocess.check_output(["git", "--no-optional-locks", "status", "--porcelain"])
    return subprocess.check_output(["git", "rev-parse", "HEAD"], text=True)[:10] + "+" * bool(changes)


def find_steps(marker: str, pattern: str) -> list[Step]:
    listing = subprocess.run([sys.executable, "-B", "-m", "pytest", "--long", "-m", marker, "--collect-only", "-q"], capture_output=True, text=True, check=False)
    if listing.returncode != 0:
        sys.exit(f"{listing.stdout}{listing.stderr}long: cannot list the tests")
    results = [Result(**json.loads(line)) for line in RESULTS.read_text().splitlines()] if RESULTS.exists() else []
    names = [name for name in re.findall(r"(?m)^tests/\S+::.*", listing.stdout) if re.search(pattern, name)]
    return [Step(name, [it for it in results if it.step == name]) for name in names]


def run_test(command: list[str], seed: int, seconds: float | None) -> str:
    report = FOLDER / f"report-{os.getpid()}.xml"
    report.unlink(missing_ok=True)
    binary = Path(os.environ.get("CARGO_TARGET_DIR", "target"), "release/quorate").absolute()
    variables = {"QUORATE_BINARY": str(binary), "QUORATE_TEST_LOGS": str(FOLDER.absolute() / f"logs-{seed}"), **os.environ}
    with subprocess.Popen([*command, "-qs", f"--junit-xml={report}"], env=variables, process_group=0) as process:
        try:
            code = process.wait(seconds)
        except subprocess.TimeoutExpired:
            return "unfinished"
        finally:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
    cases = ElementTree.parse(report).findall(".//testcase") if report.exists() else []
    report.unlink(missing_ok=True)
    if code != 0 or not cases:
        return "failed"
    return "skipped" if any(case.find("skipped") is not None for case in cases) else "passed"


def run_steps(steps: list[Step], minutes: float | None, scale: float, commit: str) -> list[Result]:
    results, began = [], time.monotonic()
    FOLDER.mkdir(parents=True, exist_ok=True)
    for step in sorted(steps, key=Step.urgency):
        start = time.monotonic()
        left = None if minutes is None else began + minutes * 60 - start
        seed, size = (step.failure.seed, step.failure.scale) if step.failure else (secrets.randbelow(10**9), scale)
        if left is not None and step.seconds_needed(size) >= left:
            continue
        command = ["tests/run", step.name, "--long", f"--seed={seed}", *([f"--scale={size}"] if size != 1 else [])]
        print(f"=== {shlex.join(command)}", flush=True)
        outcome = run_test(command, seed, left)
        # From here on, the build or a test may differ from the commit.
        commit = commit if commit == current_commit() else commit.rstrip("+") + "+"
        result = Result(step.name, "partial" if outcome == "passed" and size < 1 else outcome, seed, size, time.monotonic() - start, commit, time.time())
        step.results.append(result)
        results.append(result)
        with RESULTS.open("a") as file:
            print(json.dumps(dataclasses.asdict(result)), file=file)
    return results


def age(result: Result) -> str:
    minutes = (time.time() - result.unix_time) / 60
    return f"{minutes:.0f} min" if minutes < 120 else f"{minutes / 60:.0f} h" if minutes < 48 * 60 else f"{minutes / 1440:.0f} d"


def print_table(rows: list[tuple[str, Result | None]]) -> None:
    print(f"\n{'result':<10} {'commit':<11} {'age':>7} {'seconds':>7} {'seed':>9}  step")
    for name, it in rows:
        print(f"{it.outcome:<10} {it.commit:<11} {age(it):>7} {it.seconds:7.0f} {it.seed:9}" if it else f"{'not run':<48}", "", name)


def main() -> int:
    parser = argparse.ArgumentParser(".ci/long", description=__doc__)
    parser.add_argument("pattern", nargs="?", default="", help="a regular expression that selects steps by name")
    parser.add_argument("--minutes", type=float, help="stop after this long, not counting the build")
    parser.add_argument("--release", action="store_true", help=f"run the release set for at most {RELEASE_MINUTES} minutes, without what has passed at this commit")
    parser.add_argument("--scale", type=float, default=1.0, help="multiply rounds, sizes and the numbers of seeds")
    parser.add_argument("--status", action="store_true", help="only print each step's result, and succeed if all have passed")
    options = parser.parse_args()
    if not (options.pattern or options.minutes or options.release or options.status):
        parser.error("all steps together take many hours: give --minutes N, --release or a pattern")
    steps, commit = find_steps("release" if options.release else "long", options.pattern), current_commit()
    if not steps:
        parser.error(f"no step matches '{options.pattern}'")

    def open_steps() -> list[Step]:
        return [it for it in steps if not it.has_passed(commit if options.release else None)]

    due = [] if options.status else open_steps() if options.release else steps
    if due and "QUORATE_BINARY" not in os.environ and subprocess.run([".ci/run", "programs"], check=False).returncode != 0:
        return 1
    results = run_steps(due, options.minutes or (RELEASE_MINUTES if options.release else None), options.scale, commit)
    is_about_all = options.status or options.release
    print_table([(it.name, it.shown) for it in steps] if is_about_all else [(it.step, it) for it in results])
    counts = Counter(it.shown.outcome if it.shown else "not run" for it in steps)
    print(f"of {len(steps)} steps: " + ", ".join(f"{count} {outcome}" for outcome, count in sorted(counts.items())))
    if options.release:
        print(f"{len(open_steps())} have yet to pass at {commit}" + ", which has uncommitted changes" * commit.endswith("+"))
    if is_about_all:
        return 1 if open_steps() else 0
    return 0 if not counts["failed"] and any(it.outcome in ("passed", "partial") for it in results) else 1


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    sys.exit(main())
