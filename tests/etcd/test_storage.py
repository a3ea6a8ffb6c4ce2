"""The store's files: old versions on disk, snapshots that etcd continues from, and imports of etcd's own files.

An import writes directories for `quorate up`, so that is what serves them.
"""

import contextlib
import json
import random
import shutil
import zlib
from pathlib import Path

import pytest

from tests.harness import MIB, QUORATE, Cluster, LocalCluster, b64, background, eventually, run, step, wait_until
from tests.zookeeper.million import check_memory_and_restart

from .reference import DEBIAN, NEWEST, THREADS, Ctl, member_flags, needs_debian, needs_newest, real_etcd

# Together, they are more than a snapshot sorts in memory at once.
BULK_KEYS, BULK_BYTES = 12_000, 2_000
# A revision that `write_history` does not compact.
PAST = 40
ROOT = "root:secret"
pytestmark = pytest.mark.first


def put_all(user, node, keys, value):
    with user.etcd(node) as gateway:
        for first in range(0, len(keys), 125):
            gateway.call("kv/txn", success=[{"request_put": {"key": b64(key), "value": b64(value)}} for key in keys[first : first + 125]])


def put_leased(ctl, ttl):
    lease = ctl(f"lease grant {ttl}").split()[1]
    ctl(f"put leased/{ttl} x --lease {lease}")


def leases_of(ctl):
    return sorted(ctl("lease list").splitlines()[1:])


def write_history(ctl):
    with ctl.user.etcd(ctl.endpoints[0]) as gateway:
        for number in range(60):
            gateway.put(f"k/{number % 20:02}", f"value {number}")
        gateway.put("large", "y" * 100_000)
    ctl("del --prefix k/1")
    ctl("txn", "\nput t/1 one\nput t/2 two\ndel k/00\n\n\n")
    put_leased(ctl, 1000)
    put_leased(ctl, 2000)
    for command in ["put k/10 again", "role add reader", "role grant-permission reader read --prefix k/", "user add ann:pw", "user grant-role ann reader",
                    f"user add {ROOT}", "user grant-role root root", f"compaction {PAST - 5}", *(f"put late {it}" for it in range(5)), "del late"]:
        ctl(command)


def state_of(ctl):
    """What a client sees, now and in the past."""
    revision = ctl.json("get none")["header"]["revision"]
    state = {"revision": revision} | {command: ctl(command) for command in ("user list", "role list", "user get ann", "role get reader")}
    for past in (0, PAST, PAST + 20, revision - 3):
        reply = ctl.json(f"get --prefix '' --rev {past}")
        state[f"at {past}"] = reply["count"], [it | {"value": zlib.crc32(it.get("value", "").encode())} for it in reply["kvs"]]
    for lease in leases_of(ctl):
        reply = ctl.json(f"lease timetolive {lease} --keys")
        state[f"lease {lease}"] = reply["id"], reply["granted-ttl"], reply["keys"]
    assert "Error: etcdserver: mvcc: required revision has been compacted" in ctl.run(f"get k/00 --rev {PAST - 10}").stderr
    return state


def check_state(ctl, expected):
    found = state_of(ctl)
    assert not [f"{name}: {found.get(name)!s:.300} instead of {expected.get(name)!s:.300}" for name in found | expected if found.get(name) != expected.get(name)]


def check_passwords(ctl):
    ctl("auth enable")
    ctl.but(login="ann:pw")("get k/10")
    assert "invalid user ID or password" in ctl.but(login="ann:wrong").run("get k/10").stderr
    ctl.but(login=ROOT)("auth disable")


def import_etcd(source, *flags, code=0):
    return run(QUORATE, "import", "etcd", "--from", source, *flags, code=code)


@pytest.mark.parametrize(("programs", "keys"), [
    pytest.param(DEBIAN, 500, id="small", marks=needs_debian),
    pytest.param(DEBIAN, BULK_KEYS, id="debian", marks=[needs_debian, pytest.mark.release]),
    pytest.param(NEWEST, BULK_KEYS, id="newest", marks=[needs_newest, pytest.mark.long]),
])
@pytest.mark.slow
def test_etcd_continues_from_our_snapshot_and_we_from_its(programs, keys, tmp_path):
    ours, cut, theirs = tmp_path / "ours.db", tmp_path / "cut.db", tmp_path / "theirs.db"
    with step("all nodes give the same snapshot"), Cluster(config=THREADS) as cluster:
        ctl = Ctl.of(programs, cluster)
        write_history(ctl)
        put_all(cluster.admin, 1, [f"bulk/{number:06}" for number in range(keys)], random.randbytes(BULK_BYTES))
        ctl("put k/19 last")
        state, hashes = state_of(ctl), set()
        for endpoint in ctl.endpoints:
            ctl.but(endpoints=[endpoint])(f"snapshot save {ours}")
            status = json.loads(run(programs.etcdutl, "snapshot", "status", ours, "-w", "json").stdout)
            assert ours.stat().st_size % 512 == 32 and status["revision"] == state["revision"] and status["totalKey"] > keys
            hashes.add(status["hash"])
        assert len(hashes) == 1

    with step("a snapshot that is cut short is refused"):
        cut.write_bytes(ours.read_bytes()[:-5000])
        assert "missing hash" in run(programs.etcdutl, "snapshot", "restore", cut, "--data-dir", tmp_path / "none", code=1).stderr
        import_etcd(cut, code=65)

    run(programs.etcdutl, "snapshot", "restore", ours, *member_flags(tmp_path))
    with step("etcd continues"), real_etcd(programs, tmp_path) as ctl:
        check_state(ctl, state)
        check_passwords(ctl)
        assert ctl.json("put goes on")["header"]["revision"] == state["revision"] + 1
        ctl(f"lease revoke {leases_of(ctl)[0]}")
        assert ctl.json("get --prefix leased/")["count"] == 1
        state = state_of(ctl)
        ctl(f"snapshot save {theirs}")

    imported = LocalCluster(config=THREADS)
    import_etcd(theirs, "--to", *(imported.data_dir / name for name in ("n1", "n2", "n3")))
    with step("we continue"), imported:
        ctl = Ctl.of(programs, imported)
        check_state(ctl, state)
        check_passwords(ctl)
        ctl(f"compaction {state['revision'] - 1}")
        ctl.check_hashes()


