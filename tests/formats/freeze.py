"""Freezes a release: writes a small node and a backup, which `cargo test` opens with every later build.

    python -m tests.formats.freeze BINARY crates/quorate/tests/release-formats/COMMIT

It uses each service and verb that the binary has, except guests. All files are compressed:

    n1/                   a killed node. Each service has one round of writes in a snapshot, and another one only in the log.
                          If the release has `init`, this is its directory, with `DIR` and the default ports in the configuration.
    backup/ or backup     a repository or, if the release has none, a file. It has the first round.
    n1.json, backup.json  reads of each, with what the release answered
    password, recovery-secret, app.json      the secrets of the repository, of the authority in it and of the user `app`

Whatever can expire lasts for a century. etcd's leases count only while a node runs, and a node renews its own certificates.
"""

import base64
import contextlib
import hashlib
import json
import re
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from tests.harness import Cluster, LocalCluster, Node, eventually, faults, run, verdict, wait_until

from .fixtures import SMALL_LOG, pack

HOST = "127.0.0.1"
FILLER = "filler" * 5000
YEAR_2128_S = 5_000_000_000
# The fields of answers that differ after a restart or a restore.
UNSTABLE = {"ttl", "memory_bytes", "keys", "chain", "serving", "placed", "primary", "credentials", "others", "runs", "last_error", "next_unix_ms", "running_on"}


def stable(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: stable(it) for key, it in value.items() if key not in UNSTABLE}
    return [stable(it) for it in value] if isinstance(value, list) else value


def has_verb(binary: Path, verb: str) -> bool:
    return run(binary, "help", *verb.split(), code=None).returncode == 0


@contextlib.contextmanager
def initialised(binary: Path, voters: int, prepare: Callable[[Node], None] = lambda _: None) -> Iterator[Cluster]:
    """A cluster from `init`, on loopback and with small log segments."""

    def shrink(node: Node) -> None:
        node.config_file.write_text(node.config_file.read_text().replace("0.0.0.0", HOST))
        # The node allocates them again, in the small size.
        for spare in [*node.data_dir.glob("log/*.prepared"), *node.data_dir.glob("log/reserve")]:
            spare.unlink()
        prepare(node)

    with Cluster(0, hosts=False, prepare=shrink, binary=binary, config=SMALL_LOG, compare_digests=False) as cluster:
        # The CA is valid from ten years ago, so a test machine's clock may be behind this one.
        in_the_past = cluster.admin.but(variables=faults.preload_variables(cluster.dir / "clock"))
        faults.set_clock(cluster.dir / "clock", -3650 * 86_400)
        in_the_past.quorate("certs --dir certs --lifetime 3650d")
        cluster.init(f"--voters {voters} --ca certs/ca.pem --ca-key certs/ca.key")
        for _ in range(voters - 1):
            cluster.join()
        yield cluster


@contextlib.contextmanager
def started(binary: Path) -> Iterator[Node]:
    if not has_verb(binary, "init"):
        with LocalCluster(1, binary=binary, config=SMALL_LOG, compare_digests=False) as local:
            variables = {"HADOOP_USER_NAME": "admin", "QUORATE_FILES": local.addresses("webhdfs"), "QUORATE_JOBS": local.addresses("admin")}
            local.admin = local.admin.but(variables=variables)
            yield local[1]
        return
    with initialised(binary, voters=1) as cluster:
        yield cluster[1]


