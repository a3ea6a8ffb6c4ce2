"""An import from ZooKeeper or etcd says what its source is, and refuses one that it cannot copy whole."""

import hashlib
import itertools
import struct
import threading
import zlib
from pathlib import Path

import pytest

from tests.etcd.reference import each_release, needs_debian
from tests.harness import LocalCluster, User, background, eventually, run, step, tools

from .originals import each_zookeeper, free_ports, real_etcd, real_zookeeper, running


@pytest.fixture(scope="module")
def shared():
    with LocalCluster(1) as cluster:
        yield cluster


def set_counter(snapshot, marker, created):
    """Sets the counter of the znode whose data is `marker`."""
    content = bytearray(snapshot.read_bytes())
    struct.pack_into(">i", content, content.index(marker) + len(marker) + 5 * 8 + 4, created)
    struct.pack_into(">q", content, len(content) - 13, zlib.adler32(content[:-13]))
    snapshot.write_bytes(content)


@each_zookeeper
def test_zookeeper_is_named_and_copied_with_a_large_counter(shared, tmp_path, jars, version):
    with shared.admin.zookeeper() as zk:
        zk.create(f"/queue-{version}/job", makepath=True)
        zk.set(f"/queue-{version}", b"the queue")
    shared.quorate(f"export zookeeper --znode /queue-{version} --to {tmp_path}/data")
    set_counter(next(tmp_path.glob("data/version-2/snapshot.*")), b"the queue", 1_200_000_000)
    load = f"quorate import zookeeper --znode /queue-{version} --as"
    with real_zookeeper(tmp_path / "data", jars=jars) as source:
        printed = shared.admin.run(f"{load} /live-{version} --live 127.0.0.1:1,{source}", 0).stderr
        assert f"{source}: ZooKeeper {version}" in printed and ", standalone" in printed
    assert "from a standalone server" in shared.admin.run(f"{load} /files-{version} --from {tmp_path}/data", 0).stderr
    with shared.admin.zookeeper() as zk:
        for top in (f"/live-{version}", f"/files-{version}"):
            assert zk.create(f"{top}/n-", sequence=True) == f"{top}/n-1200000000" and zk.exists(f"{top}/job")
    with step("a server that takes TTLs"), real_zookeeper(tmp_path / "data", "extendedTypesEnabled=true", jars=jars) as source:
        shared.admin.fails(f"{load} /ttls-{version} --live {source}", "extendedTypesEnabled", "--from", code=65)
        shared.admin.shell(f"{load} /ttls-{version} --live {source} --discard-ttls")


@pytest.mark.needs(tools.ZKCLI)
@pytest.mark.parametrize(("read_only", "state", "cause"), [("false", "not currently serving", "has no quorum"), ("true", "read-only", "is read-only")])
def test_a_zookeeper_that_is_cut_off_is_refused(shared, tmp_path, read_only, state, cause):
    (tmp_path / "myid").write_text("1")
    servers = [f"server.{id}=127.0.0.1:{29000 + id}:{29010 + id}" for id in (1, 2, 3)]
    with real_zookeeper(tmp_path, "initLimit=5", "syncLimit=2", *servers, f"-Dreadonlymode.enabled={read_only}", until=state) as source:
        shared.admin.fails(f"quorate import zookeeper --live {source} --to {tmp_path}/n1", cause, code=69)
    assert not (tmp_path / "n1").exists()


def test_another_product_is_refused(shared):
    shared.admin.fails(f"quorate import zookeeper --live {shared[1].address('redis')}", "does not answer `srvr`", code=69)
    shared.admin.fails(f"quorate import etcd --prefix /a/ --live {shared[1].address('zookeeper')}", "client port of a healthy etcd", code=69)


