"""Fills every service, takes two backups, loses the cluster, and restores it onto five other nodes.

    drill.py --quorate target/release/quorate
"""

import argparse
import contextlib
import json
import os
import socket
import sys
import tempfile
import threading
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from backup_cluster import MIB, Cluster, Record, Repository, b64, wait_until
from kazoo.security import make_digest_acl

# isort: split
import namespaces

ROOT = Path(__file__).resolve().parents[2]
GUEST = ROOT / "target/guests/kv.wasm"
GUEST_PORT = 4000
FILES, FILE_BYTES = 100, 400_000


def ask_guest(request: str) -> bytes:
    with socket.create_connection(("127.0.0.1", GUEST_PORT), 60) as connection:
        connection.sendall(f"{request}\r\n".encode())
        return connection.makefile("rb").readline().strip()


def fill_files(cluster: Cluster) -> None:
    for number in range(FILES):
        cluster.put(f"/data/bulk/{number}", os.urandom(FILE_BYTES))
    cluster.put("/data/home/pay é.txt", b"TOPSECRET words\n", permission="600", replication=2)
    cluster.put("/data/home/empty", b"")
    cluster.fs("PUT", "/data/home", "SETOWNER", owner="ann", group="staff")
    cluster.fs("PUT", "/data/home", "MODIFYACLENTRIES", aclspec="user:bob:r-x,other::---,default:user:bob:r--")
    cluster.fs("PUT", "/data/home", "SETQUOTA", namespacequota=10, storagespacequota=10 << 30)
    cluster.fs("PUT", "/data/home/empty", "SETTIMES", modificationtime=1234, accesstime=567)
    cluster.fs("PUT", "/data/home/empty", "SETXATTR", flag="CREATE", **{"xattr.name": "user.colour", "xattr.value": "blue"})
    cluster.fs("PUT", "/data", "ALLOWSNAPSHOT")
    cluster.fs("PUT", "/data", "CREATESNAPSHOT", snapshotname="monday")
    cluster.fs("POST", "/data/home/pay é.txt", "APPEND", b"more words\n")
    cluster.put("/trashed", b"deleted by mistake")
    cluster.quorate("fs", "rm", "/trashed")


def fill_objects(cluster: Cluster) -> None:
    s3 = cluster.s3()
    s3.create_bucket(Bucket="photos")
    rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": "a"}, "Expiration": {"Days": 30}}
    s3.put_bucket_lifecycle_configuration(Bucket="photos", LifecycleConfiguration={"Rules": [rule]})
    for key in ("a", "a/b", "a//c", "10:30", "folder/", "x" * 600):
        s3.put_object(Bucket="photos", Key=key, Body=key.encode(), ContentType="image/png", Metadata={"by": "ann"}, Tagging="kind=photo")
    large = Path(cluster.dir, "large")
    large.write_bytes(os.urandom(9 * MIB))
    s3.upload_file(str(large), "photos", "in parts")
    s3.copy_object(Bucket="photos", Key="copy", CopySource="photos/in parts")
    cluster.put("/photos/from-webhdfs", b"its ETag is no MD5")


def everything(cluster: Cluster) -> dict[str, Any]:
    client = cluster.redis()
    with urllib.request.urlopen(f"http://{cluster.admin()}/jobs/1", timeout=60) as reply:
        job = json.load(reply)
    return {
        "files": [cluster.tree(path) for path in ("/data", "/data/.snapshot/monday", "/counts")],
        "objects": cluster.objects("photos"),
        "znodes": cluster.znodes("/app"),
        "keys": cluster.keys("app/"),
        "Redis": {key: (client.dump(key), client.pexpiretime(key)) for key in client.keys("app:*")},
        "job": [job[field] for field in ("state", "counters", "submitted_ms")],
    }


class Load(threading.Thread):
    """Writes numbered entries, and remembers the acknowledged ones."""

    def __init__(self, write: Callable[[str], object]) -> None:
        super().__init__(daemon=True)
        self.write, self.stopped = write, threading.Event()
        self.acknowledged: set[str] = set()
        self.start()

    def run(self) -> None:
        for number in range(10_000):
            with contextlib.suppress(Exception):
                self.write(str(number))
                self.acknowledged.add(str(number))
            if self.stopped.wait(0.02):
                return


