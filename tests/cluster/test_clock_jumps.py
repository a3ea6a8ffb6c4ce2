"""One node's clocks jump by an hour. No session or lease of a live client ends, no lock is held twice, and all histories are linearizable."""

import functools
import glob
import time

import pytest

from tests.etcd.leases import Holders, KeptAlive
from tests.harness import Cluster, Refused, Unknown, eventually, faults, step, tools, wait_until
from tests.workloads import Loads
from tests.zookeeper.recipes import Recipes, check_expiry

from .groups import follower, lead, wait_for_same_znodes

HOUR_S = 3600
FAKETIME = tools.Program("/usr/lib/*/faketime/libfaketimeMT.so.1", "libfaketime")


def set_time_of_day(node, ahead_s):
    faults.set_clock(node, ahead_s)
    wait_until(f"the new time of {node}", lambda: abs(node.status()["unix_ms"] / 1000 - time.time() - ahead_s) < 60)


@pytest.mark.slow
def test_the_time_of_day_jumps_on_the_leader_and_on_a_follower():
    with Cluster(clocks=True) as cluster:
        lead(cluster[1])
        with Loads(cluster, [Recipes, KeptAlive, Holders]) as loads:
            for node in cluster[1], cluster[2]:
                for ahead_s in HOUR_S, -HOUR_S:
                    with step(f"{node} is {ahead_s} s ahead"):
                        set_time_of_day(node, ahead_s)
                        loads.wait_for_progress(rounds=2)
        check_expiry(cluster.admin, "/abandoned")
        wait_for_same_znodes(cluster)


def fake_all_clocks(node):
    """Unlike the harness's library, libfaketime also moves the monotonic clock. It reads the file every second."""
    (file := node.dir / "faketime").write_text("+0\n")
    node.variables |= {"LD_PRELOAD": glob.glob(FAKETIME.name)[0], "FAKETIME_TIMESTAMP_FILE": str(file), "FAKETIME_CACHE_DURATION": "1",
                       "FAKETIME_DONT_FAKE_MONOTONIC": "0", "NO_FAKE_STAT": "1"}


def pass_an_hour(node):
    before_ms, file, new = node.status()["uptime_ms"], node.dir / "faketime", node.dir / "faketime.new"
    new.write_text(f"+{int(file.read_text()) + HOUR_S}\n")
    new.replace(file)

    def check():
        assert node.status()["uptime_ms"] > before_ms + HOUR_S * 1000

    # A request times out if the hour passes during it.
    eventually(check, AssertionError, Refused, Unknown)


@pytest.mark.needs(FAKETIME)
@pytest.mark.slow
def test_an_hour_passes_for_one_node_as_in_a_paused_virtual_machine():
    with Cluster(prepare=fake_all_clocks) as cluster:
        lead(cluster[1])
        # A jump of the monotonic clock takes a second off each lease, because on a real host that time has passed.
        with Loads(cluster, [Recipes, KeptAlive, functools.partial(Holders, early_s=1)]) as loads:
            for choose in Cluster.leader, follower:
                pass_an_hour(choose(cluster))
                loads.wait_for_progress(rounds=2)
        wait_for_same_znodes(cluster)
