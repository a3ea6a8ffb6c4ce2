"""Two of three voters are lost under writes. After `quorate recover`, the third goes on, and becomes three again."""

import contextlib
import json
import random
import re
import shutil
import subprocess
import time

from tests.harness import Cluster, expect_error, faults, run, step, wait_until
from tests.workloads import EtcdLoad, Loads, ZooKeeperLoad

SMALL_LOG = {"segment_bytes": 1 << 20, "snapshot_log_bytes": 300_000}


def cluster_id(node):
    return f"{json.loads((node.data_dir / 'identity.json').read_text())['cluster']:x}"


def members(cluster):
    return sorted(map(int, json.loads(cluster[3].get("/cluster"))["members"]))


def serves(node):
    return node.cluster.admin.request("GET", "/ready/etcd", at=node).status == 200


def check_refusals(admin, survivor, recover):
    admin.fails(f"{recover} --give-up 1,2", "in use by process", code=74)
    survivor.kill()
    admin.fails(f"{recover} --give-up 1", "the other members are 1,2, not 1", code=64)
    plan = json.loads(admin.run(f"{recover} --json", code=1).stdout)
    assert not plan["done"] and [other["id"] for other in plan["others"]] == [1, 2]
    admin.fails(recover, "ARE LOST", "--give-up 1,2", "Nothing was changed", code=1)


def kill_recoveries(admin, survivor, recover):
    """The first attempt ends by itself, and shows how long the command takes."""
    took_s, copy = None, admin.home / "copy"
    for _ in range(7):
        run("cp", "-a", "--sparse=always", survivor.dir, copy)
        began = time.monotonic()
        with admin.spawn(f"{recover} --give-up 1,2") as process:
            with contextlib.suppress(subprocess.TimeoutExpired):
                assert process.wait(took_s and random.uniform(0, took_s)) == 0, process.stdout.read()
                took_s = time.monotonic() - began
            process.kill()
        admin.quorate(f"log verify {survivor.data_dir}")
        shutil.rmtree(survivor.dir)
        copy.rename(survivor.dir)


def test_the_survivor_keeps_every_write_and_session_and_grows_again():
    """The clients use only the survivor, so it holds all that they were told."""
    with Cluster(config=SMALL_LOG) as cluster:
        admin, (returning, silent, survivor) = cluster.admin, cluster
        recover, old_id = f"quorate recover --config {survivor.config_file}", cluster_id(survivor)
        with Loads(cluster, [ZooKeeperLoad, EtcdLoad], nodes=[survivor], pause_s=0.1) as loads, admin.zookeeper(survivor, session_s=40) as client:
            session = client.exists(client.create("/alive", ephemeral=True)).ephemeralOwner
            wait_until("a snapshot", lambda: client.set("/alive", bytes(100_000)) and any(survivor.data_dir.glob("log/snapshot-1-*.snap")))
            loads.wait_for_progress(rounds=10)
            with step("the majority is lost"), faults.cut(silent):
                returning.kill()
                wait_until("the end of the service", lambda: not serves(survivor))
                zxid = max(client.last_zxid, loads.loads[0].clients[0].connection.last_zxid)
                cluster.forget(silent)
            with step("what is not meant is refused"):
                check_refusals(admin, survivor, recover)
            with step("a recovery that dies leaves a whole directory"):
                kill_recoveries(admin, survivor, recover)
            with step("the survivor is the only member"):
                recovered_us = (time.time() - 1) * 10**6
                done = json.loads(admin.shell(f"{recover} --give-up 1,2 --json"))
                assert done["done"] and done["new_cluster"] == cluster_id(survivor) != old_id
                admin.quorate(f"log verify {survivor.data_dir}")
                survivor.start()
                loads.wait_for_progress()
                assert members(cluster) == [3]
            with step("sessions and their ephemerals go on"):
                wait_until("the session's connection", lambda: client.connected)
                assert client.client_id[0] == client.exists("/alive").ephemeralOwner == session
                assert client.exists(client.create("/after")).czxid > max(zxid, recovered_us), "a survivor that lagged far would repeat zxids"
                wait_until("the new configuration", lambda: re.findall(rb"server\.(\d+)=", client.get("/zookeeper/config")[0]) == [b"3"])
            with step("a lost member that comes back is refused"):
                expect_error("rejected by a member")
                start = len(returning.log.read())
                returning.start()
                wait_until("the refusal", lambda: re.search("different clusters|was removed from the cluster", returning.log.read()[start:]))
                assert not serves(returning) and members(cluster) == [3]
                cluster.forget(returning)
        with step("two fresh voters get everything, and the survivor may fail"):
            fresh = [cluster.join(), cluster.join()]
            assert members(cluster) == [3, 4, 5]
            with faults.cut(survivor):
                for node in fresh:
                    for load in loads:
                        load.read_back(node=node)
                    assert admin.etcd(node).put("after", "") > recovered_us, "lost revisions are used again"
