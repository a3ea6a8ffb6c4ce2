"""A value changes in a stopped node's snapshots. The cluster notices it, and rebuilds the replicas that a majority contradicts."""

import pytest

from tests.harness import expect_error, faults, wait_until

from .snapshots import falsify, take_snapshots

GOOD, BAD = "good" * 8, "evil" * 8
GROUPS = ("coordination", "kv", "redis")


def digests(node):
    status = node.status()
    return {group["name"]: group["digests"] for group in status["groups"]} | {"redis": status["redis"]["digests"]}


def wait_for_all(what, nodes, holds):
    wait_until(what, lambda: all(holds(found[group]) for found in map(digests, nodes) for group in GROUPS))


@pytest.fixture
def owner(cluster):
    """A user whose value is in each group, and has been compared."""
    owner = cluster.add_user("owner", "zookeeper:/value", "etcd:value", "redis:value*")
    owner.shell(f"quorate zk create /value {GOOD}; quorate kv put value {GOOD}")
    owner.redis().set("value", GOOD)
    cluster.wait_until_healthy()
    wait_for_all("a comparison", cluster, lambda it: it["compared"])
    assert not [it for node in cluster for it in digests(node).values() if it["differences"]]
    expect_error("replicas.* differ")
    return owner


def test_a_replica_that_the_majority_contradicts_is_rebuilt(cluster, owner):
    expect_error("a majority contradicts this replica")
    take_snapshots(node := cluster[3])
    with faults.killed(node):
        changed = [file for file in node.data_dir.rglob("*.snap") if ".discarded" not in str(file) and falsify(file, GOOD, BAD)]
        assert len(changed) == len(GROUPS)
    wait_for_all("the alarm", cluster.others(node), lambda it: it["differences"])
    wait_for_all("the alarm's end", cluster, lambda it: it["compared"] and not it["differing"])
    cluster.wait_until_healthy()
    with owner.zookeeper(node) as session:
        assert session.get("/value")[0] == GOOD.encode()
    assert owner.etcd(node).get("value", serializable=True) == GOOD
    assert owner.redis(node).get("value") == GOOD.encode()
    kept = [*node.data_dir.rglob("*.diverged"), *node.data_dir.glob("redis.discarded/log/*.snap")]
    assert sum(BAD.encode() in file.read_bytes() for file in kept) == len(GROUPS), kept
    assert node.log.read().count("a majority contradicts this replica") == len(GROUPS)


def test_three_different_states_only_raise_the_alarm(cluster, owner):
    for node in cluster:
        take_snapshots(node)
    with faults.killed(*cluster):
        for node in cluster[2], cluster[3]:
            for file in node.data_dir.glob("log/*.snap"):
                falsify(file, GOOD, str(node.id) * len(GOOD))
    wait_until("the alarm", lambda: all(len(digests(node)["kv"]["differing"]) == 2 for node in cluster))
    cluster.admin.fails("quorate status --strict", "the replicas of kv differ", code=1)
    wait_until("the metric", lambda: cluster[1].metrics()['quorate_findings{finding="replicas_differ",severity="error"}'])
    assert not any(digests(node)["kv"]["contradicted"] for node in cluster)
