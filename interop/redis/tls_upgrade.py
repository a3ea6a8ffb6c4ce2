"""Upgrades three voters from `quorate init` one at a time. Old and new nodes must share a Redis chain, whose connections use TLS.

    tls_upgrade.py --old OLD/quorate --quorate target/release/quorate

The old build must relay those connections to the replica's process. The script ends with `N passed, M failed`.
"""

import argparse
import contextlib
import sys
import tempfile
from pathlib import Path

import redis

sys.path.append(str(Path(__file__).resolve().parents[1] / "files"))
from file_cluster import namespaces
from object_cluster import Voters

# Importing `file_cluster` has put the harness on the path.
from cluster import Record, wait_until  # isort: skip
from secure_cluster import HOST, REDIS  # isort: skip

PATIENCE_S = 60


def connect(voters: Voters, host: int) -> redis.Redis:
    token = (voters.admin / "token").read_text().strip()
    return redis.Redis(HOST, voters.port(REDIS, host), password=token, ssl=True, ssl_ca_certs=str(voters.admin / "ca.pem"), socket_timeout=10)


def relays(voters: Voters, host: int) -> int:
    names = []
    for thread in Path(f"/proc/{voters.processes[host].pid}/task").iterdir():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            names.append((thread / "comm").read_text())
    return names.count("tls relay\n")


def all_replicate(voters: Voters, written: set[bytes]) -> None:
    def is_whole() -> bool:
        with contextlib.suppress(redis.RedisError), connect(voters, 1) as client:
            client.set("probe", 1)
        statuses = [voters.status(host) for host in voters.hosts]
        views = [view for status in statuses for view in status["views"]]
        return all(it["redis"]["state"] == "serving" for it in statuses) and all(len(it["serving"]) == len(statuses) for it in views)

    wait_until("a chain of three", is_whole, PATIENCE_S, 0.2)
    for host in voters.hosts:
        member = str(len(written)).encode()
        with connect(voters, host) as client:
            client.sadd("written", member)
        written.add(member)
    for host in voters.hosts:
        with connect(voters, host) as client:
            assert client.smembers("written") == written


def upgrade(voters: Voters, host: int, written: set[bytes]) -> None:
    voters.kill(host)
    voters.start(host)
    voters.wait_until_well("system")
    all_replicate(voters, written)
    old_hosts = len(voters.hosts) - host
    wait_until(f"{old_hosts} relays on n{host}", lambda: relays(voters, host) == old_hosts, PATIENCE_S, 0.2)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--old", required=True)
    parser.add_argument("--quorate", required=True)
    options, record = parser.parse_args(), Record()
    written: set[bytes] = set()
    namespaces.enter()
    with tempfile.TemporaryDirectory() as place, Voters(options.old, Path(place)) as voters:
        voters.create()
        record.case("the old nodes replicate", all_replicate, voters, written)
        voters.binary = str(Path(options.quorate).resolve())
        for host in voters.hosts:
            record.case(f"n{host} is upgraded, and relays only for old nodes", upgrade, voters, host, written)
    return int(record.close())


if __name__ == "__main__":
    sys.exit(main())