@needs_debian
def test_an_import_replays_the_log_of_a_killed_etcd(tmp_path):
    member = tmp_path / "n1"
    with real_etcd(DEBIAN, tmp_path, flags="--backend-batch-interval=1h --backend-batch-limit=1000000 --bcrypt-cost=4") as ctl:
        write_history(ctl)
        ctl("role grant-permission reader readwrite mine/ --prefix")
        # etcd writes its database when users change. From here on, only its log has the writes, including the refused one.
        ctl("auth enable")
        ann, root = ctl.but(login="ann:pw"), ctl.but(login=ROOT)
        ann("put mine/1 ann")
        assert "permission denied" in ann.run("put k/11 ann").stderr
        for number in range(20):
            root(f"put k/{number:02} late")
        root("del --prefix k/1")
        root("txn", "\nput t/3 three\ndel t/1\n\n\n")
        put_leased(root, 3000)
        root(f"lease revoke {leases_of(root)[0]}")
        assert "a running etcd" in import_etcd(member, code=65).stderr
    with step("a database without its log is refused"):
        import_etcd(shutil.copy(member / "member/snap/db", tmp_path), code=65)
    cluster = LocalCluster(1)
    assert "that only the log has" in " ".join(import_etcd(member, "--to", cluster.data_dir / "n1").stdout.split())
    with real_etcd(DEBIAN, tmp_path) as theirs, cluster:
        ours = Ctl.of(DEBIAN, cluster).but(login=ROOT)
        check_state(ours, state_of(theirs.but(login=ROOT)))
        check_passwords(ours)


def archived_bytes(node):
    """The size of the node's files from `O_TMPFILE`, which Linux shows as `#INODE`."""
    size = 0
    for file in Path(f"/proc/{node.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            size += file.stat().st_size if file.readlink().name.startswith("#") else 0
    return size


@pytest.mark.parametrize("voters", [1, pytest.param(3, marks=pytest.mark.long)])
@pytest.mark.slow
def test_old_versions_are_read_from_disk(voters):
    """KV-1, KV-6"""
    # 80 MiB in all, which is enough to cause a snapshot.
    revisions = range(2, 1282)

    def read_back():
        wait_until("the history on disk", lambda: archived_bytes(node) >= 70 * MIB)
        assert not [it for it in revisions[::-7] if gateway.get("key", revision=it) != f"{it:8}" * 8192]

    with Cluster(voters, init="--services etcd") as cluster, cluster.add_user("app", "etcd").etcd(1) as gateway:
        node = cluster[1]
        for revision in revisions:
            gateway.put("key", f"{revision:8}" * 8192)
        read_back()
        with step("a restart rebuilds the files"):
            wait_until("a snapshot", lambda: node.status()["snapshot_bytes"] > 32 * MIB)
            node.kill()
            node.start()
            eventually(lambda: gateway.get("key"))
            read_back()
        with step("compaction frees the disk space"):
            gateway.call("kv/compaction", revision=revisions[-1], physical=True)
            wait_until("the deletion of all full files", lambda: archived_bytes(node) < 32 * MIB)


@pytest.mark.timed
@pytest.mark.release
def test_a_million_keys_take_little_memory_and_load_quickly(scaled):
    keys = [f"key/{number:016}" for number in range(scaled(1_000_000))]

    def fill():
        quarters = [keys[len(keys) * it // 4 : len(keys) * (it + 1) // 4] for it in range(4)]
        for writer in [background(put_all, cluster.admin, cluster.leader("kv"), quarter, "v" * 100) for quarter in quarters]:
            writer.result()

    def check_serves(node):
        with cluster.admin.etcd(node) as gateway:
            assert int(gateway.call("kv/range", **gateway.range_of("key/"), count_only=True)["count"]) == len(keys)

    with Cluster(on_disk=True, compare_digests=False) as cluster:
        check_memory_and_restart(cluster, len(keys), 280, fill, check_serves)