@each_release
def test_two_prefixes_of_etcd_share_their_lease(tmp_path, programs):
    version = run(programs.etcd, "--version").stdout.split()[2]
    with LocalCluster(1) as cluster, cluster.admin.etcd() as new, real_etcd(tmp_path / "old", programs=programs) as source, User().etcd(source) as old:
        lease = old.call("lease/grant", TTL=900)["ID"]
        for key in ("/service/a", "/locks/a", "/third/a"):
            old.put(key, "x", lease=lease)
        run(programs.etcdctl, "--endpoints", source, "snapshot", "save", tmp_path / "old.db")
        live, saved = (f"quorate import etcd {it} --prefix" for it in (f"--live {source}", f"--from {tmp_path}/old.db"))
        assert f"etcd {version}, leader in a cluster of 1 member" in cluster.admin.run(f"{live} /service/", 0).stderr
        assert f"a snapshot in etcd's format {version[:3]}" in cluster.admin.run(f"{saved} /locks/", 0).stderr
        cluster.admin.fails(f"{live} /third/ --as /moved/", "--leases share", "--leases renumber", code=1)
        cluster.admin.shell(f"{live} /third/ --as /moved/ --leases share && {saved} /third/ --as /copy/ --leases renumber")
        assert len(new.get_prefix("/")) == 4
        new.call("lease/revoke", ID=lease)
        (copy,) = new.call("kv/range", **new.range_of("/"))["kvs"]
        assert new.call("lease/timetolive", ID=copy["lease"])["grantedTTL"] == "900"

        with step("a source with passwords"):
            for line in ("user add root:secret", "user grant-role root root", "user add app:secret", "role add app", "user grant-role app app",
                         "role grant-permission app --prefix read /third/", "auth enable"):
                run(programs.etcdctl, "--endpoints", source, *line.split(), code=None if line.endswith("root root") else 0)
            load = f"{live} /third/ --as /secured/ --discard-history"
            for login in ("", "QUORATE_KV_USER=app:wrong"):
                cluster.admin.fails(f"{login} {load}", "QUORATE_KV_USER", code=1)
            assert "imported 1 key" in cluster.admin.shell(f"QUORATE_KV_USER=app:secret {load}")


@needs_debian
@pytest.mark.slow
def test_an_etcd_that_is_cut_off_is_refused(shared, tmp_path):
    ports = free_ports(27500, 4)
    urls = [f"http://127.0.0.1:{it}" for it in ports]

    def member(id):
        return running("etcd", "--name", id, "--data-dir", tmp_path / str(id), "--listen-client-urls", urls[id], "--advertise-client-urls", urls[id],
                       "--listen-peer-urls", urls[id + 2], "--initial-advertise-peer-urls", urls[id + 2], "--initial-cluster", f"0={urls[2]},1={urls[3]}")

    load = f"quorate import etcd --live 127.0.0.1:{ports[0]} --prefix /cut/ --discard-history"
    with member(0):
        with member(1):
            eventually(lambda: run("etcdctl", "--endpoints", urls[0], "put", "/cut/a", "1"), AssertionError)
            assert "in a cluster of 2 members" in shared.admin.run(load, 0).stderr
        eventually(lambda: shared.admin.fails(f"{load} --as /cut-off/", "has no leader", code=69), AssertionError)


@needs_debian
def test_a_prefix_that_changes_during_the_copy_is_refused(shared, tmp_path):
    stop = threading.Event()

    def write(key):
        with User().etcd(source) as etcd:
            while not stop.is_set():
                etcd.put(key, "")

    with real_etcd(tmp_path / "old") as source, User().etcd(source) as old:
        old.put("/quiet/a", "")
        old.put("/busy/a", "")
        writers = [background(write, "/busy/a") for _ in range(3)]
        load, names = f"quorate import etcd --live {source} --discard-history --prefix", itertools.count()
        try:
            eventually(lambda: shared.admin.fails(f"{load} /busy/ --as /busy-{next(names)}/", "keys changed meanwhile", code=65), AssertionError)
            shared.admin.shell(f"{load} /quiet/")
        finally:
            stop.set()
            for writer in writers:
                writer.result()


def test_a_bumped_revision_is_imported_and_an_unknown_format_is_not(shared, tmp_path):
    """etcd 3.7.3 wrote the file, after two puts and `etcdutl snapshot restore --bump-revision 1000 --mark-compacted`."""
    bumped = Path(__file__).with_name("bumped.db")
    report = shared.admin.json(f"import etcd --from {bumped}")
    assert (report["keys"], report["revision"], report["compacted"]) == (2, 1003, 1003)
    newer = bumped.read_bytes()[:-32].replace(b"3.7.0", b"3.8.0")
    (tmp_path / "newer.db").write_bytes(newer + hashlib.sha256(newer).digest())
    shared.admin.fails(f"quorate import etcd --from {tmp_path}/newer.db", "cannot import: etcd's format 3.8.0", code=65)
