"""What a real ZooKeeper has written is imported, and both trees are compared, with their Stats and ACLs.

An import writes directories for `quorate up`, so that is what serves them.
"""

import base64
import itertools
import json
import shlex
import shutil
import signal
import threading

import pytest
from kazoo.security import make_acl, make_digest_acl

from tests.harness import QUORATE, LocalCluster, User, background, processes, run, step, tools, wait_until

from . import wire
from .apache import Apache

AUTH, AS_BOB = "--auth digest:bob:secret", [("digest", "bob:secret")]


def quorate(arguments, code=0):
    return run(QUORATE, *shlex.split(arguments), code=code)


def report_of(arguments, code=0):
    return json.loads(quorate(f"{arguments} --json", code).stdout)


def cluster_from(arguments, voters=1):
    """The cluster whose directories a command makes, and the command's report."""
    cluster = LocalCluster(voters)
    return cluster, report_of(f"{arguments} --to " + " ".join(f"{cluster.data_dir}/n{id}" for id in range(1, voters + 1)))


def differing_paths(source, cluster, code=0):
    report = report_of(f"import compare --source {source} --with {cluster[1].address('zookeeper')} {AUTH}", code)
    return [line.split(":")[0] for line in report["differences"]]


def flip_bit(file, offset):
    content = bytearray(file.read_bytes())
    content[offset] ^= 1
    file.write_bytes(content)


def fill(client, host):
    """Makes every kind of znode that an import must carry over."""
    for path, data in {"/plain": b"data", "/empty": b"", "/versions": b"0", "/numbers": b"", "/with-ephemerals/stays": b"s",
                       "/unicode-ä漢": "ä漢".encode(), "/large": bytes(range(256)) * 3000}.items():
        client.create(path, data, makepath=True)
    for number in range(25):
        client.set("/versions", b"%d" % number)
        client.create("/deep" + "/d" * number, b"%d" % number)
    bob = make_digest_acl("bob", "secret", all=True)
    client.create("/secret", b"x", acl=[bob, make_acl("ip", "127.0.0.1", read=True)])
    client.set_acls("/secret", [bob])
    for path in [client.create("/numbers/n-", sequence=True) for _ in range(12)][-5:]:
        client.delete(path)
    client.create("/with-ephemerals/mine-", ephemeral=True, sequence=True)
    with client.transaction() as transaction:
        transaction.create("/multi", b"m")
        transaction.set_data("/multi", b"m2")
    with client.transaction() as failing:
        failing.create("/never")
        failing.delete("/none")
    # kazoo has no calls for these.
    typed = ["create -c /container", "create /container/child x", "create -t 6000000 /ttl lives", "create /quota q", "setquota -n 500 /quota",
             "create /quota/a x", "quit"]
    run(tools.ZKCLI.name, "-server", host, input="\n".join(typed))


def churn(host, root, count):
    """Creates, changes and deletes with many requests in flight, so that snapshots see every stage."""
    with User().zookeeper(host) as client:
        pending = [client.create_async(root)]
        for number in range(count):
            path = f"{root}/{number:06}"
            pending.append(client.create_async(path, b"x" * (number % 90)))
            if number % 3 == 0:
                pending.append(client.set_async(path, b"changed"))
            if number % 5 == 0:
                pending += [client.delete_async(path), client.create_async(path, b"again"), client.create_async(f"{path}/below")]
            if number % 7 == 0:
                pending.append(client.create_async(f"{root}/s-", ephemeral=number % 2 == 0, sequence=True))
            while len(pending) > (200 if number + 1 < count else 0):
                pending.pop(0).get()


