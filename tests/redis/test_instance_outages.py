"""Named instances through busy scripts, dead processes and failed hosts. Each test ends its faults, so they share a cluster."""

import contextlib
import time

import pytest
import redis

from tests.harness import MIB, PATIENCE_S, background, expect_error, faults, processes, wait_until

from .chains import KILLED, check_undisturbed, connect, create_instance, instances, kill_replicas, refusal, replicas, retry, settled, wait_until_busy


@pytest.fixture
def cluster(four_nodes, users):
    four_nodes.wait_until_healthy()
    return four_nodes


def test_a_busy_script_and_killed_processes_stay_in_their_instance(cluster, users, check_names):
    others = [users[name].redis(node, single_connection_client=True) for name in ("blog", "default") for node in cluster]
    own, admin = users["shop"].redis(single_connection_client=True), cluster.admin.redis(instance="shop")
    assert all(it.incr("visits") for it in (*others, own)) and admin.config_set("busy-reply-threshold", 100)
    script = background(refusal, users["shop"].redis().eval, "while true do end", 0)
    wait_until_busy(admin)
    assert all(it.incr("visits") for it in others)
    assert admin.script_kill() and "killed" in script.result(PATIENCE_S)
    expect_error(KILLED)
    assert kill_replicas(cluster, "shop") == 3
    assert all(it.incr("visits") for it in others)
    check_names()
    check_undisturbed(cluster, "blog")
    assert own.incr("visits") == 2


@pytest.mark.parametrize("fault", [faults.cut, pytest.param(faults.killed, marks=pytest.mark.long)])
@pytest.mark.slow
def test_instances_are_used_and_made_while_the_first_host_is_down(cluster, users, check_names, fault):
    name, survivor = f"late-{fault.__name__}", users["shop"].redis(2, single_connection_client=True)
    assert survivor.incr(name) == 1
    with fault(cluster[1]):
        assert survivor.incr(name) == 2
        check_names()
        assert create_instance(cluster, name, "--maxmemory 8M").redis().incr("n") == 1
    check_names()
    assert retry(connect(cluster[1], name).get, "n") == b"1"
    cluster.quorate(f"redis delete {name}")


def holds(node, value):
    for path in node.data_dir.rglob("*"):
        with contextlib.suppress(OSError):
            if "redis" in str(path.relative_to(node.data_dir)) and value in path.read_bytes():
                return True
    return False


@pytest.mark.parametrize("fault", [faults.killed, pytest.param(faults.cut, marks=pytest.mark.long)])
def test_a_deleted_instance_leaves_nothing_to_its_successor(cluster, fault):
    name, secret = f"brief-{fault.__name__}", b"a value that only the deleted instance has"
    client = create_instance(cluster, name, "--maxmemory 8M").redis(single_connection_client=True)
    client.set("secret", secret)
    digest, absent = client.script_load("return 1"), max(settled(cluster, name)["shards"][0]["placed"])
    pids = [it["pid"] for it in replicas(cluster, name) if it["node"] != absent]
    wait_until("the value in each replica's files", lambda: sum(holds(node, secret) for node in cluster) == 3)
    # This node misses both the deletion and the creation.
    with fault(cluster[absent]):
        cluster.quorate(f"redis delete {name}")
        assert name not in instances(cluster)
        wait_until("the end of its processes", lambda: not any(map(processes.is_alive, pids)))
        with contextlib.suppress(redis.ResponseError, redis.ConnectionError):
            assert not client.get("secret"), "an open connection still reads"
        cluster.quorate(f"redis create {name} --maxmemory 8M")
    for node in cluster:
        successor = connect(node, name)
        assert (retry(successor.dbsize), successor.script_exists(digest)) == (0, [False])
    wait_until("the deletion of its files", lambda: not any(holds(node, secret) for node in cluster))
    cluster.quorate(f"redis delete {name}")


def test_instances_survive_a_kill_of_all_nodes(cluster, users, check_names):
    assert users["blog"].redis().set("last", "write")
    # The instance with `everysec` may lose the writes of two seconds.
    time.sleep(3)
    assert users["default"].redis().set("last", "write") and users["shop"].redis().set("last", "write")
    cluster.kill()
    cluster.start()
    check_names()
    assert [user.redis().get("last") for user in users.values()] == [b"write"] * 3
    assert connect(cluster[1], "blog").config_get("maxmemory*").items() >= {"maxmemory": str(16 * MIB), "maxmemory-policy": "allkeys-lru"}.items()
