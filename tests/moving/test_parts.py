"""One application's znodes or keys move into a cluster that serves others, and out again."""

import signal
import time

import pytest
from kazoo.exceptions import NoAuthError, OperationTimeoutError
from kazoo.security import make_acl

from tests.harness import Cluster, LocalCluster, Refused, Unknown, User, b64, faults, step, tools, wait_until
from tests.zookeeper.apache import Apache

from .originals import apache_from, real_etcd


@pytest.fixture(scope="module")
def shared():
    with Cluster() as cluster:
        yield cluster


@pytest.mark.needs(tools.ZKCLI)
def test_a_subtree_moves_in_from_zookeeper_and_back(shared, tmp_path):
    app = shared.add_user("queue", "zookeeper:/queue")
    with Apache() as source, User().zookeeper(source.host) as old, shared.admin.zookeeper() as neighbour:
        neighbour.create("/held", ephemeral=True)
        old.create("/unrelated")
        names = [old.create("/old/jobs/n-", b"job", sequence=True, makepath=True) for _ in range(5)]
        old.delete(names[-1])
        old.create("/old/lock", ephemeral=True)
        old.create("/old/secret", acl=[make_acl("ip", "10.1.1.1", all=True), make_acl("world", "anyone", read=True)])
        before = old.set("/old/jobs", b"seen")
        command = f"quorate import zookeeper --live {source.host} --discard-ttls --znode /old --as /queue"
        shared.admin.fails(f"{command} --map-acl ip:10.1.1.1=nobody", "x509:CN=nobody,O=Quorate, and no user", code=1)
        app.fails(f"{command} --keep-acls", "admin")
        for _ in range(2):
            assert "7 znodes into /queue, and left out 1 ephemeral" in shared.admin.shell(f"{command} --map-acl ip:10.1.1.1=queue")
        shared.admin.fails(f"quorate import zookeeper --from {source.data} --znode /unrelated --as /queue", "is not empty", code=1)
        assert neighbour.exists("/held") and not neighbour.exists("/unrelated")
        with pytest.raises(NoAuthError):
            neighbour.set("/queue/secret", b"")
    with app.zookeeper() as new:
        assert new.get("/queue/jobs") == (b"seen", before)
        new.set("/queue/secret", b"mine")
        name, created = new.create("/queue/jobs/n-", sequence=True, include_data=True)
        assert name.endswith("05") and created.czxid > before.mzxid
    shared.quorate(f"export zookeeper --znode /queue --to {tmp_path}/export --target-has x509")
    shared.admin.fails(f"quorate export zookeeper --znode /queue --to {tmp_path}/export", "is not empty")
    with apache_from(tmp_path / "export") as back, User().zookeeper(back.host) as old:
        assert sorted(old.get_children("/")) == ["queue", "zookeeper"] and old.get("/queue/jobs")[1].version == 1
        name, later = old.create("/queue/jobs/n-", sequence=True, include_data=True)
        assert name.endswith("06") and later.czxid > created.czxid


@pytest.mark.needs(tools.ETCD, tools.ETCDCTL)
def test_a_prefix_moves_in_from_etcd_and_back(shared, tmp_path):
    app = shared.add_user("app", "etcd:/app/")
    with real_etcd(tmp_path / "old") as source, User().etcd(source) as old:
        lease = old.call("lease/grant", TTL=900)["ID"]
        old.put("/old/lock", "me", lease=lease)
        old.put("/unrelated", "")
        seen = max(old.put("/old/a", str(number)) for number in range(50))
        shared.admin.shell(f"env -i etcdctl --endpoints {source} snapshot save {tmp_path}/old.db")
        for where in (f"--live {source}", f"--from {tmp_path}/old.db"):
            done = shared.admin.run(f"quorate import etcd {where} --prefix /old/ --as /app/", 0)
            assert "2 keys into /app/, 1 with leases" in done.stdout
    with app.etcd() as new:
        assert new.get_prefix("/app/") == {"/app/a": "49", "/app/lock": "me"}
        with pytest.raises(Refused, match="compacted"):
            new.get("/app/a", revision=seen)
        latest = new.put("/app/b", "new")
        assert latest > seen
    assert "Largest etcd prefixes: /app/" in wait_until("the prefix in `status`", lambda: "prefixes" in (it := shared.quorate("status")) and it)
    shared.quorate(f"export etcd --prefix /app/ --to {tmp_path}/new.db")
    with real_etcd(tmp_path / "back", tmp_path / "new.db") as back, User().etcd(back) as old:
        assert old.get_prefix("/") == {"/app/a": "49", "/app/b": "new", "/app/lock": "me"}
        assert old.put("/app/a", "back") > latest
        assert int(old.call("lease/timetolive", ID=lease)["TTL"]) > 0


def test_a_subtree_moves_into_a_cluster_without_users(shared):
    with shared.admin.zookeeper() as zk:
        zk.create("/open", b"data")
    with LocalCluster(1) as cluster:
        shared.quorate(f"export zookeeper --znode /open --to {cluster.dir}/export")
        cluster.quorate(f"import zookeeper --from {cluster.dir}/export --znode /open")
        assert cluster.quorate("zk get /open").strip() == "data"


def test_a_restored_queue_keeps_its_counter_and_tells_its_watchers(shared, tmp_path):
    (tmp_path / "password").write_text("a password")
    repository = f"--repository {tmp_path}/repository --password-file {tmp_path}/password"
    with shared.admin.zookeeper() as zk:
        names = [zk.create("/restored/job-", sequence=True, makepath=True) for _ in range(5)]
        zk.delete(names[0])
        shared.quorate(f"backup {repository}")
        zk.delete("/restored", recursive=True)
        events = []
        zk.exists("/restored", watch=events.append)
        shared.quorate(f"restore {repository} --znode /restored")
        assert zk.create("/restored/job-", sequence=True) > names[-1]
        wait_until("the watch's event", lambda: events)


