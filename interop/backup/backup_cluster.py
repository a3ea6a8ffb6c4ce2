"""A `quorate up` cluster with a repository, and clients that read everything in it."""

import hashlib
import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

sys.path += [str(Path(__file__).resolve().parents[1] / folder) for folder in ("s3", "etcd", "zookeeper")]

import redis
from s3_cluster import MIB, Record, S3Cluster, WebHdfs, require, wait_until

# isort: split
from cluster import QuorateCluster
from etcd_kill import Gateway, b64
from kazoo_basics import close, connect

__all__ = ["MIB", "Cluster", "Record", "Repository", "b64", "require", "wait_until"]


class Cluster(QuorateCluster):
    def admin(self, node: int = 1) -> str:
        return str(self.members()[node]["admin"])

    def quorate(self, *words: object) -> str:
        return subprocess.check_output([self.binary, "--cluster", self.admin(), *map(str, words)], text=True, timeout=600)

    def fs(self, method: str, path: str, op: str, body: Any = None, **parameters: object) -> bytes:
        client = WebHdfs(self.members()[self.nodes]["webhdfs"])
        with closing(client.connection):
            return client.call(method, path, op, body, **parameters, **{"user.name": "hdfs"})

    def put(self, path: str, body: Any, **parameters: object) -> None:
        self.fs("PUT", path, "CREATE", body, overwrite="true", **parameters)

    def delete(self, path: str) -> None:
        self.fs("DELETE", path, "DELETE", recursive="true", skiptrash="true")

    def s3(self) -> Any:
        return S3Cluster(self, has_tls=False).client(self.nodes)

    def redis(self) -> Any:
        return redis.Redis(port=int(self.members()[self.nodes]["redis"].split(":")[1]), host="127.0.0.1", socket_timeout=60)

    def etcd(self, path: str, **request: object) -> Any:
        return Gateway(self.members()[self.nodes]["etcd"], timeout=60).call(f"/v3/{path}", request)

    @contextmanager
    def zookeeper(self) -> Iterator[Any]:
        client = connect(self.host(self.nodes))
        client.add_auth("digest", "ann:secret")
        client.sync("/")
        try:
            yield client
        finally:
            close(client)

    def tree(self, path: str, with_ids: bool = True) -> dict[str, Any]:
        """All that WebHDFS shows of a subtree."""
        found = {op: json.loads(self.fs("GET", path, op, encoding="hex")) for op in ("GETFILESTATUS", "GETACLSTATUS", "GETXATTRS", "GETCONTENTSUMMARY")}
        status = found["GETFILESTATUS"]["FileStatus"]
        if not with_ids:
            del status["fileId"]
        if status["type"] == "FILE":
            return found | {"content": hashlib.sha256(self.fs("GET", path, "OPEN")).hexdigest()}
        names = [entry["pathSuffix"] for entry in json.loads(self.fs("GET", path, "LISTSTATUS"))["FileStatuses"]["FileStatus"]]
        return found | {f"/{name}": self.tree(f"{path}/{name}", with_ids) for name in names}

    def objects(self, bucket: str) -> dict[str, Any]:
        s3, found = self.s3(), {}
        for listed in s3.list_objects_v2(Bucket=bucket)["Contents"]:
            name = {"Bucket": bucket, "Key": listed["Key"]}
            reply = s3.get_object(**name)
            del reply["ResponseMetadata"]
            found[listed["Key"]] = reply | {"Body": hashlib.sha256(reply["Body"].read()).hexdigest(), "Tags": s3.get_object_tagging(**name)["TagSet"]}
        return found

    def resume_rules(self, bucket: str) -> None:
        """Enables the lifecycle rules of a bucket, which must all be paused."""
        rules = self.s3().get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"]
        assert {rule["Status"] for rule in rules} == {"Disabled"}, rules
        self.s3().put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule | {"Status": "Enabled"} for rule in rules]})

    def keys(self, prefix: str) -> Any:
        return self.etcd("kv/range", key=b64(prefix), range_end=b64(prefix + "~")).get("kvs", [])

    def znodes(self, top: str) -> dict[str, Any]:
        with self.zookeeper() as client:
            paths = [top]
            for path in paths:
                paths += [f"{path}/{name}" for name in client.get_children(path)]
            return {path.removeprefix(top): (client.get(path)[0], *client.get_acls(path)) for path in paths}


class Repository:
    def __init__(self, binary: str, path: Path, password: str | None = "sesame") -> None:
        self.binary, self.path, self.options = binary, path, ["--repository", str(path), "--json"]
        if password:
            path.with_suffix(".password").write_text(password)
            self.options += ["--password-file", str(path.with_suffix(".password"))]

    def command(self, *words: object) -> list[str]:
        return [self.binary, *map(str, words), *self.options]

    def start(self, *words: object) -> subprocess.Popen[str]:
        return subprocess.Popen(self.command(*words), stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def finish(self, process: subprocess.Popen[str], status: int = 0) -> Any:
        """The command's JSON, or else its error."""
        output, errors = process.communicate(timeout=800)
        assert process.returncode == status, (process.args, process.returncode, output, errors)
        return json.loads(output) if output else errors

    def run(self, *words: object, status: int = 0) -> Any:
        return self.finish(self.start(*words), status)

    def pieces(self) -> list[Path]:
        return sorted(self.path.glob("pieces/*/*"))

    def new_cluster(self, nodes: int, *options: str) -> Cluster:
        """A cluster that is neither started nor finished."""
        place = self.path.with_suffix(".restored")
        shutil.rmtree(place, ignore_errors=True)
        place.mkdir()
        self.run("restore", *options, "--to", *(place / "data" / f"n{node}" for node in range(1, nodes + 1)))
        return Cluster(self.binary, nodes, str(place))
