"""The longest pause that one writer sees when a server is killed. The writers for ZooKeeper and etcd are in outage/."""

import itertools
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import boto3
import redis
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from tests.harness import Cluster

from . import production
from .credentials import Credentials
from .generators import Sample
from .s3_systems import BUCKET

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
