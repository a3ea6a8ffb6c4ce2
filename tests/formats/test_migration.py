"""`quorate migrate` on the frozen directories below level 14. `cargo test` reads the data of the single nodes among them."""

import gzip
import json
import shutil
import signal
import time

import pytest

from tests.files.namespace import page_files, size_of
from tests.harness import QUORATE, ROOT, Cluster, eventually, expect_error, run, step, tools, wait_until
from tests.redis.chains import instances, retry, wait_for_chain
from tests.redis.dataset import send
from tests.upgrade.builds import LATEST

from .fixtures import RELEASES, unpack
from .frozen_cluster import CLUSTERS, check_reads, host_administrator, unpack_nodes, wait_until_thawed
from .old_cluster import REDIS_READS, FrozenNotes

FIXTURES = ROOT / "crates/quorate/tests"
# The whole snapshot of the frozen namespace is larger.
CHECKPOINT_BYTES_MAX = 64_000


def level_of(packed):
    return int(gzip.decompress(file.read_bytes())) if (file := packed / "level.gz").exists() else 1


DATA_DIRS = [it.parent for it in FIXTURES.glob("*formats/*/n[0-9]/**/identity.json.gz") if it.parent.name in ("n1", "n2", "data")]
OLD = sorted(it for it in DATA_DIRS if level_of(it) < 14)


def contents(directory):
    return {str(it.relative_to(directory)): it.is_file() and it.read_bytes() for it in directory.rglob("*")}


def snapshot_bytes(node):
    return size_of(sorted(node.data_dir.glob("log/snapshot-5-*.snap"), key=lambda it: int(it.name.split("-")[2]))[-1:])


def migrate(node):
    return run(QUORATE, "migrate", "--config", node.config_file).stdout


@pytest.fixture(params=OLD, ids=lambda it: str(it.relative_to(FIXTURES)))
def old(request, tmp_path):
    unpack(request.param, tmp_path / "data")
    return tmp_path / "data"


def test_serve_changes_nothing_and_names_the_step(old):
    node = json.loads((old / "identity.json").read_text())["node"]
    config = old.with_name("serve.toml")
    config.write_text(f'node = {node}\ndata_dir = "{old}"\nmembers = [{{ id = {node}, member = "127.0.0.1:7400", zookeeper = "127.0.0.1:2181", admin = "127.0.0.1:8080" }}]\n')
    before = contents(old)
    for flags in ([], ["--check"]):
        assert "run `quorate migrate`" in run(QUORATE, "serve", "--config", config, *flags, code=74).stderr
        assert contents(old) == before
    run(QUORATE, "migrate", "--config", config)
    run(QUORATE, "serve", "--check", "--config", config)


@pytest.mark.needs(tools.STRACE)
def test_a_killed_migration_is_repeated(old):
    def data():
        return {name: it for name, it in contents(old).items() if name != "lock" and not name.endswith(".aside")}

    before = data()
    after = before | {"level": b"14 migrated\n"}
    # The command writes its pid and the new file, syncs and renames that, and syncs the directory.
    for calls, number, expected in [("write", 1, before), ("write", 2, before), ("/sync", 1, before), ("/^rename", 1, before), ("/sync", 2, after)]:
        run("strace", "-o", "/dev/null", "-e", f"inject={calls}:signal=KILL:when={number}", QUORATE, "migrate", old, code=-signal.SIGKILL)
        assert data() == expected, (calls, number)
    assert "nothing was changed" in run(QUORATE, "migrate", old).stdout
    assert data() == after


def wait_for_nodes(cluster, *started):
    """The host's administrator has no access key, so it takes that of `app`."""
    wait_until_thawed(cluster, *started)
    app = json.loads((cluster.admin.home / "app.json").read_text())
    cluster.admin = cluster.admin.but(s3_key=(app["access_key"], app["secret_key"]))


def check_data(cluster, reads, notes):
    cluster.wait_until_healthy()
    wait_for_chain(cluster)
    for node in cluster:
        notes.verify(node)
        assert send(node, REDIS_READS) == reads["redis"].encode("latin-1")
        assert not any(group["failures"] for group in node.groups().values())


@pytest.mark.parametrize("first", ["complete", "ahead"])
def test_three_nodes_with_different_logs_keep_every_acknowledged_write(first):
    """The first two nodes decide whether the uncommitted put stays. The harness compares the digests at the end."""
    with Cluster(0, hosts=False) as cluster:
        reads = unpack_nodes(cluster, CLUSTERS / "7b20208")
        notes, lagging, is_kept = FrozenNotes(cluster), cluster[reads["lagging"]], first == "ahead"
        assert all(snapshot_bytes(node) > CHECKPOINT_BYTES_MAX and "from level 4 to 14" in migrate(node) for node in cluster)
        with step("a majority starts, and then the third node"):
            for node in (cluster[reads[first]], lagging):
                node.spawn()
            wait_for_nodes(cluster, cluster[reads[first]], lagging)
            assert eventually(lambda: cluster.admin.etcd(lagging).get_prefix("uncommitted")) == ({"uncommitted": "x"} if is_kept else {})
            assert "in use by process" in run(QUORATE, "migrate", lagging.dir, code=74).stderr
            cluster.start()
            check_data(cluster, reads, notes)
            for _, request, answer in reads["nodes"]:
                if request.startswith("kv get"):
                    answer[0]["revision"] += is_kept
            check_reads(lagging, reads["nodes"])
            assert {cluster.admin.etcd(node).get("uncommitted", serializable=True) for node in cluster} == {"x" if is_kept else None}
        with step("the hold lasts until the upgrade is finished"):
            assert {node.status()["cluster_level"] for node in cluster} == {14}
            eventually(lambda: cluster.quorate("upgrade --finish"))
            wait_until("the new level", lambda: all(it["cluster_level"] == it["build_level"] for it in (node.status() for node in cluster)))
        with step("new data lives beside the old, also after a kill"):
            eventually(lambda: cluster.quorate("redis create wide --maxmemory 16M --shards 2"))
            client = cluster.add_user("wide-app", "redis@wide").redis(cluster[1], "wide")
            assert not retry(client.exists, "old_text") and all(retry(client.set, number, "new") for number in range(20))
            notes.grow(10)
            cluster.kill()
            assert all("nothing was changed" in migrate(node) for node in cluster)
            cluster.start()
            check_data(cluster, reads, notes)
            assert list(instances(cluster)) == ["default", "wide"] and {retry(client.get, number) for number in range(20)} == {b"new"}


