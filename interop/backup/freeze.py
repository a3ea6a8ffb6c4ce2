"""Freezes a release: writes a small node and a backup, which `cargo test` opens with every later build.

    freeze.py --quorate RELEASED-BUILD --to crates/quorate/tests/release-formats/COMMIT

It uses each service and verb that the binary has, except guests. It needs libfaketime. All files are compressed:

    n1/                   a killed node. Each service has one round of writes in a snapshot, and another one only in the log.
                          If the release has `init`, this is its directory, with `DIR` and the default ports in the configuration.
    backup/ or backup     a repository or, if the release has none, a file. It has the first round.
    n1.json, backup.json  reads of each, with what the release answered
    password, recovery-secret, app.json      the secrets of the repository, of the authority in it and of the user `app`

Whatever can expire lasts for a century. etcd's leases count only while a node runs, and a node renews its own certificates.
"""

import argparse
import base64
import contextlib
import gzip
import hashlib
import http.client
import json
import os
import re
import shlex
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
from cluster import free_offset, wait_until
from fake_clock import clock_from_file

HOST = "127.0.0.1"
SMALL = "segment_bytes = 65536\nlog_reserve_bytes = 65536\nsnapshot_log_bytes = 65536\n"
PORTS = {"zk": 2181, "kv": 2379, "redis": 6379, "admin": 8080, "s3": 9000, "fs": 9870}
FILLER = "filler" * 5000
YEAR_2128_S = 5_000_000_000
# The fields of answers that differ after a restart or a restore.
UNSTABLE = {"ttl", "memory_bytes", "keys", "chain", "serving", "credentials", "others", "runs", "last_error", "next_unix_ms", "running_on"}


def stable(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: stable(it) for key, it in value.items() if key not in UNSTABLE}
    return [stable(it) for it in value] if isinstance(value, list) else value


class Node:
    """One node of a release, and its clients."""

    def __init__(self, binary: Path, place: Path) -> None:
        self.binary, self.place, self.offset = binary, place, free_offset(1)
        self.is_managed = self.has("init")
        self.data = place / ("n1/data" if self.is_managed else "n1")
        self.app: dict[str, str] = {}
        self.environment = {"PATH": os.environ["PATH"], "HADOOP_USER_NAME": "admin"}
        if self.is_managed:
            self.environment["QUORATE_CLUSTER"] = str(place / "n1/admin")
        else:
            self.environment |= {"QUORATE_FILES": self.address("fs"), "QUORATE_JOBS": self.address("admin")}

    def has(self, verb: str) -> bool:
        return subprocess.run([self.binary, "help", *verb.split()], capture_output=True, check=False).returncode == 0

    def address(self, port: str) -> str:
        return f"{HOST}:{PORTS[port] + self.offset}"

    def quorate(self, line: str, **environment: str) -> str:
        verb, *words = shlex.split(line)
        if verb in ("zk", "kv") and not self.is_managed:
            words = ["--servers", self.address(verb), *words]
        done = subprocess.run([self.binary, verb, *words], cwd=self.place, env=self.environment | environment, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, timeout=180, check=False)
        assert done.returncode == 0, (line[:200], done.stdout, done.stderr)
        return done.stdout

    def context(self) -> ssl.SSLContext:
        return ssl.create_default_context(cafile=self.place / "n1/tls/ca.pem")

    def redis(self, commands: str) -> str:
        stream = socket.create_connection((HOST, PORTS["redis"] + self.offset), 60)
        with self.context().wrap_socket(stream, server_hostname=HOST) if self.is_managed else stream as stream:
            stream.sendall(f"{commands}\r\nQUIT\r\n".encode())
            replies = stream.makefile("rb").read().decode()
        assert not re.search("^-", replies, re.MULTILINE), (commands[:200], replies)
        return replies

    def s3(self, method: str, target: str, body: str = "", headers: dict[str, str] | None = None) -> str:
        digest = {"content-md5": base64.b64encode(hashlib.md5(body.encode()).digest()).decode()}
        request = AWSRequest(method, f"https://{self.address('s3')}{target}", digest | (headers or {}), body.encode())
        S3SigV4Auth(Credentials(self.app["access_key"], self.app["secret_key"]), "s3", "us-east-1").add_auth(request)
        return exchange(http.client.HTTPSConnection(self.address("s3"), timeout=60, context=self.context()), method, target, body, dict(request.headers))

    def etcd(self, path: str, **body: object) -> None:
        exchange(http.client.HTTPConnection(self.address("kv"), timeout=60), "POST", f"/v3/{path}", json.dumps(body), {})

    def create(self) -> list[str]:
        """Returns the arguments that start the node."""
        if not self.is_managed:
            (self.place / "small.toml").write_text(SMALL)
            return ["up", "--nodes", "1", "--dir", ".", "--port-offset", str(self.offset), "--config", "small.toml"]
        # The CA is valid from ten years ago, so a test machine's clock may be behind this one.
        (self.place / "clock").write_text("-10y")
        self.quorate("certs --dir certs --days 3650", **clock_from_file(self.place / "clock"))
        self.quorate(f"init --dir n1 --voters 1 --advertise {HOST} --port-offset {self.offset} --ca certs/ca.pem --ca-key certs/ca.key --no-start")
        config = self.place / "n1/quorate.toml"
        config.write_text(SMALL + config.read_text().replace("0.0.0.0", HOST))
        # The node allocates them again, in the small size.
        for spare in [*self.data.glob("log/*.prepared"), *self.data.glob("log/reserve")]:
            spare.unlink()
        return ["serve", "--config", str(config)]

    def serves(self) -> bool:
        with contextlib.suppress(AssertionError):
            return bool(self.quorate("zk ls /") and self.quorate("kv status"))
        return False

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        with subprocess.Popen([self.binary, *self.create()], cwd=self.place, stdin=subprocess.DEVNULL, stdout=sys.stderr) as process:
            try:
                wait_until("the node", self.serves, 120, 0.5)
                yield
                os.kill(int((self.data / "lock").read_text()), signal.SIGKILL)
            finally:
                process.kill()

    def snapshots(self) -> set[Path]:
        return set(self.data.glob("**/snapshot-*.snap"))


