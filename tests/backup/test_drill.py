"""Every service is filled and backed up twice. Then the cluster is lost, and restored onto five other nodes. The manual's drill keeps the users."""

import hashlib
import io
import json
import os
from functools import partial

import pytest
from kazoo.security import make_digest_acl

from tests.guests.replicas import MODULES, protected
from tests.harness import MIB, Cluster, Etcd, LocalCluster, Refused, b64, eventually, faults, step, tools, wait_until
from tests.jobs.job import EAGER
from tests.workloads import EtcdLoad, FilesLoad, Loads, RedisLoad, ZooKeeperLoad
from tests.workloads.guests import connect

from .repository import Repository, delete, finish, left_out, password_flag, put_random

FILE_BYTES = 400_000


def fill_files(admin, count):
    files = admin.webhdfs()
    for number in range(count):
        files.put(f"/data/bulk/{number}", os.urandom(FILE_BYTES))
    files.put("/data/home/pay é.txt", b"TOPSECRET words\n", permission="600", replication=2)
    files.put("/data/home/empty", b"")
    files.call("PUT", "/data/home", "SETOWNER", owner="ann", group="staff")
    files.call("PUT", "/data/home", "MODIFYACLENTRIES", aclspec="user:bob:r-x,other::---,default:user:bob:r--")
    files.call("PUT", "/data/home", "SETQUOTA", namespacequota=10, storagespacequota=10 << 30)
    files.call("PUT", "/data/home/empty", "SETTIMES", modificationtime=1234, accesstime=567)
    files.call("PUT", "/data/home/empty", "SETXATTR", flag="CREATE", **{"xattr.name": "user.colour", "xattr.value": "blue"})
    files.call("PUT", "/data", "ALLOWSNAPSHOT")
    files.call("PUT", "/data", "CREATESNAPSHOT", snapshotname="monday")
    files.call("POST", "/data/home/pay é.txt", "APPEND", b"more words\n")
    files.put("/trashed", b"deleted by mistake")
    admin.quorate("fs rm /trashed")
    files.put("/words", b"to be or not to be\n")


def fill_objects(admin):
    s3 = admin.s3()
    s3.create_bucket(Bucket="photos")
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "a"}, "Expiration": {"Days": 30}}
    s3.put_bucket_lifecycle_configuration(Bucket="photos", LifecycleConfiguration={"Rules": [rule]})
    for key in ("a", "a/b", "a//c", "10:30", "folder/", "x" * 600):
        s3.put_object(Bucket="photos", Key=key, Body=key.encode(), ContentType="image/png", Metadata={"by": "ann"}, Tagging="kind=photo")
    s3.upload_fileobj(io.BytesIO(os.urandom(9 * MIB)), "photos", "in parts")
    s3.copy_object(Bucket="photos", Key="copy", CopySource="photos/in parts")
    admin.webhdfs().put("/photos/from-webhdfs", b"its ETag is no MD5")


def fill_other_services(admin):
    with admin.zookeeper() as client, admin.etcd() as etcd:
        client.add_auth("digest", "ann:secret")
        for path in ("/app", "/app/a", "/app/a/b"):
            client.create(path, path.encode(), acl=[make_digest_acl("ann", "secret", all=True)])
        for number in range(100):
            etcd.put(f"app/{number}", "first")
    admin.redis().set("app:session", "ann", ex=86_400)
    admin.redis().zadd("app:scores", {"ann": 1.5, "bob": 2})
    admin.quorate("config set files.trash_ms 7200000")
    admin.quorate("mr run wordcount --input /words --output /counts")
    admin.quorate(f"guest run kv {MODULES}/kv.wasm --port 4000 --tls")
    assert visit_guest(admin) == ":1"


def visit_guest(admin):
    with eventually(lambda: connect(admin.cluster.any, 4000, admin), ConnectionRefusedError) as kv:
        return kv.ask("INCR visits")


def tree(files, path, with_ids=True):
    """All that WebHDFS shows of a subtree."""
    found = {op: json.loads(files.call("GET", path, op, encoding="hex")) for op in ("GETFILESTATUS", "GETACLSTATUS", "GETXATTRS", "GETCONTENTSUMMARY")}
    status = found["GETFILESTATUS"]["FileStatus"]
    if not with_ids:
        del status["fileId"]
    if status["type"] == "FILE":
        return found | {"content": hashlib.sha256(files.get(path)).hexdigest()}
    names = [entry["pathSuffix"] for entry in files.ask("LISTSTATUS", path)["FileStatus"]]
    return found | {f"/{name}": tree(files, f"{path}/{name}", with_ids) for name in names}


