"""Shows that one wrong clock deletes nothing, on three voters and a worker that `quorate init` and `join` have made.

    cluster_time.py --quorate target/release/quorate           the first voter's clock is a year ahead, and then a year behind
    cluster_time.py --quorate target/release/quorate --full    the clock of every node; a majority's clocks go back, and days pass

While a clock is wrong, its node leads and restarts. All that is written there must have the true date, and nothing may expire early.
Afterwards, all clocks jump together, which pauses the expiry of files until an operator confirms the time. The nodes see their clocks through libfaketime.
"""

import argparse
import contextlib
import http.client
import json
import os
import re
import ssl
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any, ClassVar, Self

import boto3
import redis
from botocore.config import Config
from kazoo.client import KazooClient

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Record, wait_until
from fake_clock import clock_from_file
from user_cluster import ADMIN, HOST, REDIS, S3, WEBHDFS, ZOOKEEPER, exchange

HOUR_S, DAY_S = 3_600, 86_400
YEAR_S = 365 * DAY_S
VOTERS, WORKER = (1, 2, 3), 4
NODES = (*VOTERS, WORKER)
PATIENCE_S = 120
# A date may be off by the time that a request takes on a busy machine.
DATE_ERROR_S_MAX = 60
# The lifetime of what must expire during the test. What is deleted through the worker stays in the trash for this long.
BRIEF_S = 2


@dataclass
class CreateWithTtl:
    """The request createTTL, which kazoo lacks."""

    path: str
    ttl_ms: int
    type: ClassVar[int] = 21

    def serialize(self) -> bytes:
        def text(value: str) -> bytes:
            return struct.pack(">i", len(value)) + value.encode()
        open_acl = struct.pack(">ii", 1, 31) + text("world") + text("anyone")
        return text(self.path) + text("") + open_acl + struct.pack(">iq", 5, self.ttl_ms)

    @staticmethod
    def deserialize(_reply: bytes, _offset: int) -> None:
        return None


