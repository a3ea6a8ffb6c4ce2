"""An export starts the original with its default settings and its own Unix user, or says what to set. We import it too."""

import json
import shutil
from pathlib import Path

import pytest
from kazoo.security import make_acl

from tests.etcd.reference import Programs, each_release
from tests.harness import QUORATE, Cluster, LocalCluster, User, b64, eventually, run, step, tools
from tests.manual.pages import BLOCK, DOCS, commands
from tests.manual.private import private
from tests.zookeeper import wire

from .originals import apache_from, each_zookeeper, real_etcd, real_zookeeper, running


@pytest.fixture
def local():
    with LocalCluster(1) as cluster:
        yield cluster


@pytest.fixture
def host():
    """A cluster beside the empty directories of Debian's packages."""
    with private("/etc", "/var/lib"), LocalCluster(1) as cluster:
        for name in ("zookeeper", "etcd", "redis"):
            run("find", f"/var/lib/{name}", "-mindepth", 1, "-delete", code=None)
        yield cluster


def steps_of_the_manual(directory):
    blocks = BLOCK.findall((DOCS / "using/import.md").read_text())
    (text,) = [text for _, _, text in blocks if "runuser" in text]
    lines = [it.line for it in commands(text) if directory in it.line]
    assert lines
    return "\n".join(lines)


def for_all_users(path):
    """A copy that another user can reach."""
    if not path.is_absolute() or path.is_relative_to("/usr"):
        return path
    copy = Path("/var/lib/programs") / path.parent.name
    shutil.copytree(path.parent, copy, ignore=shutil.ignore_patterns("build"), dirs_exist_ok=True)
    return copy / path.name


def tree_of(zk, path):
    found = {path: (zk.get(path), zk.get_acls(path)[0])}
    for child in zk.get_children(path):
        found |= tree_of(zk, f"{path}/{child}")
    return found


def create(user, opcode, path, flags, ttl=b""):
    with wire.Connection(user) as session:
        assert session.ask(opcode, wire.create(path, flags=flags) + ttl)[0] == "ok"


def fill_znodes(cluster, top):
    create(cluster.admin, wire.CREATE_CONTAINER, top, 4)
    with cluster.admin.zookeeper() as zk:
        zk.create(f"{top}-other")
        zk.delete([zk.create(f"{top}/jobs/n-", b"job", sequence=True, makepath=True) for _ in range(50)][-1])
        zk.create(f"{top}/large", bytes(1_000_000))
        zk.create(f"{top}/ä漢", None, acl=[make_acl("ip", "127.0.0.1", read=True, admin=True)])
        zk.set(f"{top}/jobs", b"changed")
        return tree_of(zk, top)


@each_zookeeper
@pytest.mark.needs(tools.REAL_ROOT)
def test_zookeeper_starts_from_an_export_by_the_manual(host, jars, version):
    znodes = fill_znodes(host, "/kafka")
    with host.admin.zookeeper() as zk:
        zk.create("/zookeeper/quota/kafka/jobs/zookeeper_limits", b"count=500,bytes=-1", makepath=True)
        zk.create("/zookeeper/quota/kafka/jobs/zookeeper_stats", b"count=0,bytes=0")
    with step("another user's files would be useless"):
        command = shutil.copy(QUORATE, "/var/lib/quorate-command")
        refusal = run("runuser", "-u", "nobody", "--", command, "export", "zookeeper", "--znode", "/kafka", "--to", "/var/lib/zookeeper", code=1, cwd="/")
        assert "belongs to another user" in refusal.stderr
    host.admin.shell(steps_of_the_manual("/var/lib/zookeeper"))
    assert Path("/var/lib/zookeeper/version-2").stat().st_mode & 0o77 == 0
    jars = [for_all_users(it) for it in jars]
    for start in range(2):
        with real_zookeeper(Path("/var/lib/zookeeper"), jars=jars, user="zookeeper") as server, User().zookeeper(server) as zk:
            assert f"version: {version}" in wire.four_letter_word(User(), server, "srvr")
            assert tree_of(zk, "/kafka") == znodes and not zk.exists("/kafka-other")
            assert zk.get("/zookeeper/quota/kafka/jobs/zookeeper_stats")[0].startswith(b"count=50,")
            zk.create(f"/start-{start}")
            assert zk.exists("/start-0")


@pytest.mark.long
@pytest.mark.needs(tools.ZKCLI)
def test_an_ensemble_starts_from_a_copy_on_each_server(local, tmp_path):
    znodes = fill_znodes(local, "/ensemble")
    local.quorate(f"export zookeeper --znode /ensemble --to {tmp_path}/export")
    with apache_from(tmp_path / "export", 3) as ensemble:
        for server in ensemble.hosts:
            with User().zookeeper(server) as zk:
                assert tree_of(zk, "/ensemble") == znodes
        assert "in an ensemble" in local.admin.run(f"quorate import zookeeper --live {ensemble.host} --discard-ttls", 0).stderr


