"""`quorate config set` on a cluster from `init`: a lower limit refuses and a higher one allows, without a restart.

    settings.py --quorate target/release/quorate [--all] [--first-build OLD_BINARY]

`--all` adds the rates, the Redis chain's length and the growth from one voter to three. `--first-build` lets an older
build create the cluster that grows.
"""

import argparse
import contextlib
import json
import os
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import boto3
import redis
from botocore.config import Config
from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss, MarshallingError, QuotaExceededError
from kazoo.handlers.threading import KazooTimeoutError
from redis.backoff import NoBackoff
from redis.retry import Retry

sys.path.append(str(Path(__file__).resolve().parents[1] / "harness"))
import namespaces
from cluster import Record, wait_until
from user_cluster import ADMIN, HOST, REDIS, S3, WEBHDFS, WORKER, ZOOKEEPER, Proof, UserCluster

OFFSETS = {1: 0, 2: WORKER, 3: 1000}
KIB, MIB = 1 << 10, 1 << 20
ON_WORKER = f"--servers https://{HOST}:{WEBHDFS + WORKER}"


class Site(UserCluster):
    def set(self, *pairs: str) -> None:
        said = self.quorate("config", "set", *pairs)
        assert [line.endswith(": in use") for line in said.splitlines()] == [True] * (len(pairs) // 2), said

    def unset(self, *keys: str) -> None:
        assert self.quorate("config", "unset", *keys).count(": in use") == len(keys)

    def sh(self, script: str) -> str:
        return self.shell(self.admin, script)

    def status(self, node: int) -> Any:
        return json.loads(self.request(Proof.of(self.admin), ADMIN + OFFSETS[node], "GET", "/status")[1])

    def redis(self, node: int) -> redis.Redis:
        return redis.Redis(HOST, REDIS + OFFSETS[node], username="admin", password=Proof.of(self.admin).token, ssl=True,
                           ssl_ca_certs=str(self.admin / "ca.pem"), socket_timeout=60, retry=Retry(NoBackoff(), 0))

    @contextlib.contextmanager
    def zookeeper(self, patience: float = 60) -> Iterator[KazooClient]:
        client = KazooClient(f"{HOST}:{ZOOKEEPER}", timeout=30, use_ssl=True, ca=str(self.admin / "ca.pem"),
                             certfile=str(self.admin / "user.pem"), keyfile=str(self.admin / "user.key"))
        client.start(patience)
        try:
            yield client
        finally:
            client.stop()
            client.close()

    def restart(self, binary: str) -> None:
        """Kills the voter and the worker, and starts them with this build."""
        self.__exit__()
        self.processes.clear()
        self.binary = binary
        (self.dir / "bin" / "quorate").unlink()
        (self.dir / "bin" / "quorate").symlink_to(binary)
        self.start("n1", "init")
        self.start("n2", "join")
        wait_until("both nodes", lambda: self.is_healthy(ADMIN) and self.is_healthy(ADMIN + WORKER), 120, 0.2)

    def add_worker(self, node: int) -> None:
        offset = OFFSETS[node]
        self.start(f"n{node}", "join", self.quorate("invite", "--role", "worker").strip(), "--port-offset", str(offset))
        wait_until(f"n{node}", lambda: self.is_healthy(ADMIN + offset), 120, 0.2)


def fails(error: type[Exception], action: Callable[[], object]) -> str:
    try:
        action()
    except error as raised:
        return str(raised)
    raise AssertionError(f"there was no {error.__name__}")


def units(site: Site) -> None:
    site.set("files.trash_ms", "7D", "replace_dead_voters", "30m")
    assert site.quorate("config", "get", "files.trash_ms") == "604800000\n"
    assert ["files.trash_ms", "7d", "cluster", "at", "once"] in [line.split() for line in site.quorate("config", "get").splitlines()]
    site.refused(site.admin, "quorate config set files.trash_ms 1G", "is a size; expected a duration")
    site.refused(site.admin, "quorate config set files.trash_ms 1h voters 8", "at most 7")
    assert json.loads(site.quorate("config", "get", "--json"))["files.trash_ms"] == {"value": 604_800_000, "source": "cluster", "others": {}}
    assert "run `quorate restart` to apply it on n1" in site.quorate("config", "set", "heartbeat_ms", "0.2s")
    assert "heartbeat_ms" not in site.status(2)["settings"]["from_cluster"]
    site.unset("heartbeat_ms")


def zookeeper(site: Site) -> None:
    with site.zookeeper() as client:
        client.create("/large", b"x" * 100 * KIB)
        for number in range(12):
            client.create(f"/list/{number:0100}", makepath=True)
        site.set("zookeeper.data_bytes_max", "64K", "zookeeper.listing_bytes_max", "1K")
        fails(QuotaExceededError, lambda: client.create("/more", b"x" * 8 * KIB))
        fails(MarshallingError, lambda: client.get_children("/list"))
        site.set("zookeeper.data_bytes_max", "64M", "zookeeper.listing_bytes_max", "1M", "zookeeper.ephemerals_per_session_max", "1")
        client.create("/more", b"x" * 8 * KIB)
        assert len(client.get_children("/list")) == 12
        client.create("/first", ephemeral=True)
        fails(QuotaExceededError, lambda: client.create("/second", ephemeral=True))
        site.set("zookeeper.ephemerals_per_session_max", "2", "zookeeper.packet_bytes_max", "2M")
        client.create("/second", ephemeral=True)
        client.set("/large", b"x" * 1500 * KIB)
        site.set("zookeeper.packet_bytes_max", "4K")
        fails(ConnectionLoss, lambda: client.set("/more", b"x" * 8 * KIB))


def etcd(site: Site) -> None:
    put = 'quorate kv put "$RANDOM" "$(printf %08192d 0)"'
    site.set("etcd.request_bytes_max", "4K")
    site.refused(site.admin, put, "too large")
    site.set("etcd.request_bytes_max", "1M")
    site.sh(put)
    for key, low in [("etcd.quota_bytes", "4K"), ("etcd.data_memory_bytes", "64K")]:
        site.set(key, low)
        site.refused(site.admin, f"for _ in $(seq 10); do {put}; done", "space")
        site.set(key, "64M")
        site.sh(f"quorate kv alarm disarm; {put}")


def redis_limits(site: Site) -> None:
    clients = [site.redis(1), site.redis(2)]
    clients[0].set("large", b"x" * MIB)
    wait_until("both replicas", lambda: all(site.status(node)["redis"]["state"] == "serving" for node in (1, 2)), 60, 0.2)
    processes = [site.status(node)["redis"]["pid"] for node in (1, 2)]
    site.set("redis.maxmemory", "512K", "redis.max_reply_bytes", "64K")
    for client in clients:
        assert "maxmemory" in fails(redis.ResponseError, lambda: client.set("more", "x"))  # noqa: B023
        assert "reply" in fails(redis.ResponseError, lambda: client.get("large"))  # noqa: B023
    site.set("redis.maxmemory", "64G", "redis.max_reply_bytes", "4M")
    for node, client in enumerate(clients, 1):
        assert client.set("more", "x") and client.get("large") == b"x" * MIB
        wait_until("room for the process", lambda: site.status(node)["redis"]["memory_limit_bytes"] > 64 << 30)  # noqa: B023
    assert processes == [site.status(node)["redis"]["pid"] for node in (1, 2)]


def files(site: Site) -> None:
    (site.dir / "words").write_text("to be or not to be\n")
    for count, trash in [(1, "0"), (2, "1h")]:
        site.set("files.replication", str(count), "files.trash_ms", trash)
        for name, where in [(f"/voter-{count}", ""), (f"/worker-{count}", ON_WORKER)]:
            assert site.sh(f"quorate fs put words {name} {where} >&2; quorate hadoop fs -stat %r {name}") == f"{count}\n"
            assert (name in site.sh(f"quorate fs rm {name} {where} >&2; quorate fs trash")) == (trash != "0")
    site.set("files.namespace_bytes_max", "64K")
    site.refused(site.admin, "quorate fs --timeout 1 mkdir $(seq -f /many/%0200g 400)", "namespace_bytes_max")
    site.set("files.namespace_bytes_max", "64M")
    site.sh("quorate fs mkdir /one-more")


def jobs(site: Site) -> None:
    site.sh("echo a | quorate fs put - /input")
    for number, (key, mapper, cause) in enumerate([
        ("jobs.task_disk_bytes", "head -c 24M /dev/zero >large; sleep 2; cat", "task_disk_bytes"),
        ("jobs.task_memory_bytes", "(head -c 48M /dev/zero; sleep 2) | tail -c 48M >/dev/null; cat", "task_memory_bytes"),
    ]):
        job = f"quorate mr run --attempts 1 --reduces 0 --mapper '{mapper}' --input /input --output /output-{number}"
        site.set(key, "16M")
        site.refused(site.admin, f"{job}-low", cause)
        site.set(key, "512M")
        site.sh(job)


def sessions_and_history(site: Site) -> None:
    def connect(patience: float) -> None:
        with site.zookeeper(patience):
            pass

    with site.zookeeper():
        site.set("zookeeper.sessions_max", "1")
        fails(KazooTimeoutError, lambda: connect(3))
        site.set("zookeeper.sessions_max", "100")
        connect(60)
    site.sh("quorate kv put old 1; quorate kv put old 2; quorate kv get old --rev 1")
    site.set("etcd.history_ms", "1s")
    wait_until("a compaction", lambda: "compacted" in site.run(site.admin, "quorate kv get old --rev 1").stderr, 60, 0.3)


def objects(site: Site) -> None:
    key, secret = site.sh('. "$1/s3.env"; echo $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY').split()
    s3 = boto3.client("s3", "us-east-1", endpoint_url=f"https://{HOST}:{S3 + WORKER}", verify=str(site.admin / "ca.pem"),
                      aws_access_key_id=key, aws_secret_access_key=secret, config=Config(proxies={}))
    s3.create_bucket(Bucket="photos")
    for count in (1, 2):
        site.set("files.replication", str(count))
        s3.put_object(Bucket="photos", Key=str(count), Body=b"x" * MIB)
        assert site.sh(f"quorate hadoop fs -stat %r /photos/{count}") == f"{count}\n"


def chain(site: Site) -> None:
    client = site.redis(1)
    site.set("redis.min_replicas", "3")
    assert "NOREPLICAS" in fails(redis.ResponseError, lambda: client.set("key", "refused"))
    site.set("redis.min_replicas", "1", "redis.replicas", "1")
    assert client.set("key", "written")
    wait_until("a gateway", lambda: sorted(site.status(node)["redis"]["state"] for node in (1, 2)) == ["gateway", "serving"], 90, 0.3)
    gateway = site.redis(next(node for node in (1, 2) if site.status(node)["redis"]["state"] == "gateway"))
    site.set("redis.max_reply_bytes", "64K")
    assert "reply" in fails(redis.ResponseError, lambda: gateway.get("large"))
    site.set("redis.max_reply_bytes", "4M", "redis.replicas", "2")
    assert gateway.get("large") == b"x" * MIB
    wait_until("a second replica", lambda: all(site.status(node)["redis"]["state"] == "serving" for node in (1, 2)), 90, 0.3)


def scrubs(site: Site) -> list[int]:
    return [site.status(node)["files"]["scrub"]["passes"] for node in (1, 2)]


def rates(site: Site) -> None:
    """Each slow rate would need more than ten minutes."""
    def is_repaired() -> bool:
        return site.run(site.admin, "quorate fs fsck").returncode == 0

    site.set("files.replication", "1", "files.repair_bytes_per_second", "64K/s")
    (site.dir / "large").write_bytes(os.urandom(48 * MIB))
    site.sh("quorate fs put large /large; quorate hadoop fs -setrep 2 /large")
    before = scrubs(site)
    site.set("files.scrub_pause_ms", "1s", "files.scrub_bytes_per_second", "1G/s")
    wait_until("more passes of the scrub", lambda: all(now > then + 2 for now, then in zip(scrubs(site), before, strict=True)), 120, 0.5)
    assert not is_repaired()
    site.set("files.repair_bytes_per_second", "1G/s")
    wait_until("the repair", is_repaired, 120, 0.5)


def extremes(site: Site) -> None:
    """All nodes take a value up at once, so no value may stop them."""
    rows = [line.split() for line in site.quorate("config", "get").splitlines() if line.endswith("at once")]
    keys = [row[0] for row in rows if site.run(site.admin, f"quorate config set {row[0]} {2**64 - 1}").returncode == 0]
    assert len(keys) > 20, keys
    site.sh("""quorate zk create /extreme x; quorate kv put extreme x; quorate fs put words /extreme; quorate fs rm /extreme
               quorate mr run --mapper cat --input /input --output /extreme; quorate status --strict""")
    assert site.redis(2).set("extreme", "x") and [site.status(node)["redis"]["restarts"] for node in (1, 2)] == [0, 0]


def rebalancing(binary: str) -> None:
    """The chunks must be small, so that a few MiB are worth moving. Their size applies at a restart."""
    with Site(binary) as site:
        site.quorate("config", "set", "files.chunk_bytes", "1M", "files.replication", "1")
        wait_until("the stored values", lambda: all(b"chunk_bytes" in it.read_bytes() for it in site.dir.glob("n?/data/records")))
        site.restart(binary)
        site.set("files.rebalance_bytes_per_second", "0", "files.scrub_pause_ms", "1s", "files.scrub_bytes_per_second", "1G")
        site.sh("head -c 24M /dev/urandom | quorate fs put - /large")
        site.add_worker(3)
        passes = max(scrubs(site))
        wait_until("five passes of the scrub", lambda: max(scrubs(site)) > passes + 5, 120, 0.5)
        assert site.status(3)["files"]["replicas"] == 0
        site.set("files.rebalance_bytes_per_second", "100M")
        wait_until("a chunk on the new worker", lambda: site.status(3)["files"]["replicas"] > 0, 120, 0.5)


def growth(binary: str, first_build: str | None) -> None:
    with Site(first_build or binary) as site:
        def minimums(nodes: range) -> list[tuple[int, int]]:
            of_files = int(site.quorate("config", "get", "files.min_replicas"))
            return [(site.status(node)["redis"]["min_replicas"], of_files) for node in nodes]

        site.redis(1).set("count", 0)
        if first_build:
            assert (site.dir / "n1" / "quorate.toml").read_text().count("min_replicas = 1") == 2
            site.restart(binary)
        site.add_worker(3)
        assert minimums(range(1, 4)) == [(1, 1)] * 3
        has_grown, errors = threading.Event(), list[Exception]()

        def write() -> None:
            client = site.redis(1)
            while not has_grown.wait(0.2):
                try:
                    client.incr("count")
                    site.sh("echo line | quorate fs append /log")
                except (redis.RedisError, AssertionError) as error:
                    errors.append(error)

        writer = threading.Thread(target=write)
        writer.start()
        try:
            site.set("voters", "3")
            wait_until("three voters", lambda: site.quorate("member", "list").count("voter") == 3, 180, 0.5)
            wait_until("the new defaults", lambda: minimums(range(1, 4)) == [(2, 2)] * 3, 60, 0.5)
        finally:
            has_grown.set()
            writer.join()
        assert not errors and site.redis(2).get("count") != b"0", errors
        site.set("redis.min_replicas", "1", "files.min_replicas", "1")
        assert minimums(range(1, 4)) == [(1, 1)] * 3


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.split("\n")[0])
    parser.add_argument("--quorate", metavar="BINARY", required=True)
    parser.add_argument("--all", action="store_true")
    parser.add_argument("--first-build", metavar="BINARY")
    args = parser.parse_args()
    namespaces.enter()
    binary, record = os.path.abspath(args.quorate), Record()
    with Site(binary) as site:
        record.case("values have units, and a change says what is left to do", units, site)
        record.case("ZooKeeper's limits apply to an open session", zookeeper, site)
        record.case("etcd's limits apply at once", etcd, site)
        record.case("Redis's limits apply in its running processes", redis_limits, site)
        record.case("the settings of files apply on a voter and a worker", files, site)
        if args.all:
            record.case("the limit on sessions and etcd's history apply at once", sessions_and_history, site)
            record.case("S3 follows the replication", objects, site)
            record.case("the limits of tasks apply at once", jobs, site)
            record.case("the Redis chain follows its settings", chain, site)
            record.case("repair and the scrub follow their rates", rates, site)
            record.case("the largest values stop no service", extremes, site)
    if args.all:
        record.case("rebalancing is turned off and on", rebalancing, binary)
        record.case("the defaults for redundancy follow the voters", growth, binary, None)
    if args.first_build:
        record.case("they also do in the files of an older build", growth, binary, args.first_build)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