class Writer:
    """Writes to each service, and collects the reads that show those writes."""

    def __init__(self, node: Node) -> None:
        self.node, self.admin, self.place = node, node.cluster.admin, node.cluster.admin.home
        self.app, self.is_managed = self.admin, self.has("init")
        self.reads: list[tuple[str, str]] = []
        self.kv = "kv" if self.is_managed else "kv --user root:secret"
        # The first command for each Redis instance. Redis came with the file system.
        self.redis_logins = ["PING"] if self.has("fs") else []

    def has(self, verb: str) -> bool:
        return has_verb(self.node.binary, verb)

    def quorate(self, line: str) -> str:
        verb, _, rest = line.partition(" ")
        if not self.is_managed and (service := {"zk": "zookeeper", "kv": "etcd"}.get(verb)):
            rest = f"--servers {self.node.address(service)} {rest}"
        return self.admin.shell(f"set -f; quorate {verb} {rest}")

    def redis(self, commands: str) -> str:
        with self.admin.but(certificate=None).socket("redis") as stream:
            stream.sendall(f"{commands}\r\nQUIT\r\n".encode())
            replies: str = stream.makefile("rb").read().decode()
        assert not re.search("^-", replies, re.MULTILINE), (commands[:200], replies)
        return replies

    def s3(self, method: str, target: str, body: str = "", headers: dict[str, str] | None = None) -> str:
        digest = {"content-md5": base64.b64encode(hashlib.md5(body.encode()).digest()).decode()}
        request = AWSRequest(method, self.app.url("s3") + target, digest | (headers or {}), body.encode())
        S3SigV4Auth(Credentials(*self.app.s3_key), "s3", "us-east-1").add_auth(request)
        with self.app.but(token="", certificate=None).http("s3") as connection:
            return connection.request(method, target, body.encode(), dict(request.headers)).ok().text

    def snapshots(self) -> set[Path]:
        return set(self.node.data_dir.glob("**/snapshot-*.snap"))

    def run(self, *lines: str) -> None:
        for line in lines:
            self.quorate(line)

    def read(self, kind: str, *requests: str) -> None:
        self.reads += [(kind, request) for request in requests if (kind, request) not in self.reads]

    def answer(self, kind: str, request: str) -> Any:
        if kind == "json":
            return [stable(json.loads(line)) for line in re.split(r"\n(?=[\[{\"])", self.quorate(f"{request} --json"))]
        return self.s3("GET", request) if kind == "s3" else self.redis(request) if kind == "redis" else self.quorate(request)

    def answers(self, without: tuple[str, ...] = ()) -> str:
        return json.dumps([[kind, request, self.answer(kind, request)] for kind, request in self.reads if not request.startswith(without)], indent=1)

    def set_up(self) -> None:
        eventually(lambda: self.run("zk ls /", "kv status"))
        self.run("zk create /filler x")
        if not self.is_managed:
            self.admin.etcd().call("auth/user/add", name="root", password="secret")
            self.admin.etcd().call("auth/role/add", name="root")
            self.admin.etcd().call("auth/user/grant", user="root", role="root")
            self.admin.etcd().call("auth/enable")
            return
        self.run("user add app --to app --grant admin")
        self.app = self.admin.with_folder(self.place / "app")
        (self.place / "app.json").write_text(json.dumps({"access_key": self.app.s3_key[0], "secret_key": self.app.s3_key[1]}))
        self.redis_logins = [f"AUTH app {self.app.token}"]
        if self.has("redis create"):
            self.run("redis create shop --maxmemory 8MiB --policy allkeys-lru")
            self.redis_logins.append(f"AUTH app.shop {self.app.token}")
            self.read("json", "redis list")
        if self.has("backup authority"):
            self.run("backup authority keep --recovery-secret-file recovery-secret")

    def write(self, name: str) -> None:
        self.write_znodes(name)
        self.write_keys(name)
        for login in self.redis_logins:
            self.write_redis(name, login)
        if self.has("fs"):
            self.write_files(name)
        if self.is_managed:
            self.write_objects(name)
            self.write_records(name)

    def write_znodes(self, name: str) -> None:
        self.run(f"zk create /{name} one", f"zk set /{name} two", f"zk create /{name}/n- x --sequential", f"zk create /{name}/gone x", f"zk rm /{name}/gone")
        self.read("text", f"zk get /{name}", f"zk ls /{name}")
        if self.has("zk get-acl"):
            self.run(f"zk create /{name}/fixed x --acl world:anyone:r")
            self.read("text", f"zk get-acl /{name}/fixed")
        self.read("json", f"zk stat /{name}")

    def write_keys(self, name: str) -> None:
        kv = self.kv
        lease = re.findall(r"\b[0-9a-f]{11,}\b|^[0-9a-f]+$", self.quorate(f"{kv} lease grant 1000000000"))[0]
        self.run(f"{kv} put {name}/a one", f"{kv} put {name}/a two", f"{kv} put {name}/gone x", f"{kv} del {name}/gone", f"{kv} put {name}/leased x --lease {lease}")
        self.read("json", f"{kv} get {name}/ --prefix", f"{kv} lease show {lease}")

    def write_redis(self, name: str, login: str) -> None:
        writes = ["SET @text one", "APPEND @text two", f"SET @expires x EXAT {YEAR_2128_S}", "RPUSH @list a b", "HSET @hash a 1 b 2", "SADD @set 1 2",
                  "ZADD @sorted 1.5 a 2 b", "XADD @stream 1-1 a b", "SET @gone x", "DEL @gone", "EVAL \"return redis.call('INCR', KEYS[1])\" 1 @scripted"]
        reads = ["MGET @text @gone @scripted", "EXPIRETIME @expires", "LRANGE @list 0 -1", "HGETALL @hash", "SMEMBERS @set", "ZRANGE @sorted 0 -1 WITHSCORES",
                 "XRANGE @stream - +", "DBSIZE"]
        self.redis("\r\n".join([login, *writes]).replace("@", f"{name}:"))
        self.read("redis", "\r\n".join([login, *reads]).replace("@", f"{name}:"))

    def write_files(self, name: str) -> None:
        (self.place / "words").write_text(f"to be or not to be {name}\n")
        top = f"/{name}"
        self.run(f"fs mkdir {top}", f"fs put words {top}/old", f"fs snapshot create {top} kept", f"fs mv {top}/old {top}/words", f"fs append {top}/words --from words",
                 f"mr run wordcount --input {top}/words --output {top}/counts --reduces 1")
        self.read("text", f"fs cat {top}/words", f"fs cat {top}/.snapshot/kept/old", f"fs cat {top}/counts/part-*")
        self.read("json", f"fs ls -R {top}", "mr list")

    def write_objects(self, name: str) -> None:
        s3, bucket = self.s3, f"/{name}-bucket"
        has_versions = self.has("fs rewind")
        s3("PUT", bucket, headers={"x-amz-bucket-object-lock-enabled": "true"} if has_versions else {})
        s3("PUT", f"{bucket}/a/b", "one")
        s3("PUT", f"{bucket}/a/b", "two", {"x-amz-tagging": "colour=red"})
        self.read("s3", f"{bucket}?list-type=2", f"{bucket}/a/b", f"{bucket}/a/b?tagging")
        if has_versions:
            s3("PUT", f"{bucket}/a/b?retention", "<Retention><Mode>COMPLIANCE</Mode><RetainUntilDate>2120-01-01T00:00:00Z</RetainUntilDate></Retention>")
            s3("PUT", f"{bucket}/a/b?legal-hold", "<LegalHold><Status>ON</Status></LegalHold>")
            statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{name}-bucket/public/*"}
            s3("PUT", f"{bucket}?policy", json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
            older = re.findall("<VersionId>(.*?)<", s3("GET", f"{bucket}?versions"))[1]
            self.read("s3", *(bucket + it for it in ("?versions", "?object-lock", "?policy", "/a/b?retention", "/a/b?legal-hold", f"/a/b?versionId={older}")))

    def write_records(self, name: str) -> None:
        self.run(f"user add {name} --to {name} --grant etcd:{name}/ --grant redis:{name}:*", f"config set files.trash_ms {len(name)}000000", "invite")
        self.read("json", "user list", "config get files.trash_ms")

    def take_snapshots(self) -> None:
        """Fills the logs until each group and chain has a new snapshot. An idle group takes one once it pins too much of the log."""
        earlier = self.snapshots()
        groups = [1, 2, *([5, 6] if self.has("fs") else []), *([0] if self.is_managed else [])]

        def count(pattern: str) -> int:
            return len({it.parent for it in self.snapshots() - earlier if it.match(pattern)})

        def fill_raft_log() -> bool:
            self.run(f"zk set /filler {FILLER}")
            time.sleep(0.5)  # A further write during a snapshot would count towards the next one.
            return all(count(f"snapshot-{group}-*") for group in groups)

        def fill_chains() -> bool:
            for login in self.redis_logins:
                self.redis(f"{login}\r\nSET filler {FILLER}\r\nDEL filler")
            time.sleep(0.5)
            return count("redis*/log/*") == len(self.redis_logins)

        wait_until("the chains' snapshots", fill_chains)
        wait_until("the groups' snapshots", fill_raft_log)

    def back_up(self) -> None:
        if self.has("backup list"):
            (self.place / "password").write_text("the fixture's password\n")
            self.run("backup --repository backup --password-file password")
        else:
            self.run(f"backup --admin {self.node.address('admin')} --to backup")


def freeze(binary: Path, to: Path) -> None:
    assert not to.exists(), f"{to} exists"
    with started(binary.absolute()) as node:
        writer = Writer(node)
        writer.set_up()
        writer.write("first")
        writer.take_snapshots()
        writer.back_up()
        # A backup in one file holds neither files nor jobs.
        (writer.place / "backup.json").write_text(writer.answers(without=("fs", "mr") if (writer.place / "backup").is_file() else ()))
        snapshots = writer.snapshots()
        writer.write("second")
        if writer.has("backup schedule"):
            # No run can create this directory, on whatever machine the node starts.
            writer.run("backup schedule set --repository /dev/null/backups --password-file password --every 1d")
            writer.read("json", "backup schedule show")
        (writer.place / "n1.json").write_text(writer.answers())
        node.kill()
        assert writer.snapshots() == snapshots, f"a snapshot has taken in the second round; try again: {writer.snapshots() - snapshots}"
        if writer.is_managed:
            text = re.sub(f"(?<={HOST}:)[0-9]+", lambda port: str(int(port[0]) - node.port_offset), node.config_file.read_text())
            node.config_file.write_text(text.replace(str(node.dir), "DIR"))
        pack(node.dir, to / "n1")
        for name in ("n1.json", "backup", "backup.json", "password", "recovery-secret", "app.json"):
            pack(writer.place / name, to / name)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    with verdict.judged():
        freeze(Path(sys.argv[1]), Path(sys.argv[2]))