@pytest.fixture(scope="module", params=[20_000, pytest.param(1_000_000, marks=pytest.mark.long)])
def large(request):
    """The two commands that import many items, and their number."""
    with LocalCluster(1) as source:
        source.quorate(f"bench zk --keys {request.param} --reads 100 --duration 1 --warmup 0")
        with source.admin.etcd() as etcd:
            for first in range(0, request.param, 125):
                etcd.call("kv/txn", success=[{"request_put": {"key": b64(f"/many/{it}"), "value": b64("v" * 100)}} for it in range(first, first + 125)])
        source.quorate(f"export zookeeper --znode /quorate-bench --to {source.dir}/tree")
        source.quorate(f"export etcd --prefix /many/ --to {source.dir}/etcd.db")
        source.down()
        yield {
            "zookeeper": f"quorate import zookeeper --from {source.dir}/tree --znode /quorate-bench --as /large",
            "etcd": f"quorate import etcd --from {source.dir}/etcd.db --prefix /many/ --as /large/ --discard-history",
        }, request.param


def items_in(cluster, service):
    """Fails with a retryable error while the import is unfinished."""
    if service == "zookeeper":
        with cluster.admin.zookeeper() as zk:
            stat = zk.exists("/large")
            return stat.numChildren if stat else 0
    with cluster.admin.etcd() as etcd:
        return int(etcd.call("kv/range", **etcd.range_of("/large/"), count_only=True).get("count", 0))


def importing(cluster, service):
    status = cluster.any.status()
    return (status["kv"] if service == "etcd" else status).get("importing")


def pause_behind_the_fence(cluster, service, process):
    """The command is stopped during each look, so that it cannot end meanwhile."""
    while not importing(cluster, service):
        assert process.poll() is None, "the import has ended before it could be stopped"
        process.send_signal(signal.SIGCONT)
        time.sleep(0.02)
        process.send_signal(signal.SIGSTOP)


def interrupted(cluster, service, command):
    with cluster.admin.spawn(command) as process:
        try:
            pause_behind_the_fence(cluster, service, process)
        finally:
            process.kill()


def test_a_value_that_is_replaced_during_an_import_stops_its_last_step(large):
    with LocalCluster(1) as cluster, cluster.admin.etcd() as etcd:
        command, revision = large[0]["etcd"].removesuffix(" --discard-history"), etcd.put("/shop/config", "good")
        with cluster.admin.spawn(command) as process:
            pause_behind_the_fence(cluster, "etcd", process)
            etcd.put("/shop/config", "bad")
            process.send_signal(signal.SIGCONT)
            output, _ = process.communicate()
        assert process.returncode == 1 and "such as /shop/config" in output and "stays unfinished" in output, output
        cluster.admin.fails(f"{command} --abort", "such as /shop/config", code=1)
        cluster.admin.fails(f"quorate export etcd --prefix /large/ --to {cluster.dir}/early.db", "is unfinished", code=1)
        assert etcd.get("/shop/config", revision=revision) == "good"
        cluster.admin.shell(f"{command} --discard-history")
        assert items_in(cluster, "etcd") == large[1]


@pytest.mark.parametrize("fault", [faults.cut, pytest.param(faults.killed, marks=pytest.mark.long)])
@pytest.mark.parametrize(("service", "group"), [("zookeeper", "coordination"), ("etcd", "kv")])
def test_an_interrupted_import_is_aborted_or_finished(cluster, large, service, group, fault):
    command, count = large[0][service], large[1]
    step("too large")
    key = "zookeeper.data_bytes_max" if service == "zookeeper" else "etcd.data_memory_bytes"
    cluster.quorate(f"config set {key} 2M")
    wait_until("the limit", lambda: any(it["service"] == service and it["limit"] == 2 << 20 for it in cluster.any.status()["budgets"]))
    cluster.admin.fails(command, "room", code=1)
    cluster.quorate(f"config unset {key}")
    wait_until("room", lambda: all(it["free_bytes"] > 4 << 20 for node in cluster for it in node.status()["capacities"]))
    step("aborted")
    interrupted(cluster, service, command)
    with pytest.raises((OperationTimeoutError, Refused, Unknown)):
        items_in(cluster, service)
    assert "import_unfinished" in cluster.findings()
    for _ in range(2):
        cluster.admin.shell(f"{command} --abort")
    assert items_in(cluster, service) == 0
    step("finished without the leader")
    interrupted(cluster, service, command)
    with cluster.admin.spawn(command) as process, fault(cluster.leader(group)):
        output, _ = process.communicate()
        assert process.returncode == 0, output
        assert items_in(cluster, service) == count


@pytest.mark.timed
@pytest.mark.parametrize("service", ["zookeeper", "etcd"])
def test_a_neighbour_writes_during_an_import(cluster, large, service):
    command, count = large[0][service], large[1]
    waits, began = [], time.monotonic()
    with cluster.admin.zookeeper() as zk, cluster.admin.etcd() as etcd, cluster.admin.spawn(command) as process:
        zk.create("/neighbour")
        while process.poll() is None:
            sent = time.monotonic()
            _ = zk.set("/neighbour", b"1") if service == "zookeeper" else etcd.put("/neighbour", "1")
            waits.append(time.monotonic() - sent)
            time.sleep(0.005)
    assert process.returncode == 0 and items_in(cluster, service) == count
    print(f"{count} items in {time.monotonic() - began:.1f} s; the neighbour's p99 is {1000 * sorted(waits)[len(waits) * 99 // 100]:.0f} ms")
