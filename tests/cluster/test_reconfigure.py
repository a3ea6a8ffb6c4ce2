"""Members come and go under load, through ZooKeeper's `reconfig` and `quorate member`. No write is lost or doubled, and no session expires.

These commands add servers that were set up by hand, as docs/appendix/by-hand.md describes.
"""

import contextlib
import json
import re

import pytest
from kazoo.exceptions import BadVersionError, ConnectionLoss, NewConfigNoQuorumError, NoAuthError

from tests.harness import ManualCluster, eventually, faults, step, wait_until
from tests.zookeeper.recipes import EAGER, Recipes
from tests.zookeeper.wire import four_letter_word

pytestmark = pytest.mark.long
CONFIG = "/zookeeper/config"
SUPERUSER = {"auth_data": [("digest", "super:test")], "command_retry": EAGER}


@pytest.fixture
def cluster():
    with ManualCluster(config={"zookeeper.super_digest": "super:D/InIHSb7yEEbrWz8b9l71RjZJU=", "zookeeper.reconfig_enabled": True}) as cluster:
        yield cluster


@pytest.fixture(autouse=True)
def load(cluster, judged):
    with Recipes(cluster) as load:
        yield load


@pytest.fixture
def superuser(cluster):
    with cluster.admin.zookeeper(**SUPERUSER) as session:
        yield session


def line(node, role="participant"):
    return f"server.{node.id}={node.address('member')}:{node.port('member') + 1}:{role};{node.address('zookeeper')}"


def start_new(node):
    node.cluster.format(node, join=True)
    node.start()
    return node


def mode(node):
    """None if the server names no mode, is silent, or drops its connections because it leaves."""
    with contextlib.suppress(TimeoutError, ConnectionResetError):
        return next(iter(re.findall(r"Mode: (\S+)", four_letter_word(node.cluster.admin, node, "srvr", timeout=3))), None)


def wait_for_mode(node, expected):
    wait_until(f"{node} in the mode {expected}", lambda: mode(node) == expected)


def wait_for_removal(node):
    wait_until(f"the removal of {node}", lambda: "this node has left the members" in node.log.read() and not mode(node))


def config(session):
    session.retry(session.sync, "/")
    return session.retry(session.get, CONFIG)[0].decode()


def servers(text):
    return [int(id) for id in re.findall(r"server\.(\d+)=", text)]


def grow(cluster, superuser):
    new, seen = [start_new(cluster.new_node(id)) for id in (4, 5)], []
    assert not any(map(mode, new)), "a server serves before it is added"
    with cluster.admin.zookeeper(2) as watcher:
        watcher.DataWatch(CONFIG, lambda data, _: seen.append(data))
        data, stat = superuser.reconfig(joining=",".join(map(line, new)), leaving=None, new_members=None)
        assert servers(data.decode()) == [1, 2, 3, 4, 5] and line(cluster[4]) in data.decode().splitlines()
        wait_until("the watch on the configuration", lambda: seen[-1] == data)
    for node in new:
        wait_for_mode(node, "follower")
        with cluster.admin.zookeeper(node) as session:
            session.sync("/")
            assert session.get(CONFIG) == (data, stat)


def shrink(cluster, superuser, load):
    leaving = [leader := cluster.leader(), cluster.others(leader)[0]]
    left = [node.id for node in cluster.others(*leaving)]
    # If the session's own server leaves, the reply may be lost.
    with contextlib.suppress(ConnectionLoss):
        assert servers(superuser.reconfig(joining=None, leaving=",".join(str(it.id) for it in leaving), new_members=None)[0].decode()) == left
    wait_until("the removal", lambda: servers(config(superuser)) == left)
    for node in leaving:
        wait_for_removal(node)
    load.wait_for_progress()
    for node in leaving:
        cluster.forget(node)


@pytest.mark.release
def test_three_servers_become_five_and_then_three_without_the_leader(cluster, superuser, load):
    grow(cluster, superuser)
    for session in load.sessions:
        session.set_hosts(cluster.addresses("zookeeper"))
    load.wait_for_progress()
    with step("n1 and a silent n3 cannot take over"), faults.frozen(cluster[3]):
        before = config(superuser)
        with pytest.raises(NewConfigNoQuorumError):
            superuser.retry(superuser.reconfig, joining=None, leaving="2,4,5", new_members=None)
        assert config(superuser) == before
    load.wait_for_progress()
    with step("two old servers fail, and the new ones make the majority"):
        first, second, *_ = cluster.others(cluster.leader())
        with faults.killed(first), faults.frozen(second):
            load.wait_for_progress()
        with faults.killed(cluster[4]):
            load.wait_for_progress()
        cluster.wait_until_healthy()
    shrink(cluster, superuser, load)
    for fault in faults.frozen, faults.killed:
        with step(f"the next leader is {fault.__name__}"), fault(cluster.leader()):
            load.wait_for_progress()
        cluster.wait_until_serving()


def test_an_observer_serves_clients_until_it_is_removed(cluster, superuser):
    node = start_new(cluster.new_node(4))
    assert line(node, "observer") in superuser.reconfig(joining=line(node, "observer"), leaving=None, new_members=None)[0].decode().splitlines()
    wait_for_mode(node, "observer")
    assert "peerType=1" in four_letter_word(cluster.admin, node, "conf")
    wait_until("the observer in mntr", lambda: "zk_synced_observers\t1" in four_letter_word(cluster.admin, cluster.leader(), "mntr"))
    with cluster.admin.zookeeper(node) as session:
        assert session.get(session.create("/observed-", b"x", sequence=True))[0] == b"x"
    superuser.reconfig(joining=None, leaving="4", new_members=None)
    wait_for_removal(node)
    node.stop()


def test_a_learner_is_added_by_command_promoted_and_removed(cluster, superuser):
    def member(arguments):
        return next((it for it in map(json.loads, cluster.admin.shell(f"{command} {arguments} --json").splitlines()) if it["id"] == 4), None)

    command = f"quorate member --servers {cluster.addresses('etcd')}"
    node, absent = cluster.new_node(4), cluster.new_node(5)
    cluster.forget(absent)
    assert member(f"add --learner {node.address('member')}").items() >= {"name": "", "learner": True}.items()
    cluster.admin.fails(f"{command} promote 4", "learner", code=1)
    cluster.admin.fails(f"{command} add --learner {absent.address('member')}", "learner", code=1)
    start_new(node)
    wait_until("the learner's start", lambda: member("list")["started"])
    wait_for_mode(node, "observer")
    wait_until("its line as an observer", lambda: line(node, "observer") in config(superuser))
    assert eventually(lambda: member("promote 4")).items() >= {"clients": [cluster.admin.url("etcd", node)], "learner": False}.items()
    wait_for_mode(node, "follower")
    wait_until("its line as a participant", lambda: line(node) in config(superuser))
    assert not member("remove 4")
    wait_for_removal(node)
    node.stop()


def test_a_refused_reconfig_changes_nothing(cluster, superuser):
    version, absent = int(config(superuser).rsplit("=", 1)[1], 16), cluster.new_node(4)
    with cluster.admin.zookeeper(1) as stranger, pytest.raises(NoAuthError):
        stranger.reconfig(joining=line(absent), leaving=None, new_members=None)
    with pytest.raises(BadVersionError):
        superuser.reconfig(joining=line(absent), leaving=None, new_members=None, from_config=version + 1)
    with pytest.raises(NewConfigNoQuorumError):
        superuser.reconfig(joining=None, leaving=None, new_members=f"{line(cluster[1])}\n{line(absent)}")
    assert servers(config(superuser)) == [1, 2, 3]