class Drill:
    def __init__(self, repository: Repository) -> None:
        self.repository = repository

    def fill_every_service(self, cluster: Cluster) -> None:
        fill_files(cluster)
        fill_objects(cluster)
        with cluster.zookeeper() as client:
            client.create("/load")
            for path in ("/app", "/app/a", "/app/a/b"):
                client.create(path, path.encode(), acl=[make_digest_acl("ann", "secret", all=True)])
        for number in range(100):
            cluster.etcd("kv/put", key=b64(f"app/{number}"), value=b64("first"))
        cluster.redis().set("app:session", "ann", ex=86_400)
        cluster.redis().zadd("app:scores", {"ann": 1.5, "bob": 2})
        cluster.quorate("config", "set", "files.trash_ms", 7_200_000)
        cluster.put("/words", b"to be or not to be\n")
        cluster.quorate("mr", "run", "wordcount", "--input", "/words", "--output", "/counts")
        cluster.quorate("guest", "run", "kv", GUEST, "--port", GUEST_PORT)
        assert ask_guest("INCR visits") == b":1"

    def back_up_under_load_while_a_node_is_killed(self, cluster: Cluster) -> str:
        with cluster.zookeeper() as client:
            self.loads = {
                "znodes": Load(lambda name: client.create(f"/load/{name}")),
                "keys": Load(lambda name: cluster.etcd("kv/put", key=b64(f"load/{name}"))),
                "Redis": Load(lambda name: cluster.redis().sadd("load", name)),
                "files": Load(lambda name: cluster.put(f"/load/{name}", name.encode())),
            }
            wait_until("the load", lambda: all(load.acknowledged for load in self.loads.values()))
            backup = self.repository.start("backup", "--admin", cluster.admin(1), "--limit-rate", "10M")
            wait_until("the first chunk", lambda: backup.poll() is not None or any(it.stat().st_size > 3 * MIB for it in self.repository.pieces()), 120)
            cluster.kill(1)
            first = self.repository.finish(backup)
            for load in self.loads.values():
                load.stopped.set()
                load.join()
        cluster.start(1)
        assert not any(b"TOPSECRET" in piece.read_bytes() for piece in self.repository.pieces())
        return f"holds {first['bytes']:,} bytes, stored {first['added_bytes']:,}"

    def change_one_percent_and_back_up_again(self, cluster: Cluster) -> str:
        cluster.put("/data/bulk/0", os.urandom(FILE_BYTES))
        cluster.etcd("kv/put", key=b64("app/0"), value=b64("second"))
        wait_until("a protected guest", lambda: " protected" in cluster.quorate("guest", "list"), 90, 0.2)
        assert ask_guest("INCR visits") == b":2"
        self.expected = everything(cluster)
        second = self.repository.run("backup", "--admin", cluster.admin(2))
        snapshots = sum(second["parts"].values())
        assert max(second["read_bytes"], second["added_bytes"]) - snapshots <= 2 * FILE_BYTES, second
        with urllib.request.urlopen(f"http://{cluster.admin(2)}/metrics", timeout=60) as reply:
            metrics = dict(line.rsplit(" ", 1) for line in reply.read().decode().splitlines() if line)
        assert min(int(metrics[f"quorate_backup_last_{it}_timestamp_seconds"]) for it in ("attempt", "success")) >= second["begun_unix_ms"] // 1000
        self.lost_revision = cluster.etcd("kv/put", key=b64("too late"))["header"]["revision"]
        assert len(self.repository.run("backup", "prune", "--keep-last", 1)["removed"]) == 1
        assert [it["id"] for it in self.repository.run("backup", "list")] == [second["id"]]
        return f"changed {FILE_BYTES:,} bytes of files, read {second['read_bytes'] - snapshots:,}; stored {second['added_bytes']:,} with all snapshots"

    def restore_parts_into_the_running_cluster(self, cluster: Cluster) -> None:
        def restore(*words: str, status: int = 0) -> Any:
            return self.repository.run("restore", "--admin", cluster.admin(), *words, status=status)

        assert "it exists" in restore("--path", "/data/home", status=1)
        assert "not in this backup" in restore("--path", "/none", status=65)
        assert "not created from this backup" in restore("--finish", status=1)
        home = cluster.tree("/data/home", with_ids=False)
        cluster.delete("/data/home")
        restore("--path", "/data/home/")
        assert cluster.tree("/data/home", with_ids=False) == home
        assert restore("--path", "/photos", "--as", "/pictures")["paused_lifecycle_rules"] == {"/pictures": ["old"]}
        cluster.resume_rules("pictures")
        assert cluster.objects("pictures") == self.expected["objects"]
        assert restore("--path", "/photos/a/b", "--as", "/pictures/a/rescued")["paused_lifecycle_rules"] == {"/pictures": ["old"]}
        cluster.resume_rules("pictures")
        restore("--path", "/data/.snapshot/monday/home/pay é.txt", "--as", "/monday")
        assert cluster.fs("GET", "/monday", "OPEN") == b"TOPSECRET words\n"
        assert b".restoring" not in cluster.fs("GET", "/", "LISTSTATUS")

        restore("--znode", "/app", "--as", "/copy")
        assert {path: it[:2] for path, it in cluster.znodes("/copy").items()} == {path: it[:2] for path, it in self.expected["znodes"].items()}
        cluster.etcd("kv/deleterange", key=b64("app/1"))
        cluster.etcd("kv/put", key=b64("app/2"), value=b64("newer"))
        kept = restore("--prefix", "app/", status=1)
        assert (kept["keys"], [it.split(":")[0] for it in kept["left_out"]]) == (1, ["app/2"])
        assert restore("--prefix", "app/", "--overwrite")["keys"] == 1
        assert [it["value"] for it in cluster.keys("app/")] == [it["value"] for it in self.expected["keys"]]

        cluster.quorate("guest", "stop", "kv")
        restore("--guest", "kv")
        assert ask_guest("INCR visits") == b":3"

    def restore_onto_five_nodes(self, cluster: Cluster) -> str:
        return f"sent {self.repository.run('restore', '--finish', '--admin', cluster.admin())['bytes']:,} bytes of files"

    def everything_is_there(self, cluster: Cluster) -> str:
        cluster.resume_rules("photos")
        for service, found in everything(cluster).items():
            assert found == self.expected[service], (service, found, self.expected[service])
        assert ask_guest("INCR visits") == b":3"
        assert "7200000" in cluster.quorate("config", "get", "files.trash_ms")
        cluster.quorate("fs", "undelete", "/trashed")
        assert cluster.fs("GET", "/trashed", "OPEN") == b"deleted by mistake"
        assert {f"/{it}" for it in self.loads["znodes"].acknowledged} <= set(cluster.znodes("/load"))
        assert {b64(f"load/{it}") for it in self.loads["keys"].acknowledged} <= {it["key"] for it in cluster.keys("load/")}
        assert {it.encode() for it in self.loads["Redis"].acknowledged} <= cluster.redis().smembers("load")
        assert all(cluster.fs("GET", f"/load/{it}", "OPEN") == it.encode() for it in self.loads["files"].acknowledged)
        cluster.quorate("mr", "run", "wordcount", "--input", "/words", "--output", "/counts-again")
        return f"with {sum(len(load.acknowledged) for load in self.loads.values())} writes of the load"

    def a_watcher_must_list_again(self, cluster: Cluster) -> None:
        request = {"create_request": {"key": b64("app/0"), "start_revision": self.lost_revision}}
        with urllib.request.urlopen(f"http://{cluster.members()[1]['etcd']}/v3/watch", json.dumps(request).encode(), 30) as replies:
            ended = next(it for it in (json.loads(line)["result"] for line in replies) if it.get("canceled"))
        assert int(ended["compact_revision"]) > int(self.lost_revision)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", required=True)
    binary, record = os.path.abspath(parser.parse_args().quorate), Record()
    namespaces.enter()

    def run(cluster: Cluster, *steps: Callable[[Cluster], str | None]) -> None:
        with cluster:
            for step in steps:
                record.case(step.__name__.replace("_", " "), step, cluster)

    with tempfile.TemporaryDirectory() as place:
        drill = Drill(Repository(binary, Path(place, "backups")))
        old = Cluster(binary)
        run(old, drill.fill_every_service, drill.back_up_under_load_while_a_node_is_killed, drill.change_one_percent_and_back_up_again,
            drill.restore_parts_into_the_running_cluster)
        assert not Path(old.data).exists()
        new = drill.repository.new_cluster(5)
        new.offset = old.offset + 10
        run(new, drill.restore_onto_five_nodes, drill.everything_is_there, drill.a_watcher_must_list_again)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