def exchange(connection: http.client.HTTPConnection, method: str, target: str, body: str, headers: dict[str, str]) -> str:
    with contextlib.closing(connection):
        connection.request(method, target, body, headers)
        reply = connection.getresponse()
        text = reply.read().decode()
    assert reply.status < 300, (method, target, text)
    return text


class Workload:
    """Writes to each service, and collects the reads that show those writes."""

    def __init__(self, node: Node) -> None:
        self.node = node
        self.reads: list[tuple[str, str]] = []
        self.kv = "kv" if node.is_managed else "kv --user root:secret"
        # The first command for each Redis instance. Redis came with the file system.
        self.redis_logins = ["PING"] if node.has("fs") else []

    def run(self, *lines: str) -> None:
        for line in lines:
            self.node.quorate(line)

    def read(self, kind: str, *requests: str) -> None:
        self.reads += [(kind, request) for request in requests if (kind, request) not in self.reads]

    def answers(self, without: tuple[str, ...] = ()) -> str:
        def answer(kind: str, request: str) -> Any:
            if kind == "json":
                return [stable(json.loads(line)) for line in re.split(r"\n(?=[\[{\"])", self.node.quorate(f"{request} --json"))]
            return self.node.s3("GET", request) if kind == "s3" else self.node.redis(request) if kind == "redis" else self.node.quorate(request)
        return json.dumps([[kind, request, answer(kind, request)] for kind, request in self.reads if not request.startswith(without)], indent=1)

    def set_up(self) -> None:
        node = self.node
        self.run("zk create /filler x")
        if not node.is_managed:
            node.etcd("auth/user/add", name="root", password="secret")
            node.etcd("auth/role/add", name="root")
            node.etcd("auth/user/grant", user="root", role="root")
            node.etcd("auth/enable")
            return
        self.run("user add app --to app --grant admin")
        access_key, secret_key = re.findall(r"ACCESS_KEY\w*=(\S+)", (node.place / "app/s3.env").read_text())
        token = (node.place / "app/token").read_text().strip()
        node.app = {"access_key": access_key, "secret_key": secret_key}
        (node.place / "app.json").write_text(json.dumps(node.app))
        self.redis_logins = [f"AUTH app {token}"]
        if node.has("redis create"):
            self.run("redis create shop --maxmemory 8MiB --policy allkeys-lru")
            self.redis_logins.append(f"AUTH app.shop {token}")
            self.read("json", "redis list")
        if node.has("backup authority"):
            self.run("backup authority keep --recovery-secret-file recovery-secret")

    def write(self, name: str) -> None:
        self.write_znodes(name)
        self.write_keys(name)
        for login in self.redis_logins:
            self.write_redis(name, login)
        if self.node.has("fs"):
            self.write_files(name)
        if self.node.is_managed:
            self.write_objects(name)
            self.write_records(name)

    def write_znodes(self, name: str) -> None:
        self.run(f"zk create /{name} one", f"zk set /{name} two", f"zk create /{name}/n- x --sequential", f"zk create /{name}/gone x", f"zk rm /{name}/gone")
        self.read("text", f"zk get /{name}", f"zk ls /{name}")
        if self.node.has("zk get-acl"):
            self.run(f"zk create /{name}/fixed x --acl world:anyone:r")
            self.read("text", f"zk get-acl /{name}/fixed")
        self.read("json", f"zk stat /{name}")

    def write_keys(self, name: str) -> None:
        kv = self.kv
        lease = re.findall(r"\b[0-9a-f]{11,}\b|^[0-9a-f]+$", self.node.quorate(f"{kv} lease grant 1000000000"))[0]
        self.run(f"{kv} put {name}/a one", f"{kv} put {name}/a two", f"{kv} put {name}/gone x", f"{kv} del {name}/gone", f"{kv} put {name}/leased x --lease {lease}")
        self.read("json", f"{kv} get {name}/ --prefix", f"{kv} lease show {lease}")

    def write_redis(self, name: str, login: str) -> None:
        writes = ["SET @text one", "APPEND @text two", f"SET @expires x EXAT {YEAR_2128_S}", "RPUSH @list a b", "HSET @hash a 1 b 2", "SADD @set 1 2",
                  "ZADD @sorted 1.5 a 2 b", "XADD @stream 1-1 a b", "SET @gone x", "DEL @gone", "EVAL \"return redis.call('INCR', KEYS[1])\" 1 @scripted"]
        reads = ["MGET @text @gone @scripted", "EXPIRETIME @expires", "LRANGE @list 0 -1", "HGETALL @hash", "SMEMBERS @set", "ZRANGE @sorted 0 -1 WITHSCORES",
                 "XRANGE @stream - +", "DBSIZE"]
        self.node.redis("\r\n".join([login, *writes]).replace("@", f"{name}:"))
        self.read("redis", "\r\n".join([login, *reads]).replace("@", f"{name}:"))

    def write_files(self, name: str) -> None:
        (self.node.place / "words").write_text(f"to be or not to be {name}\n")
        top = f"/{name}"
        self.run(f"fs mkdir {top}", f"fs put words {top}/old", f"fs snapshot create {top} kept", f"fs mv {top}/old {top}/words", f"fs append {top}/words --from words",
                 f"mr run wordcount --input {top}/words --output {top}/counts --reduces 1")
        self.read("text", f"fs cat {top}/words", f"fs cat {top}/.snapshot/kept/old", f"fs cat {top}/counts/part-*")
        self.read("json", f"fs ls -R {top}", "mr list")

    def write_objects(self, name: str) -> None:
        s3, bucket = self.node.s3, f"/{name}-bucket"
        has_versions = self.node.has("fs rewind")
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
        node, earlier = self.node, self.node.snapshots()
        groups = [1, 2, *([5, 6] if node.has("fs") else []), *([0] if node.is_managed else [])]

        def count(pattern: str) -> int:
            return len({it.parent for it in node.snapshots() - earlier if it.match(pattern)})

        def fill_raft_log() -> bool:
            self.run(f"zk set /filler {FILLER}")
            return all(count(f"snapshot-{group}-*") for group in groups)

        def fill_chains() -> bool:
            for login in self.redis_logins:
                node.redis(f"{login}\r\nSET filler {FILLER}\r\nDEL filler")
            return count("redis*/log/*") == len(self.redis_logins)

        wait_until("the chains' snapshots", fill_chains, 120, 0.5)
        wait_until("the groups' snapshots", fill_raft_log, 120, 0.5)

    def back_up(self) -> None:
        if self.node.has("backup list"):
            (self.node.place / "password").write_text("the fixture's password\n")
            self.run("backup --repository backup --password-file password")
        else:
            self.run(f"backup --admin {self.node.address('admin')} --to backup")


