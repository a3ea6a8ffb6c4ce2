"""What faults cost a sort on real processes. Needs a release build and a quiet machine.

    fault_costs.py --quorate BINARY killed_worker [--runs 3] [--pictures docs/pictures]
    fault_costs.py --quorate BINARY slow_worker|killed_leader

Workers that share a few cores would speed up when one dies. So each task copies its lines at a fixed pace, as
if it had a machine to itself. The exit code is 1 if a figure misses its target.
"""

import argparse
import importlib
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median

sys.path.append(str(Path(__file__).resolve().parents[1] / "cluster"))
from job_cluster import JobNodes, namespaces, records

LINES_PER_MAP = 5000
VICTIM = 5


class PacedSort:
    """A sort whose tasks take about a second each, or ten on a slow node."""

    def __init__(self, nodes: JobNodes, maps: int, reduces: int) -> None:
        self.nodes, self.reduces, self.input = nodes, reduces, records(maps * LINES_PER_MAP)
        nodes.start_all()
        nodes.wait_healthy()
        nodes.client().put("/in", self.input)

    def pacer(self, lines: int, slow: int) -> str:
        pause = f"case $PWD in */n{slow}/*) pause=2;; *) pause=0.2;; esac"
        return self.nodes.script(f"""{pause}; exec awk -v pause=$pause 'NR % {lines // 5} == {lines // 10} {{ system("sleep " pause) }} 1'""")

    def seconds(self, *more: str, slow: int = 0, fault: Callable[[int], None] = lambda _: None) -> float:
        commands = ["--mapper", self.pacer(LINES_PER_MAP, slow), "--reducer", self.pacer(len(self.input) // 100 // self.reduces, slow)]
        shape = ["--split-size", str(LINES_PER_MAP * 100), "--reduces", str(self.reduces)]
        job = self.nodes.submit(*commands, *shape, "--name", "sort", "--input", "/in", *more)
        fault(job)
        status = self.nodes.wait(job)
        self.nodes.wait_healthy()
        assert sorted(b"".join(self.nodes.parts(status)).splitlines()) == sorted(self.input.splitlines())
        return float(status["elapsed_ms"] / 1000)


def report(what: str, figure: str, holds: bool) -> bool:
    print(f"{'ok  ' if holds else 'MISS'}  {what}: {figure}", flush=True)
    return holds


def compare(what: str, seconds: float, base: float, holds: Callable[[float], bool]) -> bool:
    return report(what, f"{seconds:.1f} s against {base:.1f} s, {seconds / base - 1:+.1%}", holds(seconds / base))


def bounce(nodes: JobNodes, i: int) -> None:
    nodes.kill(i)
    time.sleep(1)
    nodes.start(i)


def take_picture(nodes: JobNodes, folder: str) -> None:
    pictures = importlib.import_module("pictures")
    with pictures.Browser() as browser, browser.page() as page:
        page.go(f"http://{nodes.admin(1)}/#jobs")
        page.wait("the timeline", "document.querySelectorAll('#jobs-timeline a').length > 0", 60)
        pictures.take(page, folder, "jobs")


def killed_worker(args: argparse.Namespace) -> list[bool]:
    with JobNodes(args.quorate, [1] * 9, "task_nice = 0") as nodes:
        sort, runs = PacedSort(nodes, 72, 108), range(args.runs)
        base = median(sort.seconds() for _ in runs)

        def kill(_: int) -> None:
            time.sleep(base / 4)
            bounce(nodes, VICTIM)

        killed = median(sort.seconds(fault=kill) for _ in runs)
        if args.pictures:
            take_picture(nodes, args.pictures)
    return [compare("one of nine workers killed and restarted", killed, base, lambda ratio: ratio <= 1.1)]


def slow_worker(args: argparse.Namespace) -> list[bool]:
    """With this many tasks, the slow worker starts one shortly before each phase would end. That is the case which backups are for."""
    with JobNodes(args.quorate, [1] * 9, "task_nice = 0") as nodes:
        sort, runs = PacedSort(nodes, 96, 96), range(args.runs)
        base = median(sort.seconds() for _ in runs)
        slow, unaided = (median(sort.seconds(*more, slow=VICTIM) for _ in runs) for more in ([], ["--no-backups"]))
    return [
        compare("one worker ten times slower", slow, base, lambda ratio: ratio <= 1.25),
        compare("the same without backup tasks", unaided, slow, lambda ratio: ratio >= 1.3),
    ]


def killed_leader(args: argparse.Namespace) -> list[bool]:
    with JobNodes(args.quorate, [0, 2, 2], "task_nice = 0") as nodes:
        sort, runs = PacedSort(nodes, 12, 8), range(args.runs)
        base = median(sort.seconds() for _ in runs)

        def kill(phase: str, job: int) -> None:
            nodes.lead(1)
            # When the first task of a wave has won, the others are about to report.
            nodes.reach(job, phase, **({} if phase == "commit" else {"state": "won"}))
            bounce(nodes, 1)
            nodes.wait(job)
            assert all(it["id"].endswith(".0") for it in nodes.attempts(job)), nodes.attempts(job)

        lost = {phase: median(sort.seconds(fault=partial(kill, phase)) for _ in runs) - base for phase in ("map", "reduce", "commit")}
    return [report(f"leader killed in the {phase} phase", f"{seconds:+.2f} s", seconds < 1) for phase, seconds in lost.items()]


def main() -> int:
    experiments = {it.__name__: it for it in (killed_worker, slow_worker, killed_leader)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("experiment", choices=experiments)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--runs", type=int, default=3, help="each figure is the median of this many")
    parser.add_argument("--pictures", metavar="DIR", help="where to save the timeline of the sort with a killed worker")
    args = parser.parse_args()
    namespaces.enter()
    return 0 if all(experiments[args.experiment](args)) else 1


if __name__ == "__main__":
    sys.exit(main())
