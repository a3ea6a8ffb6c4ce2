"""Backups, restores and imports refuse what would lose data, unless a flag names the loss."""

import contextlib
import socket
import socketserver

import pytest

from tests.files.relay import traffic
from tests.harness import Cluster, LocalCluster, background

from .repository import Repository, password_flag


@pytest.fixture(scope="module")
def single():
    with Cluster(1) as cluster:
        yield cluster


def test_a_schedule_prunes_only_its_own_backups(single, tmp_path):
    repository = Repository(single.admin, tmp_path / "backups", password_flag(tmp_path))
    with LocalCluster(1) as neighbour:
        foreign = [neighbour.admin.json(f"backup --scheduled --repository {repository.source}")["id"] for _ in range(2)]
    manual = [repository.back_up()["id"] for _ in range(2)]
    repository.run("backup schedule set --keep-last 1 --wait")
    latest = single.admin.json("backup schedule run --wait")["runs"][0]["backup"]
    single.quorate("backup schedule remove")
    assert repository.ids() == [*foreign, *manual, latest]
    assert repository.run("backup prune --only manual --keep-last 1")["removed"] == manual[:1]
    assert not repository.run(f"restore --backup {latest} --to {tmp_path}/n1")["left_out"]


@contextlib.contextmanager
def proxy_to_s3(node):
    """Yields its URL."""

    def relay(client, *_):
        with contextlib.suppress(OSError), socket.create_connection((node.host.address, node.port("s3"))) as server:
            for source, data in traffic(client, server):
                (server if source is client else client).sendall(data)

    with node.host.enter():
        proxy = socketserver.ThreadingTCPServer((node.host.address, 0), relay)
    with proxy:
        background(proxy.serve_forever)
        try:
            yield f"https://{node.host.address}:{proxy.server_address[1]}"
        finally:
            proxy.shutdown()


def test_a_backup_into_the_cluster_itself_needs_a_flag_and_does_not_count(single, tmp_path):
    def last_success():
        return single[1].metrics()["quorate_backup_last_success_timestamp_seconds"]

    admin, before = single.admin, last_success()
    admin.s3().create_bucket(Bucket="backups")
    backup = f"backup --repository s3://backups/site {password_flag(tmp_path)}"
    admin.fails(f"quorate {backup}", "own S3", "--allow-loss-with-cluster", code=1)
    assert not admin.s3().list_objects_v2(Bucket="backups")["KeyCount"]
    with proxy_to_s3(single[1]) as url:
        admin.fails(f"AWS_ENDPOINT_URL_S3={url} quorate {backup}", "own S3", code=1)
    assert admin.json(f"backup list --repository s3://backups/site {password_flag(tmp_path)}") == []
    assert admin.json(f"{backup} --allow-loss-with-cluster")["is_inside_cluster"]
    assert last_success() == before


def test_a_single_file_that_lacks_data_fails():
    with Cluster(1) as cluster:
        admin, nightly = cluster.admin, cluster.add_user("nightly", "backup")
        backup = "quorate backup --to now.backup --unencrypted-secrets"
        admin.shell("quorate kv put key value; quorate fs mkdir /empty")
        nightly.shell(backup)
        admin.shell("echo precious | quorate fs put - /file")
        nightly.fails(backup, "not saved: 1 file", "--allow-incomplete", code=1)
        admin.shell("quorate fs snapshot create / kept; quorate fs rm /file")
        nightly.fails(backup, "not saved: files in the trash", code=1)
        nightly.shell(f"{backup} --allow-incomplete")


def tokens(cluster):
    """A new revision, zxid, and session id without its server."""
    with cluster.admin.zookeeper() as zk:
        stat = zk.create("/lock-", ephemeral=True, sequence=True, include_data=True)[1]
    return cluster.admin.etcd().put("lock", ""), stat.czxid, stat.ephemeralOwner % 2**56


def test_no_restore_repeats_a_fencing_token(tmp_path):
    with Cluster(1) as original:
        original.quorate(f"backup --unencrypted-secrets --repository {tmp_path}/first")
        seen = tokens(original)
    # The same backup twice, a restored cluster's backup, and the first one again.
    for source in ("first", "first", "latest", "first"):
        with Cluster(1, init=f"--from {tmp_path}/{source}") as restored:
            restored.quorate(f"backup --unencrypted-secrets --to {tmp_path}/latest")
            issued = tokens(restored)
        assert all(old < new < 2**53 for old, new in zip(seen, issued, strict=True)), (source, seen, issued)
        seen = issued


def test_an_import_deletes_the_history_of_other_keys_only_with_a_flag(single):
    admin, etcd = single.admin, single.admin.etcd()
    etcd.put("/registry/a", "1")
    admin.quorate("export etcd --prefix /registry/ --to etcd.db")
    load = "quorate import etcd --from etcd.db --prefix /registry/ --as"
    admin.shell(f"{load} /first/")
    revision = etcd.put("/shop/config", "good")
    etcd.put("/shop/config", "bad")
    admin.fails(f"{load} /second/", "earlier values of other keys, such as /shop/config", "nothing was changed", "--discard-history", code=1)
    # Neither a repetition nor an idle abort compacts.
    admin.shell(f"{load} /first/ && {load} /second/ --abort")
    assert etcd.get("/shop/config", revision=revision) == "good" and not etcd.get("/second/a")
    admin.shell(f"{load} /second/ --discard-history")
    assert etcd.get("/second/a") == "1"


@pytest.mark.parametrize(("part", "create", "change", "read"), [("--prefix", "kv put", "kv put", "kv get"), ("--znode", "zk create", "zk set", "zk get")])
def test_a_restore_as_a_client_loses_versions_only_with_a_flag(single, tmp_path, part, create, change, read):
    user = single.add_user(part.strip("-"), "backup", "etcd", "zookeeper")
    user.shell(f"quorate {create} /once one && quorate {create} /twice one && quorate {change} /twice two")
    repository = Repository(user, tmp_path / "backups")
    repository.back_up()
    repository.run(f"restore {part} /once --as /copy-of-once")
    restore = f"restore {part} /twice --as /copy-of-twice"
    assert "--discard-versions" in repository.run(restore, code=1)
    repository.run(f"{restore} --discard-versions")
    assert "two" in user.quorate(f"{read} /copy-of-twice")