def freeze(node: Node) -> None:
    workload = Workload(node)
    with node.running():
        workload.set_up()
        workload.write("first")
        workload.take_snapshots()
        workload.back_up()
        # A backup in one file holds neither files nor jobs.
        (node.place / "backup.json").write_text(workload.answers(without=("fs", "mr") if (node.place / "backup").is_file() else ()))
        snapshots = node.snapshots()
        workload.write("second")
        if node.has("backup schedule"):
            # No run can create this directory, on whatever machine the node starts.
            workload.run("backup schedule set --repository /dev/null/backups --password-file password --every 1d")
            workload.read("json", "backup schedule show")
        (node.place / "n1.json").write_text(workload.answers())
    assert node.snapshots() == snapshots, f"a snapshot has taken in the second round; try again: {node.snapshots() - snapshots}"
    if node.is_managed:
        config = node.place / "n1/quorate.toml"
        text = re.sub(f"(?<={HOST}:)[0-9]+", lambda port: str(int(port[0]) - node.offset), config.read_text())
        config.write_text(text.replace(str(config.parent), "DIR"))


def save(place: Path, to: Path) -> None:
    to.mkdir(parents=True)
    for pattern in ("n1/**/*", "n1.json", "backup/**/*", "backup", "backup.json", "password", "recovery-secret", "app.json"):
        for file in place.glob(pattern):
            if file.is_file() and file.name != "lock":
                packed = to / f"{file.relative_to(place)}.gz"
                packed.parent.mkdir(parents=True, exist_ok=True)
                packed.write_bytes(gzip.compress(file.read_bytes(), mtime=0))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True, type=Path)
    parser.add_argument("--to", required=True, type=Path)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as place:
        freeze(Node(args.quorate.resolve(), Path(place)))
        save(Path(place), args.to)


if __name__ == "__main__":
    main()