class Cluster:
    """Nodes whose wall clocks can be set, each by a file that libfaketime reads again every second."""

    def __init__(self, binary: str) -> None:
        self.binary, self.dir = str(Path(binary).resolve()), Path(tempfile.mkdtemp())
        self.admin = self.dir / "n1" / "admin"
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Self:
        token = re.findall(r"qrt1_\S+", self.create(1, "init", "--voters", "3"))[0]
        for node in VOTERS[1:]:
            self.create(node, "join", token)
        wait_until("three voters", lambda: all(group["voters"] == list(VOTERS) for group in self.status(1)["groups"]), PATIENCE_S, 0.2)
        self.create(WORKER, "join", self.quorate("invite", "--role", "worker").strip())
        return self

    def __exit__(self, *_: object) -> None:
        for node in list(self.processes):
            self.kill(node)

    def create(self, node: int, *words: str) -> str:
        place = ["--dir", f"{self.dir}/n{node}", "--port-offset", str(self.port(0, node)), "--advertise", HOST, "--no-start"]
        printed = subprocess.check_output([self.binary, *words, *place], text=True, timeout=PATIENCE_S)
        config = self.dir / f"n{node}" / "quorate.toml"
        text = config.read_text().replace("[files.s3]\n", "[files.s3]\nexpiry_pause_ms = 1000\n")
        if node == WORKER:
            config.write_text(text.replace("[files]\n", f"[files]\ntrash_ms = {BRIEF_S * 1000}\n"))
        else:
            config.write_text(text + "\n[zookeeper]\ncontainer_check_ms = 200\n")
        self.set_clock(node, 0)
        self.start(node)
        return printed

    def start(self, node: int) -> None:
        clock = clock_from_file(self.dir / f"n{node}.clock")
        with (self.dir / f"n{node}.log").open("ab") as log:
            command = [self.binary, "serve", "--config", f"{self.dir}/n{node}/quorate.toml"]
            self.processes[node] = subprocess.Popen(command, stdout=log, stderr=log, env=os.environ | clock)
        wait_until(f"n{node} to serve", lambda: self.is_healthy(node), PATIENCE_S, 0.1)

    def kill(self, node: int) -> None:
        self.processes[node].kill()
        self.processes.pop(node).wait()

    def restart(self, node: int, is_reboot: bool) -> None:
        """After a reboot, the monotonic clock does not tell the node how old its stored time is."""
        self.kill(node)
        if is_reboot:
            file = self.dir / f"n{node}" / "data" / "clock.json"
            file.write_text(json.dumps(json.loads(file.read_text()) | {"boot": "1"}))
        self.start(node)

    def set_clock(self, node: int, ahead_s: int) -> None:
        (self.dir / "clock").write_text(f"{ahead_s:+d}\n")
        (self.dir / "clock").rename(self.dir / f"n{node}.clock")

    def set_all_clocks(self, ahead_s: int) -> None:
        for node in NODES:
            self.set_clock(node, ahead_s)
        def shows_it(node: int) -> bool:
            clock = self.status(node)["clock"]
            return bool(is_near(clock["unix_ms"] / 1000, ahead_s) and abs(clock["host_ahead_ms"]) < 5_000 and clock["source"] == "agreed")
        wait_until("all nodes to show the new time", lambda: all(map(shows_it, NODES)), PATIENCE_S, 0.1)

    def port(self, usual: int, node: int) -> int:
        return usual + 10 * (node - 1)

    def request(self, node: int, port: int, method: str, path: str, body: bytes = b"") -> tuple[int, bytes]:
        context = ssl.create_default_context(cafile=self.admin / "ca.pem")
        with contextlib.closing(http.client.HTTPSConnection(HOST, self.port(port, node), timeout=PATIENCE_S, context=context)) as connection:
            return exchange(connection, (self.admin / "token").read_text().strip(), method, path, body)

    def is_healthy(self, node: int) -> bool:
        assert self.processes[node].poll() is None, (self.dir / f"n{node}.log").read_text()
        with contextlib.suppress(OSError):
            return self.request(node, ADMIN, "GET", "/health")[0] == 200
        return False

    def status(self, node: int) -> Any:
        return json.loads(self.request(node, ADMIN, "GET", "/status")[1])

    def metric(self, node: int, name: str) -> float:
        return float(re.findall(rf"^{name} (\S+)$", self.request(node, ADMIN, "GET", "/metrics")[1].decode(), re.MULTILINE)[0])

    def run(self, *words: str, node: int = 1) -> subprocess.CompletedProcess[str]:
        files = {"CA": "ca.pem", "CERTIFICATE": "user.pem", "KEY": "user.key"}
        environment = os.environ | {f"QUORATE_ADMIN_{name}": str(self.admin / file) for name, file in files.items()}
        cluster = str(self.admin) if node == 1 else f"{HOST}:{self.port(ADMIN, node)}"
        command = [self.binary, "--cluster", cluster, *words]
        return subprocess.run(command, cwd=self.dir, env=environment, check=False, capture_output=True, text=True, timeout=PATIENCE_S)

    def quorate(self, *words: str, node: int = 1) -> str:
        done = self.run(*words, node=node)
        assert done.returncode == 0, (words, done.stdout, done.stderr)
        return done.stdout

    def lead(self, node: int) -> None:
        def leads() -> bool:
            self.request(node, ADMIN, "POST", f"/lead/{node}")
            return all(group["leader"] == node for group in self.status(node)["groups"])
        wait_until(f"n{node} to lead", leads, PATIENCE_S, 0.2)

    def files(self, node: int, method: str, path: str, operation: str) -> tuple[int, bytes]:
        return self.request(node, WEBHDFS, method, f"/webhdfs/v1{path}?data=true&op={operation}")

    def exists(self, path: str) -> bool:
        status, reply = self.files(1, "GET", path, "GETFILESTATUS")
        assert status in (200, 404), reply
        return status == 200

    def modified_s(self, path: str) -> float:
        return float(json.loads(self.files(1, "GET", path, "GETFILESTATUS")[1])["FileStatus"]["modificationTime"] / 1000)

    def delete_into_trash(self, node: int, path: str) -> None:
        assert self.files(node, "PUT", path, "CREATE")[0] == 201
        assert self.files(node, "DELETE", path, "DELETE")[0] == 200

    def trash(self) -> set[str]:
        return set(re.findall(r"/[\w-]+$", self.quorate("fs", "trash"), re.MULTILINE))

    def s3(self, node: int) -> Any:
        keys = dict(re.findall(r"export (AWS_\w+)=(\S+)", (self.admin / "s3.env").read_text()))
        return boto3.client(
            "s3", "us-east-1", endpoint_url=f"https://{HOST}:{self.port(S3, node)}", verify=str(self.admin / "ca.pem"), config=Config(proxies={}),
            aws_access_key_id=keys["AWS_ACCESS_KEY_ID"], aws_secret_access_key=keys["AWS_SECRET_ACCESS_KEY"])

    def redis(self, node: int) -> Any:
        client = redis.Redis(
            HOST, self.port(REDIS, node), username="admin", password=(self.admin / "token").read_text().strip(), ssl=True,
            ssl_ca_certs=str(self.admin / "ca.pem"), socket_timeout=PATIENCE_S)
        def accepts_writes() -> bool:
            with contextlib.suppress(redis.RedisError):
                return bool(client.set("ready", 1))
            return False
        wait_until(f"Redis on n{node}", accepts_writes, PATIENCE_S, 0.1)
        return client

    @contextlib.contextmanager
    def zookeeper(self, node: int) -> Iterator[Any]:
        client = KazooClient(
            f"{HOST}:{self.port(ZOOKEEPER, node)}", timeout=30, use_ssl=True, ca=str(self.admin / "ca.pem"), certfile=str(self.admin / "user.pem"),
            keyfile=str(self.admin / "user.key"))
        client.start(PATIENCE_S)
        try:
            yield client
        finally:
            client.stop()
            client.close()

    def certificates(self) -> list[bytes]:
        return [(self.dir / f"n{node}" / "tls" / "member.pem").read_bytes() for node in NODES]