@each_release
@pytest.mark.needs(tools.REAL_ROOT)
def test_etcd_starts_from_an_export_by_the_manual(host, programs):
    programs = Programs(*(str(for_all_users(Path(it))) for it in programs))
    with host.admin.etcd() as etcd:
        lease = etcd.call("lease/grant", TTL=900)["ID"]
        for number in range(100):
            etcd.put(f"/prod/{number % 70}", bytes([number]) * number, lease=lease if number % 9 == 0 else 0)
        etcd.put("/prod/large", bytes(1_500_000))
        etcd.call("kv/deleterange", key=b64("/prod/5"))
        latest = etcd.put("/production", "other")
        keys = etcd.call("kv/range", **etcd.range_of("/prod/"))["kvs"]
    host.admin.shell(steps_of_the_manual("/var/lib/etcd").replace("etcdutl", programs.etcdutl))
    for _ in range(2):
        with real_etcd(Path("/var/lib/etcd/default"), programs=programs, user="etcd") as server, User().etcd(server) as etcd:
            assert etcd.call("kv/range", **etcd.range_of("/"))["kvs"] == keys
            assert etcd.put("new", "") > latest and int(etcd.call("lease/timetolive", ID=lease)["TTL"]) > 800


@pytest.mark.needs(tools.REDIS, tools.REAL_ROOT)
def test_redis_starts_from_an_export_by_the_manual(host):
    host.admin.redis().set("key", "value")
    host.admin.shell("quorate export redis --to first.rdb && quorate import redis --from first.rdb --instance cache")
    host.admin.shell(steps_of_the_manual("/var/lib/redis"))
    with running("redis-server", "--bind", "127.0.0.1", "--port", 26379, "--dir", "/var/lib/redis", user="redis"):
        assert eventually(lambda: run("redis-cli", "-p", 26379, "-e", "get", "key").stdout, AssertionError) == "value\n"


@pytest.mark.needs(tools.ZKCLI)
def test_znodes_that_need_settings_are_exported_only_with_a_flag(local, tmp_path):
    local.quorate("config set zookeeper.packet_bytes_max 4M")
    create(local.admin, wire.CREATE_TTL, "/needs", 5, wire.long(86_400_000))
    with local.admin.zookeeper() as zk:
        zk.create("/needs/large", bytes(3 << 20))
        named = [("x509", "CN=app"), ("sasl", "app"), ("ip", "::1"), ("world", "anyone")]
        zk.create("/needs/named", acl=[make_acl(*it, all=True) for it in named])
    export, needs = f"quorate export zookeeper --znode /needs --to {tmp_path}/export", "extendedTypesEnabled,jute.maxbuffer,ipv6,sasl,x509"
    local.admin.fails(export, "/needs has a TTL", f"--target-has {needs};", code=1)
    local.admin.fails(f"{export} --target-has extendedTypesEnabled,ipv6,sasl,x509", "--target-has jute.maxbuffer;", code=1)
    assert not (tmp_path / "export").exists()
    local.admin.shell(f"{export} --target-has {needs}")
    load = f"quorate import zookeeper --from {tmp_path}/export --znode /needs --keep-acls --as"
    local.admin.shell(f"{load} /needs-copy")
    local.quorate("config unset zookeeper.packet_bytes_max")
    local.admin.fails(f"{load} /needs-more", "/needs/large", "zookeeper.packet_bytes_max", code=65)
    with real_zookeeper(tmp_path / "export", "extendedTypesEnabled=true", "-Djute.maxbuffer=4194304") as server, User().zookeeper(server) as zk:
        assert sorted(zk.get_children("/needs")) == ["large", "named"] and zk.exists("/needs/large").dataLength == 3 << 20


def test_a_value_above_a_request_moves_only_with_a_flag(local, tmp_path):
    local.quorate("config set etcd.request_bytes_max 4M")
    with local.admin.etcd() as etcd:
        etcd.put("/large/key", bytes(2 << 20))
    export, load = f"quorate export etcd --prefix /large/ --to {tmp_path}/large.db", f"quorate import etcd --from {tmp_path}/large.db"
    local.admin.fails(export, "/large/key", "--target-has max-request-bytes", code=1)
    assert not list(tmp_path.iterdir())
    local.admin.shell(f"{export} --target-has max-request-bytes && {load} --prefix /large/ --as /fits/ --discard-history")
    local.quorate("config unset etcd.request_bytes_max")
    for destination in (f"--to {tmp_path}/n1", "--prefix /large/ --as /kept/ --discard-history"):
        local.admin.fails(f"{load} {destination}", "/large/key", "etcd.request_bytes_max", code=65)
        local.admin.shell(f"{load} {destination} --keep-large-values")


def test_hash_fields_with_deadlines_are_exported_only_with_a_flag(local, tmp_path):
    redis = local.admin.redis()
    redis.hset("session", "field", "value")
    redis.execute_command("HEXPIRE", "session", 900, "FIELDS", 1, "field")
    local.admin.fails(f"quorate export redis --to {tmp_path}/dump.rdb", "--target-has redis-7.4", code=1)
    assert not list(tmp_path.iterdir())
    local.quorate(f"export redis --to {tmp_path}/dump.rdb --target-has redis-7.4")
    assert local.admin.json(f"import redis --from {tmp_path}/dump.rdb")["keys"] == 1


