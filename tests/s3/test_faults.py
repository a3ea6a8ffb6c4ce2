"""Hosts fail under conditional writes, whose history must be linearizable, and under changes of versions, which must match a model."""

import pytest

from tests.harness import faults, step
from tests.workloads import Loads, S3Load

from .versions import VersionsLoad


@pytest.mark.parametrize(("rounds", "blackouts"), [(2, 1), pytest.param(8, 3, marks=pytest.mark.release), pytest.param(100, 20, marks=pytest.mark.long)])
def test_no_object_or_version_is_lost_when_a_host_fails_or_all_nodes_crash(cluster, scaled, rounds, blackouts):
    with Loads(cluster, [S3Load, VersionsLoad], pause_s=0.05) as loads:
        for turn, fault in enumerate(faults.in_turn(scaled(rounds))):
            victim = cluster.others(cluster.leader("files"))[0] if turn % 3 == 2 else cluster.leader("files")
            with step(f"{victim} is {fault.__name__}"), fault(victim):
                loads.wait_for_progress(rounds=3)
            loads.wait_for_progress()
        for _ in range(scaled(blackouts)):
            cluster.kill()
            cluster.start()
            loads.wait_for_progress(rounds=3)