def is_near(unix_s: float, ahead_s: float = 0) -> bool:
    return abs(unix_s - time.time() - ahead_s) < DATE_ERROR_S_MAX


def create_with_ttl(client: Any, path: str, ttl_s: int) -> None:
    result = client.handler.async_result()
    client._call(CreateWithTtl(path, ttl_s * 1000), result)
    result.get(PATIENCE_S)


class Story:
    """Writes things that last for an hour or longer, and checks that all of them are still there."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.names: list[str] = []
        self.certificates = cluster.certificates()
        for bucket, days in ("month", 30), ("day", 1):
            rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": days}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": days}}
            cluster.s3(1).create_bucket(Bucket=bucket)
            cluster.s3(1).put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})
        self.write(1)

    def write(self, node: int) -> None:
        cluster, name = self.cluster, f"item{len(self.names)}"
        self.names.append(name)
        s3 = cluster.s3(node)
        s3.put_object(Bucket="month", Key=name, Body=b"x")
        s3.create_multipart_upload(Bucket="month", Key=name)
        assert is_near(cluster.modified_s(f"/month/{name}"))
        assert is_near(s3.list_multipart_uploads(Bucket="month", Prefix=name)["Uploads"][0]["Initiated"].timestamp())
        assert cluster.files(node, "PUT", f"/folder-{name}", "MKDIRS")[0] == 200
        assert is_near(cluster.modified_s(f"/folder-{name}"))
        keys = cluster.redis(node)
        keys.set(name, "x", ex=HOUR_S)
        assert is_near(keys.expiretime(name), HOUR_S) and is_near(keys.time()[0])
        voter = node if node in VOTERS else 1
        cluster.delete_into_trash(voter, f"/{name}")
        with cluster.zookeeper(voter) as znodes:
            create_with_ttl(znodes, f"/{name}", HOUR_S)
            assert is_near(znodes.exists(f"/{name}").ctime / 1000)
        cluster.quorate("invite", "--expires", "1h", node=voter)
        cluster.quorate("user", "add", name, "--grant", "status", "--days", "1", node=voter)
        ends = subprocess.check_output(["openssl", "x509", "-noout", "-enddate", "-in", cluster.dir / name / "user.pem"], text=True)
        assert is_near(ssl.cert_time_to_seconds(ends.strip().removeprefix("notAfter=")), DAY_S)

    def check(self, node: int) -> None:
        cluster, voter = self.cluster, node if node in VOTERS else 1
        self.brief_things_expire(node)
        s3, keys = cluster.s3(node), cluster.redis(node)
        assert {it["Key"] for it in s3.list_objects_v2(Bucket="month")["Contents"]} == set(self.names)
        assert {it["Key"] for it in s3.list_multipart_uploads(Bucket="month")["Uploads"]} == set(self.names)
        assert cluster.trash() == {f"/{name}" for name in self.names}
        assert all(0 < keys.ttl(name) <= HOUR_S + 1 for name in self.names)
        with cluster.zookeeper(voter) as znodes:
            assert all(znodes.exists(f"/{name}") for name in self.names)
        invitations = json.loads(cluster.request(voter, ADMIN, "GET", "/invitations")[1])
        assert sum(time.time() < it["expires_unix_s"] < time.time() + HOUR_S + DATE_ERROR_S_MAX for it in invitations) == len(self.names), invitations
        assert cluster.certificates() == self.certificates, "a node has renewed its certificate"

    def brief_things_expire(self, node: int) -> None:
        """Also shows that every kind of expiry has run while the clock was wrong."""
        cluster, began = self.cluster, time.monotonic()
        keys, s3 = cluster.redis(node), cluster.s3(node)
        keys.set("brief", "x", ex=BRIEF_S)
        cluster.delete_into_trash(WORKER, "/brief")
        s3.create_bucket(Bucket=f"past-{len(self.names)}")
        rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Date": datetime.now(UTC).strftime("%Y-%m-%dT00:00:00Z")}}
        s3.put_object(Bucket=f"past-{len(self.names)}", Key="brief", Body=b"x")
        s3.put_bucket_lifecycle_configuration(Bucket=f"past-{len(self.names)}", LifecycleConfiguration={"Rules": [rule]})
        with cluster.zookeeper(node if node in VOTERS else 1) as znodes:
            create_with_ttl(znodes, "/brief", BRIEF_S)
            def is_gone() -> bool:
                present = [keys.exists("brief"), znodes.exists("/brief"), "/brief" in cluster.trash()]
                assert all(present) or time.monotonic() - began > BRIEF_S - 0.1, ("expired early", present)
                return not any(present) and not cluster.exists(f"/past-{len(self.names)}/brief")
            wait_until("the brief things to expire", is_gone, PATIENCE_S, 0.2)


def one_clock_is_wrong(story: Story, node: int, ahead_s: int, is_full: bool) -> None:
    cluster = story.cluster
    def work() -> None:
        wait_until("the wrong clock to be measured", lambda: abs(cluster.metric(node, "quorate_clock_offset_seconds") - ahead_s) < 5, PATIENCE_S, 0.1)
        if node in VOTERS:
            cluster.lead(node)
        story.write(node)
        story.check(node)

    cluster.set_clock(node, ahead_s)
    if is_full:
        work()
        cluster.restart(node, is_reboot=False)
        work()
    cluster.restart(node, is_reboot=True)
    work()
    if is_full and node in VOTERS:
        # Two voters that disagree are a majority. After both restarts, the node is the head of the Redis chain again.
        for other in (it for it in VOTERS if it != node):
            cluster.kill(other)
            cluster.restart(node, is_reboot=True)
            assert is_near(cluster.status(node)["clock"]["unix_ms"] / 1000)
            cluster.start(other)
        for other in (it for it in VOTERS if it != node):
            cluster.redis(other)
            cluster.restart(other, is_reboot=False)
        work()
    report = cluster.run("status", "--strict")
    assert report.returncode == 1 and re.search(rf"the clock of n{node} is 36\d d .* {'ahead' if ahead_s > 0 else 'behind'}", report.stdout), report


def clocks_are_right_again(story: Story) -> None:
    story.cluster.set_all_clocks(0)
    wait_until("a status without warnings", lambda: story.cluster.run("status", "--strict").returncode == 0, PATIENCE_S, 0.2)
    story.cluster.quorate("clock")


def expect_pause(cluster: Cluster, is_paused: bool) -> None:
    wait_until(f"a pause to be {is_paused}", lambda: all(cluster.metric(node, "quorate_file_expiry_paused") == is_paused for node in NODES), PATIENCE_S, 0.1)


def all_clocks_go_back_and_return(story: Story) -> None:
    """The certificates are not valid yet by that time."""
    cluster = story.cluster
    cluster.set_all_clocks(-40 * DAY_S)
    expect_pause(cluster, True)
    cluster.restart(2, is_reboot=True)
    assert cluster.files(2, "PUT", "/month/late", "CREATE")[0] == 201
    assert is_near(cluster.modified_s("/month/late"))
    cluster.set_all_clocks(0)
    expect_pause(cluster, False)
    story.brief_things_expire(1)
    assert cluster.exists("/month/late")


def a_jump_waits_for_the_operator(story: Story) -> None:
    cluster, ahead_s = story.cluster, 4 * DAY_S
    cluster.s3(1).put_object(Bucket="day", Key="due", Body=b"x")
    trash = cluster.trash()
    cluster.set_all_clocks(ahead_s)
    expect_pause(cluster, True)
    assert "quorate clock confirm" in cluster.run("status").stdout
    refused = cluster.run("clock", "confirm", datetime.now(UTC).strftime("%Y-%m-%d"))
    assert refused.returncode == 1 and "more than a day from that date" in refused.stderr, refused
    time.sleep(2)
    assert cluster.exists("/day/due") and cluster.trash() == trash
    cluster.quorate("clock", "confirm", datetime.fromtimestamp(time.time() + ahead_s, UTC).strftime("%Y-%m-%d"))
    expect_pause(cluster, False)
    wait_until("the due files to expire", lambda: not cluster.exists("/day/due") and not cluster.trash(), PATIENCE_S, 0.2)
    assert cluster.exists(f"/month/{story.names[0]}")


def objects_expire_on_their_day(story: Story) -> None:
    """Time passes in steps of less than a day, which need no confirmation. The rule's 30 days end at the next midnight."""
    cluster, path = story.cluster, f"/month/{story.names[0]}"
    due_s = (cluster.modified_s(path) // DAY_S + 31) * DAY_S
    last_s = int(due_s - time.time()) - HOUR_S
    for ahead_s in [*range(4 * DAY_S, last_s, 23 * HOUR_S), last_s]:
        cluster.set_all_clocks(ahead_s)
    time.sleep(2)
    assert cluster.exists(path)
    cluster.set_all_clocks(last_s + 2 * HOUR_S)
    wait_until("the object to expire", lambda: not cluster.exists(path), PATIENCE_S, 0.2)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--full", action="store_true")
    arguments = parser.parse_args()
    record = Record()
    with Cluster(arguments.quorate) as cluster:
        story = Story(cluster)
        for node in NODES if arguments.full else [1]:
            for direction, ahead_s in ("ahead", YEAR_S), ("behind", -YEAR_S):
                record.case(f"time: n{node} is a year {direction}", one_clock_is_wrong, story, node, ahead_s, arguments.full)
            record.case(f"time: n{node} is right again", clocks_are_right_again, story)
        if arguments.full:
            record.case("time: all clocks go back, and return", all_clocks_go_back_and_return, story)
        record.case("time: a jump of all clocks waits for the operator", a_jump_waits_for_the_operator, story)
        if arguments.full:
            record.case("time: objects expire on their day", objects_expire_on_their_day, story)
        if record.failed:
            for node in NODES:
                print(f"--- n{node}\n{(cluster.dir / f'n{node}.log').read_text()[-4000:]}", file=sys.stderr)
    return int(record.close())


if __name__ == "__main__":
    namespaces.enter()
    sys.exit(main())
