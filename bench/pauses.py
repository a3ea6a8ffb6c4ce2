"""The longest pause that one writer sees when a server is killed. The writers for ZooKeeper and etcd are in outage/."""

import functools
import itertools
import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import boto3
import redis
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from tests.harness import ROOT, Cluster

from . import production
from .credentials import Credentials
from .generators import Sample
from .s3_systems import BUCKET
from .systems import Running

SECONDS_BEFORE, SECONDS_AFTER, SECONDS_MAX = 1, 2, 180
Write = Callable[[], object]


def longest(write: Write, kill: Callable[[], None]) -> Sample:
    """The longest time between two acknowledgements. A failed write is counted, and the next follows at once."""

    def fault() -> None:
        time.sleep(SECONDS_BEFORE)
        kill()
        time.sleep(SECONDS_AFTER)

    write()
    acknowledged, errors = [time.monotonic()], 0
    with ThreadPoolExecutor(1) as pool:
        faulted, is_over = pool.submit(fault), False
        while not is_over:
            assert time.monotonic() - acknowledged[-1] < SECONDS_MAX, "the service has not come back"
            try:
                write()
            except (RuntimeError, redis.RedisError, BotoCoreError, ClientError) as error:
                errors += 1
                print(f"a write failed: {error}", file=sys.stderr)
            else:
                acknowledged.append(time.monotonic())
                is_over = faulted.done()
        faulted.result()
    return {"gap_ms": 1000 * max(after - before for before, after in itertools.pairwise(acknowledged)), "errors": errors}


def without_leader(cluster: Cluster, service: str, writer: Callable[[str, Credentials], Write]) -> Sample:
    """The writer uses a node that survives. Afterwards, the cluster is whole again."""
    leader, survivor, _ = production.leader_first(cluster, service)
    seen = longest(writer(production.address(survivor, service), production.credentials(cluster)), leader.kill)
    production.revive(cluster)
    return seen


def with_stock_writer(running: Running) -> Sample:
    """Kills the leader of ZooKeeper or etcd while a program from outage/ writes to the other two servers.

    The program prints `ready` after its first write. Once its input ends, it continues until a write is acknowledged. Then it
    prints the longest time between two acknowledgements, and the numbers of errors and lost writes.
    """
    if running.service == "kv":
        command = [etcd_writer()]
    else:
        command = ["java", *running.credentials.zookeeper_flags(), "-cp", os.environ["ZK_CLASSPATH"], f"{ROOT}/bench/outage/Outage.java"]
    command.append(running.follower_hosts())
    variables = running.credentials.environment()
    with subprocess.Popen(command, env=variables, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as writer:
        try:
            if not writer.stdout or writer.stdout.readline() != "ready\n":
                raise RuntimeError(f"{' '.join(command)} could not write")
            time.sleep(SECONDS_BEFORE)
            running.kill_leader()
            time.sleep(SECONDS_AFTER)
            seen: Sample = json.loads(writer.communicate(timeout=SECONDS_MAX)[0])
        finally:
            writer.kill()
    running.revive()
    return seen


@functools.cache
def etcd_writer() -> str:
    """Builds the program, unless ETCD_WRITER names it."""
    return os.environ.get("ETCD_WRITER") or subprocess.check_output([ROOT / ".ci/setup-clients", "etcd-go"], text=True).strip() + "/etcd-go/outage"


def redis_writer(address: str, credentials: Credentials) -> Write:
    client = redis.Redis.from_url(f"rediss://{address}", ssl_ca_certs=credentials.file("ca.pem"), username=credentials.redis_user, password=credentials.token())
    return lambda: client.set("quorate-bench/pause", "x")


def guest_writer(address: str, credentials: Credentials) -> Write:
    """The example guest has no users, and speaks RESP2."""
    client = redis.Redis.from_url(f"rediss://{address}", ssl_ca_certs=credentials.file("ca.pem"), protocol=2)
    return lambda: client.set("pause", "x")


def s3_writer(address: str, credentials: Credentials) -> Write:
    key = {name.lower(): value for name, value in credentials.s3_key.items()}
    trust = credentials.file("ca.pem") if credentials.folder else None
    client = boto3.client("s3", "us-east-1", endpoint_url=credentials.url(address), verify=trust, config=Config(proxies={}), **key)
    return lambda: client.put_object(Bucket=BUCKET, Key="pause", Body=bytes(1024))
