"""`quorate backup --to FILE` holds the znodes and the keys, of one moment each."""

import itertools
import re
import threading

import pytest

from tests.harness import Cluster, Etcd, b64, background, eventually, faults, step, wait_until

KEYS = 400
# Each service's part of a file begins with it.
MAGIC = b"QRTESNP1"
# Longer than the backup takes.
LEASE_S = 20


def keys(etcd):
    """With their versions and revisions."""
    return etcd.call("kv/range", **Etcd.range_of("keys/"))["kvs"]


def back_up_under_writes(cluster, file):
    def write_pairs(write):
        """A state that mixes two moments has numbers that do not fit together."""
        for number in itertools.takewhile(lambda _: not stopping.wait(0.002), itertools.count(1)):
            write("first", b"%d" % number)
            write("second", b"%d" % number)

    stopping, etcd, nightly = threading.Event(), cluster.admin.etcd(), cluster.add_user("nightly", "backup")
    with cluster.admin.zookeeper() as client:
        for name in ("first", "second", "kept", "mine"):
            client.create(name, b"0", ephemeral=name == "mine")
        writers = [background(write_pairs, write) for write in (client.set, cluster.admin.etcd(3).put)]
        wait_until("writes to both", lambda: int(client.get("second")[0]) > 20 and int(etcd.get("second") or 0) > 20)
        etcd.put("leased", "x", lease=etcd.call("lease/grant", TTL=LEASE_S)["ID"])
        saved = nightly.through(cluster[2]).json(f"backup --to {file} --unencrypted-secrets")
        stopping.set()
        for writer in writers:
            writer.result()
    return saved


@pytest.mark.slow
def test_a_new_cluster_has_znodes_keys_users_and_leases_as_they_were(tmp_path):
    with step("the backup"), Cluster() as old:
        # This makes its terms higher than those with which a new cluster begins.
        for fault in faults.in_turn(2):
            with fault(old.leader("kv")):
                old.leader("kv")
        old.wait_until_healthy()
        etcd = old.admin.etcd()
        for number in range(KEYS):
            etcd.put(f"keys/{number * 7 % KEYS:03}", f"value {number}")
        etcd.call("kv/deleterange", key=b64("keys/007"))
        etcd.call("auth/user/add", name="ann", password="secret")
        expected, saved = keys(etcd), back_up_under_writes(old, tmp_path / "backup")
        assert len(expected) == KEYS - 1 and saved["keys"] >= KEYS and saved["znodes"] > 4
        restored = old.admin.json(f"restore --from {tmp_path}/backup --to n1 n2 n3")
        assert restored["backup_revision"] == saved["revision"] and restored["founded"]["keys"] == saved["keys"]
    with step("the restore"), Cluster(0) as new:
        new.init(f"--from {tmp_path}/backup")
        new.wait_for_members()
        etcd = new.admin.etcd()
        assert eventually(lambda: etcd.get("leased")), "a lease has its full time from the restore on"
        assert etcd.put("after", "x") > saved["revision"] + 1_000_000_000
        assert etcd.call("auth/user/list")["users"] == ["ann"]
        for node in (new[1], new.join(), new.join()):
            with new.admin.etcd(node) as etcd, new.admin.zookeeper(node) as client:
                assert keys(etcd) == expected
                assert client.exists("kept") and not client.exists("mine")
                for first, second in ((etcd.get("first"), etcd.get("second")), (client.get("first")[0], client.get("second")[0])):
                    assert int(first) - int(second) in (0, 1) and int(first) > 10
        wait_until("the end of the lease, under a lower term", lambda: not etcd.get("leased"))


def test_a_file_that_was_cut_or_extended_is_refused():
    with Cluster(1) as cluster:
        admin = cluster.admin
        admin.shell("quorate kv put key value; quorate zk create /znode value; quorate backup --to whole --unencrypted-secrets")
        whole = (admin.home / "whole").read_bytes()
        keys_at, znodes_at = (it.start() for it in re.finditer(MAGIC, whole))
        keys_twice = whole[:znodes_at] + whole[keys_at:]
        for content in (whole[:keys_at], whole[:znodes_at], whole[: znodes_at + 200], whole[:-1], whole + b"x", keys_twice):
            (admin.home / "bad").write_bytes(content)
            admin.fails("quorate restore --from bad --to never", "truncated, damaged", code=65)
            assert not (admin.home / "never").exists()
