"""Nodes change their roles: they are promoted, demoted, drained and removed, replace a dead voter, and join a recovered cluster."""

import json
import random
import shutil

import pytest

from tests.harness import Cluster, LocalCluster, Refused, Unknown, eventually, expect_error, faults, step, wait_until

CONTENT = random.Random(0).randbytes(100_000)


def write(cluster):
    cluster.quorate("zk create /znode kept")
    cluster.admin.webhdfs().put("/file", CONTENT)


def check_data(node):
    with node.cluster.admin.zookeeper(node) as session:
        session.sync("/")
        assert session.get("/znode")[0] == b"kept"
    assert eventually(lambda: node.cluster.admin.webhdfs(1).get("/file")) == CONTENT


def wait_for_voters(cluster, ids):
    wait_until(f"the voters {ids} in every group", lambda: all((it["voters"], it["learners"]) == (ids, []) for it in cluster[1].groups().values()))


def wait_for_role(node, role):
    """The node must keep its process."""
    node.is_worker = role == "worker"

    def check():
        status = node.status()
        assert (status.get("node_role"), status["pid"]) == (role, node.pid)
        assert status.get("links" if node.is_worker else "serving")

    eventually(check, AssertionError, Refused, Unknown)
    if node.is_worker:
        home = json.loads((node.data_dir / "identity.json").read_text()).get("home", "")
        assert not list((node.data_dir / home / "log").iterdir()), "a worker has a log"


def in_three_racks(node):
    node.configure({"rack": f"r{(node.id - 1) % 3 + 1}"})


def promote_and_demote(cluster):
    assert [json.loads(line)["id"] for line in cluster.quorate("member list --json").splitlines()] == [1, 2, 3]
    cluster.admin.fails(f"quorate member add {cluster[4].address('member')}", "a worker has this id or address", code=1)
    assert cluster[4].address("etcd") in cluster.quorate("member promote 4")
    wait_for_role(cluster[4], "voter")
    wait_for_voters(cluster, [1, 2, 3, 4])
    assert f"server.4={cluster[4].address('member')}" in cluster.quorate("zk get /zookeeper/config")
    check_data(cluster[4])
    cluster.admin.through(cluster[5]).quorate("node demote 2")
    wait_for_role(cluster[2], "worker")
    wait_for_voters(cluster, [1, 3, 4])
    with pytest.raises(ConnectionRefusedError):
        cluster.admin.socket("zookeeper", 2)


def drain_a_voter(cluster):
    def leaders():
        return {group["leader"] for group in cluster[1].groups().values()}

    cluster.quorate("node lead 3")
    wait_until("the lead of n3", lambda: 3 in leaders())
    cluster.quorate("node drain 3 --no-wait")
    wait_until("other leaders", lambda: not leaders() & {3, None})
    cluster.admin.fails("quorate node lead 3", "is draining", code=1)
    assert "is not draining" in cluster.quorate("node drain 3 --cancel 2>&1")


def drain_and_remove_a_worker(cluster):
    expect_error("rejected by a member.*was removed")
    cluster.admin.fails("quorate node drain 9", "no such node", code=1)
    cluster.admin.fails("quorate node remove 5", "is not drained", code=1)
    assert "can go" in cluster.admin.through(cluster[5]).quorate("node drain 5 2>&1")
    assert "is removed" in cluster.quorate("node remove 5 2>&1")
    wait_until("the rejection of n5", lambda: "was removed" in str(cluster[5].status().get("rejections")))
    cluster.forget(cluster[5])
    check_data(cluster[1])


def restart_all(cluster):
    cluster.kill()
    cluster.start()
    for node in cluster:
        wait_for_role(node, "worker" if node.is_worker else "voter")
    check_data(cluster[4])


def recover_from_one_voter(cluster):
    """The survivor loses its own chunks, so the file can come only from the nodes that join."""
    survivor, *others = cluster
    cluster.kill()
    cluster.admin.fails(f"quorate recover --config {cluster[2].config_file}", "is a worker", code=64)
    new = cluster.admin.json(f"recover --config {survivor.config_file} --give-up 3,4")["new_cluster"]
    shutil.rmtree(survivor.data_dir / "files/chunks", ignore_errors=True)
    cluster.admin.fails(f"quorate recover --config {cluster[2].config_file} --join 5f3a", "was not recovered from", code=1)
    for node in others:
        cluster.quorate(f"recover --config {node.config_file} --join {new}")
    cluster.start()
    for node in others:
        wait_for_role(node, "worker")
    check_data(survivor)


@pytest.mark.slow
def test_the_data_outlast_every_change_of_roles():
    with Cluster(workers=2, prepare=in_three_racks) as cluster:
        write(cluster)
        for part in promote_and_demote, drain_a_voter, drain_and_remove_a_worker, restart_all, recover_from_one_voter:
            with step(part.__name__):
                part(cluster)


@pytest.mark.parametrize("fault", [faults.cut, pytest.param(faults.killed, marks=pytest.mark.long)])
@pytest.mark.slow
def test_a_worker_replaces_a_dead_voter_which_returns_as_a_worker(fault):
    with Cluster(workers=2, prepare=in_three_racks) as cluster:
        write(cluster)
        with fault(old := cluster[2]):
            cluster.quorate("config set replace_dead_voters 2s")
            # Only n5 is in the rack that has lost its voter.
            wait_for_voters(cluster, [1, 3, 5])
            wait_for_role(cluster[5], "voter")
            check_data(cluster[5])
        wait_for_role(old, "worker")
        cluster.quorate("member promote 2")
        wait_for_role(old, "voter")
        check_data(old)
        cluster.quorate("node demote 2")
        wait_for_role(old, "worker")


def test_up_remembers_the_roles():
    def roles():
        return [it["role"] for it in json.loads((cluster.data_dir / "cluster.json").read_text())["nodes"]]

    with LocalCluster(workers=1) as cluster:
        write(cluster)
        cluster.quorate(f"member --servers {cluster[1].address('etcd')} promote 4")
        wait_for_role(cluster[4], "voter")
        wait_for_voters(cluster, [1, 2, 3, 4])
        assert cluster[4].address("zookeeper") in cluster.quorate("zk get /zookeeper/config")
        cluster.quorate(f"node demote 2 --cluster {cluster.data_dir}")
        wait_until("the new roles in cluster.json", lambda: roles() == ["voter", "worker", "voter", "voter"])
        cluster.down()
        cluster.up()
        wait_for_role(cluster[2], "worker")
        wait_for_role(cluster[4], "voter")
        check_data(cluster[4])
