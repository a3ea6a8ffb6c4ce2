"""A cache in a cluster with users borrows the memory of the unused services, keeps it through a restart, and returns it.
A cache that is restored from a backup keeps its loan too.

    pool.py --quorate target/release/quorate
"""

import argparse
import json
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

sys.path.append(str(Path(__file__).resolve().parents[2] / "harness"))
import namespaces
from cluster import QuorateCluster, Record, wait_until
from secure_cluster import ADMIN, HOST, REDIS, Proof, SecureCluster

MB = 1_000_000
MEMORY_BYTES = 600 * MB
VALUE = bytes(100_000)


class Site(SecureCluster):
    def shrink(self) -> None:
        self.stop_all()
        for file in self.dir.glob("n*/quorate.toml"):
            text = file.read_text()
            file.write_text((text if "[budget]" in text else text + "\n[budget]\n").replace("[budget]", f"[budget]\nmemory_bytes = {MEMORY_BYTES}"))
        self.start_all()

    def status(self, node: int = 1) -> Any:
        return json.loads(self.request(Proof.of(self.admin), ADMIN + node - 1, "GET", "/status")[1])

    def limits(self) -> dict[str, int]:
        """The limit on each service's data."""
        return {it["service"]: it["limit"] for it in self.status()["budgets"] if it["name"] in ("data", "data_memory")}

    def has_plain_shares(self) -> bool:
        """Whether no service has borrowed or lent much."""
        return all(MEMORY_BYTES // 20 < limit < MEMORY_BYTES // 7 for limit in self.limits().values())

    def free(self, service: str) -> int:
        return int(next(it["free_bytes"] for it in self.status()["capacities"] if it["service"] == service))

    def redis(self) -> Any:
        client = redis.Redis(HOST, REDIS, username="admin", password=Proof.of(self.admin).token, ssl=True,
                             ssl_ca_certs=str(self.admin / "ca.pem"), socket_timeout=60, retry=Retry(ConstantBackoff(0.2), 100))

        def takes_writes() -> bool:
            try:
                return bool(client.set("probe", 1))
            except redis.ResponseError:
                return False

        wait_until("Redis taking writes", takes_writes, 90)
        return client


def borrows(site: Site) -> str:
    site.shrink()
    wait_until("the claims of the larger hosts ending", lambda: site.has_plain_shares() and site.free("redis") > MEMORY_BYTES // 4, 60)
    assert "Memory left for any one of: " in site.quorate("status")
    client, promised = site.redis(), site.free("redis")
    client.config_set("maxmemory-policy", "allkeys-lru")
    for number in range(promised // len(VALUE) * 9 // 10):
        client.set(number, VALUE)
        if number % 100 == 0:
            wait_until("room to grow", lambda: site.limits()["redis"] > (number + 101) * len(VALUE) or site.free("redis") < 15 * MB, 60)  # noqa: B023
    assert client.info()["evicted_keys"] == 0
    for number in range(2_000, 2_400):
        client.set(number, VALUE)
    assert client.info()["evicted_keys"] > 0
    wait_until("the others being at their floors", lambda: all(site.limits()[it] < MEMORY_BYTES // 40 for it in ("zookeeper", "etcd")), 60)
    return f"the cache has {site.limits()['redis'] // MB} MB"


def neighbours_start_and_evict_nothing(site: Site) -> None:
    client = site.redis()
    keys = client.dbsize()
    site.shell(site.admin, "head -c 500000 /dev/zero | tr '\\0' x >value; for key in 1 2 3 4; do etcdctl put $key <value; quorate fs put value /$key; done")
    assert site.redis().dbsize() == keys


def a_restart_keeps_the_loan(site: Site) -> None:
    keys = site.redis().dbsize()
    site.stop_all()
    site.start_all()
    assert site.redis().dbsize() == keys


def returns(site: Site) -> None:
    site.redis().flushall()
    wait_until("the shares of the start", site.has_plain_shares, 60)
    wait_until("the memory being returned", lambda: all(site.status(it)["redis"]["resident_bytes"] < 70 * MB for it in (1, 2, 3)), 60)


def a_restore_keeps_the_loan(binary: str) -> None:
    folder, keys = Path(tempfile.mkdtemp()), MEMORY_BYTES // 5 // len(VALUE)
    config, repository = folder / "small.toml", ["--repository", str(folder / "backups")]
    config.write_text(f"[budget]\nmemory_bytes = {MEMORY_BYTES}\n")

    def connect(cluster: QuorateCluster) -> Any:
        return redis.Redis.from_url(f"redis://{cluster.members()[1]['redis']}", socket_timeout=60)

    with QuorateCluster(binary, 1, config=str(config)) as old:
        client = connect(old)
        for number in range(keys):
            wait_until("room to grow", lambda: client.info()["maxmemory"] > (number + 10) * len(VALUE), 60)  # noqa: B023
            client.set(number, VALUE)
        client.config_set("maxmemory-policy", "allkeys-lru")
        subprocess.run([binary, "backup", "--cluster", old.data, *repository], check=True, capture_output=True, timeout=120)
    new = QuorateCluster(binary, 1, config=str(config))
    subprocess.run([binary, "restore", *repository, "--to", f"{new.data}/n1"], check=True, capture_output=True, timeout=120)
    with new:
        client = connect(new)
        assert client.set("one more", 1) and client.dbsize() == keys + 1


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--quorate", required=True, metavar="BINARY")
    binary, record = parser.parse_args().quorate, Record()
    namespaces.enter()
    with Site(binary) as site:
        for case in (borrows, neighbours_start_and_evict_nothing, a_restart_keeps_the_loan, returns):
            record.case(case.__name__.replace("_", " "), case, site)
    record.case("a restore keeps the loan", a_restore_keeps_the_loan, binary)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
