"""One of two voters leaves, and the other fails before its groups have let go. They then need the vote of the one that has left."""

import time

import pytest

from tests.harness import PATIENCE_S, Cluster, eventually, expect_error, faults

# A removed node that hears nothing takes its removal for complete after 8 s.
OUTAGE_S = 10


@pytest.mark.parametrize("fault", [faults.frozen, faults.killed])
@pytest.mark.parametrize("verb", ["remove", pytest.param("demote", marks=pytest.mark.long)])
@pytest.mark.slow
def test_the_change_ends_when_the_voter_returns(verb, fault):
    expect_error("rejected by a member")
    with Cluster(2) as cluster:
        staying, leaving = cluster
        eventually(lambda: cluster.quorate("node lead 2"))
        seen, end = len(staying.log.read()), time.monotonic() + PATIENCE_S
        command = cluster.admin.spawn(f"quorate node {verb} 2")
        # The moment lasts a tenth of a second, which `wait_until` would miss.
        while "members=1" not in staying.log.read()[seen:]:
            assert command.poll() in (None, 0) and time.monotonic() < end, command.communicate()
            time.sleep(0.001)
        with fault(staying):
            time.sleep(OUTAGE_S)

        def has_ended():
            groups = {name: (it["voters"], it["role"]) for name, it in staying.groups().items()}
            assert all(it == ([1], "leader") for it in groups.values()), groups

        eventually(has_ended, seconds=60)
        printed, _ = command.communicate(timeout=PATIENCE_S)
        assert command.returncode in (0, 2), printed
        cluster.forget(leaving)
        cluster.quorate("config set voters 1")
