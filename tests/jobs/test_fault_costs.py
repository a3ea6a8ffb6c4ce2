"""What faults cost a sort on real processes. Each figure is the median of three runs."""

import time
from statistics import median

import pytest

from tests.cluster.groups import lead
from tests.harness import Cluster

from .job import EAGER, slots
from .paced import PacedSort, kill_for_a_second

pytestmark = pytest.mark.timed


@pytest.fixture
def measure(scaled):
    def measure(name, sort, **options):
        seconds = median(sort.seconds(**options) for _ in range(scaled(3)))
        print(f"{name}: {seconds:.2f} s")
        return seconds

    return measure


@pytest.fixture
def nine():
    with Cluster(workers=6, config=EAGER, compare_digests=False) as cluster:
        yield cluster


def test_a_killed_worker_among_nine_costs_at_most_a_tenth(nine, measure):
    sort = PacedSort(nine, 72, 108)
    base = measure("undisturbed", sort)
    assert measure("with a kill", sort, meanwhile=lambda _: kill_for_a_second(nine[5], base / 4)) <= 1.1 * base


def test_backup_tasks_make_up_for_a_slow_worker(nine, measure):
    """With this many tasks, the slow worker starts one shortly before each phase would end."""
    sort = PacedSort(nine, 96, 96)
    base, slow = measure("undisturbed", sort), measure("with a slow worker", sort, slow=5)
    assert slow <= 1.25 * base
    assert measure("without backup tasks", sort, slow=5, flags="--no-backups") >= 1.3 * slow


@pytest.mark.parametrize("phase", ["map", "reduce", "commit"])
def test_a_killed_leader_costs_less_than_a_second(measure, phase):
    def kill(job):
        lead(cluster[1])
        # When the first task of a wave has won, the others are about to report. The pauses of `wait_until` would miss that moment.
        while not job.attempts(phase, **({} if phase == "commit" else {"state": "won"})):
            assert job.get()["state"] != "failed"
            time.sleep(0.02)
        kill_for_a_second(cluster[1])
        job.wait()
        assert not job.repeated_attempts()

    with Cluster(config=EAGER, prepare=slots(0, 2, 2), compare_digests=False) as cluster:
        sort = PacedSort(cluster, 12, 8)
        base = measure("undisturbed", sort)
        assert measure("with a kill", sort, meanwhile=kill) < base + 1