@pytest.mark.slow
def test_kills_while_the_namespace_moves_into_page_files_lose_nothing_and_a_new_node_joins():
    def wait_for_a_write_of_pages():
        began = time.time()
        while time.time() < began + 3 and sizes == [size_of(page_files(node)) for node in cluster]:
            time.sleep(0.002)

    with Cluster(0, hosts=False) as cluster:
        reads = unpack_nodes(cluster, CLUSTERS / "7b20208")
        notes = FrozenNotes(cluster)
        for node in cluster:
            migrate(node)
        # Each round ends soon after a node has written pages, and later than the round before.
        for number in range(6):
            sizes = [size_of(page_files(node)) for node in cluster]
            for node in cluster:
                node.spawn()
            wait_for_a_write_of_pages()
            time.sleep(0.001 * 4**number)
            cluster.kill()
        for node in cluster:
            shutil.rmtree(node.dir / "local", ignore_errors=True)
            node.spawn()
        wait_for_nodes(cluster, *cluster)
        notes.grow(10)
        wait_until("a checkpoint on every node", lambda: all(0 < snapshot_bytes(it) <= CHECKPOINT_BYTES_MAX < size_of(page_files(it)) for it in cluster))
        check_data(cluster, reads, notes)
        cluster.quorate("config set voters 5")
        new = cluster.new_node()
        new.port_offset = max(reads["offsets"]) + 1
        notes.verify(cluster.join(node=new))


@pytest.mark.long
@pytest.mark.needs(LATEST)
def test_nodes_of_an_earlier_release_take_no_part():
    with Cluster(0, hosts=False) as cluster:
        reads = unpack_nodes(cluster, CLUSTERS / "7b20208")
        forgotten = cluster[reads["ahead"]]
        forgotten.binary, forgotten.faults = LATEST.path, ["not migrated"]
        for node in (migrated := cluster.others(forgotten)):
            migrate(node)
        for node in cluster:
            node.spawn()
        wait_for_nodes(cluster, *migrated)
        wait_until("the refusals", lambda: "speaks version" in forgotten.log.read() and all("runs an earlier release" in it.log.read() for it in migrated))
        with step("the others serve without the member"):
            assert eventually(lambda: send(migrated[0], ["SET new x", *REDIS_READS])) == b"+OK\r\n" + reads["redis"].encode("latin-1")
            FrozenNotes(cluster).grow(10)
            eventually(lambda: cluster.admin.etcd(migrated[0]).put("new", "x"))
            assert all(forgotten.id not in node.status()["hears"] for node in migrated)
        with step("it catches up once it is migrated"):
            forgotten.kill()
            forgotten.binary, forgotten.faults = QUORATE, []
            assert "from level 4" in migrate(forgotten)
            forgotten.start()
            cluster.wait_until_healthy()
            assert cluster.admin.etcd(forgotten).get("new") == "x"
        with step("a worker is refused"):
            worker = cluster.new_node()
            worker.binary, worker.port_offset = LATEST.path, max(reads["offsets"]) + 1
            run(worker.binary, "join", cluster.invite("--role worker"), "--dir", worker.dir, "--advertise", worker.host.address, "--port-offset", worker.port_offset, "--no-start")
            cluster.nodes.append(worker)
            worker.spawn()
            wait_until("the worker's refusal", lambda: "its build is too old" in worker.log.read())
            cluster.forget(worker)


def test_the_minimums_that_an_old_init_wrote_follow_the_voters():
    def minimums():
        return {int(cluster.quorate("config get files.min_replicas")), *(node.status()["redis"]["min_replicas"] for node in cluster)}

    expect_error("the cluster's time has jumped")
    with Cluster(0, hosts=False) as cluster:
        first = cluster.new_node()
        first.port_offset = 0
        unpack(RELEASES / "3a7083f/n1", first.dir)
        text = first.config_file.read_text()
        assert text.count("min_replicas = 1") == 2
        # `configure` would drop the comment that marks these lines as generated.
        first.config_file.write_text("".join(f"{key} = {it}\n" for key, it in cluster.config.items()) + text.replace("DIR", str(first.dir)))
        cluster.nodes.append(first)
        migrate(first)
        first.spawn()
        cluster.admin = host_administrator(first)
        cluster.wait_until_healthy()
        cluster.join("worker")
        cluster.join("worker")
        assert minimums() == {1}
        cluster.quorate("config set voters 3")
        wait_until("the new defaults", lambda: eventually(minimums) == {2}, 180)
