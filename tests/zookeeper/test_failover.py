"""kazoo's sessions, locks, elections, transactions and watches outlast the failure of any one server, and reads keep their promises."""

import contextlib
import itertools
import time

import pytest
from kazoo.client import KeeperState
from kazoo.exceptions import NotReadOnlyCallError

from tests.harness import PATIENCE_S, Cluster, faults, step, wait_until

from .recipes import Recipes, Sessions, wait_until_serving
from .wire import four_letter_word

LINEARIZABLE = [("quorate", "linearizable")]
# Small machines have no connection threads by default.
THREADS = {"connection_threads": 2}
pytestmark = pytest.mark.first


def follower_of(cluster):
    return cluster.others(cluster.leader())[0]


def fail(load, fault, node):
    with step(f"{node} is {fault.__name__}"), fault(node):
        load.wait_for_progress(rounds=3)
    with step(f"{node} is back"):
        wait_until_serving(load.cluster)
        load.wait_for_progress(rounds=3)


def test_recipes_outlast_a_leader_and_a_follower(cluster):
    with Recipes(cluster, pause_s=0.2) as load:
        fail(load, faults.cut, cluster.leader())
        fail(load, faults.killed, cluster.leader())
        fail(load, faults.killed, follower_of(cluster))


@pytest.mark.release
def test_a_watcher_leaves_a_follower_whose_disk_hangs():
    with Cluster(disks=True) as cluster:
        leader, follower, events = cluster.leader(), follower_of(cluster), []
        with cluster.admin.zookeeper(follower, leader) as watcher, cluster.admin.zookeeper(leader) as writer:
            session = watcher.client_id
            watcher.DataWatch("/ready", lambda data, _: events.append(data))
            with faults.hanging_disk(follower, follower.data_dir / "log"):
                for number in range(500):
                    writer.create(f"/{number}")
                writer.create("/ready", b"yes")
                wait_until("the watcher's event", lambda: b"yes" in events)
            assert watcher.client_id == session


@pytest.mark.parametrize("rounds", [pytest.param(1, marks=pytest.mark.release), pytest.param(10, marks=pytest.mark.long)])
def test_recipes_outlast_each_server_in_turn(cluster, scaled, rounds):
    failures = itertools.cycle(faults.HOST_FAILURES)
    for _ in range(scaled(rounds)):
        with Recipes(cluster, nodes=cluster.voters * 2, pause_s=0) as load, Sessions(cluster, pause_s=0.005):
            fail(load, next(failures), cluster.leader())
            fail(load, next(failures), follower_of(cluster))
            for node in cluster:
                fail(load, next(failures), node)


@pytest.mark.parametrize(("rounds", "session_s"), [(1, 8), pytest.param(3, 4, marks=pytest.mark.timed)])
@pytest.mark.slow
def test_a_server_that_wakes_after_a_session_timeout_ends_no_session(cluster, scaled, rounds, session_s):
    with Recipes(cluster, session_s=session_s, pause_s=0.5 if rounds == 1 else 0.005) as load:
        for choose in (Cluster.leader, follower_of) * scaled(rounds):
            with faults.frozen(choose(cluster)):
                time.sleep(1.5 * session_s)
                load.wait_for_progress()
            wait_until_serving(cluster)
            load.wait_for_progress(rounds=3)


@pytest.mark.timed
@pytest.mark.release
@pytest.mark.parametrize("fault", [faults.killed, faults.cut])
def test_writes_at_the_survivors_pause_briefly(cluster, scaled, fault):
    for _ in range(scaled(15)):
        leader = cluster.leader()
        with Sessions(cluster, nodes=cluster.others(leader), pause_s=0.001) as load, fault(leader):
            load.wait_for_progress(rounds=100)
            pause_s = max(later[1] - earlier[1] for client in load.clients for earlier, later in itertools.pairwise(client.rounds))
        print(f"writes paused for {pause_s:.3f} s")
        assert pause_s < 3
        wait_until_serving(cluster)


@pytest.mark.parametrize(("config", "auth", "fault"), [({}, LINEARIZABLE, faults.killed), ({"zookeeper.linearizable_reads": True}, None, faults.cut)],
                         ids=["asked-by-the-session", "configured"])
def test_linearizable_reads_are_never_stale(config, auth, fault):
    """ZK-8"""
    with Cluster(config=THREADS | config) as cluster:
        app, leader, follower = cluster.add_user("app", "zookeeper:/n"), cluster.leader(), follower_of(cluster)
        with app.zookeeper(follower, auth_data=auth) as reader:
            with step("at a follower that lags"), app.zookeeper(leader) as writer:
                for number in range(1, 301):
                    lags = number % 10 == 0
                    with faults.frozen(follower) if lags else contextlib.nullcontext():
                        writer.set("/n", b"%d" % number)
                        read = reader.get_async("/n")
                        time.sleep(0.01 if lags else 0)
                    assert read.get(timeout=PATIENCE_S)[0] == b"%d" % number
            with step("without the leader, the barrier is asked for again"), fault(leader):
                assert reader.get("/n")[0] == b"300"


@pytest.mark.slow
def test_read_only_clients_keep_reading_without_a_quorum():
    with Cluster(config={"zookeeper.read_only_mode": True}) as cluster:
        app, admin = cluster.add_user("app", "zookeeper:/app"), cluster.admin
        assert [four_letter_word(admin, node, "isro") for node in cluster] == ["rw"] * 3
        with app.zookeeper(read_only=True, session_s=10) as client:
            client.set("/app", b"before")
            with faults.cut(cluster[3]):
                with faults.killed(cluster[2]):
                    wait_until("a read-only connection", lambda: client.client_state == KeeperState.CONNECTED_RO)
                    assert client.get("/app")[0] == b"before"
                    with pytest.raises(NotReadOnlyCallError):
                        client.set("/app", b"in between")
                    assert four_letter_word(admin, 1, "isro") == "ro"
                    assert "Mode: read-only" in four_letter_word(admin, 1, "srvr")
                    with app.zookeeper(1, read_only=True) as late:
                        assert late.get("/app")[0] == b"before"
                wait_until("a connection that writes", lambda: client.client_state == KeeperState.CONNECTED)
                client.set("/app", b"after")
                assert four_letter_word(admin, 1, "isro") == "rw"