def objects(s3, bucket):
    found = {}
    for listed in s3.list_objects_v2(Bucket=bucket)["Contents"]:
        name = {"Bucket": bucket, "Key": listed["Key"]}
        reply = s3.get_object(**name)
        del reply["ResponseMetadata"]
        found[listed["Key"]] = reply | {"Body": hashlib.sha256(reply["Body"].read()).hexdigest(), "Tags": s3.get_object_tagging(**name)["TagSet"]}
    return found


def resume_rules(s3, bucket):
    """Enables the lifecycle rules of a bucket, which must all be paused."""
    rules = s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]
    assert {rule["Status"] for rule in rules} == {"Disabled"}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule | {"Status": "Enabled"} for rule in rules]})


def znodes(admin, top):
    with admin.zookeeper() as client:
        client.add_auth("digest", "ann:secret")
        client.sync("/")
        paths = [top]
        for path in paths:
            paths += [f"{path}/{name}" for name in client.get_children(path)]
        return {path.removeprefix(top): (client.get(path)[0], *client.get_acls(path)) for path in paths}


def everything(admin):
    redis, job = admin.redis(), admin.json("mr status 1")
    return {
        "files": [tree(admin.webhdfs(), path) for path in ("/data", "/data/.snapshot/monday", "/counts")],
        "objects": objects(admin.s3(), "photos"),
        "znodes": znodes(admin, "/app"),
        "keys": admin.etcd().call("kv/range", **Etcd.range_of("app/"))["kvs"],
        "redis": {key: (redis.dump(key), redis.pexpiretime(key)) for key in redis.keys("app:*")},
        "job": [job[field] for field in ("state", "counters", "submitted_ms")],
    }


def restore_files(admin, restore):
    assert "it exists" in restore("--path /data/home", code=1)
    assert "not in this backup" in restore("--path /none", code=65)
    assert "not created from this backup" in restore("--finish", code=1)
    home = tree(admin.webhdfs(), "/data/home", with_ids=False)
    delete(admin, "/data/home")
    restore("--path /data/home/")
    assert tree(admin.webhdfs(), "/data/home", with_ids=False) == home
    s3 = admin.s3()
    assert restore("--path /photos --as /pictures")["paused_lifecycle_rules"] == {"/pictures": ["old"]}
    resume_rules(s3, "pictures")
    assert objects(s3, "pictures") == objects(s3, "photos")
    assert restore("--path /photos/a/b --as /pictures/a/rescued")["paused_lifecycle_rules"] == {"/pictures": ["old"]}
    resume_rules(s3, "pictures")
    restore("--path '/data/.snapshot/monday/home/pay é.txt' --as /monday")
    assert admin.webhdfs().get("/monday") == b"TOPSECRET words\n"
    assert b".restoring" not in admin.webhdfs().call("GET", "/", "LISTSTATUS")


def restore_other_parts(admin, restore):
    restore("--znode /app --as /copy")
    copy, original = ({path: it[:2] for path, it in znodes(admin, top).items()} for top in ("/copy", "/app"))
    assert copy == original
    keys = admin.etcd().get_prefix("app/")
    admin.shell("quorate kv del app/1; quorate kv put app/2 newer")
    kept = restore("--prefix app/", code=1)
    assert (kept["keys"], left_out(kept)) == (1, ["app/2"])
    assert restore("--prefix app/ --overwrite")["keys"] == 1
    assert admin.etcd().get_prefix("app/") == keys
    admin.quorate("guest stop kv")
    restore("--guest kv")
    assert visit_guest(admin) == ":3"


def back_up_one_changed_file(cluster, repository):
    put_random(cluster.admin, "/data/bulk/0", FILE_BYTES)
    cluster.admin.etcd().put("app/0", "second")
    protected(cluster, "kv")
    assert visit_guest(cluster.admin) == ":2"
    second = repository.but(user=repository.user.through(cluster[2])).back_up()
    assert max(second["read_bytes"], second["added_bytes"]) - sum(second["parts"].values()) <= 2 * FILE_BYTES, second
    metrics = cluster[2].metrics()
    assert min(metrics[f"quorate_backup_last_{it}_timestamp_seconds"] for it in ("attempt", "success")) >= second["begun_unix_ms"] // 1000
    assert len(repository.prune()["removed"]) == 1
    assert repository.ids() == [second["id"]]