def import_after_a_kill(source, znodes):
    # The session must outlast the comparison, because its end changes the parent of its ephemeral znode.
    with User().zookeeper(source.host, auth_data=AS_BOB) as owner:
        fill(owner, source.host)
        for writer in [background(churn, source.host, f"/churn-{number}", znodes // 3) for number in range(3)]:
            writer.result()
        seen, session = owner.last_zxid, owner.client_id
        assert len(list(source.data.glob("version-2/snapshot.*"))) > 2, "the server took no snapshots while it was filled"
        source.kill()
        cluster, report = cluster_from(f"import zookeeper --from {source.data}", voters=3)
        assert report["ephemerals_dropped"] >= 1 and report["restricted"] >= 1 and report["containers"] == report["ttl"] == report["quotas"] == 1
        founded = int(report["founded"]["zxid"], 16)
        assert founded > int(report["last_zxid"], 16) >= seen
        source.start()
        assert wait_until("the owner's return", lambda: owner.client_id) == session
        with cluster, cluster.admin.zookeeper(auth_data=AS_BOB) as client:
            assert differing_paths(source.host, cluster) == []
            path, stat = client.create("/numbers/n-", sequence=True, include_data=True)
            assert path == "/numbers/n-0000000012" and stat.czxid > founded
            assert client.get("/secret")[0] == b"x"
            client.get("/zookeeper/config")
            with wire.Connection(cluster.admin, last_zxid=seen) as old_client:
                assert old_client.session


def back_up_and_restore(cluster, file):
    stop = threading.Event()

    def write_in_order():
        for number in itertools.takewhile(lambda _: not stop.is_set(), itertools.count(1)):
            client.set("/first", b"%d" % number)
            client.set("/second", b"%d" % number)

    with cluster.admin.zookeeper() as client:
        client.create("/steps/mine", ephemeral=True, makepath=True)
        client.create("/first", b"0")
        client.create("/second", b"0")
        writer = background(write_in_order)
        backup = cluster.admin.json(f"backup --to {file}")
        stop.set()
        writer.result()
        seen = client.last_zxid
    restored, report = cluster_from(f"restore --from {file}")
    assert report["backup_zxid"] == backup["zxid"] and report["dropped"]["ephemerals"] == 1
    with restored, restored.admin.zookeeper() as client:
        assert int(client.get("/first")[0]) - int(client.get("/second")[0]) in (0, 1), "the backup mixes two states"
        assert not client.exists("/steps/mine")
        assert client.create("/after", include_data=True)[1].czxid > seen
        assert set(differing_paths(cluster[1].address("zookeeper"), restored, code=1)) <= {"/", "/after", "/first", "/second", "/steps"}
    flip_bit(file, file.stat().st_size // 2)
    assert "checksum" in quorate(f"restore --from {file} --to {file}.node", code=65).stderr


@pytest.mark.needs(tools.ZKCLI)
@pytest.mark.parametrize("znodes", [1200, pytest.param(60_000, marks=pytest.mark.long)])
@pytest.mark.slow
def test_an_imported_tree_equals_its_source(tmp_path, scaled, znodes):
    """ZK-19"""
    znodes, copy, snapshot = max(1200, scaled(znodes)), tmp_path / "copy", tmp_path / "etcd.db"
    with Apache(snap_count=znodes // 4) as source:
        with step("fuzzy snapshots and the log of a killed server"):
            import_after_a_kill(source, znodes)

        with step("files are compared with the running source"), User().zookeeper(source.host) as client:
            assert client.get_children("/with-ephemerals") == ["stays"]
            assert report_of(f"import zookeeper --from {source.data} --check {source.host} {AUTH}")["differences"] == []
            processes.send(source.pids(), signal.SIGSTOP)
            shutil.copytree(source.data, copy)
            processes.send(source.pids(), signal.SIGCONT)
            client.set("/plain", b"changed")
            (difference,) = report_of(f"import zookeeper --from {copy} --check {source.host} {AUTH}", code=1)["differences"]
            assert difference.startswith("/plain: data differ")

        with step("a tree with hidden znodes is not copied"):
            assert "/secret" in quorate(f"import zookeeper --live {source.host}", code=1).stderr

        live, _ = cluster_from(f"import zookeeper --live {source.host} --discard-ttls {AUTH}")
        with live:
            with step("a running tree is copied"):
                assert differing_paths(source.host, live) == []
            with step("a backup under load holds one state"):
                back_up_and_restore(live, tmp_path / "backup")
            with live.admin.etcd() as etcd:
                etcd.put("k", "from etcd")
                lines = etcd.request("POST", "/v3/maintenance/snapshot", {}).ok().body.splitlines()
            snapshot.write_bytes(b"".join(base64.b64decode(json.loads(line)["result"].get("blob", "")) for line in lines))
            live.down()
            with step("a node's directory is not overwritten"):
                assert "is already a data directory" in quorate(f"import zookeeper --from {source.data} --to {live[1].dir}", code=74).stderr

        both, report = cluster_from(f"import zookeeper --from {copy} --etcd {snapshot}", voters=3)
        with step("ZooKeeper's files and etcd's snapshot make one cluster"), both, both.admin.etcd(2) as etcd:
            assert report["founded"]["keys"] == 1 and etcd.get("k") == "from etcd"
            assert differing_paths(source.host, both, code=1) == ["/plain"]

    with step("damage is refused with its file and byte, and nothing is written"):
        newest = max(source.data.glob("version-2/log.*"), key=lambda file: int(file.suffix[1:], 16))
        flip_bit(newest, 60)
        refusal = quorate(f"import zookeeper --from {source.data} --to {tmp_path}/none", code=65).stderr
        assert newest.name in refusal and "byte 16" in refusal and not (tmp_path / "none").exists()