def test_a_library_for_valkey_is_exported_only_with_a_flag(local, tmp_path):
    local.admin.redis().function_load("#!lua name=shop\nserver.register_function('one', function() return 1 end)")
    local.admin.fails(f"quorate export redis --to {tmp_path}/dump.rdb", "library shop", "--target-has valkey", code=1)
    local.quorate(f"export redis --to {tmp_path}/dump.rdb --target-has valkey")


def test_all_exports_are_imported_into_a_new_cluster(local, tmp_path):
    znodes = fill_znodes(local, "/again")
    with local.admin.etcd() as etcd:
        etcd.put("/again/key", "value")
    with step("the file of several shards"):
        local.admin.redis().mset({f"key-{it}": it for it in range(20)})
        local.admin.shell(f"cd {tmp_path}; quorate export redis --to first.rdb; quorate import redis --from first.rdb --instance shards --shards 2")
        local.admin.redis().flushall()
        local.quorate(f"export redis --instance shards --to {tmp_path}/dump.rdb")
    local.admin.shell(f"cd {tmp_path}; quorate export zookeeper --znode /again --to tree; quorate export etcd --prefix /again/ --to etcd.db")
    new = LocalCluster(1)
    done = local.admin.run(f"cd {tmp_path}; quorate import zookeeper --from tree --etcd etcd.db --redis dump.rdb --to {new.data_dir}/n1", 0)
    assert done.stderr.count(", exported\n") == 2
    with new, new.admin.zookeeper() as zk, new.admin.etcd() as etcd:
        assert tree_of(zk, "/again") == znodes and etcd.get("/again/key") == "value" and new.admin.redis().dbsize() == 20
    with step("an export on which a server has run needs its log"):
        (tmp_path / "tree/version-2/currentEpoch").write_text("1")
        local.admin.fails(f"quorate import zookeeper --from {tmp_path}/tree", "no log", code=65)


@pytest.mark.needs(tools.Program("/usr/bin/time", "time"))
def test_a_part_needs_no_memory_and_no_transfer_for_other_data(tmp_path):
    def transferred():
        return int(Path("/proc/thread-self/net/dev").read_text().partition("lo:")[2].split()[0])

    def cost(line):
        first = transferred()
        peak_kb = int(cluster.admin.run(f"cd {tmp_path}; /usr/bin/time -f %M quorate {line}", 0).stderr.split()[-1])
        return peak_kb >> 10, transferred() - first

    def costs(name):
        lines = [f"export zookeeper --znode /small --to {name}", f"export etcd --prefix /small/ --to {name}.db", f"export redis --to {name}.rdb",
                 f"import etcd --from {name}.db --prefix /small/ --as /{name}/"]
        return [cost(it) for it in lines]

    with LocalCluster(1) as cluster, cluster.admin.zookeeper() as zk, cluster.admin.etcd() as etcd:
        zk.create("/small")
        etcd.put("/small/key", "")
        before = costs("before")
        for number in range(30):
            zk.create(f"/other-{number}", bytes(1_000_000))
            etcd.put(f"/other/{number}", bytes(1_000_000))
        after = costs("after")
    for (old_mb, old_bytes), (new_mb, new_bytes) in zip(before, after, strict=True):
        assert new_mb < old_mb + 15 and 0 < new_bytes < old_bytes + 500_000, (before, after)


def test_the_grant_backup_exports_many_pages_through_a_worker(tmp_path):
    with Cluster(1, workers=1) as cluster, cluster.admin.zookeeper() as zk, cluster.admin.etcd() as etcd:
        for number in range(12):
            zk.create(f"/app/{number % 3}/{number}", bytes([number]) * 100_000, makepath=True)
            etcd.put(f"/app/{number}", str(number) * 100_000)
        znodes, keys = tree_of(zk, "/app"), etcd.call("kv/range", **etcd.range_of("/app/"))["kvs"]
        saver, (worker,) = cluster.add_user("saver", "backup"), cluster.workers
        file = saver.folder / "user.json"
        file.write_text(json.dumps(json.loads(file.read_text()) | {"admin": [saver.address("admin", worker)]}))
        saver.shell(f"cd {tmp_path}; quorate export zookeeper --znode /app --to tree; quorate export etcd --prefix /app/ --to etcd.db")
        cluster.add_user("app", "etcd", "zookeeper").fails(f"quorate export etcd --prefix /app/ --to {tmp_path}/other.db", "backup")
    new = LocalCluster(1)
    new.admin.shell(f"cd {tmp_path}; quorate import zookeeper --from tree --etcd etcd.db --to {new.data_dir}/n1")
    with new, new.admin.zookeeper() as zk, new.admin.etcd() as etcd:
        assert tree_of(zk, "/app") == znodes and etcd.call("kv/range", **etcd.range_of("/"))["kvs"] == keys
