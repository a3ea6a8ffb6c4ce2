"""A sort whose tasks copy their lines at a fixed pace, as if each had a machine to itself.

Otherwise, workers that share a few cores would speed up when one of them fails.
"""

import shlex
import time
from collections.abc import Callable

from tests.harness import Cluster, Node, faults

from .job import Job, add_ann, records

LINES_PER_MAP = 5000


class PacedSort:
    """Its tasks take about a second each, or ten on the slow node."""

    def __init__(self, cluster: Cluster, maps: int, reduces: int) -> None:
        self.cluster, self.reduces, self.input = cluster, reduces, records(maps * LINES_PER_MAP)
        self.ann = add_ann(cluster, self.input)

    def pacer(self, lines: int, slow: int) -> str:
        pause = f"case $PWD in */n{slow}/*) pause=2;; *) pause=0.2;; esac"
        return shlex.quote(f"""{pause}; exec awk -v pause=$pause 'NR % {lines // 5} == {lines // 10} {{ system("sleep " pause) }} 1'""")

    def seconds(self, flags: str = "", slow: int = 0, meanwhile: Callable[[Job], None] = lambda _: None) -> float:
        commands = f"--mapper {self.pacer(LINES_PER_MAP, slow)} --reducer {self.pacer(len(self.input) // 100 // self.reduces, slow)}"
        job = Job(self.ann, f"{commands} --split-size {LINES_PER_MAP * 100} --reduces {self.reduces} --name sort {flags}")
        meanwhile(job)
        status = job.check_sort(self.input)
        self.cluster.wait_until_healthy()
        return float(status["elapsed_ms"] / 1000)


def kill_for_a_second(node: Node, after_s: float = 0) -> None:
    time.sleep(after_s)
    with faults.killed(node):
        time.sleep(1)