@pytest.mark.first
@pytest.mark.needs(tools.GUESTS)
@pytest.mark.parametrize(("files", "fault"), [(20, faults.killed), pytest.param(100, faults.cut, marks=pytest.mark.release)])
@pytest.mark.slow
def test_everything_comes_back_in_parts_and_as_a_whole(tmp_path, scaled, files, fault):
    with Cluster(config=EAGER) as old:
        repository = Repository(old.add_user("nightly", "backup"), tmp_path / "backups", password_flag(tmp_path))
        with step("fill every service"):
            fill_files(old.admin, scaled(files))
            fill_objects(old.admin)
            fill_other_services(old.admin)
        kinds = [ZooKeeperLoad, EtcdLoad, RedisLoad, partial(FilesLoad, large_bytes=100)]
        with step("back up under load while the node fails"), Loads(old, kinds, nodes=[old[3]]) as loads:
            backup = repository.but(user=repository.user.through(old[1])).start("backup --limit-rate 4M")
            wait_until("the first chunk", lambda: backup.poll() is not None or repository.has_a_piece_above(3 * MIB))
            with fault(old[1]):
                finish(backup)
            old.wait_until_healthy()
        assert not any(b"TOPSECRET" in piece.read_bytes() for piece in repository.path.glob("pieces/*/*"))
        with step("the second backup reads only the changes"):
            back_up_one_changed_file(old, repository)
        expected, lost_revision = everything(old.admin), old.admin.etcd().put("too late", "")
        with step("restore parts into the running cluster"):
            for check in (restore_files, restore_other_parts):
                check(old.admin, lambda flags, code=0: repository.but(user=old.admin).run(f"restore {flags}", code))
    with step("restore onto five nodes"), repository.new_cluster(5) as new:
        repository.but(user=new.admin).run("restore --finish")
        resume_rules(new.admin.s3(), "photos")
        assert everything(new.admin) == expected
        assert visit_guest(new.admin) == ":3"
        assert "7200000" in new.quorate("config get files.trash_ms")
        new.quorate("fs undelete /trashed")
        assert new.admin.webhdfs().get("/trashed") == b"deleted by mistake"
        for load in loads:
            load.read_back(new.admin)
        new.quorate("mr run wordcount --input /words --output /counts-again")
        # A watcher that has seen a lost revision must list again.
        ended = next(it["result"] for it in new.admin.etcd().watch(key=b64("app/0"), start_revision=lost_revision) if it["result"].get("canceled"))
        assert int(ended["compact_revision"]) > lost_revision


def test_the_manuals_drill_starts_only_with_the_users(tmp_path):
    with Cluster(1) as old:
        shop = old.add_user("shop", "etcd:/shop/", "redis")
        shop.etcd().put("/shop/key", "secret")
        shop.redis().set("session", "secret")
        old.admin.webhdfs().put("/file", b"secret")
        repository = Repository(old.admin, tmp_path / "backups", password_flag(tmp_path))
        repository.back_up()
        token = old.invite()
    restore, drill = f"restore --repository {repository.source}", LocalCluster(1, flags="--secure")
    node = drill.data_dir / "n1"
    drill.admin.fails(f"quorate {restore} --ids 7 --to {node}", "--without-users", code=64)
    drill.quorate(f"{restore} --to {node}")
    assert node.stat().st_mode & 0o777 == 0o700
    with step("nothing starts it without the users, or overwrites it"):
        members = '[{ id = 1, member = "127.0.0.1:7400", admin = "127.0.0.1:8080", zookeeper = "127.0.0.1:2181", etcd = "127.0.0.1:2379" }]'
        for data_dir in (node, node / "data"):
            (tmp_path / "serve.toml").write_text(f'node = 1\ndata_dir = "{data_dir}"\nmembers = {members}')
            drill.admin.fails(f"quorate serve --config {tmp_path}/serve.toml", "starts only with its users", "quorate up", code=78)
        for command in (f"format --node 1 --dir {node}", f"{restore} --to {node}", f"join {token} --no-start --dir {node}"):
            drill.admin.fails(f"quorate {command}", "starts only with its users")
    drill.command = [str(drill.binary), "up", "--dir", str(drill.data_dir), "--nodes", "1", "--port-offset", str(drill.port_offset)]
    with step("`up` without --secure asks for credentials"), drill:
        drill.quorate(f"{restore} --finish --cluster {drill.data_dir}")
        assert drill.admin.webhdfs().get("/file") == b"secret"
        stranger = drill.admin.but(certificate=None, token="")
        with pytest.raises(Refused):
            stranger.etcd().get("/shop/key")
        etcd = stranger.etcd()
        etcd.headers["Authorization"] = etcd.call("auth/authenticate", name="shop", password=shop.token)["token"]
        assert etcd.get("/shop/key") == "secret"
        assert stranger.but(name="shop", token=shop.token).redis().get("session") == b"secret"
    plain = LocalCluster(1)
    plain.quorate(f"{restore} --without-users --to {plain.data_dir}/n1")
    with step("a flag leaves the users out"), plain:
        assert plain.admin.etcd().get("/shop/key") == "secret"
