"""The leader's host is cut off and joined again, with clients on both sides. Then two hosts lose each other, while both hear the third."""

import contextlib
import functools
import time

import pytest
from kazoo.client import KazooState

from tests.etcd.leases import Holders
from tests.harness import Unknown, eventually, faults, step, wait_until
from tests.workloads import Loads, ZooKeeperLoad
from tests.zookeeper.recipes import Recipes

from .groups import follower, lead, wait_for_same_znodes

BRIEF_S, PATIENT_S = 4, 40
LINEARIZABLE = [("quorate", "linearizable")]


class Linearizable(ZooKeeperLoad):
    """Its sessions ask for linearizable reads, so they need no `sync`."""

    read = ZooKeeperLoad.read_plainly

    def connect(self, user, node, timeout_s):
        return user.zookeeper(node, session_s=timeout_s, timeout=timeout_s, auth_data=LINEARIZABLE)


def test_the_majority_goes_on_and_all_histories_stay_linearizable(cluster):
    lead(cluster[1])
    on_each_host = [functools.partial(kind, local=True, roaming=False) for kind in (Linearizable, Holders)]
    with Loads(cluster, [Recipes, *on_each_host]) as loads:
        with step("the leader is cut off"), faults.cut(cluster[1]):
            loads.wait_for_progress()
        loads.wait_for_progress()
        with step("the leader and a follower lose each other"), faults.partitioned(follower(cluster), cluster.leader()):
            loads.wait_for_progress(rounds=5)
    wait_for_same_znodes(cluster)


def test_a_leader_that_is_cut_off_acknowledges_nothing_and_its_sessions_end_as_promised(cluster):
    user, states = cluster.add_user("app", "zookeeper:/app", "etcd:/app/"), []
    lead(lonely := cluster[1])
    with user.zookeeper(2, 3) as outside, contextlib.ExitStack() as beside:
        with lonely.host.enter():
            brief, patient = (beside.enter_context(user.zookeeper(lonely, session_s=it)) for it in (BRIEF_S, PATIENT_S))
            reader = beside.enter_context(user.zookeeper(lonely, session_s=PATIENT_S, auth_data=LINEARIZABLE))
        brief.add_listener(states.append)
        patient.create("/app/patient", b"old", ephemeral=True, makepath=True)
        brief.create("/app/brief", ephemeral=True)
        patient_id, heard = patient.client_id[0], time.monotonic()
        with faults.cut(lonely):
            cluster.leader()
            outside.retry(outside.set, "/app/patient", b"new")
            requests = patient.set_async("/app/patient", b"lost"), reader.get_async("/app/patient")
            eventually(lambda: user.etcd(2).put("/app/key", "new"))
            with lonely.host.enter(), pytest.raises(Unknown):
                user.etcd(lonely, timeout=0.5).get("/app/key")
            wait_until("the end of the brief session", lambda: not outside.exists("/app/brief"))
            assert time.monotonic() - heard > BRIEF_S / 2
            assert outside.exists("/app/patient")
            wait_until("the old leader's stepping down", lambda: lonely.groups()["coordination"]["role"] != "leader")
            with lonely.host.enter():
                cluster.admin.through(lonely).fails("quorate status", "no leader", code=1)
            assert not [it.value for it in requests if it.ready() and it.successful()]
        wait_until("the news of its end at the brief session", lambda: KazooState.LOST in states)
        wait_until("the patient session's return", lambda: patient.connected)
        assert patient.retry(patient.exists, "/app/patient").ephemeralOwner == patient_id == patient.client_id[0]
